//! Reads the files of a stack.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use serde_json::{Value, json};
use swarm_domain::ServiceSpec;
use swarm_domain::collections::{CollectMap as _, DynSort as _};
use swarm_domain::route::unrouted_auth_services;
use swarm_domain::route::writer::write_route_port;
use swarm_domain::stack::variables::StoredVariables;
use swarm_manifest::{
    ClientEnvironment, Diagnostics, KUSTOMIZATIONS, Project, Stack, StackLoadOptions,
    VariableScope, VariableSource,
};
use swarm_values::{UsageError, env};

use super::{default_files, unconfirmed_variables};
use crate::observer::{ClientWithOutputObserver, Observer};
use crate::os;

/// The files of a stack, and the options for loading them.
#[derive(Clone, Debug, Default)]
pub struct StackFiles {
    pub request: StackLoadOptions,
    /// Traefik dynamic configuration files that labels refer to, or directories of them.
    pub traefik_files: Vec<PathBuf>,
    /// Whether to reject files with unsupported options instead of ignoring those options.
    pub strict: bool,
    /// The stack's name if neither the caller nor the files give one.
    pub fallback: Option<String>,
    /// The variables that take precedence over this process's environment.
    pub variables: BTreeMap<String, String>,
}

#[derive(Debug)]
pub struct MergedStackFiles {
    pub yaml: String,
    pub json: serde_json::Value,
}

/// The contents of standard input and of pipes, which can be read only once.
type FileCache = RefCell<BTreeMap<PathBuf, Vec<u8>>>;

impl StackFiles {
    /// Selects the files that Docker Compose would use in the working directory. Returns whether there are any.
    pub fn select_default_files(&mut self) -> anyhow::Result<bool> {
        self.request.files = with_outside(&self.variables, &FileCache::default(), |outside| {
            default_files::find(&self.request.env_files, outside)
        })?;
        self.request.has_default_files = true;
        Ok(!self.request.files.is_empty())
    }

    fn load(&self, outside: &ClientEnvironment<'_>, log: &Diagnostics) -> anyhow::Result<Project> {
        let files = self.request.files.iter().cloned().map(manifests);
        let files = files.collect::<anyhow::Result<Vec<_>>>()?.concat();
        Ok(swarm_manifest::load(&StackLoadOptions { files, ..self.request.clone() }, outside, log))
    }

    fn report_diagnostics(&self, out: &mut dyn Observer, log: &Diagnostics) -> anyhow::Result<()> {
        let notes = log.finish()?;
        if self.strict {
            log.deny_warnings()?;
        }
        notes.iter().try_for_each(|note| out.note(format_args!("{note}")))?;
        Ok(())
    }

    /// Loads the stack under the given name, or else under the name in the files, with the variables that the cluster stores
    /// for it.
    pub async fn stack(
        mut self,
        session: &mut ClientWithOutputObserver<'_>,
        given: Option<&str>,
    ) -> anyhow::Result<Stack> {
        let cache = FileCache::default();
        let name = match given {
            Some(name) => name.to_owned(),
            None => self.name_in_files(session.out, &cache)?,
        };
        check_name(&name)?;
        let (stored, unconfirmed) = session.client.variables_to_deploy(&name).await?;
        let mut confirmed = self.clone();
        confirmed.request.stored_variables = unconfirmed.reverted(&stored);
        self.request.stored_variables = stored;
        let mut stack = self.convert(session.out, &name, &cache)?;
        if !unconfirmed.0.is_empty() {
            let (confirmed, confirmed_inputs) = confirmed.stack_with_inputs(&name, &cache)?;
            unconfirmed_variables::compare(&mut stack, &confirmed, &unconfirmed)?;
            let inputs = self.stack_with_inputs(&name, &cache)?.1;
            unconfirmed_variables::check_inputs(&stack, &inputs, &confirmed_inputs)?;
        }
        Ok(stack)
    }

    /// Converts the files whatever their errors, and returns which files and variables of this process that has read.
    fn stack_with_inputs(
        &self,
        name: &str,
        cache: &FileCache,
    ) -> anyhow::Result<(Stack, BTreeSet<String>)> {
        with_outside(&self.variables, cache, |outside| {
            let inputs = RefCell::new(BTreeSet::new());
            let record = |input: String| inputs.borrow_mut().extend([input]);
            let read = |path: &Path, most| {
                (outside.read)(path, most).inspect(|_| record(path.display().to_string()))
            };
            let variable =
                |name: &str| (outside.variable)(name).inspect(|_| record(format!("${name}")));
            let outside = ClientEnvironment { read: &read, variable: &variable, dir: outside.dir };
            let stack = self.project_and_stack(name, &outside, &Diagnostics::default())?.1;
            Ok((stack, inputs.take()))
        })
    }

    fn project_and_stack(
        &self,
        name: &str,
        outside: &ClientEnvironment<'_>,
        log: &Diagnostics,
    ) -> anyhow::Result<(Project, Stack)> {
        let project = self.load(outside, log)?;
        let mut stack = project.stack(name, outside, log);
        for file in &self.traefik_files {
            for file in manifests(file.clone())? {
                swarm_manifest::traefik_file::define(&mut stack, &file, outside, log);
            }
        }
        label_forward_auth_services(&mut stack);
        Ok((project, stack))
    }

    /// Converts the files without reporting anything. The stack is incomplete if the diagnostics have errors.
    pub(super) fn trial_stack(&self, name: &str) -> anyhow::Result<(Stack, Diagnostics)> {
        with_outside(&self.variables, &FileCache::default(), |outside| {
            let log = Diagnostics::default();
            let stack = self.load(outside, &log)?.stack(name, outside, &log);
            Ok((stack, log))
        })
    }

    fn name_in_files(&self, out: &mut dyn Observer, cache: &FileCache) -> anyhow::Result<String> {
        with_outside(&self.variables, cache, |outside| {
            let log = Diagnostics::default();
            let project = self.load(outside, &log)?;
            let name = project.name().or(self.fallback.as_deref());
            // Compose prefers the variable to `name`, but a stack that changed its name would start on empty volumes.
            let from_variable = project.name_from_variable(outside);
            if let (Some(name), Some(other)) = (name, &from_variable)
                && name != other
            {
                out.note(format_args!(
                    "the stack is named {name}, although COMPOSE_PROJECT_NAME is {other}: give \
                     the name as an argument to choose"
                ))?;
            }
            let Some(name) = name.map(str::to_owned).or(from_variable) else {
                log.finish()?;
                let text = "a stack name is required: use `swarm stack deploy -c FILE NAME`, or set \
                     `name:` in the file";
                bail!(UsageError(text.to_owned()));
            };
            // Other errors may be for lack of the stored variables, but these may explain the name.
            if check_name(&name).is_err() {
                log.finish()?;
            }
            Ok(name)
        })
    }

    fn convert(
        &self,
        out: &mut dyn Observer,
        name: &str,
        cache: &FileCache,
    ) -> anyhow::Result<Stack> {
        with_outside(&self.variables, cache, |outside| {
            let log = Diagnostics::default();
            let (project, mut stack) = self.project_and_stack(name, outside, &log)?;
            if self.strict {
                project.report_settings_without_effect(&stack, &log);
            }
            self.report_diagnostics(out, &log)?;
            for name in stack.variables.get(&VariableSource::Shell).into_iter().flatten() {
                let stored = self.request.stored_variables.0.get(name);
                if stored.is_some() && stored != (outside.variable)(name).as_ref() {
                    out.note(format_args!("the variable {name} of this deployment's environment overrides the stored one"))?;
                }
            }
            stack.source_files = swarm_manifest::source_files(&log, outside.dir);
            Ok(stack)
        })
    }

    pub fn merged(&self, out: &mut dyn Observer) -> anyhow::Result<MergedStackFiles> {
        with_outside(&self.variables, &FileCache::default(), |outside| {
            let log = Diagnostics::default();
            let project = self.load(outside, &log)?;
            // The project is converted to a stack only to collect the conversion's diagnostics.
            let stack = project.stack(project.name().unwrap_or("stack"), outside, &log);
            project.report_settings_without_effect(&stack, &log);
            self.report_diagnostics(out, &log)?;
            Ok(MergedStackFiles { yaml: project.to_yaml(outside), json: project.to_json(outside) })
        })
    }
}

/// Adds the label that gives the reverse proxy a service's port to each service that a `forwardAuth` middleware calls and
/// that has no route of its own. The reverse proxy needs the label to find that service.
pub(super) fn label_forward_auth_services(stack: &mut Stack) {
    let specs = stack.services.values().map(|it| (&*it.spec.name, &it.spec.labels));
    for (name, port) in unrouted_auth_services(&specs.collect::<Vec<_>>()) {
        let specs = stack.services.values_mut().map(|it| &mut it.spec);
        for spec in specs.filter(|it| it.name == name) {
            write_route_port(&mut spec.labels, port);
        }
    }
}

/// Expands a path to files. A directory expands to its kustomization file if it has one, otherwise to all manifests in
/// it.
fn manifests(path: PathBuf) -> anyhow::Result<Vec<PathBuf>> {
    if !path.is_dir() {
        return Ok(vec![path]);
    }
    let lists = KUSTOMIZATIONS.iter().map(|name| path.join(name));
    if let Some(list) = lists.into_iter().find(|list| list.is_file()) {
        return Ok(vec![list]);
    }
    let shown = path.display();
    let entries = std::fs::read_dir(&path).with_context(|| format!("cannot read {shown}"))?;
    let files = entries.map(|entry| entry.map(|entry| entry.path()));
    let mut files: Vec<PathBuf> =
        files.collect::<io::Result<_>>().with_context(|| format!("cannot read {shown}"))?;
    let endings = ["yaml", "yml", "json"];
    files.retain(|file| {
        endings.iter().any(|ending| file.extension().is_some_and(|it| it == *ending))
    });
    if files.is_empty() {
        bail!("{shown} contains no manifests: expected files that end in .yaml, .yml or .json");
    }
    files.dyn_sort();
    Ok(files)
}

/// Checks that a stack's name is valid as a prefix of service names.
pub(super) fn check_name(name: &str) -> anyhow::Result<()> {
    Ok(swarm_domain::stack::Stack::check_name(name).map_err(UsageError)?)
}

pub fn read_env_file(path: &Path) -> anyhow::Result<StoredVariables> {
    with_outside(&BTreeMap::new(), &FileCache::default(), |outside| {
        let log = Diagnostics::default();
        let scope = VariableScope::default().with_project(&[path.to_owned()], &[], outside, &log);
        log.finish()?;
        Ok(StoredVariables(scope.declared().collect_map()))
    })
}

/// Calls a function with access to this process's files and environment variables.
fn with_outside<T>(
    variables: &BTreeMap<String, String>,
    cache: &FileCache,
    read: impl FnOnce(&ClientEnvironment<'_>) -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let dir = std::env::current_dir().context("cannot determine the current directory")?;
    let file = |path: &Path, most: usize| -> io::Result<Vec<u8>> {
        if let Some(bytes) = cache.borrow().get(path) {
            return Ok(bytes.clone());
        }
        let path = path.to_str().ok_or_else(|| io::Error::other("the path is not valid UTF-8"))?;
        let bytes = os::read_input(path, most)?;
        if path == "-" || !Path::new(path).is_file() {
            cache.borrow_mut().insert(path.into(), bytes.clone());
        }
        Ok(bytes)
    };
    let variable = |name: &str| variables.get(name).cloned().or_else(|| env::caller(name));
    read(&ClientEnvironment { read: &file, variable: &variable, dir: &dir })
}

/// Converts a single service definition in Compose format to a spec.
pub fn service_spec_from_compose(
    stack: &str,
    name: &str,
    members: &Value,
) -> anyhow::Result<ServiceSpec> {
    let text = json!({ "services": { name: members } }).to_string();
    let read = |path: &Path, _: usize| {
        let is_it = path == Path::new("-");
        is_it.then(|| text.clone().into_bytes()).ok_or_else(|| io::ErrorKind::NotFound.into())
    };
    let outside = ClientEnvironment { read: &read, variable: &|_| None, dir: Path::new("/") };
    let log = Diagnostics::default();
    let request = StackLoadOptions { files: vec!["-".into()], ..StackLoadOptions::default() };
    let made = swarm_manifest::load(&request, &outside, &log).stack(stack, &outside, &log);
    log.finish()?;
    log.deny_warnings()?;
    let service = made.services.into_values().next();
    Ok(service.context("the service definition is empty")?.spec)
}

//! Converts the edited files of a running stack without the folder and the variables with which it was deployed.
//!
//! The stored files and the edited files are first read as templates, in which a marker stands for each variable. Matching
//! the stored template against the running services recovers the values of variables (`recovery`). Whatever else came from
//! the folder is kept if both templates agree on it, and refused if they do not (`inputs`).
//!
//! A variable whose value was not recovered stays unset only if the stored files then reproduce the services that use it.

mod editor;
mod inputs;
mod recovery;
mod variables;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::sync::Arc;

pub use self::editor::ComposeEditor;
use self::inputs::FolderInputs;
use self::variables::VariableResolver;
pub use self::variables::VariableValue;
use swarm_domain::ServiceSpec;
use swarm_domain::collections::CollectMap as _;
use swarm_domain::container::ContainerSpec;
use swarm_domain::secret::masking::HIDDEN;
use swarm_domain::stack::variables::StoredVariables;
use swarm_domain::stack::{DeployFile, StackSnapshot};

use super::compose::{LOADER_VARIABLES, PROFILES_VARIABLE, normalize_path};
use super::diagnostics::{LocatedMessage, SourcePosition, VariableUse};
use super::tree::{Map, YamlNode};
use super::{
    ClientEnvironment, Diagnostics, Project, Stack, StackLoadOptions, VariableLookup, source_files,
    traefik_file,
};

/// The advice at the end of each refusal. Without the stack's name, the command would take one from the folder.
pub const DEPLOY_FROM_FOLDER: &str =
    "deploy from the stack's folder with `swarm stack deploy -c FILE STACK`";

/// The directory that stands for the stack's folder. It is deep, so that paths with `..` keep their names.
const FOLDER: &str = "/.stack-folder/-/-/-/-/-/-/-/-";
/// The beginning of every path in or near [`FOLDER`].
const FOLDER_ROOT: &str = "/.stack-folder";

/// The limit for the lengths of the values with variables. A value is interpolated, and counts, once for each of its variables.
const MAX_COMPARED_BYTES: usize = 32 << 20;

/// What the cluster has of a stack whose files are edited.
#[derive(Clone, Copy, Debug)]
pub struct DeployedStack<'a> {
    pub name: &'a str,
    /// The files that describe the running services; empty for a new stack.
    pub files: &'a [DeployFile],
    /// The stack as it runs now.
    pub snapshot: &'a StackSnapshot,
    /// The stack's stored variables, which take precedence over the values that its services run with.
    pub variables: &'a StoredVariables,
}

#[derive(Debug, Default)]
pub struct StackWithoutFolder {
    /// The stack, which must not be deployed if there are errors or missing variables.
    pub stack: Stack,
    /// The variables that the files use, each with the place of a use.
    pub variables: BTreeMap<String, (VariableValue, LocatedMessage)>,
    /// The services that keep the variables of their `env_file`, by their names in the files.
    pub kept_env_files: BTreeSet<String>,
    /// Whether one of the errors is an `env_file` that the cluster does not have.
    pub lacks_env_file: bool,
    /// The problems that prevent a deployment.
    pub errors: Vec<LocatedMessage>,
    /// The problems that do not prevent a deployment.
    pub warnings: Vec<LocatedMessage>,
}

/// Merged Compose files with all their profiles, in which a marker stands for each variable.
#[derive(Debug, Default)]
struct ComposeTemplate {
    root: YamlNode,
    /// The uses of variables, by their names.
    uses: BTreeMap<String, Vec<VariableUse>>,
    /// The key path and the text of each use.
    texts: BTreeSet<(Arc<str>, Arc<str>)>,
    /// Whether the uses are left out, because they exceed [`MAX_COMPARED_BYTES`].
    has_too_many_uses: bool,
    /// The names of the files that no other file includes or extends.
    top_level: Vec<String>,
}

/// Converts `files`, which replace the files of a deployed stack. `given` has the variables that the user has set, or has
/// chosen to leave unset.
pub fn convert(
    deployed: DeployedStack<'_>,
    files: &[DeployFile],
    given: &BTreeMap<String, Option<String>>,
) -> StackWithoutFolder {
    let before = ComposeTemplate::read(deployed.files, &|_| true);
    // A file whose `include` was removed must not become a top-level file.
    let was_included = |name: &str| {
        deployed.files.iter().any(|it| it.name == name)
            && before.top_level.iter().all(|it| it != name)
    };
    let after = ComposeTemplate::read(files, &|name| !was_included(name));
    let profiles = deployed.active_profiles(&before);
    let mut variables = VariableResolver::new(deployed, &before, &after, given, &profiles);
    let log = Diagnostics::default();
    let mut project = load(files, &after.top_level, &profiles, &|it| variables.lookup(it), &log);
    let uses = log.variable_uses();
    if before.has_too_many_uses || after.has_too_many_uses || are_too_many(&uses) {
        let message = format!(
            "long values have too many variables to be compared with what runs: {DEPLOY_FROM_FOLDER}"
        );
        log.error(SourcePosition::default(), message);
    } else {
        variables.classify(&uses);
    }
    let mut inputs = FolderInputs::new(deployed, &before, &after, &mut variables, &log);
    match &mut project {
        Project::Compose(root, project) => inputs.replace(root, project),
        Project::Kubernetes(documents) => documents.iter().for_each(|it| refuse_masked(it, &log)),
    }
    let lacks_env_file = inputs.lacks_env_file;
    let (kept_secrets, kept_configs, kept_env_files) = inputs.finish();
    let mut stack = with_files(files, &|_| None, |outside| {
        let mut stack = project.stack(deployed.name, outside, &log);
        for file in files.iter().filter(|it| traefik_file::is_traefik_file(&it.text)) {
            traefik_file::define(&mut stack, Path::new(&file.name), outside, &log);
        }
        stack
    });
    stack.keep_deployed_content(kept_secrets, kept_configs);
    stack.source_files = source_files(&log, Path::new(FOLDER));
    refuse_folder_paths(&stack, &log);
    let located = |it: LocatedMessage| LocatedMessage {
        file: it.file.map(|name| without_folder(&name)),
        text: without_folder(&it.text),
        line: it.line,
    };
    let [errors, warnings] = log.located().map(|all| all.into_iter().map(located).collect());
    let variables = variables.finish().into_iter().map(|(name, (value, position))| {
        let text = format!(
            "the value of the variable {name} is not known: enter it, or leave it unset on purpose"
        );
        (name, (value, located(log.locate(position, text))))
    });
    StackWithoutFolder {
        stack,
        variables: variables.collect_map(),
        kept_env_files,
        lacks_env_file,
        errors,
        warnings,
    }
}

fn are_too_many(uses: &[VariableUse]) -> bool {
    uses.iter().map(|it| it.text.len()).sum::<usize>() > MAX_COMPARED_BYTES
}

impl ComposeTemplate {
    /// Reads the files that `may_be_top_level` accepts, unless an earlier one includes them.
    fn read(files: &[DeployFile], may_be_top_level: &dyn Fn(&str) -> bool) -> Self {
        let marker = |name: &str| Some(recovery::marker(name));
        let (mut template, mut read, mut uses) = (Self::default(), BTreeSet::new(), Vec::new());
        for file in files.iter().filter(|it| may_be_top_level(&it.name)) {
            if read.contains(&in_folder(Path::new(&file.name)))
                || traefik_file::is_traefik_file(&file.text)
            {
                continue;
            }
            template.top_level.push(file.name.clone());
            let log = Diagnostics::default();
            let project = load(files, &template.top_level, &["*".to_owned()], &marker, &log);
            read.extend(log.files().iter().map(|(name, _)| in_folder(Path::new(name))));
            if let Project::Compose(root, _) = project {
                (template.root, uses) = (root, log.variable_uses());
            }
        }
        template.has_too_many_uses = are_too_many(&uses);
        for used in uses.into_iter().filter(|_| !template.has_too_many_uses) {
            template.texts.insert((Arc::clone(&used.path), Arc::clone(&used.text)));
            template.uses.entry(used.name.clone()).or_default().push(used);
        }
        template
    }

    fn uses_of(&self, name: &str) -> impl Iterator<Item = &VariableUse> {
        self.uses.get(name).into_iter().flatten()
    }

    /// Returns the value below these keys.
    fn at(&self, keys: &[&str]) -> Option<&YamlNode> {
        keys.iter().try_fold(&self.root, |node, key| node.get(key))
    }

    /// Returns the services by their names in the files.
    fn services(&self) -> impl Iterator<Item = (&String, &YamlNode)> {
        let services: Option<&Map> = self.at(&["services"]).and_then(YamlNode::map);
        services.into_iter().flatten().map(|(name, entry)| (name, &entry.node))
    }
}

impl<'a> DeployedStack<'a> {
    /// Returns the running container for a service of a Compose file, with the spec of the service whose tasks run it.
    fn container(self, key: &str) -> Option<(&'a ServiceSpec, &'a ContainerSpec)> {
        if let Some(service) = self.snapshot.services.get(&format!("{}_{key}", self.name)) {
            return Some((&service.spec, &service.spec.task_template.container_spec));
        }
        self.snapshot.services.values().find_map(|service| {
            let auxiliary =
                service.spec.task_template.companions.iter().find(|it| it.name == key)?;
            Some((&service.spec, &auxiliary.container_spec))
        })
    }

    /// Returns the profiles whose services all run, and those that a stored variable lists.
    fn active_profiles(self, template: &ComposeTemplate) -> Vec<String> {
        let (mut running, mut absent) = (BTreeSet::new(), BTreeSet::new());
        for (key, service) in template.services() {
            let profiles = if self.container(key).is_some() { &mut running } else { &mut absent };
            profiles.extend(service.items("profiles").iter().filter_map(YamlNode::text));
        }
        let listed =
            self.variables.0.get(PROFILES_VARIABLE).into_iter().flat_map(|it| it.split(','));
        running
            .difference(&absent)
            .copied()
            .chain(listed.map(str::trim))
            .map(str::to_owned)
            .collect()
    }
}

/// Reads and merges the named top-level files, with these active profiles.
fn load(
    files: &[DeployFile],
    top_level: &[String],
    profiles: &[String],
    variable: VariableLookup<'_>,
    log: &Diagnostics,
) -> Project {
    let (paths, profiles) = (top_level.iter().map(Into::into).collect(), profiles.to_vec());
    let request = StackLoadOptions { files: paths, profiles, ..StackLoadOptions::default() };
    let variable = |name: &str| match name {
        "PWD" => Some(FOLDER.to_owned()),
        _ if LOADER_VARIABLES.contains(&name) => None,
        _ => variable(name),
    };
    with_files(files, &variable, |outside| super::load(&request, outside, log))
}

/// Calls a function with an environment that has only these files and variables.
fn with_files<T>(
    files: &[DeployFile],
    variable: VariableLookup<'_>,
    convert: impl FnOnce(&ClientEnvironment<'_>) -> T,
) -> T {
    let read = |path: &Path, _: usize| {
        let file = files.iter().find(|it| in_folder(Path::new(&it.name)) == in_folder(path));
        let text = format!("the cluster does not have this file: {DEPLOY_FROM_FOLDER}");
        file.map(|it| it.text.clone().into_bytes())
            .ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, text))
    };
    convert(&ClientEnvironment { read: &read, variable, dir: Path::new(FOLDER) })
}

fn in_folder(path: &Path) -> std::path::PathBuf {
    normalize_path(Path::new(FOLDER), path)
}

/// Makes the paths in a text relative to the stack's folder.
fn without_folder(text: &str) -> String {
    text.replace(&format!("{FOLDER}/"), "")
}

/// Reports each value that the history has masked, because it would be deployed as it stands.
fn refuse_masked(node: &YamlNode, log: &Diagnostics) {
    if node.text() == Some(HIDDEN) {
        let text = format!(
            "this value is secret and was not stored: write it again, or {DEPLOY_FROM_FOLDER}"
        );
        log.error(node.position, text);
    }
    node.children().into_iter().for_each(|child| refuse_masked(child, log));
}

/// Reports each service whose spec would get the path of the stack's folder, which is not known.
fn refuse_folder_paths(stack: &Stack, log: &Diagnostics) {
    for (key, service) in &stack.services {
        let spec = serde_json::json!(service.spec).to_string();
        let relative =
            service.relative_mounts.iter().filter(|it| it.path.local.starts_with(FOLDER_ROOT));
        if spec.matches(FOLDER_ROOT).count() > relative.count() {
            let text = format!(
                "services.{key} uses $PWD or ~, which only the machine with the stack's folder knows: write the absolute path, or {DEPLOY_FROM_FOLDER}"
            );
            log.error(SourcePosition::default(), text);
        }
    }
}

impl Stack {
    /// Marks the named secrets and configs as keeping their deployed content, if the stack creates them.
    pub fn keep_deployed_content(&mut self, secrets: Vec<String>, configs: Vec<String>) {
        for (names, declared, kept) in [
            (secrets, &mut self.secrets, &mut self.kept_secrets),
            (configs, &mut self.configs, &mut self.kept_configs),
        ] {
            for name in names {
                if let Some(Some(secret_or_config)) = declared.get_mut(&name) {
                    secret_or_config.data.clear();
                    kept.insert(name);
                }
            }
        }
    }
}

//! Converts Compose files and Kubernetes manifests to the specs of a stack.
//!
//! This crate does no I/O: [`ClientEnvironment`] provides files and variables. Tree nodes carry their source position,
//! and [`Diagnostics`] collects all errors, so that the user sees them at once, each with file, line and a caret.

mod build_spec;
mod byte_budget;
mod compose;
mod decode;
mod dependency_conditions;
mod deploy_hook;
mod diagnostics;
pub mod export;
mod field_names;
#[cfg(test)]
mod field_tests;
mod fields;
mod kubernetes;
mod network_policy;
mod relative_path;
mod render;
mod source_files;
pub mod traefik_file;
mod tree;
mod unconverted;
pub mod volume_groups;
pub mod without_folder;
mod yaml;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::io;
use std::path::{Path, PathBuf};

use serde_json::Value;

pub use self::dependency_conditions::DependencyCondition;
pub(crate) use build_spec::BuildSecret;
pub use build_spec::{BuildContext, BuildSpec, DockerfileSource};
use compose::ProjectInputs;
pub(crate) use compose::VariableLookup;
#[cfg(any(test, feature = "test-util"))]
pub use compose::fuzz;
pub use compose::{
    ProjectVariables, StackSecretOrConfig, VariableScope, VariableSource, VariablesBySource,
    parse_env_file,
};
pub use decode::text_of_any_size;
pub use deploy_hook::{DeployHook, DeployHookPhase};
use diagnostics::SourcePosition;
pub use diagnostics::{Diagnostics, LocatedMessage};
pub use field_names::StackFormat;
pub use kubernetes::KUSTOMIZATIONS;
pub use relative_path::{RelativeMount, RelativePath};
pub use source_files::source_files;
pub(crate) use tree::YamlNode;

use swarm_domain::ServiceSpec;
use swarm_domain::cluster_volume::spec::ClusterVolumeSpec;
use swarm_domain::container::RegistryAuth;
use swarm_domain::labels::ROUTE_CANARY;
use swarm_domain::route::RouteTable;
use swarm_domain::service::autoscale::Autoscale;
use swarm_domain::stack::DeployFile;
use swarm_domain::stack::variables::StoredVariables;
use swarm_values::files::SecretOrConfigRef;

/// The label with the stack's name on all objects of the stack.
pub const NAMESPACE: &str = "com.docker.stack.namespace";
/// The service label that holds the image reference as written in the file.
pub const IMAGE: &str = "com.docker.stack.image";

/// Access to the client's files, environment variables and working directory.
#[derive(Clone, Copy, derive_more::Debug)]
#[debug("ClientEnvironment({dir:?})")]
pub struct ClientEnvironment<'a> {
    /// Reads a file up to a size limit; `-` is standard input.
    pub read: &'a dyn Fn(&Path, usize) -> io::Result<Vec<u8>>,
    /// Looks up an environment variable of the caller.
    pub variable: VariableLookup<'a>,
    pub dir: &'a Path,
}

/// The options for loading a stack: its files, env files and active profiles.
#[derive(Clone, Debug, Default)]
pub struct StackLoadOptions {
    /// Stack files; each is merged over those before it.
    pub files: Vec<PathBuf>,
    /// Whether the files were found from the working directory instead of being named. Its `.env` then counts too, before
    /// the one next to the first file.
    pub has_default_files: bool,
    /// The env files from which variables are read instead of `.env`.
    pub env_files: Vec<PathBuf>,
    /// The active profiles; a service with profiles is deployed only if one of them is active.
    pub profiles: Vec<String>,
    /// The variables that the cluster stores for the stack, which take precedence over the env files.
    pub stored_variables: StoredVariables,
}

/// All files of a stack, parsed and merged.
#[derive(Debug)]
pub enum Project {
    /// Compose files merged into one, with variables replaced, and the variables for the keys that only name one.
    Compose(YamlNode, ProjectVariables),
    Kubernetes(Vec<YamlNode>),
}

#[derive(Clone, Debug, Default)]
pub struct Stack {
    /// The stack's name, which is the prefix of its objects' names.
    pub name: String,
    /// Services by their names in the file.
    pub services: BTreeMap<String, StackService>,
    /// The networks by name, each with the request body that creates it; `None` for external networks.
    pub networks: BTreeMap<String, Option<Value>>,
    /// Secrets by name.
    pub secrets: BTreeMap<String, Option<StackSecretOrConfig>>,
    /// The external secrets that a deployment creates with a random value if they are missing, each with its labels.
    pub generated_secrets: BTreeMap<String, swarm_domain::Labels>,
    /// Configs by name.
    pub configs: BTreeMap<String, Option<StackSecretOrConfig>>,
    /// The cluster volumes that a deployment creates unless they exist.
    pub cluster_volumes: Vec<ClusterVolumeSpec>,
    /// The cluster volumes that the claims of manifests become if their storage class is defined. Each has the source of its
    /// mounts as its name, which may be a template.
    pub storage_class_claims: Vec<ClusterVolumeSpec>,
    /// The services that are deployment hooks, by their names in the swarm.
    pub hooks: BTreeMap<String, DeployHook>,
    /// The names of the secrets and configs whose content only the stack's first deployment sets.
    pub install_only_objects: BTreeSet<String>,
    /// The names of the secrets that keep the content with which they are deployed. Their `data` is not used.
    pub kept_secrets: BTreeSet<String>,
    /// The names of the configs that keep the content with which they are deployed. Their `data` is not used.
    pub kept_configs: BTreeSet<String>,
    /// The files that describe the stack, in the form in which the stack's history stores them.
    pub source_files: Vec<DeployFile>,
    pub variables: VariablesBySource,
    /// The stored variables that deployers have changed, if an admin deploys the stack.
    pub unconfirmed_variables: Vec<String>,
    /// The services that these changes affect, by their names in the swarm.
    pub unconfirmed_services: BTreeSet<String>,
    /// The format of these files, whose keys error messages use.
    pub format: StackFormat,
}

impl Stack {
    /// Returns the services that must complete before other services are deployed, once for each such dependency.
    pub fn awaited_services(&self) -> impl Iterator<Item = &StackService> {
        let dependencies = self.services.values().flat_map(|service| &service.depends_on);
        let awaited = dependencies.filter(|(_, it)| it.condition == DependencyCondition::Completed);
        awaited.filter_map(|(name, _)| self.services.get(name))
    }

    /// Returns the full names of the services that a service depends on, each with its condition.
    pub fn dependencies_of(&self, service: &StackService) -> Vec<(String, DependencyCondition)> {
        let named = |(key, dependency): (&String, &Dependency)| {
            Some((self.services.get(key)?.spec.name.clone(), dependency.condition))
        };
        service.depends_on.iter().filter_map(named).collect()
    }
}

#[derive(Clone, Debug)]
pub struct StackService {
    /// The service's spec without its secrets and configs, whose IDs must be looked up in the cluster. Networks are
    /// referred to by name.
    pub spec: ServiceSpec,
    pub secrets: Vec<SecretOrConfigRef>,
    pub configs: Vec<SecretOrConfigRef>,
    /// The bind mounts in `spec` whose sources the files give as relative paths.
    pub relative_mounts: Vec<RelativeMount>,
    /// The autoscaling policy of the service (`x-autoscale`).
    pub autoscale: Option<Autoscale>,
    /// Credentials from the files for the registry of the service's image.
    pub registry_auth: Option<RegistryAuth>,
    /// The services that must be ready before this one starts, by their names in the file.
    pub depends_on: BTreeMap<String, Dependency>,
    /// The `build` sections of the service and of its sidecars and init containers, by their names in the file. A container
    /// that has only a build has an empty image in `spec`.
    pub builds: BTreeMap<String, BuildSpec>,
}

#[derive(Clone, Debug)]
pub struct Dependency {
    /// The state that the other service must reach.
    pub condition: DependencyCondition,
    is_required: bool,
    position: SourcePosition,
}

/// Reads the stack files. Errors are collected in the diagnostics.
pub fn load(
    request: &StackLoadOptions,
    outside: &ClientEnvironment<'_>,
    log: &Diagnostics,
) -> Project {
    // Standard input can be read only once.
    let read = |path: &PathBuf| (path.clone(), (outside.read)(path, decode::MAX_FILE_SIZE));
    let files: Vec<kubernetes::InputFile> = request.files.iter().map(read).collect();
    if kubernetes::are_manifests(&files) {
        return Project::Kubernetes(kubernetes::load(files, outside, log));
    }
    let again = |path: &Path, max_bytes: usize| match files.iter().find(|(known, _)| known == path)
    {
        Some((_, Ok(bytes))) => Ok(bytes.clone()),
        Some((_, Err(_))) | None => (outside.read)(path, max_bytes),
    };
    let outside = ClientEnvironment { read: &again, ..*outside };
    let (root, variables) = compose::load(request, &outside, log);
    Project::Compose(root, variables)
}

impl Project {
    /// Returns the stack's name, if the files specify one.
    pub fn name(&self) -> Option<&str> {
        match self {
            Self::Compose(root, _) => {
                root.get("name").and_then(YamlNode::text).filter(|name| !name.is_empty())
            }
            Self::Kubernetes(documents) => kubernetes::namespace(documents),
        }
    }

    /// Returns the project name that the variable `COMPOSE_PROJECT_NAME` gives to Compose files.
    pub fn name_from_variable(&self, outside: &ClientEnvironment<'_>) -> Option<String> {
        let Self::Compose(_, variables) = self else { return None };
        variables.top_level.get("COMPOSE_PROJECT_NAME", outside).filter(|name| !name.is_empty())
    }

    /// Renders the files as one YAML text; Compose files in a form that Docker's client also accepts. The files must be
    /// free of errors.
    pub fn to_yaml(&self, outside: &ClientEnvironment<'_>) -> String {
        match self {
            Self::Compose(root, variables) => {
                render::yaml(&compose::portable(root, ProjectInputs::new(outside, variables)))
            }
            Self::Kubernetes(documents) => render::documents(documents),
        }
    }

    /// Returns the content of [`Self::to_yaml`] as JSON. Kubernetes manifests become the items of one `List`.
    pub fn to_json(&self, outside: &ClientEnvironment<'_>) -> serde_json::Value {
        match self {
            Self::Compose(root, variables) => {
                render::json(&compose::portable(root, ProjectInputs::new(outside, variables)), "$$")
            }
            Self::Kubernetes(documents) => {
                let items: Vec<_> = documents.iter().map(|it| render::json(it, "$")).collect();
                serde_json::json!({"apiVersion": "v1", "kind": "List", "items": items})
            }
        }
    }

    /// Converts the files to a stack named `name`. Errors are collected in the diagnostics.
    pub fn stack(&self, name: &str, outside: &ClientEnvironment<'_>, log: &Diagnostics) -> Stack {
        let mut stack = match self {
            Self::Compose(root, variables) => {
                compose::stack(root, name, ProjectInputs::new(outside, variables), log)
            }
            Self::Kubernetes(documents) => kubernetes::stack(documents, name, log),
        };
        check_dependencies(&stack.services, log);
        volume_groups::label(&mut stack.services);
        stack
    }

    /// Warns about the settings of the converted stack that the cluster accepts but does not act on, such as a misspelt
    /// label. A deployment would also report them, but checking here lets `--strict` reject them before anything is
    /// created.
    pub fn report_settings_without_effect(&self, stack: &Stack, log: &Diagnostics) {
        let specs = || stack.services.values().map(|service| &service.spec);
        for text in specs().flat_map(ServiceSpec::without_effect) {
            log.warn(SourcePosition::default(), text);
        }
        // The Traefik labels in a Compose file may be meant for Traefik itself.
        let is_kubernetes = matches!(self, Self::Kubernetes(_));
        let services = specs().map(|spec| (spec.name.as_str(), &spec.labels, Vec::new()));
        let notes = RouteTable::of(services, is_kubernetes).notes;
        for note in notes.iter().filter(|it| is_kubernetes || it.label == ROUTE_CANARY) {
            let text = format!("service {}: {}: {}", note.service, note.label, note.text);
            log.warn(SourcePosition::default(), text);
        }
    }
}

/// Reports `depends_on` dependencies that can never be met: dependencies on services that do not exist, and cycles of
/// dependencies that wait for a service to be healthy or completed.
fn check_dependencies(services: &BTreeMap<String, StackService>, log: &Diagnostics) {
    for (name, service) in services {
        for (other, dependency) in &service.depends_on {
            // A plain list may name services that are not in the file, as with Docker's client.
            let is_awaited = dependency.is_awaited() && dependency.is_required;
            if is_awaited && !services.contains_key(other) {
                let message = format!("services.{name}.depends_on: there is no service `{other}`");
                log.error(dependency.position, message);
            }
            let is_cron_job = |it: &StackService| it.spec.has_schedule();
            if dependency.is_awaited() && services.get(other).is_some_and(is_cron_job) {
                let message = format!(
                    "services.{name}.depends_on: `{other}` is a cron job, whose runs a deployment \
                     does not wait for"
                );
                log.warn(dependency.position, message);
            }
        }
    }
    if let Err(cycle) = order(services) {
        let position = cycle.first().and_then(|name| services.get(name)).and_then(|service| {
            service.depends_on.get(cycle.get(1)?).map(|dependency| dependency.position)
        });
        log.error(
            position.unwrap_or_default(),
            format!("services wait for each other: {}", cycle.join(" → ")),
        );
    }
}

impl Dependency {
    /// Whether the deployment must wait until the service that is depended on is healthy or has completed.
    fn is_awaited(&self) -> bool {
        self.condition != DependencyCondition::Started
    }
}

/// Returns the names of the services in start order. Services that depend on each other without conditions start in any
/// order, as with Docker's client. Returns the names in a dependency cycle; the first name is repeated at the end.
pub fn order(services: &BTreeMap<String, StackService>) -> Result<Vec<String>, Vec<String>> {
    sorted(services, |_| true).or_else(|_| sorted(services, Dependency::is_awaited))
}

/// Sorts services topologically by the dependencies that `is_relevant` accepts.
fn sorted(
    services: &BTreeMap<String, StackService>,
    is_relevant: fn(&Dependency) -> bool,
) -> Result<Vec<String>, Vec<String>> {
    let mut order = Vec::new();
    let mut done: BTreeSet<&str> = BTreeSet::new();
    for start in services.keys() {
        // The path of the depth-first search: each service with its dependencies that are not visited yet.
        let mut path: Vec<(&str, Vec<&str>)> = Vec::new();
        let mut next = Some(start.as_str());
        while let Some(name) = next {
            if let Some(from) = path.iter().position(|(known, _)| *known == name) {
                let cycle = path[from..].iter().map(|(name, _)| (*name).to_owned());
                return Err(cycle.chain([name.to_owned()]).collect());
            }
            if let Some(service) = services.get(name).filter(|_| !done.contains(name)) {
                let needed = service.depends_on.iter().rev().filter(|(_, it)| is_relevant(it));
                path.push((name, needed.map(|(name, _)| name.as_str()).collect()));
            }
            next = None;
            while let Some((name, open)) = path.last_mut() {
                next = open.pop();
                if next.is_some() {
                    break;
                }
                if done.insert(name) {
                    order.push((*name).to_owned());
                }
                path.pop();
            }
        }
    }
    Ok(order)
}

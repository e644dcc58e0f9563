//! The Compose specification as Docker's client deploys it, and common extensions.
//!
//! ```text
//! bytes ─▶ decode ─▶ yaml ─▶ tree ─▶ interpolate ─▶ include, extends (project) ─▶ merge ─▶ objects, service ─▶ Stack
//! ```

mod auxiliary_containers;
mod build;
mod cluster_volumes;
mod deploy;
mod devices;
mod dotenv;
mod environment;
#[cfg(any(test, feature = "test-util"))]
pub mod fuzz;
mod hooks;
mod interpolate;
mod merge;
mod mounts;
mod objects;
mod paths;
mod portable;
mod ports;
mod project;
mod references;
mod service;
mod shared_memory;
pub(crate) mod spec_patch;
#[cfg(test)]
mod tests;
mod variables;

use std::collections::{BTreeMap, BTreeSet};

pub(crate) use interpolate::{VariableLookup, expand_one};
pub use objects::StackSecretOrConfig;
pub(super) use project::{load, normalize_path};
pub(crate) use variables::{LOADER_VARIABLES, PROFILES_VARIABLE, ProjectInputs};
pub use variables::{
    ProjectVariables, VariableScope, VariableSource, VariablesBySource, parse_env_file,
};

use swarm_domain::collections::CollectMap as _;
use swarm_domain::service::policy::{RestartCondition, RestartPolicy};

use super::fields::YamlMappingReader;
use super::tree::YamlNode;
use super::unconverted::compose as unconverted;
use super::{DependencyCondition, Diagnostics, Stack, StackService, network_policy};

/// Returns the merged files in a form that Docker's client also accepts.
pub(super) fn portable(root: &YamlNode, inputs: ProjectInputs<'_>) -> YamlNode {
    let mut root = root.clone();
    build::shorten(&mut root);
    portable::rewrite(&mut root, inputs);
    root
}

/// Converts the merged files to a stack named `name`. Errors are collected in the diagnostics.
pub(super) fn stack(
    root: &YamlNode,
    name: &str,
    inputs: ProjectInputs<'_>,
    log: &Diagnostics,
) -> Stack {
    let file = YamlMappingReader::new(root, String::new(), log);
    let mut objects = objects::DeclaredObjects::read(&file, name, inputs);
    let mut services: BTreeMap<String, StackService> = file
        .entries("services")
        .map(|(key, member)| {
            let service = service::read(key, &member.node, &objects, &file, name, inputs);
            (key.clone(), service)
        })
        .collect_map();
    if services.is_empty() && log.is_clean() {
        log.error(file.position, "no services: a stack needs at least one");
    }
    file.report_unconverted(unconverted::FILE);
    file.reject_unknown();
    auxiliary_containers::attach_to_main_services(&mut services, &file);
    network_policy::read(&mut services, &file);
    disable_restart_of_awaited_services(&mut services, log);
    for (key, member) in file.entries("services") {
        let is_never = member.node.get("restart").and_then(YamlNode::text) == Some("no");
        let task = services.get(key).map(|service| &service.spec.task_template);
        if is_never && task.is_some_and(|task| task.restart_policy.is_none()) {
            log.ignored(member.key, "restart");
        }
    }
    build::remove_build_only_secrets(root, &mut objects);
    let mut networks = objects.used_networks(name);
    // `x-spec` may have detached a service from a network.
    let attached = services.values().flat_map(|it| &it.spec.task_template.networks);
    let attached: BTreeSet<_> = attached.map(|it| &it.target).collect();
    networks.retain(|network, _| attached.contains(network));
    Stack {
        name: name.to_owned(),
        networks,
        cluster_volumes: objects.cluster_volumes.into_values().collect(),
        generated_secrets: objects.generated_secrets,
        secrets: by_name(objects.secrets),
        configs: by_name(objects.configs),
        services,
        format: crate::StackFormat::Compose,
        variables: inputs.take_used_variables(log),
        ..Stack::default()
    }
}

fn by_name(
    known: BTreeMap<String, objects::DeclaredObject<StackSecretOrConfig>>,
) -> BTreeMap<String, Option<StackSecretOrConfig>> {
    known.into_values().map(|known| (known.name, known.definition)).collect_map()
}

/// Adjusts the restart policy of services whose completion other services wait for. If such a service has no restart
/// policy, restarts are disabled, because `restart` defaults to `no` in Compose. If it is set to always restart, it would
/// never complete, so it is restarted only after a failure.
fn disable_restart_of_awaited_services(
    services: &mut BTreeMap<String, StackService>,
    log: &Diagnostics,
) {
    let awaited = services.values().flat_map(|service| &service.depends_on);
    let awaited =
        awaited.filter(|(_, dependency)| dependency.condition == DependencyCondition::Completed);
    let awaited = awaited.map(|(name, it)| (name.clone(), it.position)).collect_map();
    for (name, position) in awaited {
        let Some(service) = services.get_mut(&name).filter(|it| !it.spec.mode.is_job()) else {
            continue;
        };
        let never =
            RestartPolicy { condition: Some(RestartCondition::None), ..RestartPolicy::default() };
        let policy = service.spec.task_template.restart_policy.get_or_insert(never);
        if policy.condition.unwrap_or_default() == RestartCondition::Any {
            policy.condition = Some(RestartCondition::OnFailure);
            let message = format!(
                "services.{name} is restarted only after a failure, because other services wait \
                 for it to complete: use `restart: on-failure`"
            );
            log.warn(position, message);
        }
    }
}

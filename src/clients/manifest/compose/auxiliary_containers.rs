//! Services that share the network of another service (`network_mode: service:web`). They become sidecars or init
//! containers in that service's tasks.

use std::collections::{BTreeMap, BTreeSet};

use swarm_domain::collections::CollectMap as _;
use swarm_domain::container::auxiliary::{AuxiliaryRole, AuxiliarySpec};
use swarm_domain::labels::extensions;
use swarm_values::files::SecretOrConfigRef;
use swarm_values::number;

use super::shared_memory;
use crate::fields::YamlMappingReader;
use crate::tree::{MappingEntry, YamlNode};
use crate::{DependencyCondition, RelativeMount, StackService, order};

/// The Compose service keys that apply to a whole task. They are taken from the main service only, and are ignored on a
/// sidecar or init container.
const TASK_LEVEL_KEYS: [&str; 12] = [
    "dns",
    "dns_opt",
    "dns_search",
    "domainname",
    "hostname",
    "logging",
    "post_start",
    "pre_stop",
    extensions::AUTOSCALE,
    extensions::POST_START,
    extensions::PRE_STOP,
    extensions::SWARM_API,
];

/// Returns the name of the service whose network `service` shares.
pub(super) fn network_owner(service: &YamlNode) -> Option<&str> {
    service.get("network_mode")?.text()?.strip_prefix("service:")
}

/// Turns each service that shares another's network into an auxiliary container of that service. It becomes an init
/// container if any service waits for its completion, and a sidecar otherwise.
pub(super) fn attach_to_main_services(
    services: &mut BTreeMap<String, StackService>,
    file: &YamlMappingReader<'_>,
) {
    let members: BTreeMap<&String, &MappingEntry> = file.entries("services").collect_map();
    let owners = members.iter().filter_map(|(name, it)| Some((*name, network_owner(&it.node)?)));
    let owners: BTreeMap<&String, &str> = owners.collect_map();
    let awaited = services.values().flat_map(|it| &it.depends_on);
    let awaited = awaited.filter(|(_, needed)| needed.condition == DependencyCondition::Completed);
    let first: BTreeSet<String> = awaited.map(|(name, _)| name.clone()).collect();
    let order = order(services).unwrap_or_else(|_| services.keys().cloned().collect());
    for name in &order {
        let Some((owner, member)) = owners.get(name).zip(members.get(name)) else { continue };
        let node = &member.node;
        let fault = |key: &str, message: String| {
            let position = node.get(key).map_or(member.key, |it| it.position);
            file.log.error(position, format!("services.{name}.{key}: {message}"));
        };
        if let Some(reason) = owner_obstacle(owner, services, &owners) {
            fault("network_mode", format!("cannot share the network of {owner:?}: {reason}"));
            continue;
        }
        for key in ["networks", "ports"] {
            if node.get(key).is_some() {
                fault(
                    key,
                    format!(
                        "{name} shares the network of {owner}: set this key on that service instead"
                    ),
                );
            }
        }
        let is_set = |key: &&str| node.get(key).is_some_and(|it| !it.is_empty());
        for key in TASK_LEVEL_KEYS.into_iter().filter(is_set) {
            file.log.ignored(member.key, key);
        }
        let deploy = node.get("deploy").and_then(YamlNode::map).into_iter().flatten();
        for (key, member) in deploy.filter(|(key, _)| *key != "resources") {
            file.log.ignored(member.key, &format!("deploy.{key}"));
        }
        let Some(service) = services.remove(name) else { continue };
        // Services that depend on the auxiliary container now depend on its main service.
        for (other, waiting) in services.iter_mut() {
            let needed = waiting.depends_on.remove(name).filter(|_| other != owner);
            if let Some(mut needed) = needed {
                if needed.condition == DependencyCondition::Completed {
                    needed.condition = DependencyCondition::Healthy;
                }
                waiting.depends_on.entry((*owner).to_owned()).or_insert(needed);
            }
        }
        let outside = service.depends_on.into_iter();
        let outside = outside.filter(|(other, _)| other != owner && !owners.contains_key(other));
        let Some(owner) = services.get_mut(*owner) else { continue };
        for (other, needed) in outside {
            owner.depends_on.entry(other).or_insert(needed);
        }
        owner.builds.extend(service.builds);
        let task = service.spec.task_template;
        owner.spec.task_template.companions.push(AuxiliarySpec {
            name: name.clone(),
            role: if first.contains(name) { AuxiliaryRole::Init } else { AuxiliaryRole::Beside },
            container_spec: task.container_spec,
            resources: task.resources,
        });
        let given = |it: SecretOrConfigRef| SecretOrConfigRef { auxiliary: name.clone(), ..it };
        owner.secrets.extend(service.secrets.into_iter().map(given));
        owner.configs.extend(service.configs.into_iter().map(given));
        let mounted = |it: RelativeMount| RelativeMount { auxiliary: name.clone(), ..it };
        owner.relative_mounts.extend(service.relative_mounts.into_iter().map(mounted));
    }
    share_memory_with_sidecars(services, &members);
}

/// Returns the reason why no service can share the network of `owner`. The keys of `sharing` are the services that share one.
fn owner_obstacle(
    owner: &str,
    services: &BTreeMap<String, StackService>,
    sharing: &BTreeMap<&String, &str>,
) -> Option<&'static str> {
    if sharing.keys().any(|it| *it == owner) {
        return Some(
            "that service shares a network itself; name the service that owns the network",
        );
    }
    (!services.contains_key(owner)).then_some("the stack has no such service")
}

/// Gives the sidecars of each service that sets `shm_size` the same shared memory.
fn share_memory_with_sidecars(
    services: &mut BTreeMap<String, StackService>,
    members: &BTreeMap<&String, &MappingEntry>,
) {
    for (name, service) in services {
        let size =
            members.get(name).and_then(|it| number::bytes(it.node.get("shm_size")?.text()?).ok());
        if let Some(size) = size {
            shared_memory::share_with_sidecars(&mut service.spec.task_template, size);
        }
    }
}

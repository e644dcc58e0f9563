//! Finds the reasons why a recorded service cannot be restored: objects that are gone, and data that it would not reach.

use std::collections::BTreeMap;

use swarm_domain::ServiceSpec;
use swarm_domain::access::stack_of;
use swarm_domain::secret::reference::SecretOrConfigReference;
use swarm_domain::secret::set_value::{missing_value_advice, name_in_file};
use swarm_domain::stack::StackSnapshot;
use swarm_domain::volume::mount::VolumeAffinity;

use crate::State;

impl State {
    /// Returns the reasons why services cannot be rolled back to a snapshot of their stack, by service name.
    pub fn rollback_obstacles(&self, snapshot: &StackSnapshot) -> BTreeMap<String, Vec<String>> {
        let obstacles = snapshot.services.iter().map(|(name, service)| {
            let mut found = self.missing_secrets_and_configs(&service.spec);
            found.extend(self.missing_networks(&service.spec, snapshot));
            found.extend(self.missing_images(&service.spec));
            found.extend(self.unreachable_data(&service.spec));
            found.sort();
            found.dedup();
            (name.clone(), found)
        });
        obstacles.filter(|(_, found)| !found.is_empty()).collect()
    }

    fn missing_secrets_and_configs(&self, spec: &ServiceSpec) -> Vec<String> {
        let stack = stack_of(&spec.labels);
        let mut spec = spec.clone();
        self.use_own_values(&mut spec);
        let containers = || spec.task_template.containers();
        let mut secrets: Vec<String> =
            containers().flat_map(|it| &it.secrets).map(|it| it.secret_name.clone()).collect();
        let mut configs: Vec<String> =
            containers().flat_map(|it| &it.configs).map(|it| it.config_name.clone()).collect();
        for reference in spec.secret_and_config_references() {
            if let SecretOrConfigReference::BackupCredentials { secret, .. } = reference {
                secrets.push(secret);
            }
        }
        secrets.retain(|name| self.secrets_named(name).is_none());
        configs.retain(|name| self.configs_named(name).is_none());
        let secrets = secrets.iter().map(|name| ("secret", name));
        let all = secrets.chain(configs.iter().map(|name| ("config", name)));
        all.map(|(kind, name)| {
            let advice = name_in_file(stack, name).map_or_else(
                || format!("create it with `swarm {kind} set {name} FILE`"),
                |own| missing_value_advice(kind, stack, own),
            );
            format!("{kind} {name} no longer exists: {advice}")
        })
        .collect()
    }

    /// Names the missing networks that do not belong to the stack. A rollback creates the stack's own networks again.
    fn missing_networks(&self, spec: &ServiceSpec, snapshot: &StackSnapshot) -> Vec<String> {
        let is_own = |name: &str| snapshot.networks.iter().any(|it| it.name == name);
        let missing = spec.cluster_networks().filter(|it| !is_own(it) && !self.has_network(it));
        missing
            .map(|name| {
                format!(
                    "network {name} no longer exists: create it with `swarm network create {name}`"
                )
            })
            .collect()
    }

    fn missing_images(&self, spec: &ServiceSpec) -> Vec<String> {
        let images = spec.task_template.cluster_images().into_iter();
        let missing = images
            .filter(|it| self.resolve_cluster_image(it).is_none_or(|it| it.holders.is_empty()));
        missing
            .map(|it| {
                format!(
                    "the cluster no longer has image {it}: push it with `{}`",
                    it.push_command()
                )
            })
            .collect()
    }

    /// Names the volumes whose data a service with this spec could not reach, or would be free to leave.
    pub fn unreachable_data(&self, spec: &ServiceSpec) -> Vec<String> {
        let current = self.service_named(&spec.name).and_then(|it| self.current_spec(it));
        let is_bound = |spec: &ServiceSpec, source: &str| {
            let sources = spec.tied_sources(&spec.labels);
            sources.iter().any(|it| it.source == source && it.tie >= VolumeAffinity::Shared)
        };
        let is_mounted = |source: &str| {
            spec.task_template.containers().flat_map(|it| &it.mounts).any(|it| it.source == source)
        };
        let claims = self.claim_table.of_service(&spec.name);
        let claims = claims.filter(|it| !it.detached && is_mounted(&it.source));
        claims
            .filter_map(|claim| {
                let (volume, host) = (&claim.volume, &claim.host);
                if !is_bound(spec, &claim.source) {
                    return current.is_some_and(|it| is_bound(it, &claim.source)).then(|| {
                        format!(
                            "the earlier spec would let tasks start away from the data of volume \
                             {volume} on {host}: choose a later deployment"
                        )
                    });
                }
                let placement = spec.task_template.placement.as_ref()?;
                (spec.mode.slots().is_some() && !placement.allows(self.node(claim.node)?)).then(|| {
                    format!(
                        "the earlier placement constraints exclude {host}, which holds the data of \
                         volume {volume}: move the data first with `swarm volume move {} NODE`",
                        self.volume_reference(claim.node, volume)
                    )
                })
            })
            .collect()
    }
}

//! The limit of tasks in one network. Every node of a network holds the address of each of its tasks, in memory and in the
//! kernel, and is sent every change.
//!
//! A change or rollback that exceeds it is refused. A global service counts with one task for each node.

use std::collections::{BTreeMap, BTreeSet};

use swarm_domain::{NetworkId, Service, ServiceSpec};

use crate::canary::ReplicaCountSource;
use crate::{Change, State};

const MAX_TASKS_PER_NETWORK: u64 = 20_000;

impl State {
    /// Checks that the changes keep every network within its limit. Services count with the most tasks that
    /// their settings permit. A network that is larger already may be changed in ways that add no tasks.
    pub fn check_network_sizes(&self, changes: &[Change]) -> Result<(), String> {
        let changed: Vec<_> = self.changed_services(changes).collect();
        let ids: BTreeSet<_> = changed.iter().map(|(service, _)| service.id).collect();
        let stored = ids.iter().filter_map(|id| self.with_spec(self.service(*id)?));
        let before = self.tasks_by_network(stored);
        let mut grown = self.tasks_by_network(changed.iter().copied());
        grown.retain(|network, count| *count > before.get(network).copied().unwrap_or_default());
        // In a smaller subnet, further tasks get no address and are sent to no node.
        grown.retain(|id, _| {
            self.networks.get(id).is_some_and(|it| it.range().size() > MAX_TASKS_PER_NETWORK)
        });
        if grown.is_empty() {
            return Ok(());
        }
        let networks = grown.keys().filter_map(|id| self.networks.get(id));
        let members: BTreeSet<_> = networks.flat_map(|it| self.services_naming(it)).collect();
        let others = members.difference(&ids).filter_map(|id| self.service(*id));
        let others = self.tasks_by_network(others.filter_map(|it| self.with_spec(it)));
        for (id, count) in grown {
            let total = count.saturating_add(others.get(&id).copied().unwrap_or_default());
            if let Some(network) = self.networks.get(&id).filter(|_| total > MAX_TASKS_PER_NETWORK)
            {
                return Err(format!(
                    "network {} would have up to {total} tasks, and the limit is {MAX_TASKS_PER_NETWORK}: run fewer \
                     replicas, or move services to other networks (`swarm network create`)",
                    network.name
                ));
            }
        }
        Ok(())
    }

    fn with_spec<'a>(&'a self, service: &'a Service) -> Option<(&'a Service, &'a ServiceSpec)> {
        Some((service, self.current_spec(service)?))
    }

    fn tasks_by_network<'a>(
        &self,
        services: impl Iterator<Item = (&'a Service, &'a ServiceSpec)>,
    ) -> BTreeMap<NetworkId, u64> {
        let mut counts: BTreeMap<_, u64> = BTreeMap::new();
        for (service, spec) in services.filter(|(service, _)| !service.removing) {
            let primary = spec.managed_canary_of();
            let primary = primary.and_then(|name| self.with_spec(self.service_named(&name)?));
            let tasks = self.most_tasks(spec, &ReplicaCountSource::of(service, spec, primary));
            for network in self.networks_of(spec) {
                let count = counts.entry(network).or_default();
                *count = count.saturating_add(tasks);
            }
        }
        counts
    }
}

#[cfg(test)]
mod tests {
    use swarm_domain::network::NetworkAttachmentSpec;
    use swarm_domain::service::Mode;

    use super::*;
    use crate::Precondition;
    use crate::fixtures::{commit, create, network, put, service, small, version};

    fn scaled(number: u8, current: u64, mode: Mode, networks: &[&str]) -> Vec<Change> {
        let mut spec = ServiceSpec { name: format!("web{number}"), mode, ..ServiceSpec::default() };
        let joins =
            |it: &&str| NetworkAttachmentSpec { target: (*it).into(), ..Default::default() };
        spec.task_template.networks = networks.iter().map(joins).collect();
        vec![
            put(service(number, current), Precondition::Any),
            create(version(number, current, spec)),
        ]
    }

    const fn replicas(count: u64) -> Mode {
        Mode::Replicated { replicas: Some(count) }
    }

    #[test]
    fn only_changes_that_take_a_network_further_past_the_limit_are_refused() {
        let mut state = small();
        commit(&mut state, vec![create(network(2))]).0.unwrap();
        commit(&mut state, scaled(1, 2, replicas(19_998), &[])).0.unwrap();
        assert_eq!(state.check_network_sizes(&scaled(2, 1, replicas(2), &[])), Ok(()));
        assert_eq!(state.check_network_sizes(&scaled(2, 1, replicas(20_000), &["net2"])), Ok(()));
        assert_eq!(state.check_network_sizes(&scaled(2, 1, replicas(30_000), &["host"])), Ok(()));
        for networks in [&[][..], &["net1", "net2"]] {
            let error = state.check_network_sizes(&scaled(2, 1, Mode::Global {}, networks));
            assert!(error.unwrap_err().starts_with("network net1 would have up to 20001 tasks"));
        }

        commit(&mut state, scaled(1, 3, replicas(30_000), &[])).0.unwrap();
        assert_eq!(state.check_network_sizes(&scaled(1, 4, replicas(30_000), &[])), Ok(()));
        assert!(state.check_network_sizes(&scaled(1, 4, replicas(30_001), &[])).is_err());
    }
}

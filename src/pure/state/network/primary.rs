//! The primary network of a task in several networks. Its address there is the task's first one: that of its host name, and the
//! one that published ports, routes and probes use.
//!
//! Internal networks never count. With a port in host mode, it is the network to which the engine forwards that port: the first
//! by name, with IPv6 networks first. Otherwise it is the one that `traefik.swarm.network` or `traefik.docker.network` names, or
//! else the one with the lowest ID. DNS lists a service in only one of the networks that it shares with a client, preferably this
//! one.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use swarm_domain::{NetworkId, ServiceSpec, Task};

use crate::State;

/// The labels that name the network over which Traefik reaches a service, in the order of their precedence.
const TRAEFIK_NETWORK_LABELS: [&str; 2] = ["traefik.swarm.network", "traefik.docker.network"];

impl State {
    /// The primary network of new tasks with this spec; `None` if all its networks are internal.
    pub fn primary_network(&self, spec: &ServiceSpec) -> Option<NetworkId> {
        let joined = self.networks_of(spec);
        let networks =
            || joined.iter().filter_map(|id| self.networks.get(id)).filter(|it| !it.internal);
        if spec.host_ports().next().is_some() {
            // The engine forwards these ports, to the network that it sorts first (`Endpoint.Less` in libnetwork).
            return networks().min_by_key(|it| (it.ipv6.is_none(), &it.name)).map(|it| it.id);
        }
        let chosen = TRAEFIK_NETWORK_LABELS.iter().find_map(|label| {
            let (_, name) = spec.labels.iter().find(|(key, _)| key.eq_ignore_ascii_case(label))?;
            networks().find(|it| it.name == *name)
        });
        chosen.or_else(|| networks().next()).map(|it| it.id)
    }

    /// The network of a spec that most of these tasks have as their primary one. Traffic follows the tasks, because neither an
    /// upgrade nor a new label replaces them.
    pub(super) fn primary_network_in_use<'a>(
        &self,
        spec: &ServiceSpec,
        tasks: impl Iterator<Item = &'a Arc<Task>>,
    ) -> Option<NetworkId> {
        let of_new_tasks = self.primary_network(spec)?;
        let mut counts = BTreeMap::<_, usize>::new();
        for task in tasks {
            // Version 0.7 may have put an internal network first.
            let mut networks = task.addresses.iter().map(|it| it.network);
            *counts.entry(networks.find(|it| self.is_externally_routed(*it))).or_default() += 1;
        }
        let rank = |it: &NetworkId| (Reverse(counts.get(&Some(*it))), *it != of_new_tasks);
        self.networks_of(spec).into_iter().min_by_key(rank)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use swarm_domain::task::TaskAddress;
    use swarm_domain::{Network, TaskState};

    use super::*;
    use crate::fixtures::{commit, create, network, network_id, placed, small};

    fn state() -> State {
        let mut state = small();
        let networks = [
            Network { internal: true, ..network(2) },
            network(3),
            Network { name: "a".to_owned(), ..network(4) },
            network(5),
        ];
        commit(&mut state, networks.map(create).into()).0.unwrap();
        state
    }

    fn spec(labels: &Value, port_mode: &str) -> ServiceSpec {
        let networks = ["net5", "a", "net3", "net2"].map(|it| json!({"Target": it}));
        let ports = json!({"Ports": [{"TargetPort": 80, "PublishMode": port_mode}]});
        let spec = json!({"Labels": labels, "TaskTemplate": {"Networks": networks}, "EndpointSpec": ports});
        serde_json::from_value(spec).unwrap()
    }

    #[test]
    fn primary_network_is_the_one_that_the_engine_or_traefik_uses() {
        for (labels, port_mode, expected) in [
            (json!({}), "ingress", 3),
            (json!({"traefik.docker.network": "net5"}), "ingress", 5),
            (json!({"traefik.docker.network": "net5", "traefik.swarm.network": "a"}), "ingress", 4),
            (json!({"traefik.docker.network": "net2"}), "ingress", 3),
            (json!({"traefik.docker.network": "net1"}), "ingress", 3),
            (json!({"traefik.docker.network": "net5"}), "host", 4),
        ] {
            let found = state().primary_network(&spec(&labels, port_mode));
            assert_eq!(found, Some(network_id(expected)), "{labels} {port_mode}");
        }
    }

    #[test]
    fn traffic_follows_the_primary_network_of_most_tasks() {
        let spec = spec(&json!({"traefik.docker.network": "net5"}), "ingress");
        let address = |it| TaskAddress { network: network_id(it), addr: [10, it, 0, 9].into() };
        let [old, new] = [[2, 3, 4, 5], [5, 2, 3, 4]].map(|networks| {
            Arc::new(Task {
                addresses: networks.map(address).into(),
                ..placed(1, 1, 1, TaskState::Running)
            })
        });
        for (tasks, expected) in
            [(vec![], 5), (vec![&old], 3), (vec![&old, &old, &new], 3), (vec![&old, &new], 5)]
        {
            assert_eq!(
                state().primary_network_in_use(&spec, tasks.into_iter()),
                Some(network_id(expected))
            );
        }
    }
}

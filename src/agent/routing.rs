//! Decides whether this node sends traffic to tasks whose nodes the managers do not hear.
//!
//! The managers mark such endpoints as suspect. Whether their hosts are down, or only the way to the managers, is for each
//! sender to find out (`connectivity/suspects`). DNS, load balancing and the reverse proxy all use the result. This module
//! does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use swarm_domain::network::endpoint::{Endpoint, EndpointSet};
use swarm_domain::{AssignmentSet, NetworkId, NodeId, ServiceId};

/// What this node's probes say about a suspect node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum PeerLiveness {
    /// The node's tasks keep their connections. They get new ones only if their service has no other task.
    #[default]
    Unknown,
    /// The node's tasks serve.
    Alive,
    /// The connections to the node's tasks are reset, unless their service has no other task.
    Dead,
    /// The node has been dead for longer than a stall lasts: all connections to its tasks are reset.
    Gone,
}

/// Combines the assignments with the results of this node's probes.
#[derive(Debug, Default)]
pub(super) struct Routing {
    assigned: Arc<AssignmentSet>,
    liveness: BTreeMap<NodeId, PeerLiveness>,
    /// The endpoint sets that have a suspect endpoint, as this node uses them.
    adjusted: BTreeMap<(NetworkId, ServiceId), Arc<EndpointSet>>,
}

impl Routing {
    pub(super) fn set_assignments(&mut self, set: &Arc<AssignmentSet>) {
        let before = std::mem::replace(&mut self.assigned, Arc::clone(set));
        for key in set.endpoints.differences(&before.endpoints) {
            match set.endpoints.get(key).filter(|it| it.endpoints.iter().any(|it| it.suspect)) {
                Some(endpoints) => {
                    self.adjusted.insert(*key, Arc::new(adjust(endpoints, &self.liveness)))
                }
                None => self.adjusted.remove(key),
            };
        }
    }

    /// Returns whether the routes have changed.
    pub(super) fn set_liveness(&mut self, liveness: BTreeMap<NodeId, PeerLiveness>) -> bool {
        if self.liveness == liveness {
            return false;
        }
        self.liveness = liveness;
        let mut has_changed = false;
        for (key, known) in &mut self.adjusted {
            let next = self.assigned.endpoints.get(key).map(|it| adjust(it, &self.liveness));
            // Unchanged sets keep their pointer, by which their users compare them.
            if let Some(next) = next.filter(|it| it != &**known) {
                (*known, has_changed) = (Arc::new(next), true);
            }
        }
        has_changed
    }

    /// The nodes that have suspect endpoints.
    pub(super) fn suspects(&self) -> BTreeSet<NodeId> {
        let sets = self.adjusted.keys().filter_map(|key| self.assigned.endpoints.get(key));
        sets.flat_map(|set| &set.endpoints).filter(|it| it.suspect).map(|it| it.node).collect()
    }

    /// The assignments, with the endpoints that this node uses.
    pub(super) fn routes(&self) -> Arc<AssignmentSet> {
        let mut routes = Arc::clone(&self.assigned);
        for (key, set) in &self.adjusted {
            Arc::make_mut(&mut routes).endpoints.insert(*key, Arc::clone(set));
        }
        routes
    }
}

fn adjust(set: &EndpointSet, liveness: &BTreeMap<NodeId, PeerLiveness>) -> EndpointSet {
    let of = |it: &Endpoint| match it.suspect {
        true => liveness.get(&it.node).copied().unwrap_or_default(),
        false => PeerLiveness::Alive,
    };
    let serves = |it: &Endpoint| {
        of(it) == PeerLiveness::Alive && (it.serving || it.suspect && it.unconfirmed)
    };
    let fails_open = !set.endpoints.iter().any(serves);
    let adjusted = |it: &Endpoint| {
        let serving = serves(it) || it.serving && (fails_open || of(it) == PeerLiveness::Unknown);
        let unconfirmed = !serving && (it.unconfirmed || it.serving);
        (serving || of(it) != PeerLiveness::Dead).then(|| Endpoint {
            serving,
            unconfirmed,
            ..it.clone()
        })
    };
    let remaining = set.endpoints.iter().filter(|it| of(it) != PeerLiveness::Gone);
    EndpointSet { endpoints: remaining.filter_map(adjusted).collect(), ..set.clone() }
}

#[cfg(test)]
mod tests {
    use swarm_domain::network::endpoint::BalanceAlgorithm;
    use swarm_domain::node::assignment::AssignmentItem;
    use swarm_domain::service::EndpointMode;
    use swarm_domain::task::Slot;
    use swarm_domain::{Position, TaskId};

    use super::PeerLiveness::{Alive, Dead, Gone, Unknown};
    use super::*;

    const SERVING: [bool; 3] = [true, false, false];
    const LAST_RESORT: [bool; 3] = [true, false, true];
    const SUSPECT: [bool; 3] = [false, true, true];
    const REPLACED: [bool; 3] = [false, false, true];

    /// Returns what becomes of each endpoint, given the managers' flags and the probes' result.
    fn routed(endpoints: &[([bool; 3], PeerLiveness)]) -> Vec<&'static str> {
        let node = |number: u8| NodeId::from_bytes([number; 16]);
        let endpoint =
            |(number, ([serving, unconfirmed, suspect], _)): (u8, &([bool; 3], _))| Endpoint {
                task: TaskId::from_bytes([number; 16]),
                slot: Slot::Number(number.into()),
                node: node(number),
                addr: [10, 0, 0, number].into(),
                serving: *serving,
                unconfirmed: *unconfirmed,
                suspect: *suspect,
                started: false,
                hostname: None,
                port: None,
            };
        let set = EndpointSet {
            network: NetworkId::default(),
            service: ServiceId::default(),
            name: "web".to_owned(),
            aliases: Vec::new(),
            not_ready_names: Vec::new(),
            mode: EndpointMode::Vip,
            ports: Vec::new(),
            endpoints: (0..).zip(endpoints).map(endpoint).collect(),
            vip: None,
            balance: BalanceAlgorithm::default(),
            external_addrs: Vec::new(),
            routes: [].into(),
            port_mappings: [].into(),
            rules: Vec::new(),
            traffic: None,
        };
        let mut routing = Routing::default();
        let items = [AssignmentItem::Endpoints(Arc::new(set))];
        routing.set_assignments(&Arc::new(AssignmentSet::of(Position::default(), items)));
        routing.set_liveness(
            (0..).zip(endpoints).map(|(number, (_, it))| (node(number), *it)).collect(),
        );
        let routes = routing.routes();
        let used = &routes.endpoints.values().next().unwrap().endpoints;
        let fate = |(number, _)| match used.iter().find(|it| it.node == node(number)) {
            Some(Endpoint { serving: true, .. }) => "serves",
            Some(_) => "routed",
            None => "reset",
        };
        (0..).zip(endpoints).map(fate).collect()
    }

    #[test]
    fn a_suspect_task_serves_while_its_host_responds() {
        let all = [(SERVING, Dead), (SUSPECT, Alive), (SUSPECT, Unknown), (SUSPECT, Dead)];
        assert_eq!(routed(&all), ["serves", "serves", "routed", "reset"]);
    }

    #[test]
    fn a_replaced_task_keeps_its_connections_while_its_host_responds() {
        assert_eq!(
            routed(&[(SERVING, Unknown), (REPLACED, Alive), (REPLACED, Dead)]),
            ["serves", "routed", "reset"]
        );
    }

    #[test]
    fn a_service_fails_open_only_if_no_host_responds() {
        assert_eq!(routed(&[(LAST_RESORT, Dead), (LAST_RESORT, Dead)]), ["serves", "serves"]);
        assert_eq!(routed(&[(LAST_RESORT, Gone)]), ["reset"]);
        let all = [(LAST_RESORT, Alive), (LAST_RESORT, Unknown), (LAST_RESORT, Dead)];
        assert_eq!(routed(&all), ["serves", "serves", "reset"]);
    }
}

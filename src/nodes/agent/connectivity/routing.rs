//! Decides which tasks this node sends traffic to, from what its own probes find (`connectivity/prober`).
//!
//! The managers mark the endpoints of nodes that they do not hear as suspect, which is only a hint. New connections go to the
//! tasks that are most likely to respond, however unlikely that is; resetting open ones needs more evidence. DNS, load balancing
//! and the reverse proxy all use the result. This module does no I/O.
//!
//! A TCP connection that still waits for a silent host goes to another task with its next attempt. A task that responds again
//! is used within about a second. If none of several other hosts responds, the fault may be this node's own: it prefers its own
//! tasks, and resets no connection. While another node's daemon hangs, probes show that one of its tasks has ended, but not
//! that it has turned unhealthy.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use swarm_domain::network::endpoint::{Endpoint, EndpointSet};
use swarm_domain::{AssignmentSet, NetworkId, NodeId, ServiceId, TaskId};

/// A node's gateway in a network, or one of its tasks there.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ProbeTarget {
    pub(crate) node: NodeId,
    pub(crate) network: NetworkId,
    pub(crate) task: Option<TaskId>,
}

impl ProbeTarget {
    pub(crate) const fn of(network: NetworkId, endpoint: &Endpoint) -> Self {
        Self { node: endpoint.node, network, task: Some(endpoint.task) }
    }

    pub(crate) const fn gateway(self) -> Self {
        Self { task: None, ..self }
    }
}

/// What this node's probes say about a target. A task is at worst silent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum PeerLiveness {
    /// No probe contradicts the managers.
    #[default]
    Unknown,
    /// The node responds although it is suspect, so its tasks serve.
    Alive,
    /// The tasks keep their connections. They get new ones only if their service has no better task.
    Silent,
    /// The connections to the node's tasks are reset if their service has a task that responds.
    Dead,
    /// The node has been dead for longer than a stall lasts. If it is suspect too, all connections to its tasks are reset.
    Gone,
}

pub(crate) type ProbeResults = BTreeMap<ProbeTarget, PeerLiveness>;

/// How likely a task is to serve a new connection, from most to least.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    Serving,
    /// The managers do not hear the task's node, and no probe has failed.
    Unconfirmed,
    /// The task has ended or is not ready, or its container drops all probes.
    SilentTask,
    SilentHost,
}

/// Combines the assignments with the results of this node's probes.
#[derive(Debug, Default)]
pub(crate) struct Routing {
    assigned: Arc<AssignmentSet>,
    liveness: ProbeResults,
    /// The endpoint sets that have a suspect or silent endpoint, as this node uses them.
    adjusted: BTreeMap<(NetworkId, ServiceId), Arc<EndpointSet>>,
}

impl Routing {
    pub(crate) fn set_assignments(&mut self, set: &Arc<AssignmentSet>) {
        let before = std::mem::replace(&mut self.assigned, Arc::clone(set));
        for key in set.endpoints.differences(&before.endpoints) {
            self.update(*key);
        }
    }

    /// Returns whether the routes have changed.
    pub(crate) fn set_liveness(&mut self, liveness: ProbeResults) -> bool {
        if self.liveness == liveness {
            return false;
        }
        self.liveness = liveness;
        let (assigned, mut has_changed) = (Arc::clone(&self.assigned), false);
        for (key, _) in assigned.endpoints.iter() {
            has_changed |= self.update(*key);
        }
        has_changed
    }

    /// Adjusts one endpoint set, and returns whether it has changed.
    fn update(&mut self, key: (NetworkId, ServiceId)) -> bool {
        let is_in_doubt = |it: &Endpoint| {
            let task = ProbeTarget::of(key.0, it);
            it.suspect || [task, task.gateway()].iter().any(|it| self.liveness.contains_key(it))
        };
        let set = self.assigned.endpoints.get(&key);
        let Some(set) = set.filter(|it| it.endpoints.iter().any(is_in_doubt)) else {
            return self.adjusted.remove(&key).is_some();
        };
        let next = adjust(set, &self.liveness);
        // Unchanged sets keep their pointer, by which their users compare them.
        let has_changed = self.adjusted.get(&key).is_none_or(|known| **known != next);
        if has_changed {
            self.adjusted.insert(key, Arc::new(next));
        }
        has_changed
    }

    /// The nodes that have suspect endpoints.
    pub(crate) fn suspects(&self) -> BTreeSet<NodeId> {
        let sets = self.adjusted.keys().filter_map(|key| self.assigned.endpoints.get(key));
        sets.flat_map(|set| &set.endpoints).filter(|it| it.suspect).map(|it| it.node).collect()
    }

    /// The assignments, with the endpoints that this node uses.
    pub(crate) fn routes(&self) -> Arc<AssignmentSet> {
        let mut routes = Arc::clone(&self.assigned);
        for (key, set) in &self.adjusted {
            Arc::make_mut(&mut routes).endpoints.insert(*key, Arc::clone(set));
        }
        routes
    }
}

fn adjust(set: &EndpointSet, liveness: &ProbeResults) -> EndpointSet {
    let of = |target: ProbeTarget| liveness.get(&target).copied().unwrap_or_default();
    let host = |it: &Endpoint| of(ProbeTarget::of(set.network, it).gateway());
    let rank_of = |it: &Endpoint| rank(it, host(it), of(ProbeTarget::of(set.network, it)));
    let remaining =
        || set.endpoints.iter().filter(|it| !it.suspect || host(it) != PeerLiveness::Gone);
    let best = remaining().filter_map(rank_of).min();
    let has_alternative = best.is_some_and(|it| it <= Rank::Unconfirmed);
    let adjusted = |it: &Endpoint| {
        let serving = best.is_some() && rank_of(it) == best;
        let unconfirmed = !serving && (it.unconfirmed || it.serving);
        let is_reset =
            has_alternative && matches!(host(it), PeerLiveness::Dead | PeerLiveness::Gone);
        (!is_reset).then(|| Endpoint { serving, unconfirmed, ..it.clone() })
    };
    EndpointSet { endpoints: remaining().filter_map(adjusted).collect(), ..set.clone() }
}

/// Returns `None` for a task that must get no new connection.
fn rank(endpoint: &Endpoint, host: PeerLiveness, task: PeerLiveness) -> Option<Rank> {
    (endpoint.serving || endpoint.unconfirmed).then_some(match host {
        PeerLiveness::Silent | PeerLiveness::Dead | PeerLiveness::Gone => Rank::SilentHost,
        PeerLiveness::Unknown | PeerLiveness::Alive if task == PeerLiveness::Silent => {
            Rank::SilentTask
        }
        PeerLiveness::Alive => Rank::Serving,
        PeerLiveness::Unknown if endpoint.serving => Rank::Serving,
        PeerLiveness::Unknown => Rank::Unconfirmed,
    })
}

#[cfg(test)]
mod tests {
    use proptest::sample::select;
    use swarm_domain::Position;
    use swarm_domain::network::endpoint::BalanceAlgorithm;
    use swarm_domain::node::assignment::AssignmentItem;
    use swarm_domain::service::EndpointMode;
    use swarm_domain::task::Slot;

    use super::PeerLiveness::{Alive, Dead, Gone, Silent, Unknown};
    use super::*;

    const SERVING: [bool; 3] = [true, false, false];
    const LAST_RESORT: [bool; 3] = [true, false, true];
    const SUSPECT: [bool; 3] = [false, true, true];
    const DAEMON_CLOSED: [bool; 3] = [false, true, false];
    const REPLACED: [bool; 3] = [false, false, true];

    /// Returns what becomes of each endpoint, given the managers' flags and the probes' result.
    fn routed(endpoints: &[([bool; 3], PeerLiveness)]) -> Vec<&'static str> {
        routed_with(endpoints, &[])
    }

    fn routed_with(
        endpoints: &[([bool; 3], PeerLiveness)],
        silent_tasks: &[u8],
    ) -> Vec<&'static str> {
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
            stack: None,
            hostname_pattern: None,
            is_secondary: false,
            is_at_most_once: false,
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
        let task = |number: u8| ProbeTarget {
            node: node(number),
            network: NetworkId::default(),
            task: Some(TaskId::from_bytes([number; 16])),
        };
        let hosts = (0..).zip(endpoints).map(|(number, (_, it))| (task(number).gateway(), *it));
        routing
            .set_liveness(hosts.chain(silent_tasks.iter().map(|it| (task(*it), Silent))).collect());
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
        let all = [(SERVING, Unknown), (SUSPECT, Alive), (SUSPECT, Unknown), (SUSPECT, Dead)];
        assert_eq!(routed(&all), ["serves", "serves", "routed", "reset"]);
    }

    #[test]
    fn a_host_loses_its_traffic_without_the_mark_of_the_managers() {
        let all = [(SERVING, Unknown), (SERVING, Silent), (SERVING, Gone)];
        assert_eq!(routed(&all), ["serves", "routed", "reset"]);
        assert_eq!(routed(&[(SERVING, Silent), (DAEMON_CLOSED, Unknown)]), ["routed", "serves"]);
    }

    #[test]
    fn a_silent_task_serves_only_if_no_other_responds() {
        let all = [(SERVING, Unknown), (SERVING, Unknown), (SERVING, Silent)];
        assert_eq!(routed_with(&all, &[0]), ["routed", "serves", "routed"]);
        assert_eq!(routed_with(&all, &[0, 1]), ["serves", "serves", "routed"]);
    }

    proptest::proptest! {
        #[test]
        fn probes_never_empty_a_service_and_no_silent_task_serves_beside_one_that_responds(
            all in proptest::collection::vec(
                (
                    select(vec![SERVING, LAST_RESORT, SUSPECT, DAEMON_CLOSED, REPLACED]),
                    select(vec![Unknown, Alive, Silent, Dead, Gone]),
                ),
                1..6,
            ),
            silent in proptest::collection::vec(0..6u8, 0..4),
        ) {
            let fates = routed_with(&all, &silent);
            let works: Vec<bool> = (0u8..)
                .zip(&all)
                .map(|(at, it)| it.0 != REPLACED && [Unknown, Alive].contains(&it.1) && !silent.contains(&at))
                .collect();
            for (at, (flags, host)) in all.iter().enumerate() {
                assert!(fates[at] != "serves" || works[at] || !works.contains(&true));
                assert!(fates[at] != "reset" || [Dead, Gone].contains(host));
                assert!(fates.contains(&"serves") || *flags != SERVING && !works[at]);
            }
        }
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

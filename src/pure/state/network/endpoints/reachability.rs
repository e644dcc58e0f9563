//! Decides which tasks of a service receive traffic while some of their nodes are unreachable.
//!
//! Such a task may well be running. It receives new connections as long as no task of the service is more likely to respond,
//! like a load balancer that fails open when all backends are unhealthy. If its host may be down, it is marked as suspect,
//! and each node finds out for itself (`agent/connectivity/routing`).

use std::collections::BTreeSet;
use std::sync::Arc;

use swarm_domain::node::{Reachability, UnreachableReason};
use swarm_domain::task::Slot;
use swarm_domain::{Service, ServiceId, ServiceSpec, Task, TaskState};

use super::{EndpointIndex, is_eligible_for_traffic};
use crate::View;
use crate::network::silent_nodes::ReachedSilentNodes;

/// The last known condition of a task's host, ordered from most to least likely to have a task that works.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum HostReachability {
    Reachable,
    /// The managers do not hear the host, but other nodes reach it.
    ReachedByPeers,
    /// The host is up, but the task does not reach a silent host on which it may depend.
    CutOff,
    /// The daemon's connection to the manager was closed from the host's side, which shows that the host itself was still
    /// running at that time.
    DaemonClosed,
    /// The host is down, or partitioned from the managers.
    Silent,
    /// The node has reported that its containers are stopping, or has never connected.
    Absent,
}

/// The way in which a task takes part in its service's load balancing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EndpointServingStatus {
    /// The task receives new connections.
    Serving,
    /// The task is left out of its service's load balancing, and only receives connections that are addressed to the task
    /// itself.
    Unconfirmed,
    /// The task receives no new load-balanced connections, but its IP address is still routed, so existing connections
    /// continue.
    Routed,
    /// Nodes remove the task's address and reset its connections.
    Removed,
}

/// Decides for each task of one service whether it receives new connections, keeps only existing ones, or is removed from
/// the network.
pub(super) struct EndpointServingStatusResolver<'a> {
    view: &'a View,
    silent: &'a ReachedSilentNodes,
    is_removing: bool,
    is_attachment: bool,
    /// Whether so many tasks have been cut off that the others could be overloaded. They then keep their traffic.
    is_mostly_cut_off: bool,
    /// The best reachability among the hosts whose tasks of this service were last reported as ready for traffic.
    best: Option<HostReachability>,
    /// The slots that have a serving task on a reachable node, if any serving task is on another node.
    confirmed_slots: BTreeSet<Slot>,
}

impl<'a> EndpointServingStatusResolver<'a> {
    pub(super) fn of(index: &'a EndpointIndex, service: &Service, spec: &ServiceSpec) -> Self {
        let (view, silent) = (&index.view, &*index.silent_nodes);
        let candidates = || view.tasks_of(service.id).filter(|task| is_eligible_for_traffic(task));
        let mut resolver = Self {
            view,
            silent,
            is_removing: service.removing,
            is_attachment: spec.is_attachment(),
            is_mostly_cut_off: false,
            best: None,
            confirmed_slots: BTreeSet::new(),
        };
        if !index.witnesses.is_empty() {
            let count = |it| candidates().filter(|task| resolver.rank(task) == it).count();
            let working =
                count(HostReachability::Reachable) + count(HostReachability::ReachedByPeers);
            let cut_off = candidates().filter(|it| resolver.rank(it) == HostReachability::CutOff);
            resolver.is_mostly_cut_off = cut_off.filter(|it| silent.is_known(it)).count() > working;
        }
        let mut best = None;
        let mut worst = HostReachability::Reachable;
        for host in candidates().map(|task| resolver.rank(task)) {
            (best, worst) = (Some(best.map_or(host, |known| host.min(known))), worst.max(host));
        }
        let mut confirmed_slots = BTreeSet::new();
        if worst != HostReachability::Reachable {
            let confirmed =
                candidates().filter(|it| resolver.rank(it) == HostReachability::Reachable);
            confirmed_slots.extend(confirmed.map(|it| it.slot));
        }
        Self { best, confirmed_slots, ..resolver }
    }

    fn rank(&self, task: &Task) -> HostReachability {
        let is_needed = || self.is_mostly_cut_off && self.silent.is_known(task);
        match condition(self.view, task) {
            HostReachability::Reachable
                if self.silent.is_cut_off(self.view, task) && !is_needed() =>
            {
                HostReachability::CutOff
            }
            _ if self.silent.runs(task) => HostReachability::ReachedByPeers,
            host => host,
        }
    }

    pub(super) fn role(&self, task: &Task) -> EndpointServingStatus {
        let host = self.rank(task);
        let is_candidate = is_eligible_for_traffic(task) && !self.is_removing;
        if is_candidate && host != HostReachability::Absent && Some(host) == self.best {
            return EndpointServingStatus::Serving;
        }
        let may_run = task.is_live() && host != HostReachability::Absent;
        if is_candidate && may_run && !self.confirmed_slots.contains(&task.slot) {
            return EndpointServingStatus::Unconfirmed;
        }
        // A silent host does not learn of a scale-down, and goes on using its task.
        let is_in_use =
            host == HostReachability::ReachedByPeers && task.desired == TaskState::Remove;
        // Standalone containers have no replacement.
        let is_routed =
            may_run || is_in_use || self.is_attachment || !self.view.is_on_unreachable_node(task);
        if is_routed { EndpointServingStatus::Routed } else { EndpointServingStatus::Removed }
    }

    /// Whether the nodes must find out for themselves if a task's host is up.
    pub(super) fn is_suspect(&self, task: &Task) -> bool {
        let host = condition(self.view, task);
        !self.is_attachment
            && matches!(host, HostReachability::DaemonClosed | HostReachability::Silent)
    }
}

/// Evaluates the nodes' probes of silent nodes anew, and adds the services for which the result has changed.
pub(super) fn update_silent_nodes(
    index: &mut EndpointIndex,
    before: &View,
    touched: &mut BTreeSet<ServiceId>,
) {
    let view = &index.view;
    for id in view.nodes.differences(&before.nodes) {
        if view.node(*id).is_some_and(|it| !it.silent_node_probes().is_empty()) {
            index.witnesses.insert(*id);
        } else {
            index.witnesses.remove(id);
        }
    }
    let witnesses = index.witnesses.iter().filter_map(|id| view.node(*id));
    let next = ReachedSilentNodes::new(view, witnesses, |id| view.node(id));
    if next == *index.silent_nodes {
        return;
    }
    let (nodes, networks) = next.differences(&index.silent_nodes);
    touched.extend(nodes.into_iter().flat_map(|id| view.tasks_on(id)).map(|task| task.service));
    let sets = index.sets.values().filter(|set| networks.contains(&set.network));
    touched.extend(sets.map(|set| set.service));
    index.silent_nodes = Arc::new(next);
}

fn condition(view: &View, task: &Task) -> HostReachability {
    let Some(node) = task.node.and_then(|id| view.node(id)) else {
        return HostReachability::Absent;
    };
    match (node.status.reachability, node.status.reason()) {
        (Reachability::Reachable, _) => HostReachability::Reachable,
        // Many sessions that close together have given up on their manager.
        (Reachability::Unreachable, Some(UnreachableReason::DaemonClosed))
            if node.status.hold.is_none() =>
        {
            HostReachability::DaemonClosed
        }
        (Reachability::Unreachable, Some(UnreachableReason::Left)) | (Reachability::Unknown, _) => {
            HostReachability::Absent
        }
        (Reachability::Unreachable, _) => HostReachability::Silent,
    }
}

#[cfg(test)]
mod tests {
    use swarm_domain::network::endpoint::Endpoint;

    use super::*;
    use crate::fixtures::{commit, network_id, node, placed, put, service_id, small};
    use crate::network::endpoints;
    use crate::{Precondition, State};

    const UP: Option<UnreachableReason> = None;
    const SILENT: Option<UnreachableReason> = Some(UnreachableReason::HeartbeatFailure);
    const CLOSED: Option<UnreachableReason> = Some(UnreachableReason::DaemonClosed);

    /// A cluster with one running task on each of the first nodes, and its index, which is updated as managers do it.
    struct Fixture(State, endpoints::EndpointIndex);

    impl Fixture {
        fn new(tasks: u8) -> Self {
            let mut state = small();
            let task =
                |number| put(placed(number, 1, number, TaskState::Running), Precondition::Any);
            commit(&mut state, (1..=tasks).map(task).collect()).0.unwrap();
            let index = endpoints::all(&View::new(state.clone()), None);
            Self(state, index)
        }

        /// The slots in the endpoint set, each with its role, once the nodes are down for these reasons.
        fn with(&mut self, reasons: &[Option<UnreachableReason>]) -> Vec<String> {
            for (number, reason) in (1..).zip(reasons) {
                let mut node = node(number);
                if reason.is_some() {
                    node.status.reachability = Reachability::Unreachable;
                    node.status.set_reason(*reason);
                }
                commit(&mut self.0, vec![put(node, Precondition::Any)]).0.unwrap();
            }
            self.1 = endpoints::all(&View::new(self.0.clone()), Some(&self.1));
            let set = self.1.sets.get(&(network_id(1), service_id(1))).unwrap();
            let role = |it: &Endpoint| match (it.serving, it.unconfirmed) {
                (true, _) => EndpointServingStatus::Serving,
                (false, true) => EndpointServingStatus::Unconfirmed,
                (false, false) => EndpointServingStatus::Routed,
            };
            let mark = |it: &Endpoint| if it.suspect { "?" } else { "" };
            set.endpoints
                .iter()
                .map(|it| format!("{} {:?}{}", it.slot, role(it), mark(it)))
                .collect()
        }
    }

    #[test]
    fn the_only_task_serves_until_it_is_replaced_or_its_host_is_shut_down() {
        assert_eq!(Fixture::new(1).with(&[Some(UnreachableReason::Left)]), [""; 0]);
        for reason in [CLOSED, SILENT] {
            let mut cluster = Fixture::new(1);
            assert_eq!(cluster.with(&[reason]), ["1 Serving?"]);
            let task = Task { desired: TaskState::Shutdown, ..placed(1, 1, 1, TaskState::Running) };
            commit(&mut cluster.0, vec![put(task, Precondition::Any)]).0.unwrap();
            assert_eq!(cluster.with(&[reason]), [""; 0]);
        }
    }

    #[test]
    fn a_task_whose_replacement_serves_only_keeps_its_connections() {
        let mut cluster = Fixture::new(1);
        let replacement = Task { slot: Slot::Number(1), ..placed(2, 1, 2, TaskState::Running) };
        commit(&mut cluster.0, vec![put(replacement, Precondition::Any)]).0.unwrap();
        assert_eq!(cluster.with(&[SILENT, UP]), ["1 Routed?", "1 Serving"]);
    }

    #[test]
    fn new_connections_go_to_the_tasks_that_are_most_likely_to_respond() {
        let mut cluster = Fixture::new(3);
        assert_eq!(
            cluster.with(&[UP, CLOSED, SILENT]),
            ["1 Serving", "2 Unconfirmed?", "3 Unconfirmed?"]
        );
        assert_eq!(
            cluster.with(&[SILENT, CLOSED, SILENT]),
            ["1 Unconfirmed?", "2 Serving?", "3 Unconfirmed?"]
        );
        assert_eq!(
            cluster.with(&[SILENT, UP, SILENT]),
            ["1 Unconfirmed?", "2 Serving", "3 Unconfirmed?"]
        );
    }
}

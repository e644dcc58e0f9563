//! The number of one service's tasks on each node, and the other per-service state that excludes nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use swarm_domain::service::placement::labels::PlacementStrategy;
use swarm_domain::{NetworkId, NodeId, TaskState};
use swarm_state::scheduling::topology::TopologySpread;

use super::candidates::{CandidateNodes, ConstraintIndex};
use super::{
    FAILURES_WINDOW, MAX_RECENT_FAILURES, PendingTaskGroup, PerNodeReplicaCountScope, kind,
};
use crate::facts::SpecVersionSchedulingInfo;
use crate::networks::gateways;
use crate::nodes::node_loss;
use crate::pass::PlanningPass;
use crate::service_plan::ServicePlan;

/// The number of tasks of one service on each node. The value is reused from one service to the next, and only the
/// entries of the previous service's nodes are reset.
#[derive(Default)]
pub(super) struct ServiceTaskCounts {
    pub(super) nodes: Vec<ServiceTasksOnNode>,
    /// The indexes of the nodes for which the service's task counts are not zero.
    touched: Vec<usize>,
    /// The networks that the pending tasks join and that have no free IP address left to give another node a gateway.
    pub(super) exhausted: Vec<NetworkId>,
    /// The indexes of the nodes that are excluded for the pending tasks because of their volumes.
    pub(super) barred: BTreeSet<usize>,
    /// The nodes that do not reach a silent host on which the pending tasks may depend.
    pub(super) cut_off: BTreeSet<NodeId>,
    /// The service's task counts per topology domain, such as a zone, for checking its topology spread limits.
    pub(super) zones: TopologySpread,
    /// The placement strategy for the tasks to place: spread or pack.
    pub(super) filling: PlacementStrategy,
    /// The nodes that have prefetched the cluster images of the service's running update.
    pub(super) prefetched: BTreeSet<NodeId>,
    nodes_by_value: ConstraintIndex,
    /// The nodes that the placement constraints allow, if they could be looked up in the constraint index.
    pub(super) candidates: Option<CandidateNodes>,
}

#[derive(Clone, Default, PartialEq)]
pub(super) struct ServiceTasksOnNode {
    live: u32,
    /// Two counts of the service's live tasks on the node: those with an up-to-date spec, and those with an outdated one.
    kinds: [u32; 2],
    pub(super) failures: u32,
}

impl ServiceTaskCounts {
    /// Resets the counts and counts the tasks of another service.
    pub(super) fn count(&mut self, pass: &PlanningPass<'_>, plan: &mut ServicePlan) {
        for index in self.touched.drain(..) {
            self.nodes[index] = ServiceTasksOnNode::default();
        }
        self.nodes.resize(pass.nodes.len(), ServiceTasksOnNode::default());
        self.prefetched.clear();
        let mut failed_on: BTreeMap<_, Vec<usize>> = BTreeMap::new();
        for member in 0..plan.members.len() {
            let node = plan.members[member].node();
            let Some(index) = node.and_then(|id| pass.nodes.index_of(id)) else { continue };
            let task = Arc::clone(&plan.members[member].task);
            if plan.members[member].is_live() && !node_loss::is_superseded(pass, plan, &task) {
                let kind = usize::from(plan.is_outdated(pass, &task));
                self.add(index, kind);
            }
            let prefetch = pass.nodes.at(index).image_prefetch(task.service, plan.service.current);
            if prefetch.is_some_and(|it| it.error.is_none()) {
                self.prefetched.insert(pass.nodes.id(index));
            }
            let failed = matches!(task.status.state, TaskState::Failed | TaskState::Rejected);
            let is_recent = pass.now.since(task.meta.updated_at) < FAILURES_WINDOW;
            // Failures of another version do not count against the current one.
            if failed && is_recent && !plan.is_outdated(pass, &task) {
                self.touch(index).failures += 1;
                failed_on.entry(task.slot).or_default().push(index);
            }
        }
        // The history of a slot is too short to reach the limit on two nodes, between which it would then alternate.
        let failing = failed_on.into_values().filter(|it| it.len() >= MAX_RECENT_FAILURES as usize);
        for index in failing.flatten() {
            self.nodes[index].failures = MAX_RECENT_FAILURES;
        }
    }

    /// Computes which nodes are excluded for a group of a service's pending tasks, before the scheduler places them.
    pub(super) fn prepare(
        &mut self,
        pass: &mut PlanningPass<'_>,
        plan: &mut ServicePlan,
        group: &PendingTaskGroup,
    ) -> Rc<SpecVersionSchedulingInfo> {
        let facts = plan.facts(pass, group.version);
        self.exhausted = gateways::exhausted_networks(pass, &facts.demand.networks);
        self.barred = group.affinity.barred(pass, group.pinned);
        let first = group.members.first().map(|index| &plan.members[*index].task);
        let cut_off = first.map(|it| pass.reached_silent_nodes().nodes_cut_off_for(pass.view, it));
        self.cut_off = cut_off.unwrap_or_default();
        self.zones = self.spread(pass, plan, &facts, group.bound);
        // With spread preferences, the tree must count the tasks on all nodes.
        let is_free = group.pinned.is_none() && facts.demand.spread().next().is_none();
        self.candidates = is_free.then(|| self.nodes_by_value.find(pass, &facts.demand)).flatten();
        facts
    }

    fn touch(&mut self, index: usize) -> &mut ServiceTasksOnNode {
        if self.nodes[index] == ServiceTasksOnNode::default() {
            self.touched.push(index);
        }
        &mut self.nodes[index]
    }

    /// Whether a node passes two checks for the pending tasks: their volumes allow the node, and the node has or can get
    /// a gateway IP address in each of their networks.
    pub(super) fn is_open(&self, pass: &PlanningPass<'_>, index: usize) -> bool {
        let is_open = || gateways::has_gateways_in(pass, &self.exhausted, pass.nodes.id(index));
        !self.barred.contains(&index) && (self.exhausted.is_empty() || is_open())
    }

    /// Returns the number of the service's tasks on a node that count towards its per-node limit and its spread when a
    /// new task is placed. `kind` is 0 if the new task is up to date, and 1 if it is outdated.
    pub(super) fn counted_tasks(
        &self,
        index: usize,
        kind: usize,
        bound: PerNodeReplicaCountScope,
    ) -> u32 {
        match bound {
            PerNodeReplicaCountScope::All => self.nodes[index].live,
            PerNodeReplicaCountScope::SameKind => self.nodes[index].kinds[kind],
        }
    }

    /// Counts the service's tasks in each topology domain for which it sets a limit.
    pub(super) fn spread(
        &self,
        pass: &PlanningPass<'_>,
        plan: &mut ServicePlan,
        facts: &SpecVersionSchedulingInfo,
        bound: PerNodeReplicaCountScope,
    ) -> TopologySpread {
        if !facts.demand.labels.limits_spread() {
            return TopologySpread::default();
        }
        let nodes = pass.nodes.iter().enumerate().map(|(index, node)| {
            let own = self.counted_tasks(index, kind(pass, plan, facts, index), bound);
            (node.as_ref(), u64::from(own))
        });
        TopologySpread::new(&facts.demand, &nodes.collect::<Vec<_>>())
    }

    /// Adds one live task to the service's per-node task counts.
    pub(super) fn add(&mut self, index: usize, kind: usize) {
        let count = self.touch(index);
        count.live += 1;
        count.kinds[kind] += 1;
    }
}

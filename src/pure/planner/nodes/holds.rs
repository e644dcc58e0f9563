//! Holds back the replacement of tasks when many nodes are lost at once (docs/operating/failures.md#many-hosts-at-once).
//!
//! Hosts rarely die together, and from the leader a fault of its own network looks the same. Replacing their tasks would
//! overload the remaining nodes for nothing. Traffic does not wait: each node probes the lost ones itself.
//!
//! A hold is a preference. It yields for a service that has no reachable replica, and for a task that has certainly ended.
//!
//! When a node of the outage returns, the hold of the others lasts at least another 30 s. After a power failure of the whole
//! cluster, the nodes that have not started yet get a hold too, so that the first host does not receive all tasks. If most
//! nodes or all workers are lost, the old tasks are not stopped. Jobs wait for a hold.

use std::collections::BTreeSet;
use std::time::Duration;

use swarm_domain::node::outage::ReplacementHold;
use swarm_domain::node::{NodeStatus, Reachability, Role};
use swarm_domain::{Node, Task, TaskState, Timestamp};

use crate::TermStart;
use crate::pass::PlanningPass;
use crate::service_plan::ServicePlan;

/// Nodes that are lost within this time of each other belong to one outage.
const OUTAGE_WINDOW: Duration = Duration::from_secs(30);
/// One in this many nodes, and always one, may be lost in an outage without a hold. Holds expire in groups of that size.
const TOLERATED_ONE_IN: usize = 10;
/// The length of a hold, and the longest that any hold leaves a service without a reachable replica.
const HOLD: Duration = Duration::from_secs(30);
/// The length of a hold if most nodes or all workers are lost.
const WIDESPREAD_HOLD: Duration = Duration::from_secs(300);
/// The time between the expiry of two groups of holds.
const RELEASE_INTERVAL: Duration = Duration::from_secs(10);

/// What a planning pass has found out about the nodes, which are given by their index.
#[derive(Debug, Default)]
pub(crate) struct LivenessChanges {
    /// The nodes that the pass has marked as down, and whose containers may still run.
    pub(crate) lost: Vec<usize>,
    /// The number of nodes that will be lost [`soon`] unless they send a heartbeat.
    pub(crate) late: usize,
    /// For each node with a hold that has come back, the time at which it was lost.
    pub(crate) returned: BTreeSet<Timestamp>,
}

/// The nodes that were lost together.
struct Outage {
    /// The nodes that are down, in the order of their loss.
    down: Vec<usize>,
    tolerated: usize,
    is_widespread: bool,
}

impl Outage {
    /// Finds the silent nodes whose time of loss meets a condition. Nodes that were lost at other times do not count at all.
    fn of(pass: &PlanningPass<'_>, belongs: impl Fn(Timestamp) -> bool) -> Self {
        let nodes = &pass.nodes;
        let summaries = pass.nodes.summaries();
        let having =
            |wanted| (0..nodes.len()).filter(move |it| summaries[*it].reachability == wanted);
        let is_member = |it: &usize| belongs(summaries[*it].since) && nodes.at(*it).is_silent();
        let mut down: Vec<usize> = having(Reachability::Unreachable).filter(is_member).collect();
        down.sort_by_key(|it| summaries[*it].since);
        let total = down.len() + having(Reachability::Reachable).count();
        let is_worker = |it: &usize| nodes.at(*it).spec.role == Role::Worker;
        let has_all_workers =
            down.iter().any(is_worker) && !having(Reachability::Reachable).any(|it| is_worker(&it));
        let is_widespread = down.len() >= 2 && (down.len() * 2 > total || has_all_workers);
        Self { down, tolerated: (total / TOLERATED_ONE_IN).max(1), is_widespread }
    }

    /// Returns the hold of the outage's `nth` node, if the first holds expire at `first`.
    fn hold(&self, nth: usize, first: Timestamp) -> ReplacementHold {
        let group = u32::try_from(nth / self.tolerated).unwrap_or(u32::MAX);
        ReplacementHold {
            until: first.after(RELEASE_INTERVAL.saturating_mul(group)),
            is_widespread: self.is_widespread,
        }
    }
}

/// Whether the replacement of a service's tasks on a silent node is held back.
pub(crate) fn is_held(pass: &mut PlanningPass<'_>, plan: &ServicePlan, node: &Node) -> bool {
    let Some(hold) = node.replacement_hold() else { return false };
    let can_wait = plan.spec.mode.is_job() || has_reachable_replica(pass, plan);
    let until = if can_wait { hold.until } else { hold.until.min(node.status.since.after(HOLD)) };
    !pass.elapsed(until, Duration::ZERO, plan.key())
}

/// Whether a hold keeps a task on its silent node. A task that the node stops by itself waits only for that.
pub(crate) fn is_task_held(
    pass: &mut PlanningPass<'_>,
    plan: &mut ServicePlan,
    node: &Node,
    task: &Task,
) -> bool {
    let facts = plan.facts(pass, task.spec);
    let is_fenced = (facts.demand.spec.is_once() || task.has_self_fencing_volume())
        && task.status.state == TaskState::Running
        && !plan.spec.mode.is_job();
    !is_fenced && is_held(pass, plan, node)
}

/// Whether a task of a service serves on a node that the managers or other nodes reach. Only the tasks' status counts, so
/// that the decisions of a pass do not change the result.
fn has_reachable_replica(pass: &PlanningPass<'_>, plan: &ServicePlan) -> bool {
    let is_reached = |id| pass.nodes.is_reachable(id) || pass.reached_silent_nodes().contains(id);
    *plan.has_reachable_replica.get_or_init(|| {
        let mut tasks = pass.view.tasks_of(plan.service.id);
        tasks.any(|it| it.status.serves() && it.node.is_some_and(is_reached))
    })
}

pub(crate) fn decide(pass: &mut PlanningPass<'_>, changes: &LivenessChanges) {
    if !changes.returned.is_empty() {
        renew_after_return(pass, changes);
    }
    if !changes.lost.is_empty() {
        hold_lost_nodes(pass, changes);
    }
}

fn hold_lost_nodes(pass: &mut PlanningPass<'_>, changes: &LivenessChanges) {
    let now = pass.now;
    let outage = Outage::of(pass, |since| now.since(since) < OUTAGE_WINDOW);
    let first = now.after(if outage.is_widespread { WIDESPREAD_HOLD } else { HOLD });
    let is_large = outage.down.len() > outage.tolerated;
    for (nth, index) in outage.down.iter().copied().enumerate() {
        let NodeStatus { hold, since, .. } = pass.nodes.at(index).status;
        let is_new = changes.lost.binary_search(&index).is_ok();
        let is_provisional = hold.is_some_and(|it| it.until.since(since) < HOLD);
        let has_spread = outage.is_widespread && !hold.is_some_and(|it| it.is_widespread);
        let hold = if has_spread
            || is_large && (is_new || is_provisional)
            || is_new && may_be_booting(pass, index)
        {
            outage.hold(nth, first)
        } else if is_new && outage.down.len() + changes.late > outage.tolerated {
            ReplacementHold { until: soon(pass).min(now.after(HOLD / 2)), is_widespread: false }
        } else {
            continue;
        };
        pass.nodes.edit(index, |node| node.status.hold = Some(hold));
    }
}

/// The time by which it is known whether the nodes that fell silent together with a lost one are lost too: their leases
/// expire a moment apart. Until then, the lost node has a provisional hold.
pub(crate) fn soon(pass: &PlanningPass<'_>) -> Timestamp {
    pass.now.after(pass.observed.timing.lease / 2)
}

/// Whether a leader that has started with the whole cluster has not heard from a node yet.
fn may_be_booting(pass: &PlanningPass<'_>, index: usize) -> bool {
    pass.observed.start == TermStart::Cold
        && !pass.observed.leases.contains_key(&pass.nodes.id(index))
}

/// Gives the other nodes of an outage the time to follow those that have come back.
fn renew_after_return(pass: &mut PlanningPass<'_>, changes: &LivenessChanges) {
    let is_near = |lost: Timestamp| {
        changes.returned.iter().any(|it| it.since(lost).max(lost.since(*it)) < OUTAGE_WINDOW)
    };
    let outage = Outage::of(pass, is_near);
    let soonest = pass.now.after(HOLD);
    for (nth, index) in outage.down.iter().copied().enumerate() {
        let Some(hold) = pass.nodes.at(index).status.hold else { continue };
        if hold.until < soonest || hold.is_widespread && !outage.is_widespread {
            // The extra interval keeps each further return from rewriting all nodes.
            let renewed = outage.hold(nth, soonest.after(RELEASE_INTERVAL));
            pass.nodes.edit(index, |node| node.status.hold = Some(renewed));
        }
    }
}

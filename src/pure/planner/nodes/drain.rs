//! Stops tasks that may not stay on their node because the node is lost, removed, drained or no longer qualifies. The
//! orchestrators replace them in the same planning pass (Docker skips the restart delay then, too). Tasks on a node that
//! was removed or has been down for too long become orphaned.
//!
//! A task on a node that is only silent stays for a while, or for good: see `node_loss` and `data`.
//!
//! A drained node still works: with start-first, a task there continues until its successor has served elsewhere for the
//! monitor period. So do the last working replicas of a service whose other replicas are on lost hosts. A service's
//! disruption budget may also keep a task there: see `disruption`. So may a silent node: see `node_loss::is_protected`.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use swarm_domain::node::{Availability, Reachability};
use swarm_domain::service::policy::RestartCondition;
use swarm_domain::task::Slot;
use swarm_domain::task::eviction::EvictionReason;
use swarm_domain::{Node, NodeId, Task, TaskState};

use super::{disruption, liveness, node_loss};
use crate::pass::PlanningPass;
use crate::service_plan::ServicePlan;
use crate::slots::moves;
use crate::slots::restart::next_attempt_time;
use crate::update::update_slots::starts_first;
use crate::volumes::data;

pub(crate) fn decide(pass: &mut PlanningPass<'_>, plan: &mut ServicePlan) {
    for index in 0..plan.members.len() {
        let task = Arc::clone(&plan.members[index].task);
        if task.status.state > TaskState::Running {
            continue;
        }
        // The node of a global service's task is fixed by the slot even before the task is placed.
        let pinned = match task.slot {
            Slot::Node(id) => Some(id),
            Slot::Number(_) => None,
        };
        let (Some(id), number) = (task.node.or(pinned), task.spec) else { continue };
        let live = task.is_live();
        let waits_there = data::stays_with_data(pass, plan, &task);
        let may_run = waits_there
            || plan.fences.contains(task.id)
            || pass.reached_silent_nodes().contains(id);
        let is_exempt =
            || pass.nodes.get(id).is_some_and(|it| it.is_silent() && it.may_exempt(&task));
        if task.node.is_some()
            && liveness::is_permanently_lost(pass, id)
            && !may_run
            && !is_exempt()
        {
            let now = pass.now;
            let reason = node_eviction_reason(pass, id);
            plan.evict(pass, index, reason);
            plan.edit(pass, index, |task| {
                task.status.state = TaskState::Orphaned;
                task.status.at = now;
            });
        } else if live && !plan.spec.is_attachment() {
            // A task of a global service stops if the current spec excludes its node. A placed task
            // of a replicated service may stay if its own spec or the current one allows the node;
            // the update replaces the task in its turn.
            let may_return = waits_there || node_loss::stays(pass, plan, &task);
            let node = pass.nodes.get(id).filter(|node| may_return || keeps_tasks(node));
            let current = plan.service.current;
            let mut allows =
                |version| node.is_some_and(|node| plan.facts(pass, version).demand.allows(node));
            // Tasks on a paused node stay, as in Docker.
            let is_paused = node.is_some_and(|node| node.spec.availability == Availability::Pause);
            let stays = allows(current) || pinned.is_none() && (is_paused || allows(number));
            let is_excluded =
                pinned.is_some() && data::excludes(pass, &plan.facts(pass, current), id);
            let lacks_data = is_excluded && (number != current || task.node.is_none())
                || data::must_leave(pass, plan, &task);
            let leaves_later = || {
                is_awaiting_successor(pass, plan, index)
                    || disruption::applies_to(pass, plan, &task)
                    || is_on_drained_node(pass, &task) && node_loss::is_protected(pass, &task)
            };
            if !stays && !leaves_later() {
                let reason = node_eviction_reason(pass, id);
                plan.evict(pass, index, reason);
            } else if lacks_data {
                plan.evict(pass, index, EvictionReason::VolumeUnavailable);
            }
        }
    }
}

/// The reason for evicting a task that may not stay on the given node.
fn node_eviction_reason(pass: &PlanningPass<'_>, id: NodeId) -> EvictionReason {
    let Some(node) = pass.nodes.get(id) else { return EvictionReason::NodeRemoved };
    if node.status.reachability == Reachability::Unreachable {
        EvictionReason::NodeDown
    } else if node.spec.availability == Availability::Drain {
        EvictionReason::NodeDrained
    } else {
        EvictionReason::PlacementRules
    }
}

/// Evicts tasks that were kept running on a drained node, or during rebalancing, until their replacement tasks were ready
/// for traffic.
pub(crate) fn evict_leaving(
    pass: &mut PlanningPass<'_>,
    plan: &mut ServicePlan,
    members: &[usize],
) {
    for member in members {
        let is_drained = is_on_drained_node(pass, &plan.members[*member].task);
        let reason =
            if is_drained { EvictionReason::NodeDrained } else { EvictionReason::Rebalanced };
        plan.evict(pass, *member, reason);
    }
}

/// Whether a node's existing tasks may keep running on it, rather than being evicted.
fn keeps_tasks(node: &Node) -> bool {
    let reachable = match node.status.reachability {
        Reachability::Reachable | Reachability::Unknown => true,
        Reachability::Unreachable => false,
    };
    let available = match node.spec.availability {
        Availability::Active | Availability::Pause => true,
        Availability::Drain => false,
    };
    reachable && available
}

/// Whether a task on a drained node keeps running until its replacement task is ready for traffic.
pub(crate) fn is_awaiting_successor(
    pass: &PlanningPass<'_>,
    plan: &ServicePlan,
    member: usize,
) -> bool {
    let task = &plan.members[member].task;
    is_on_drained_node(pass, task) && task.status.serves() && is_replaced_first(pass, plan)
}

/// Whether the replacement of a task on a drained node starts before that task stops.
fn is_replaced_first(pass: &PlanningPass<'_>, plan: &ServicePlan) -> bool {
    let restart = plan.spec.restart_policy().condition;
    // A task that is to run only once must not run a second time elsewhere.
    let runs_once = restart == Some(RestartCondition::None) || plan.spec.mode.is_job();
    !runs_once && (starts_first(plan) || !plan.is_exclusive && depends_on_drained_nodes(pass, plan))
}

/// Whether the loss of other hosts has left a service with working replicas on drained nodes only.
fn depends_on_drained_nodes(pass: &PlanningPass<'_>, plan: &ServicePlan) -> bool {
    let live = || plan.members.iter().filter(|it| it.is_live()).map(|it| &*it.task);
    pass.has_lost_node()
        && live().all(|it| is_on_drained_node(pass, it) || !node_loss::works(pass, it))
        && plan.members.iter().any(|it| node_loss::is_lost(pass, &it.task) && it.task.may_run())
}

/// Whether a task of a replicated service must leave its node, because the node is drained (and not lost) or a user is
/// moving the task.
pub(crate) fn is_leaving(pass: &PlanningPass<'_>, plan: &ServicePlan, task: &Task) -> bool {
    is_on_drained_node(pass, task) || moves::is_leaving(plan, task)
}

/// Whether a task of a replicated service is on a node that is drained and not lost.
pub(crate) fn is_on_drained_node(pass: &PlanningPass<'_>, task: &Task) -> bool {
    if !pass.has_drained_node() {
        return false;
    }
    let node = task.node.and_then(|id| pass.nodes.get(id));
    matches!(task.slot, Slot::Number(_))
        && node.is_some_and(|node| {
            node.spec.availability == Availability::Drain
                && node.status.reachability != Reachability::Unreachable
        })
}

/// Creates replacements for the tasks that must leave drained nodes. The rolling update step (module `update`) stops each
/// old task once its replacement has been ready for long enough.
pub(crate) fn replace(pass: &mut PlanningPass<'_>, plan: &mut ServicePlan) {
    // A standalone container stays on its node.
    if plan.service.removing || plan.spec.is_attachment() || !pass.has_drained_node() {
        return;
    }
    if !is_replaced_first(pass, plan) {
        return;
    }
    for slot in plan.slots() {
        let live: Vec<usize> =
            slot.clone().filter(|index| plan.members[*index].is_live()).collect();
        let Some(last) = live.last().copied() else { continue };
        if live.iter().all(|index| is_on_drained_node(pass, &plan.members[*index].task)) {
            create_successor(pass, plan, last..slot.end);
        }
    }
}

/// Creates a replacement for a task that keeps running until the replacement works. `members` is the index range of the
/// replica's tasks, starting with the old task. Failed replacements are retried according to the restart policy, and the
/// old task does not count as an attempt.
pub(crate) fn create_successor(
    pass: &mut PlanningPass<'_>,
    plan: &mut ServicePlan,
    members: Range<usize>,
) {
    let slot = plan.members[members.start].task.slot;
    let due = next_attempt_time(plan, members.start + 1..members.end);
    if due.is_some_and(|at| pass.elapsed(at, Duration::ZERO, plan.key())) {
        plan.create(pass, slot, TaskState::Running, Task::ADDED);
    }
}

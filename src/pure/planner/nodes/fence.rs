//! Fencing for at-most-once tasks on unreachable nodes: determines until when their containers may still run. Their
//! successors wait until then.
//!
//! A partitioned node stops such tasks by itself, and counts from an earlier heartbeat than the leader does. Nothing
//! stops them if the node has suspended fencing for a stop of its daemon: then only the node's return, its removal or the
//! task's end lets a successor start. The same holds for the writer of a local volume, unless its standby node is known to
//! renew its lease no more (`domain/volume/lease`).
//!
//! The wait counts from the node's last heartbeat, or from the last election if that was later. Other nodes neither call a
//! fenced task that resumes with its virtual machine, nor accept new connections from it; clients on its own host still reach
//! it.
//!
//! The node counts from sending the last heartbeat that a leader with a quorum has acknowledged. The leader counts from receiving
//! it, or from its own election.
//!
//! After a restore or recovery, the state cannot tell whether a worker that has not reconnected fences its tasks. They get no
//! successor until it is back or removed. That protects only tasks that are still where the state has them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use swarm_domain::node::Reachability;
use swarm_domain::volume::lease::FencingMode;
use swarm_domain::{NodeId, Task, TaskId, Timestamp, VolumeClaim};
use swarm_state::ObjectKey;

use crate::pass::PlanningPass;
use crate::service_plan::{PlannedTask, ServicePlan};

/// The tasks that may still run on unreachable nodes, for a service whose replicas must never run twice at the same time
/// (at-most-once).
#[derive(Debug, Default)]
pub(crate) struct TasksPossiblyRunningOnLostNodes {
    tasks: BTreeMap<TaskId, LostTaskFencingState>,
}

/// Why a task on an unreachable node may still be running.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LostTaskFencingState {
    /// The unreachable node stops the task by itself (self-fencing), but may not have finished doing so yet.
    Stopping(NodeId),
    /// Nothing guarantees that the unreachable node stops the task, so the task may keep running indefinitely.
    Indefinite(NodeId),
}

impl TasksPossiblyRunningOnLostNodes {
    pub(crate) fn is_empty(&self) -> bool {
        self.tasks.is_empty()
    }

    /// Whether a task may still be running although its node is unreachable.
    pub(crate) fn contains(&self, task: TaskId) -> bool {
        self.tasks.contains_key(&task)
    }
}

/// Finds the tasks that may still be running on unreachable nodes, for a service whose replicas must never run twice at
/// the same time (at-most-once).
pub(crate) fn decide(pass: &mut PlanningPass<'_>, plan: &mut ServicePlan) {
    plan.fences = TasksPossiblyRunningOnLostNodes::default();
    if plan.service.removing || !plan.spec.is_once() {
        return;
    }
    for index in 0..plan.members.len() {
        let PlannedTask { task, deleted, .. } = &plan.members[index];
        if !deleted && task.may_run() {
            let task = task.clone();
            if let Some(fence) = fence_of(pass, plan, &task) {
                plan.fences.tasks.insert(task.id, fence);
            }
        }
    }
}

fn fence_of(
    pass: &mut PlanningPass<'_>,
    plan: &mut ServicePlan,
    task: &Task,
) -> Option<LostTaskFencingState> {
    let node = pass.nodes.get(task.node?)?;
    let id = node.id;
    match node.status.reachability {
        Reachability::Reachable => return None,
        Reachability::Unknown => return Some(LostTaskFencingState::Indefinite(id)),
        Reachability::Unreachable => {}
    }
    let facts = plan.facts(pass, task.spec);
    let spec = &facts.demand.spec;
    // The node stops a task by itself only if the task's own spec version is at-most-once.
    let mode = pass.view.fencing_of(task).unwrap_or(FencingMode::Leader);
    if has_stopped_fencing(pass, id, mode) || !spec.is_once() {
        return Some(LostTaskFencingState::Indefinite(id));
    }
    let is_silent = pass.nodes.get(id)?.is_silent();
    let is_revoked = match pass.view.fencing_of(task).filter(|_| is_silent) {
        Some(FencingMode::NoSuccessor) => return Some(LostTaskFencingState::Indefinite(id)),
        Some(FencingMode::Standby(standby)) => {
            let since = pass.nodes.get(id)?.status.since;
            let mut claims = pass.claims.table.of_slot(&plan.service.name, task.slot);
            let has_left = |it: &&Arc<VolumeClaim>| {
                (it.node != id || it.detached)
                    && spec.written_volumes(task.slot).any(|name| name == it.volume)
            };
            let Some(claim) = claims.find(has_left).cloned() else {
                return Some(LostTaskFencingState::Indefinite(id));
            };
            drop(claims);
            // A failover has waited for the lease to expire.
            if claim.last_failover.as_ref().is_some_and(|it| it.lost_at >= since) {
                return None;
            }
            is_lease_revoked(pass, standby, claim.since, plan.key())
        }
        Some(FencingMode::Leader) | None => true,
    };
    let is_over = is_revoked && is_silent_for_fencing_delay(pass, id, spec.stop_time(), plan.key());
    (!is_over).then_some(LostTaskFencingState::Stopping(id))
}

/// Whether a standby node has been told that a volume was taken from its node at the time `since`, and the last lease that
/// it could have granted has expired.
fn is_lease_revoked(
    pass: &mut PlanningPass<'_>,
    standby: NodeId,
    since: Timestamp,
    key: ObjectKey,
) -> bool {
    let expiry = pass.observed.timing.volume_lease_expiry();
    let Some(node) = pass.nodes.summary(standby).copied() else { return true };
    node.reachability == Reachability::Reachable && pass.elapsed(since.max(node.since), expiry, key)
}

/// Whether no process of a node stops a task when its lease ends.
fn has_stopped_fencing(pass: &PlanningPass<'_>, id: NodeId, mode: FencingMode) -> bool {
    let has_closed =
        pass.observed.leases.get(&id).is_some_and(|it| it.closed_at.is_some() && !it.left);
    let node = pass.nodes.get(id);
    node.is_some_and(|it| it.has_stopped_fencing(mode) || has_closed && !it.has_lease_watchdog())
}

/// Whether a node is unreachable, and has been silent for as long as it needs to stop a task with this stop time. If the
/// time has not passed, `key` is examined again when it has.
pub(crate) fn is_silent_for_fencing_delay(
    pass: &mut PlanningPass<'_>,
    id: NodeId,
    stop_time: Duration,
    key: ObjectKey,
) -> bool {
    let is_down =
        pass.nodes.get(id).is_some_and(|it| it.status.reachability == Reachability::Unreachable);
    // A new leader has no record of the heartbeats that the previous leader received.
    let last_heartbeat = pass.observed.leases.get(&id).map(|it| it.renewed_at).unwrap_or_default();
    let last_heartbeat = last_heartbeat.max(pass.observed.leader_since);
    is_down && pass.elapsed(last_heartbeat, pass.observed.timing.fencing_delay(stop_time), key)
}

/// Whether an unreachable node has certainly stopped a self-fencing task with this stop time.
pub(crate) fn has_fenced_itself(
    pass: &mut PlanningPass<'_>,
    id: NodeId,
    stop_time: Duration,
    key: ObjectKey,
) -> bool {
    !has_stopped_fencing(pass, id, FencingMode::Leader)
        && is_silent_for_fencing_delay(pass, id, stop_time, key)
}

/// Returns why a task cannot be placed yet: an earlier task of its slot may still run elsewhere.
pub(crate) fn explain(pass: &PlanningPass<'_>, plan: &ServicePlan, task: &Task) -> Option<String> {
    if plan.fences.is_empty() {
        return None;
    }
    let mut earlier = plan.members.iter().filter(|it| it.task.slot == task.slot && !it.deleted);
    let fence = earlier.find_map(|it| plan.fences.tasks.get(&it.task.id))?;
    let (LostTaskFencingState::Stopping(id) | LostTaskFencingState::Indefinite(id)) = fence;
    let host = pass.nodes.get(*id).map(|node| node.title()).unwrap_or_default();
    Some(match fence {
        LostTaskFencingState::Stopping(_) => {
            format!("waits until cut-off {host} has surely stopped it")
        }
        LostTaskFencingState::Indefinite(_) => {
            let removal = pass.view.node(*id).map(|it| pass.view.node_removal_command(it));
            format!("may still run on {host}: start that, or run `{}`", removal.unwrap_or_default())
        }
    })
}

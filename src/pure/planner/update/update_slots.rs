//! The state of each slot of a service while its tasks are replaced: which tasks are old, which is
//! new, and which policy applies.
//!
//! The first new task of a slot since the update began is its *attempt*, unless the slot was added: an added slot
//! replaces no task, so the update neither waits for it nor monitors it (Docker's updater considers only slots with old
//! tasks).

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use swarm_domain::service::UpdateState;
use swarm_domain::service::policy::{FailureAction, RestartCondition, UpdateOrder, UpdatePolicy};
use swarm_domain::service::worker::is_finished_run;
use swarm_domain::task::{Slot, TaskOrigin};
use swarm_domain::{Task, TaskCondition, TaskState, Timestamp};

use crate::modes::global::qualifies;
use crate::nodes::drain::is_leaving;
use crate::nodes::node_loss;
use crate::pass::PlanningPass;
use crate::service_plan::{PlannedTask, ServicePlan, ended_itself};
use crate::slots::restart::{SlotRestartDecision, has_run_once, next_attempt_time, slot_need};

/// The policy of an update with Docker's defaults filled in.
pub(crate) struct EffectiveUpdatePolicy {
    pub(crate) parallelism: usize,
    pub(crate) delay: Duration,
    /// How long a new task is monitored for failures.
    pub(crate) monitor: Duration,
    /// How long a new task must run before the old task stops (start-first).
    pub(crate) overlap: Duration,
    pub(crate) action: FailureAction,
    pub(crate) max_failure_ratio: f64,
    pub(crate) order: UpdateOrder,
}

pub(crate) struct SlotUpdateState {
    pub(crate) slot: Slot,
    pub(crate) members: Range<usize>,
    /// The replica's live tasks that the rolling update must stop: those with an outdated spec, and surplus ones with the
    /// current spec.
    pub(crate) old: Vec<usize>,
    /// Live tasks that must leave their drained node once a successor runs.
    pub(crate) leaving: Vec<usize>,
    /// The replica's live task that has the current spec and may stay on its node, if there is one.
    pub(crate) new: Option<usize>,
    /// The first task with the new spec that was created for the replica since the rolling update began.
    pub(crate) attempt: Option<usize>,
    /// Whether the rolling update must still create a new task for the replica (slot).
    pub(crate) is_due: bool,
    /// Whether the rolling update need not create a task for the replica (slot), because its only task has already run.
    pub(crate) is_done: bool,
    /// Whether the first task that the update created for the replica is a run-once task, such as a migration, that has
    /// completed successfully.
    pub(crate) has_completed: bool,
}

impl SlotUpdateState {
    /// Whether the attempt has ended with its host or engine, which says nothing about its version, and will be restarted.
    pub(crate) fn is_interrupted(&self, plan: &ServicePlan) -> bool {
        self.attempt.is_some_and(|it| has_vanished(&plan.members[it].task))
            && next_attempt_time(plan, self.members.clone()).is_some()
    }

    /// Whether the new task has found no node beside an old one, and the order is stop-first.
    pub(crate) fn needs_room(&self, plan: &ServicePlan) -> bool {
        self.new.is_some_and(|it| plan.members[it].task.node.is_none())
            && !self.old.is_empty()
            && !starts_first(plan)
            && plan.service.moves_to(self.slot).is_none()
    }

    /// Whether the slot must wait for a silent node before its tasks are stopped.
    pub(crate) fn has_protected_task(&self, pass: &PlanningPass<'_>, plan: &ServicePlan) -> bool {
        let mut tasks = self.old.iter().chain(&self.leaving).map(|it| &plan.members[*it].task);
        tasks.any(|task| node_loss::is_protected(pass, task))
    }
}

/// Whether an update or rollback to the current version is under way.
pub(crate) fn is_active(plan: &ServicePlan) -> bool {
    plan.service.update.as_ref().is_some_and(|it| {
        it.target == plan.service.current
            && match it.state {
                UpdateState::Updating | UpdateState::RollbackStarted => true,
                UpdateState::Paused
                | UpdateState::Completed
                | UpdateState::RollbackPaused
                | UpdateState::RollbackCompleted => false,
            }
    })
}

pub(crate) fn policy(plan: &ServicePlan) -> EffectiveUpdatePolicy {
    let state = plan.service.update.as_ref().map(|it| it.state);
    let rolls_back =
        matches!(state, Some(UpdateState::RollbackStarted | UpdateState::RollbackPaused));
    let spec = &plan.spec;
    let given = if rolls_back { &spec.rollback_config } else { &spec.update_config };
    let default = UpdatePolicy { parallelism: 1, ..UpdatePolicy::default() };
    let given = given.as_ref().unwrap_or(&default);
    let delay = given.delay.unwrap_or_default().duration();
    let overlap = given.monitor.filter(|monitor| monitor.0 > 0);
    let overlap = overlap.unwrap_or(UpdatePolicy::DEFAULT_MONITOR).duration();
    // A rollback uses the order of the update unless the user sets another one.
    let default_order = match &spec.update_config {
        Some(UpdatePolicy { order: Some(order), .. }) if rolls_back => *order,
        _ if rolls_back && plan.has_started_first => UpdateOrder::StartFirst,
        _ => UpdateOrder::default(),
    };
    let parallelism = match given.parallelism {
        0 => usize::MAX,
        some => usize::try_from(some).unwrap_or(usize::MAX),
    };
    EffectiveUpdatePolicy {
        parallelism,
        delay,
        monitor: if delay >= overlap { delay + Duration::from_secs(1) } else { overlap },
        overlap,
        action: given.failure_action.unwrap_or_default(),
        max_failure_ratio: given.max_failure_ratio,
        order: match plan.is_exclusive {
            true => UpdateOrder::StopFirst,
            false => given.order.unwrap_or(default_order),
        },
    }
}

/// Whether new tasks start before the old ones stop.
pub(crate) fn starts_first(plan: &ServicePlan) -> bool {
    policy(plan).order == UpdateOrder::StartFirst
}

pub(crate) fn classify_slots(
    pass: &PlanningPass<'_>,
    plan: &mut ServicePlan,
) -> Vec<SlotUpdateState> {
    let started_at = plan.service.update.as_ref().map(|it| it.started_at);
    let mut slot_updates = Vec::new();
    for range in plan.slots() {
        let slot = plan.members[range.start].task.slot;
        // The slot of a removed node is deleted in the same planning pass (`reap`), so the update does not wait for it.
        if matches!(slot, Slot::Node(id) if pass.nodes.index_of(id).is_none()) {
            continue;
        }
        let first = started_at.and_then(|since| attempt(pass, plan, range.clone(), since));
        let attempt = first.filter(|index| plan.members[*index].task.origin() != TaskOrigin::Added);
        let mut slot_update = classify_tasks(pass, plan, slot, range);
        // A task that an earlier update could not place beside the old one is replaced with it, in the slot's turn.
        let has_turn = attempt.is_some() && is_active(plan);
        let attempt = attempt.filter(|_| has_turn || !slot_update.needs_room(plan));
        if attempt.is_none() && slot_update.needs_room(plan) {
            slot_update.old.extend(slot_update.new.take());
        }
        slot_update.attempt = attempt;
        slot_update.has_completed =
            attempt.is_some_and(|it| is_completed_one_shot(plan, slot_update.members.start, it));
        slot_update.is_done =
            slot_update.has_completed || has_run_once(pass, plan, slot_update.members.clone());
        slot_update.is_due = slot_update.new.is_none()
            && !slot_update.is_done
            && accepts_new_task(pass, plan, slot)
            && (slot_update.attempt.is_none()
                || next_attempt_time(plan, slot_update.members.clone()).is_some())
            && (!slot_update.old.is_empty()
                || is_held_outdated(pass, plan, slot_update.members.clone()));
        slot_updates.push(slot_update);
    }
    slot_updates
}

/// Whether the task at index `attempt` has exited with status 0 and is meant to, as a migration or a worker is. `first` is
/// the index of the oldest task of its slot.
///
/// Servers often have the restart condition `on-failure` too. If the attempt replaced a running task, an early exit
/// therefore still fails the update, so that a version that does not stay up is paused or rolled back.
fn is_completed_one_shot(plan: &ServicePlan, first: usize, attempt: usize) -> bool {
    let task = &plan.members[attempt].task;
    if task.status.state != TaskState::Complete {
        return false;
    }
    let predecessor = plan.members[first..attempt].iter().rfind(|it| !it.deleted);
    let replaces_running_task = predecessor.is_some_and(|it| {
        let had_started = it.task.node.is_some() && it.task.not_before <= task.meta.created_at;
        // A server may exit with status 0 when it is stopped, but it then ends after its successor was created.
        let had_ended = ended_itself(&it.task) && it.task.meta.updated_at <= task.meta.created_at;
        had_started && !had_ended
    });
    match plan.spec.restart_policy().condition.unwrap_or_default() {
        RestartCondition::None => true,
        RestartCondition::OnFailure => !replaces_running_task,
        RestartCondition::Any => is_finished_run(&plan.spec, task),
    }
}

/// Classifies a replica's live tasks for a rolling update: old tasks to replace, tasks that must leave a drained node,
/// and the new task.
fn classify_tasks(
    pass: &PlanningPass<'_>,
    plan: &mut ServicePlan,
    slot: Slot,
    members: Range<usize>,
) -> SlotUpdateState {
    let (mut old, mut leaving, mut up_to_date) = (Vec::new(), Vec::new(), Vec::new());
    for index in members.clone() {
        let task = Arc::clone(&plan.members[index].task);
        if !plan.members[index].is_live() || node_loss::is_superseded(pass, plan, &task) {
            continue;
        }
        let list = if plan.is_outdated(pass, &task) {
            &mut old
        } else if is_leaving(pass, plan, &task) {
            &mut leaving
        } else {
            &mut up_to_date
        };
        list.push(index);
    }
    // After a reverted change two tasks may be up to date. One is enough; one that serves or runs is preferred.
    let serves = |at: &&usize| plan.members[**at].task.status.serves();
    let runs = |at: &&usize| plan.members[**at].task.status.state == TaskState::Running;
    let new = up_to_date.iter().find(serves).or_else(|| up_to_date.iter().find(runs));
    let new = new.or_else(|| up_to_date.first()).copied();
    old.extend(up_to_date.into_iter().filter(|index| Some(*index) != new));
    SlotUpdateState {
        slot,
        members,
        old,
        leaving,
        new,
        attempt: None,
        is_due: false,
        is_done: false,
        has_completed: false,
    }
}

/// Returns a replica's first task that has the service's current spec and was created since the given time. One that has
/// vanished counts only until it has a successor.
fn attempt(
    pass: &PlanningPass<'_>,
    plan: &mut ServicePlan,
    slot: Range<usize>,
    since: Timestamp,
) -> Option<usize> {
    let mut found = None;
    for index in slot {
        let PlannedTask { task, deleted, .. } = &plan.members[index];
        let (task, gone) = (Arc::clone(task), *deleted);
        let counts = !gone && task.desired < TaskState::Remove && task.meta.created_at >= since;
        if counts && (task.is_live() || ended_itself(&task)) && !plan.is_outdated(pass, &task) {
            found = Some(index);
            if !has_vanished(&task) {
                break;
            }
        }
    }
    found
}

fn has_vanished(task: &Task) -> bool {
    task.status.state == TaskState::Failed && task.status.condition() == TaskCondition::Vanished
}

/// Returns what a rolling update needs the task history to keep for a replica (slot): the task whose success or failure
/// decides the update's outcome, and the number of old tasks that still run alongside their replacements (start-first).
/// Once the update has ended, these are kept only if old tasks remain because their replacements failed too often.
pub(crate) fn retained_for_update(
    pass: &PlanningPass<'_>,
    plan: &mut ServicePlan,
    slot: Range<usize>,
) -> (Option<usize>, usize) {
    let current = plan.service.current;
    let status = plan.service.update.as_ref().filter(|it| it.target == current);
    let Some(since) = status.map(|it| it.started_at) else { return (None, 0) };
    let is_old = |index: &usize| {
        let task = Arc::clone(&plan.members[*index].task);
        plan.members[*index].is_live() && plan.is_outdated(pass, &task)
    };
    let old = slot.clone().filter(is_old).count();
    if old == 0 && !is_active(plan) {
        return (None, 0);
    }
    (attempt(pass, plan, slot, since), old)
}

/// Whether a replica (slot) may get a new task now. It may not while a user has stopped it, or, in a global service,
/// while its node is not eligible.
pub(crate) fn accepts_new_task(
    pass: &PlanningPass<'_>,
    plan: &mut ServicePlan,
    slot: Slot,
) -> bool {
    if plan.service.is_stopped(slot) {
        return false;
    }
    let Slot::Node(id) = slot else { return true };
    let facts = plan.facts(pass, plan.service.current);
    pass.nodes.get(id).is_some_and(|node| qualifies(pass, node, &facts))
}

/// Whether a replica (slot) has no live task because the restart policy of an outdated spec version prevents or delays a
/// restart.
fn is_held_outdated(
    pass: &PlanningPass<'_>,
    plan: &mut ServicePlan,
    members: Range<usize>,
) -> bool {
    if slot_need(pass, plan, members.clone()) != SlotRestartDecision::Held {
        return false;
    }
    let last = plan.members[members].iter().rev().find(|it| !it.deleted);
    last.map(|it| Arc::clone(&it.task)).is_some_and(|task| plan.is_outdated(pass, &task))
}

/// Whether a task is still starting or not yet ready. A task that is not ready for too long has failed.
pub(crate) fn is_starting(task: &Task) -> bool {
    task.status.state <= TaskState::Running && !task.status.serves() && !task.status.is_overdue()
}

/// Whether a new task has been ready for long enough that the old task which it replaces may be stopped.
pub(crate) fn has_served_long_enough(
    pass: &mut PlanningPass<'_>,
    plan: &ServicePlan,
    task: &Task,
) -> bool {
    let needed = match policy(plan) {
        EffectiveUpdatePolicy { order: UpdateOrder::StartFirst, overlap, .. } => overlap,
        EffectiveUpdatePolicy { order: UpdateOrder::StopFirst, .. } => Duration::ZERO,
    };
    task.status.serves()
        && node_loss::is_status_current(pass, plan, task)
        && pass.elapsed(task.meta.updated_at, needed, plan.key())
}

//! Rolling updates and rollbacks: old tasks are replaced by new ones, some at a time, and the new
//! ones are monitored.
//!
//! The progress is stored only in `Service.update` and in the tasks themselves, so that a new
//! leader continues where the last one stopped. States and messages are Docker's (moby/swarmkit
//! `manager/orchestrator/update/updater.go`).
//!
//! A slot is busy until its attempt (see `update_slots`) runs, or has failed, and the policy's delay has passed. With
//! start-first, the old task stops only when its successor has served for the monitor period, and the slot is busy until
//! then: a bad version never costs a working task. An attempt that ends by itself before it runs, or within the monitor
//! period after, is a failure, and so is one that runs, but is not ready for too long (`TaskStatus::is_overdue`). The
//! time at which a task began to run is not recorded; the creation of the attempt that followed it is an upper bound.
//! A one-shot task that exits with status 0 has not failed.

mod failure_action;
pub(crate) mod fallback;
mod prefetch;
mod server_errors;
pub(crate) mod update_slots;
pub(crate) mod version_health;

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use swarm_domain::service::policy::{FailureAction, UpdateOrder};
use swarm_domain::service::update_cause::{
    ROLLBACK_COMPLETED_MESSAGE, RollbackOrigin, UpdateCause,
};
use swarm_domain::service::{UpdateState, UpdateStatus};
use swarm_domain::task::{Slot, TaskOrigin};
use swarm_domain::{Task, TaskState, Timestamp};

use self::failure_action::apply_failure_action;
pub(super) use self::failure_action::{Failure, check_references_exist};
use self::fallback::is_fallback_task;
use self::prefetch::{SlotPrefetchState, prefetch_state};
use self::update_slots::{
    SlotUpdateState, classify_slots, has_served_long_enough, is_active, is_starting, policy,
};
use super::nodes::degraded::waits_for_repair;
use super::nodes::node_loss::{self, works};
use super::pass::PlanningPass;
use super::service_plan::{ServicePlan, ended_itself};
use super::slots::restart::{has_stopping_task, initial_desired_state, next_attempt_time};
use super::slots::restart_order;
use super::volumes::data::update_started_message;

pub(super) fn decide(pass: &mut PlanningPass<'_>, plan: &mut ServicePlan) {
    // A job has no tasks to replace: a changed job runs again.
    if plan.service.removing || plan.spec.mode.is_job() {
        return;
    }
    if is_settled(pass, plan) {
        return;
    }
    let mut slots = classify_slots(pass, plan);
    if server_errors::fail_or_recover(pass, plan, &slots) {
        return;
    }
    let is_held = server_errors::holds_update(plan);
    if !is_held {
        retire_replaced(pass, plan, &slots);
    }
    if !begin(pass, plan, &slots) {
        return;
    }
    slots = classify_slots(pass, plan);
    if let Some(failure) = failure(plan, &slots).or_else(|| prefetch_failure(pass, plan, &slots)) {
        apply_failure_action(pass, plan, &failure);
        return;
    }
    if is_held {
        return;
    }
    if !restart_order::waits(pass, plan) {
        update_next_slots(pass, plan, &slots);
    }
    slots = classify_slots(pass, plan);
    complete(pass, plan, &slots);
}

/// A fast check for the common case that a service has no tasks to replace in a rolling update.
fn is_settled(pass: &PlanningPass<'_>, plan: &mut ServicePlan) -> bool {
    plan.service.update.is_none()
        && plan.service.slot_commands.is_empty()
        && !pass.has_drained_node()
        && plan.is_steady()
}

/// During a rolling update, stops old tasks whose replacement has been ready for long enough, and old tasks that have no
/// node and so serve no traffic.
fn retire_replaced(pass: &mut PlanningPass<'_>, plan: &mut ServicePlan, slots: &[SlotUpdateState]) {
    for slot in slots {
        if slot.is_done {
            retire(pass, plan, &slot.old);
        }
        let Some(new) = slot.new.filter(|_| slot.old.len() + slot.leaving.len() > 0) else {
            continue;
        };
        let task = Arc::clone(&plan.members[new].task);
        let may_stop = !slot.has_protected_task(pass, plan);
        if may_stop && has_served_long_enough(pass, plan, &task) {
            retire(pass, plan, &slot.old);
            super::nodes::drain::evict_leaving(pass, plan, &slot.leaving);
        } else if may_stop && slot.needs_room(plan) {
            // A task that is still on a drained node is there because of its disruption budget.
            retire(pass, plan, &slot.old);
        } else {
            retire_unplaced(pass, plan, &slot.old);
        }
    }
}

fn retire(pass: &mut PlanningPass<'_>, plan: &mut ServicePlan, old: &[usize]) {
    for index in old {
        plan.raise_desired_state(pass, *index, TaskState::Shutdown);
    }
}

/// Stops tasks with an outdated spec that were never assigned to a node. Otherwise such a task could still be placed on a
/// node that the new constraints allow; it would then count as up to date, and its replica would have two tasks
/// permanently. The exception is an old-version task that was created to replace a lost one (see the module `fallback`):
/// it keeps waiting for capacity, as does the new-version task of its replica.
fn retire_unplaced(pass: &mut PlanningPass<'_>, plan: &mut ServicePlan, old: &[usize]) {
    for index in old {
        let task = &plan.members[*index].task;
        let is_needed = is_fallback_task(plan, task) || node_loss::is_replacement(pass, plan, task);
        if task.node.is_none() && !is_needed {
            plan.raise_desired_state(pass, *index, TaskState::Shutdown);
        }
    }
}

/// Begins an update if one is due. Returns whether an update is under way.
fn begin(pass: &PlanningPass<'_>, plan: &mut ServicePlan, slots: &[SlotUpdateState]) -> bool {
    if is_active(plan) {
        return true;
    }
    let due = slots.iter().any(|slot| slot.is_due);
    let current = plan.service.current;
    let status = plan.service.update.as_ref();
    let is_current = status.is_some_and(|it| it.target == current);
    let paused = status
        .is_some_and(|it| matches!(it.state, UpdateState::Paused | UpdateState::RollbackPaused));
    if due && !(is_current && paused) {
        let status = UpdateStatus {
            state: UpdateState::Updating,
            target: current,
            started_at: pass.now,
            completed_at: None,
            message: update_started_message(plan),
            cause: UpdateCause::default(),
        };
        plan.edit_service(|service| service.update = Some(status));
        return true;
    }
    if !is_current && plan.service.update.is_some() {
        // The user changed something that needs no new tasks, so the result of the last update no
        // longer applies.
        plan.edit_service(|service| service.update = None);
    }
    false
}

/// Returns the reason to stop a rolling update if too many new tasks have failed. The reason names the task that failed
/// first.
fn failure(plan: &ServicePlan, slots: &[SlotUpdateState]) -> Option<Failure> {
    let policy = policy(plan);
    if policy.action == FailureAction::Continue {
        return None;
    }
    let task = |index: usize| &*plan.members[index].task;
    let mut attempts: Vec<&Task> = slots.iter().filter_map(|it| it.attempt).map(task).collect();
    attempts.sort_by_key(|task| (task.meta.created_at, task.slot));
    let next_turn = |nth: usize| {
        attempts.get(nth.saturating_add(policy.parallelism)).map(|task| task.meta.created_at)
    };
    let excused = slots.iter().filter(|it| it.has_completed || it.is_interrupted(plan));
    let excused: BTreeSet<_> = excused.filter_map(|it| Some(task(it.attempt?).id)).collect();
    let failed: Vec<&Task> = attempts
        .iter()
        .enumerate()
        .filter(|(_, task)| !excused.contains(&task.id))
        .filter(|(nth, task)| {
            let ended = task.meta.updated_at;
            let watched = next_turn(*nth).map(|next| next.after(policy.monitor));
            let has_ended = ended_itself(task) && watched.is_none_or(|until| ended <= until);
            has_ended || task.status.is_overdue()
        })
        .map(|(_, task)| *task)
        .collect();
    let total = slots.iter().filter(|it| it.is_due || it.attempt.is_some()).count();
    let (failures, total) = (as_f64(failed.len()), as_f64(total));
    // A failure is evaluated only once, in the planning pass that finds it (`restart` then sets the task's desired state
    // to `Shutdown`). Older attempts disappear with the task history, which must not change the outcome.
    let is_new_failure = failed.iter().any(|task| task.desired <= TaskState::Running);
    let first = failed.iter().min_by_key(|task| (task.meta.updated_at, task.id))?;
    (is_new_failure && failures / total > policy.max_failure_ratio).then(|| Failure::of_task(first))
}

/// Returns the reason to stop a rolling update if the new images cannot be fetched for too many slots.
fn prefetch_failure(
    pass: &PlanningPass<'_>,
    plan: &mut ServicePlan,
    slots: &[SlotUpdateState],
) -> Option<Failure> {
    let policy = policy(plan);
    let causes = slots.iter().filter_map(|slot| match prefetch_state(pass, plan, slot) {
        SlotPrefetchState::Failed(failure) => Some(failure),
        SlotPrefetchState::Done | SlotPrefetchState::Running => None,
    });
    let causes: Vec<Failure> = causes.collect();
    let total = slots.iter().filter(|it| it.is_due || it.attempt.is_some()).count();
    let is_excessive = as_f64(causes.len()) / as_f64(total) > policy.max_failure_ratio;
    causes.into_iter().next().filter(|_| is_excessive && policy.action != FailureAction::Continue)
}

fn as_f64(count: usize) -> f64 {
    f64::from(u32::try_from(count).unwrap_or(u32::MAX))
}

fn set_status(
    plan: &mut ServicePlan,
    state: UpdateState,
    message: String,
    completed_at: Option<Timestamp>,
) {
    plan.edit_service(|service| {
        if let Some(status) = &mut service.update {
            status.state = state;
            status.message = message;
            status.completed_at = completed_at;
        }
    });
}

/// Replaces the tasks of as many replicas (slots) as the update's parallelism allows at a time.
fn update_next_slots(
    pass: &mut PlanningPass<'_>,
    plan: &mut ServicePlan,
    slots: &[SlotUpdateState],
) {
    let policy = policy(plan);
    let key = plan.key();
    let mut busy = 0;
    for slot in slots {
        let Some(index) = slot.attempt else {
            busy += usize::from(is_busy_from_earlier_update(pass, plan, slot));
            continue;
        };
        let task = Arc::clone(&plan.members[index].task);
        // An attempt that runs beside the old task (start-first) keeps its slot busy until the old
        // task stops.
        let is_beside = slot.new.is_some() && !slot.old.is_empty();
        let is_under_way = is_starting(&task) || is_beside;
        if is_under_way || !pass.elapsed(task.meta.updated_at, policy.delay, key) {
            busy += 1;
        }
    }
    let free = policy.parallelism.saturating_sub(busy);
    let mut due: Vec<&SlotUpdateState> = slots.iter().filter(|slot| slot.is_due).collect();
    if plan.spec.replica_management().is_some() {
        // The replicas of a stateful service are updated from the highest number down.
        due.reverse();
    }
    due.sort_by_key(|slot| precedence(pass, plan, slot));
    // A slot whose images are on their way keeps its turn. One whose prefetch has failed lets the others pass.
    due.retain(|slot| !matches!(prefetch_state(pass, plan, slot), SlotPrefetchState::Failed(_)));
    let is_ready = |slot: &&SlotUpdateState| {
        !slot.has_protected_task(pass, plan)
            && may_try_again(pass, plan, slot)
            && !waits_for_repair(pass, plan, slot)
    };
    let ready: Vec<&SlotUpdateState> = due.into_iter().filter(is_ready).take(free).collect();
    for slot in ready {
        if prefetch_state(pass, plan, slot) == SlotPrefetchState::Running {
            continue;
        }
        let desired = match policy.order {
            UpdateOrder::StartFirst => {
                let kept = longest_serving(plan, &slot.old);
                let others: Vec<usize> =
                    slot.old.iter().copied().filter(|index| Some(*index) != kept).collect();
                retire(pass, plan, &others);
                retire_unplaced(pass, plan, &slot.old);
                TaskState::Running
            }
            UpdateOrder::StopFirst => {
                retire(pass, plan, &slot.old);
                initial_desired_state(pass, plan, slot.members.clone(), Timestamp::default())
            }
        };
        plan.create(pass, slot.slot, desired, Timestamp::default());
    }
}

/// Returns the longest-serving of a replica's old tasks; successive updates can leave a replica with several. That task
/// keeps running until a new task works.
fn longest_serving(plan: &ServicePlan, old: &[usize]) -> Option<usize> {
    let task = |index: &usize| &plan.members[*index].task;
    old.iter()
        .copied()
        .max_by_key(|index| (task(index).status.serves(), Reverse(task(index).meta.created_at)))
}

/// Whether a replica (slot) still counts against a rolling update's parallelism limit because of a task that an earlier
/// update created. An unscheduled task may never find a node, so it counts only if the replica is waiting for another
/// task to stop.
fn is_busy_from_earlier_update(
    pass: &PlanningPass<'_>,
    plan: &ServicePlan,
    slot: &SlotUpdateState,
) -> bool {
    let Some(task) = slot.new.map(|index| &plan.members[index].task) else { return false };
    let of_update = task.origin() == TaskOrigin::Replacement;
    let comes = || {
        task.node.is_some() || has_stopping_task(pass, plan.members[slot.members.clone()].iter())
    };
    (task.status.state < TaskState::Running || !slot.old.is_empty()) && of_update && comes()
}

/// Returns the sort key for the order in which a rolling update replaces replicas (slots). Replicas without a working
/// task come first, as replacing them costs no availability. Two kinds come last: replicas whose task cannot be
/// scheduled, since its replacement may not fit either until other replicas free resources; and tasks on nodes that
/// accept no new tasks, since stopping them frees nothing useful.
fn precedence(pass: &PlanningPass<'_>, plan: &ServicePlan, slot: &SlotUpdateState) -> u8 {
    let old = || slot.old.iter().map(|it| &*plan.members[*it].task);
    if old().any(|task| works(pass, task)) {
        let is_open =
            |id| pass.nodes.get(id).is_some_and(|node| node.takes_tasks_without_shortage());
        return if old().filter_map(|task| task.node).all(is_open) { 1 } else { 2 };
    }
    let is_stuck = old().any(|task| task.node.is_none())
        && !has_stopping_task(pass, plan.members[slot.members.clone()].iter());
    // Nothing can replace the task of a global service on a lost host, or one that has its data there.
    let is_tied = old().any(|task| {
        node_loss::is_lost(pass, task)
            && (matches!(slot.slot, Slot::Node(_)) || !task.volumes.is_empty())
    });
    if is_stuck || is_tied { 2 } else { 0 }
}

/// Whether an update may create another new task for a replica (slot). If a new task has failed while the old one keeps
/// running (start-first), the restart policy decides when.
fn may_try_again(pass: &mut PlanningPass<'_>, plan: &ServicePlan, slot: &SlotUpdateState) -> bool {
    let next = next_attempt_time(plan, slot.members.clone());
    slot.attempt.is_none() || next.is_some_and(|at| pass.elapsed(at, Duration::ZERO, plan.key()))
}

/// Completes an update when every slot has been updated and the last new tasks have run for the monitor period.
fn complete(pass: &mut PlanningPass<'_>, plan: &mut ServicePlan, slots: &[SlotUpdateState]) {
    if slots.iter().any(|slot| slot.is_due || !slot.old.is_empty() && slot.new.is_some()) {
        return;
    }
    let policy = policy(plan);
    let key = plan.key();
    for index in slots.iter().filter(|slot| !slot.has_completed).filter_map(|slot| slot.attempt) {
        let task = Arc::clone(&plan.members[index].task);
        if is_starting(&task) || !pass.elapsed(task.meta.updated_at, policy.monitor, key) {
            return;
        }
    }
    let Some(status) = plan.service.update.clone() else { return };
    let rolls_back = status.state == UpdateState::RollbackStarted;
    // With start-first, the old tasks still run where the new ones failed too often.
    let left = slots.iter().find(|it| it.new.is_none() && !it.old.is_empty() && !it.has_completed);
    if let Some(attempt) = left.and_then(|it| it.attempt) {
        let failure = Failure::of_task(&plan.members[attempt].task);
        let (state, what) = match status.state {
            UpdateState::RollbackStarted => (UpdateState::RollbackPaused, "rollback"),
            _ => (UpdateState::Paused, "update"),
        };
        set_status(plan, state, format!("{what} paused {failure}; the old tasks go on"), None);
        failure.record(pass, plan);
        return;
    }
    let (state, message) = match rolls_back {
        true if status.rollback_origin() == Some(RollbackOrigin::User) => {
            (UpdateState::RollbackCompleted, ROLLBACK_COMPLETED_MESSAGE.to_owned())
        }
        // The message keeps the reason for the rollback, as the rollback may complete at once.
        true => (
            UpdateState::RollbackCompleted,
            format!("{ROLLBACK_COMPLETED_MESSAGE}: {}", status.message),
        ),
        false => (UpdateState::Completed, "update completed".to_owned()),
    };
    set_status(plan, state, message, Some(pass.now));
}

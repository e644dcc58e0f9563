//! Keeps a service available until its new version works: with start-first, a task of an earlier version that is lost or
//! exits is replaced by a task of the same version, until a task of the current version has served in that slot for the
//! monitor period.
//!
//! The replacement runs wherever there is room, alongside the attempts to update the slot; `update` stops it like any old
//! task. It is created in the planning pass that finds the old task ended, so no extra state is needed.

use std::ops::Range;
use std::sync::Arc;

use swarm_domain::service::policy::RestartCondition;
use swarm_domain::service::update_cause::RollbackOrigin;
use swarm_domain::service::{UpdateState, UpdateStatus};
use swarm_domain::{Task, TaskState, Timestamp};

use super::check_references_exist;
use super::update_slots::{accepts_new_task, starts_first};
use crate::nodes::node_loss;
use crate::pass::PlanningPass;
use crate::service_plan::{PlannedTask, ServicePlan, ended_itself};
use crate::slots::restart::{ended_before_start, next_attempt_time_for};

pub(crate) fn decide(pass: &mut PlanningPass<'_>, plan: &mut ServicePlan) {
    if !is_kept_up(plan) {
        return;
    }
    for slot in plan.slots() {
        if let Some(index) = ended(pass, plan, slot.clone())
            && let Some(not_before) = due(pass, plan, slot, index)
        {
            plan.recreate(pass, index, not_before);
        }
    }
}

fn is_kept_up(plan: &ServicePlan) -> bool {
    !plan.service.removing
        && !plan.spec.mode.is_job()
        && !plan.spec.is_attachment()
        && starts_first(plan)
        && !is_rolling_back_failed_update(plan)
}

/// Whether the replacement of a task on a lost node has the task's own, earlier version.
pub(crate) fn keeps_version(pass: &PlanningPass<'_>, plan: &mut ServicePlan, task: &Task) -> bool {
    is_kept_up(plan)
        && plan.is_outdated(pass, task)
        && check_references_exist(pass, &plan.facts(pass, task.spec).demand.spec).is_ok()
}

/// Returns the status of the rolling update to the service's current spec version, if there was such an update.
fn update(plan: &ServicePlan) -> Option<&UpdateStatus> {
    plan.service.update.as_ref().filter(|it| it.target == plan.service.current)
}

/// Whether the service is rolling back, or has rolled back, because an update failed. Tasks of the failed version are
/// then not restarted.
pub(crate) fn is_rolling_back_failed_update(plan: &ServicePlan) -> bool {
    update(plan).is_some_and(|it| match it.state {
        UpdateState::RollbackStarted => it.rollback_origin() != Some(RollbackOrigin::User),
        UpdateState::RollbackPaused | UpdateState::RollbackCompleted => true,
        UpdateState::Updating | UpdateState::Paused | UpdateState::Completed => false,
    })
}

/// Returns a replica's task that has an outdated spec and should be running, but has ended since the last run of the
/// planner. Returns `None` if the replica still has another live task with an outdated spec.
fn ended(pass: &PlanningPass<'_>, plan: &mut ServicePlan, slot: Range<usize>) -> Option<usize> {
    let mut ended = None;
    for index in slot {
        let task = Arc::clone(&plan.members[index].task);
        if plan.members[index].deleted || !plan.is_outdated(pass, &task) {
            continue;
        }
        if task.is_live() {
            return None;
        }
        let was_wanted =
            pass.view.task(task.id).is_some_and(|known| known.desired <= TaskState::Running);
        // `node_loss` has replaced a task on a silent node before it is stopped.
        let is_replaced = node_loss::is_lost(pass, &task)
            && plan.members_of(task.slot).any(|it| it.is_live() && it.task.status.serves());
        if was_wanted && task.node.is_some() && !is_replaced {
            ended = Some(index);
        }
    }
    ended
}

/// Returns the earliest time at which an outdated task that has ended may be restarted with its old spec version; `None`
/// if it is not restarted with that version.
fn due(
    pass: &PlanningPass<'_>,
    plan: &mut ServicePlan,
    slot: Range<usize>,
    index: usize,
) -> Option<Timestamp> {
    let task = Arc::clone(&plan.members[index].task);
    let spec = Arc::clone(&plan.facts(pass, task.spec).demand.spec);
    let policy = spec.restart_policy();
    let can_run =
        accepts_new_task(pass, plan, task.slot) && check_references_exist(pass, &spec).is_ok();
    if !can_run || policy.condition == Some(RestartCondition::None) {
        return None;
    }
    if !ended_itself(&task) {
        return Some(Timestamp::default());
    }
    // A task that failed is replaced by the new version, unless that version has already been tried.
    let is_paused = update(plan).is_some_and(|it| it.state == UpdateState::Paused);
    let is_tried = is_paused || slot.clone().any(|at| is_attempt(pass, plan, at));
    if !is_tried || ended_before_start(pass, &task) {
        return None;
    }
    next_attempt_time_for(&plan.members[slot], task.spec, &policy)
}

fn is_attempt(pass: &PlanningPass<'_>, plan: &mut ServicePlan, index: usize) -> bool {
    let PlannedTask { task, deleted, .. } = &plan.members[index];
    let (task, gone) = (Arc::clone(task), *deleted);
    !gone && !plan.is_outdated(pass, &task)
}

/// Whether a task was created with an old spec version during a rolling update, to replace an old task that had ended
/// before its replica was updated.
pub(crate) fn is_fallback_task(plan: &ServicePlan, task: &Task) -> bool {
    update(plan).is_some_and(|it| task.meta.created_at >= it.started_at)
}

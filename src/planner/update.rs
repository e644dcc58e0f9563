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

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use swarm_domain::network::rule::{LABEL_RULES, copy_rules_label};
use swarm_domain::service::policy::{FailureAction, UpdateOrder};
use swarm_domain::service::supersession::ROLLBACK_COMPLETED_MESSAGE;
use swarm_domain::service::versions::{
    MANUAL_ROLLBACK_MESSAGE, ServiceVersionHealth, is_one_version,
};
use swarm_domain::service::{UpdateState, UpdateStatus};
use swarm_domain::{Format, Service, ServiceSpec, SpecVersion, Task, TaskState, Timestamp};

use super::data::update_started_message;
use super::degraded::waits_for_repair;
use super::fallback::is_fallback_task;
use super::node_loss;
use super::pass::PlanningPass;
use super::prefetch::{SlotPrefetchState, prefetch_state};
use super::restart::{has_stopping_task, initial_desired_state, next_attempt_time};
use super::restart_order;
use super::service_plan::{ServicePlan, ended_itself};
use super::update_slots::{
    SlotUpdateState, classify_slots, has_served_long_enough, is_active, is_starting, policy,
};

/// The maximum number of characters of a failed task's error that go into the update's message.
const MAX_REASON_LENGTH: usize = 300;

pub(super) fn decide(pass: &mut PlanningPass<'_>, plan: &mut ServicePlan) {
    // A job has no tasks to replace: a changed job runs again.
    if plan.service.removing || plan.spec.mode.is_job() {
        return;
    }
    if is_settled(pass, plan) {
        return;
    }
    let mut slots = classify_slots(pass, plan);
    retire_replaced(pass, plan, &slots);
    if !begin(pass, plan, &slots) {
        return;
    }
    slots = classify_slots(pass, plan);
    if let Some(cause) = failure(plan, &slots).or_else(|| prefetch_failure(pass, plan, &slots)) {
        apply_failure_action(pass, plan, &cause);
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
            super::drain::evict_leaving(pass, plan, &slot.leaving);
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
fn failure(plan: &ServicePlan, slots: &[SlotUpdateState]) -> Option<String> {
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
    (is_new_failure && failures / total > policy.max_failure_ratio).then(|| cause(first))
}

/// Returns the reason to stop a rolling update if the new images cannot be fetched for too many slots.
fn prefetch_failure(
    pass: &PlanningPass<'_>,
    plan: &mut ServicePlan,
    slots: &[SlotUpdateState],
) -> Option<String> {
    let policy = policy(plan);
    let causes = slots.iter().filter_map(|slot| match prefetch_state(pass, plan, slot) {
        SlotPrefetchState::Failed(cause) => Some(cause),
        SlotPrefetchState::Done | SlotPrefetchState::Running => None,
    });
    let causes: Vec<String> = causes.collect();
    let total = slots.iter().filter(|it| it.is_due || it.attempt.is_some()).count();
    let is_excessive = as_f64(causes.len()) / as_f64(total) > policy.max_failure_ratio;
    causes.into_iter().next().filter(|_| is_excessive && policy.action != FailureAction::Continue)
}

/// Describes a failed task and its error, for the status message of a rolling update.
fn cause(task: &Task) -> String {
    let error = task.status.error.chars().take(MAX_REASON_LENGTH).collect::<String>();
    let error = if error.is_empty() { task.status.message.clone() } else { error };
    let what =
        if task.status.is_overdue() { "missing readiness" } else { "failure or early termination" };
    format!("due to {what} of task {} ({error})", task.id)
}

fn as_f64(count: usize) -> f64 {
    f64::from(u32::try_from(count).unwrap_or(u32::MAX))
}

/// Carries out the update's failure action, such as pause or rollback, after too many tasks have failed.
fn apply_failure_action(pass: &mut PlanningPass<'_>, plan: &mut ServicePlan, cause: &str) {
    let rolls_back =
        plan.service.update.as_ref().is_some_and(|it| it.state == UpdateState::RollbackStarted);
    match policy(plan).action {
        FailureAction::Continue => {}
        _ if rolls_back => {
            set_status(plan, UpdateState::RollbackPaused, format!("rollback paused {cause}"), None);
        }
        FailureAction::Pause => {
            set_status(plan, UpdateState::Paused, format!("update paused {cause}"), None);
        }
        FailureAction::Rollback => match previous(pass, plan) {
            Ok(spec) => roll_back(pass, plan, &spec, format!("update rolled back {cause}")),
            Err(why) => {
                let message = format!("update paused {cause}; cannot roll back: {why}");
                set_status(plan, UpdateState::Paused, message, None);
            }
        },
    }
}

/// The previous spec, if it may be restored and everything that it refers to still exists.
fn previous(pass: &PlanningPass<'_>, plan: &ServicePlan) -> Result<Arc<ServiceSpec>, String> {
    if is_restart(pass, plan) {
        return Err(
            "the update only restarts a spec version that has already run successfully".to_owned()
        );
    }
    let version = plan.service.previous.and_then(|it| pass.view.spec(plan.service.id, it));
    let mut spec = ServiceSpec::clone(&version.ok_or("there is no previous spec")?.spec);
    pass.view.keep_set_values(&mut spec, &plan.spec);
    if plan.service.denied_rollback == plan.service.previous {
        return Err(format!(
            "the update's author may not deploy the previous version: deploy a working one, or ask an admin to run \
             `swarm service rollback {}`",
            plan.service.name
        ));
    }
    check_references_exist(pass, &spec)?;
    let without_ports = Service { ports: Vec::new(), ..(*plan.service).clone() };
    pass.view.ports_of_are_free(&without_ports, &spec)?;
    Ok(Arc::new(spec))
}

/// Whether a service update only restarts the tasks, without really changing a spec that is already known to work.
fn is_restart(pass: &PlanningPass<'_>, plan: &ServicePlan) -> bool {
    let (id, current) = (plan.service.id, plan.service.current);
    let before = pass.view.specs.range((id, 0)..=(id, current.saturating_sub(1))).last();
    pass.format().has(Format::LASTING_UPDATES)
        && plan.service.trial == ServiceVersionHealth::Passed
        && before.is_some_and(|(_, before)| is_one_version(&before.spec, &plan.spec))
}

/// Checks that the secrets, configs and networks of an earlier spec still exist.
pub(super) fn check_references_exist(
    pass: &PlanningPass<'_>,
    spec: &ServiceSpec,
) -> Result<(), String> {
    let containers = || spec.task_template.containers();
    for it in containers().flat_map(|it| &it.secrets) {
        let known = pass.view.secrets.get(&it.secret_id);
        known.ok_or_else(|| format!("secret {} is gone", it.secret_name))?;
    }
    for it in containers().flat_map(|it| &it.configs) {
        let known = pass.view.configs.get(&it.config_id);
        known.ok_or_else(|| format!("config {} is gone", it.config_name))?;
    }
    match spec.cluster_networks().find(|it| !pass.view.has_network(it)) {
        Some(gone) => Err(format!("network {gone} is gone")),
        None => Ok(()),
    }
}

/// Rolls a service back to its previous spec. The spec version that failed is marked, so that no later rollback returns
/// to it.
fn roll_back(
    pass: &mut PlanningPass<'_>,
    plan: &mut ServicePlan,
    spec: &Arc<ServiceSpec>,
    message: String,
) {
    plan.edit_service(|service| service.trial = ServiceVersionHealth::Failed);
    let earlier = plan.service.previous.and_then(|it| pass.view.spec(plan.service.id, it));
    let mount_scope = earlier.map(|it| it.mount_scope).unwrap_or_default();
    let volume_limits = earlier.map(|it| it.volume_limits.clone()).unwrap_or_default();
    let mut spec = Arc::clone(spec);
    // A deployer can cause a rollback, which must not undo the rules that an admin changed in a version in between.
    let skips_versions = earlier.is_some_and(|it| it.number + 1 < plan.service.current);
    if skips_versions && spec.labels.get(LABEL_RULES) != plan.spec.labels.get(LABEL_RULES) {
        copy_rules_label(&mut Arc::make_mut(&mut spec).labels, &plan.spec.labels);
    }
    let (service, version) = plan.service.rolled_back((&spec, &plan.spec), pass.now, message);
    let route_claims = earlier.map(|it| it.route_claims.clone()).unwrap_or_default();
    let mut version = SpecVersion { mount_scope, route_claims, volume_limits, ..version };
    version.restricted_images = earlier.map(|it| it.restricted_images.clone()).unwrap_or_default();
    version.route_claims = pass.view.route_claims(&version, version.route_claims.author);
    version.unmounted = pass.view.unmounted_after(version.service, &version.spec);
    plan.edit_service(|it| *it = service);
    plan.adopt(pass, &version);
    pass.versions.push(version);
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
/// task to stop. Tasks that were created by a restart rather than an update are recognised by their earliest start time
/// (`not_before`).
fn is_busy_from_earlier_update(
    pass: &PlanningPass<'_>,
    plan: &ServicePlan,
    slot: &SlotUpdateState,
) -> bool {
    let Some(task) = slot.new.map(|index| &plan.members[index].task) else { return false };
    let of_update = task.not_before == Timestamp::default();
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
    let is_cut_off = |task| pass.reached_silent_nodes().is_cut_off(pass.view, task);
    if old().any(|task| task.status.serves() && !is_cut_off(task)) {
        let is_open =
            |id| pass.nodes.get(id).is_some_and(|node| node.takes_tasks_without_shortage());
        return if old().filter_map(|task| task.node).all(is_open) { 1 } else { 2 };
    }
    let is_stuck = old().any(|task| task.node.is_none())
        && !has_stopping_task(pass, plan.members[slot.members.clone()].iter());
    if is_stuck { 2 } else { 0 }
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
        let cause = cause(&plan.members[attempt].task);
        let (state, what) = match status.state {
            UpdateState::RollbackStarted => (UpdateState::RollbackPaused, "rollback"),
            _ => (UpdateState::Paused, "update"),
        };
        set_status(plan, state, format!("{what} paused {cause}; the old tasks go on"), None);
        return;
    }
    let (state, message) = match rolls_back {
        true if status.message == MANUAL_ROLLBACK_MESSAGE => {
            (UpdateState::RollbackCompleted, ROLLBACK_COMPLETED_MESSAGE.to_owned())
        }
        // The message keeps the reason for the rollback, as the rollback may complete at once.
        true => (UpdateState::RollbackCompleted, format!("rollback completed: {}", status.message)),
        false => (UpdateState::Completed, "update completed".to_owned()),
    };
    set_status(plan, state, message, Some(pass.now));
}

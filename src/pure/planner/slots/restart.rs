//! Decides whether a slot whose task has ended gets another task, and when that task may start.
//!
//! The ended tasks, which are replicated, are the only restart history, so a failover neither loses nor repeats an
//! attempt; `reap` keeps the tasks that a policy counts. Whether a task is replaced is evaluated as of the time it ended,
//! so the result never changes later.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use swarm_domain::service::VersionNumber;
use swarm_domain::service::policy::{RestartCondition, RestartPolicy};
use swarm_domain::task::{Slot, TaskOrigin};
use swarm_domain::{Task, TaskState, Timestamp};

use crate::nodes::degraded::is_stuck;
use crate::pass::PlanningPass;
use crate::service_plan::{PlannedTask, ServicePlan, ended_itself};
use crate::update::fallback::is_rolling_back_failed_update;
use crate::volumes::data::{has_active_writer, must_leave};

/// The minimum time for which a new task waits for its predecessor to stop (Docker: `defaultOldTaskTimeout`).
const PREDECESSOR_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a new task waits beyond the stop grace period of its predecessor.
const STOP_GRACE_MARGIN: Duration = Duration::from_secs(30);

/// A task that fails within this time counts as a quick failure. Repeated quick failures cause an exponential restart
/// backoff.
const QUICK_FAILURE_WINDOW: Duration = Duration::from_secs(10);

/// The number of consecutive quick failures after which exponential backoff begins, so that a crash loop costs little.
const BACKOFF_THRESHOLD: usize = 4;

/// The maximum restart backoff, unless the policy's own delay is longer.
const MAX_BACKOFF: Duration = Duration::from_secs(60);

const MIN_BACKOFF: Duration = Duration::from_secs(1);

/// Whether a slot needs a new task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SlotRestartDecision {
    /// The slot needs no new task, because it has a live one.
    Live,
    /// The slot needs no new task, because its last task ended and must not be replaced, or not yet.
    Held,
    /// The replica (slot) needs a new task, which may not start before the given time.
    Vacant(Timestamp),
    /// The slot needs no new task, because all its tasks are being removed.
    Leaving,
}

/// Decides whether a replica (slot) needs a new task, given its tasks from oldest to newest.
pub(crate) fn slot_need(
    pass: &PlanningPass<'_>,
    plan: &mut ServicePlan,
    slot: Range<usize>,
) -> SlotRestartDecision {
    if plan.members[slot.clone()].iter().any(PlannedTask::is_live) {
        return SlotRestartDecision::Live;
    }
    if has_run_once(pass, plan, slot.clone()) {
        return SlotRestartDecision::Held;
    }
    let stays = |it: &&PlannedTask| !it.deleted && it.task.desired < TaskState::Remove;
    let last = plan.members[slot.clone()].iter().rev().find(stays);
    let Some(task) = last.map(|it| Arc::clone(&it.task)) else {
        return SlotRestartDecision::Leaving;
    };
    if plan.service.is_stopped(task.slot) {
        return SlotRestartDecision::Held;
    }
    let is_outdated = plan.is_outdated(pass, &task);
    let spec = Arc::clone(&plan.facts(pass, task.spec).demand.spec);
    let policy = &spec.restart_policy();
    if !ended_itself(&task) {
        // A task without restarts does not run again because its node was drained or lost (Docker:
        // `shouldRestart`).
        let runs_once = policy.condition == Some(RestartCondition::None);
        // A move or a restore of its volume only interrupts a service.
        let is_interrupted = task.may_run() && !spec.mode.is_job() && must_leave(pass, plan, &task);
        if runs_once && task.node.is_some() && !is_outdated && !is_interrupted {
            return SlotRestartDecision::Held;
        }
        // The replacement of a task that was added outside an update also counts as added. So does the successor of a
        // task that was running when its node was lost: no update created it, and no update must wait until it finds a
        // node.
        let is_added = task.origin() == TaskOrigin::Added && !is_outdated;
        let is_added = is_added || task.status.state == TaskState::Running;
        return SlotRestartDecision::Vacant(if is_added {
            Task::ADDED
        } else {
            Timestamp::default()
        });
    }
    // An outdated task is left to the rolling update, which monitors its successor. A job has no such update.
    if ended_before_start(pass, &task) && !(is_outdated && plan.spec.mode.is_job()) {
        return SlotRestartDecision::Held;
    }
    let earlier: Vec<&Task> = plan.members[slot]
        .iter()
        .map(|member| &*member.task)
        .filter(|it| it.id != task.id && it.spec == task.spec && ended_itself(it))
        .collect();
    if is_replaced(policy, &task, &earlier) {
        // A new spec has not failed yet, so its first task does not wait for the delay that the old
        // task's failure causes.
        let due = ended_at(&task).max(task.not_before).after(delay(policy, &task, &earlier));
        SlotRestartDecision::Vacant(if is_outdated { Timestamp::default() } else { due })
    } else {
        SlotRestartDecision::Held
    }
}

/// Whether a run-once task (one that is never restarted) has already completed with the spec version that a rollback has
/// now restored after a failed update. Such a rollback does not run the task again.
pub(crate) fn has_run_once(
    pass: &PlanningPass<'_>,
    plan: &mut ServicePlan,
    slot: Range<usize>,
) -> bool {
    let runs_once = plan.spec.restart_policy().condition == Some(RestartCondition::None);
    if !runs_once || !is_rolling_back_failed_update(plan) {
        return false;
    }
    slot.into_iter().any(|index| {
        let PlannedTask { task, deleted, .. } = &plan.members[index];
        let (task, gone) = (Arc::clone(task), *deleted);
        let counts = !gone && task.desired < TaskState::Remove && ended_itself(&task);
        counts && !plan.is_outdated(pass, &task)
    })
}

/// Returns the earliest time at which a replica (slot) may get another task of the current spec version, given its ended
/// tasks; `None` if the restart policy allows no more attempts.
pub(crate) fn next_attempt_time(plan: &ServicePlan, slot: Range<usize>) -> Option<Timestamp> {
    next_attempt_time_for(&plan.members[slot], plan.service.current, &plan.spec.restart_policy())
}

/// Returns the earliest time at which a replica (slot) may get another task of a spec version; `None` if that version's
/// restart policy allows no more attempts.
pub(crate) fn next_attempt_time_for(
    slot: &[PlannedTask],
    version: VersionNumber,
    policy: &RestartPolicy,
) -> Option<Timestamp> {
    let tried = slot.iter().map(|member| &*member.task);
    let tried = tried.filter(|it| it.spec == version && ended_itself(it));
    let tried: Vec<&Task> = tried.collect();
    let Some((last, earlier)) = tried.split_last() else { return Some(Timestamp::default()) };
    let due = || ended_at(last).max(last.not_before).after(delay(policy, last, earlier));
    is_replaced(policy, last, earlier).then(due)
}

/// Whether a task failed while it was being prepared, before its scheduled start time. Tasks are prepared as soon as they
/// are created, so an immediate replacement would fail just as quickly. (Docker, too, waits for the failed task's restart
/// delay to pass.)
pub(crate) fn ended_before_start(pass: &PlanningPass<'_>, task: &Task) -> bool {
    task.status.state.is_terminal() && task.not_before > pass.now
}

/// Returns the time at which a task ended. This is the time of its last change, which was the report of its end.
pub(crate) fn ended_at(task: &Task) -> Timestamp {
    task.meta.updated_at
}

/// Whether the restart policy requires another task after one that ended by itself.
fn is_replaced(policy: &RestartPolicy, task: &Task, earlier: &[&Task]) -> bool {
    let ends = earlier.iter().map(|it| ended_at(it));
    policy.replaces(task.status.state, ended_at(task), ends)
}

/// The delay between the end of a task and the start of its successor.
fn delay(policy: &RestartPolicy, task: &Task, earlier: &[&Task]) -> Duration {
    let delay = policy.delay.unwrap_or(RestartPolicy::DEFAULT_DELAY).duration();
    let started = task.not_before.max(task.meta.created_at);
    let quick = task.status.state != TaskState::Complete
        && ended_at(task).since(started) < QUICK_FAILURE_WINDOW;
    if !quick || earlier.len() < BACKOFF_THRESHOLD {
        return delay;
    }
    let last = task.not_before.since(task.meta.created_at);
    (last * 2).clamp(MIN_BACKOFF, MAX_BACKOFF).max(delay)
}

/// Creates the next task of a slot whose last one has ended.
pub(crate) fn refill(
    pass: &mut PlanningPass<'_>,
    plan: &mut ServicePlan,
    slot: Slot,
    members: Range<usize>,
    not_before: Timestamp,
) {
    let desired = initial_desired_state(pass, plan, members.clone(), not_before);
    let stays = |it: &&PlannedTask| !it.deleted && it.task.desired < TaskState::Remove;
    let last = plan.members[members].iter().rev().find(stays).map(|it| Arc::clone(&it.task));
    // A new version resets the restart counters.
    let last = last.filter(|task| !plan.is_outdated(pass, task));
    let known = plan.members.len();
    plan.create(pass, slot, desired, not_before);
    // A stopped slot gets no task.
    if let Some(last) = last.filter(|_| known < plan.members.len()) {
        let restarts = pass.restarts_after(&last);
        plan.edit(pass, known, |task| task.restarts = restarts);
    }
}

/// Returns the desired state for a new task. `Ready` means that the task is prepared at once, but is started only when
/// its restart delay has passed and the task that it replaces has stopped.
pub(crate) fn initial_desired_state(
    pass: &PlanningPass<'_>,
    plan: &ServicePlan,
    slot: Range<usize>,
    not_before: Timestamp,
) -> TaskState {
    let members = &plan.members[slot];
    if not_before > pass.now
        || has_stopping_task(pass, members.iter())
        || has_active_writer(pass, plan, members)
    {
        TaskState::Ready
    } else {
        TaskState::Running
    }
}

/// Whether the creation of a replica's next task must wait until the replica's previous task has stopped. This is needed
/// because an agent starts a task by itself after the restart delay, even if the previous task still runs on another
/// node.
pub(crate) fn is_postponed(
    pass: &mut PlanningPass<'_>,
    plan: &mut ServicePlan,
    slot: Range<usize>,
    not_before: Timestamp,
) -> bool {
    let timeout = predecessor_timeout(pass, plan, slot.clone());
    let members = &plan.members[slot];
    let changed_at = members.iter().map(|it| it.task.meta.updated_at).max().unwrap_or_default();
    pass.wake(not_before, plan.key());
    not_before > pass.now
        && (has_active_writer(pass, plan, members)
            || has_stopping_task(pass, members.iter())
                && !pass.elapsed(changed_at, timeout, plan.key()))
}

/// Returns how long a new task waits for the earlier tasks of its replica to stop. Two tasks that write to the same
/// volume must not run at the same time.
fn predecessor_timeout(
    pass: &PlanningPass<'_>,
    plan: &mut ServicePlan,
    slot: Range<usize>,
) -> Duration {
    let mut longest = PREDECESSOR_TIMEOUT;
    for index in slot {
        let task = &plan.members[index].task;
        if task.may_run() && task.desired > TaskState::Running {
            let grace = plan.facts(pass, task.spec).demand.spec.stop_time();
            longest = longest.max(grace.saturating_add(STOP_GRACE_MARGIN));
        }
    }
    longest
}

/// Whether a replica (slot) has a task that is stopping on a node that will report when it has stopped.
pub(crate) fn has_stopping_task<'m>(
    pass: &PlanningPass<'_>,
    members: impl Iterator<Item = &'m PlannedTask>,
) -> bool {
    members.filter(|it| !it.deleted).any(|it| {
        let task = &it.task;
        let stopping = task.may_run() && task.desired > TaskState::Running;
        stopping && task.node.is_some_and(|id| pass.nodes.is_reachable(id)) && !is_stuck(pass, task)
    })
}

/// Starts prepared tasks whose start time has come, and sets the desired state of tasks that exited on their own to
/// `Shutdown`.
pub(crate) fn decide(pass: &mut PlanningPass<'_>, plan: &mut ServicePlan) {
    for slot in plan.slots() {
        for index in slot.clone() {
            let PlannedTask { task, summary, .. } = &plan.members[index];
            if !summary.state.is_terminal() && summary.desired != TaskState::Ready {
                continue;
            }
            let task = Arc::clone(task);
            if ended_before_start(pass, &task) {
                let key = plan.key();
                pass.wake(task.not_before, key);
            }
            if task.status.state.is_terminal() && task.desired <= TaskState::Running {
                plan.raise_desired_state(pass, index, TaskState::Shutdown);
                continue;
            }
            // A one-off task is started by the manager that serves its client.
            let is_held = plan.members[index].deleted || plan.spec.is_one_off();
            if task.desired != TaskState::Ready || is_held {
                continue;
            }
            let key = plan.key();
            pass.wake(task.not_before, key);
            let waits = has_active_writer(pass, plan, &plan.members[slot.clone()])
                || has_stopping_task(pass, plan.members[slot.clone()].iter())
                    && !pass.elapsed(
                        task.meta.created_at,
                        predecessor_timeout(pass, plan, slot.clone()),
                        key,
                    );
            // If a node failed to prepare a task and the cause has gone, the node may start the task early on its own.
            let has_begun = task.status.state >= TaskState::Starting;
            if has_begun || task.not_before <= pass.now && !waits {
                plan.raise_desired_state(pass, index, TaskState::Running);
            }
        }
    }
}

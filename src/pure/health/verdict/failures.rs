//! Decides when the tasks of a version have failed so often or for so long that waiting will not help.
//!
//! Many programs exit until their database accepts connections, so a few failures mean nothing.
//!
//! The timeout of a crash loop does not run while another service of the stack pulls its image, starts or runs a job. That
//! extension ends five minutes after the replica's first failure, because the other service may be waiting for the failing one.
//! Tasks that the engine rejects may fail a version sooner, but not before a minute. A task that ends with its host is no
//! failure.

use std::time::Duration;

use swarm_domain::collections::DynSort as _;
use swarm_domain::service::policy::RestartCondition;
use swarm_domain::service::progress::ReplicaState;
use swarm_domain::service::verdict::{
    Convergence, Symptom, TaskFailure, Verdict, VerdictCause, VerdictState,
};
use swarm_domain::task::exit_status::exit_error;
use swarm_domain::{Task, TaskState, Timestamp};

use super::rollout::{MAX_DEPENDENCY_WAIT, Rollout, has_failed};

/// The number of failed tasks of one replica from which it may be in a crash loop.
const MIN_FAILURES: usize = 5;
/// How long a replica may keep failing while no other service of its stack is starting.
const CRASH_LOOP_TIMEOUT: Duration = Duration::from_secs(60);
/// The number of tasks of one replica in a row that may exit with status 0 and be restarted.
const MAX_EARLY_EXITS: u32 = 3;
/// How long tasks may fail while no further replica starts to serve. It allows for a second pull of most images.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(10 * 60);
/// The time in which the planner replaces a stopped task, if it does so at all.
const REPLACEMENT_TIME: Duration = Duration::from_secs(5);

pub(super) fn of_replicas(rollout: &Rollout<'_>) -> Option<Verdict> {
    let mut tasks = rollout.tasks.clone();
    tasks.dyn_sort_by_key(|task| (task.slot, task.meta.created_at));
    // A replica whose task has served for the monitor period has recovered.
    let is_stable = |task: &&Task| {
        task.is_live()
            && task.status.serves()
            && rollout.now.since(task.meta.updated_at) >= rollout.monitor_period()
    };
    let Rollout { state, service, .. } = *rollout;
    let retained = state.all_tasks_of(service.id).map(AsRef::as_ref);
    let retained =
        Vec::from_iter(retained.filter(|it| it.is_retained && !state.is_outdated(service, it)));
    let replicas = tasks.chunk_by(|a, b| a.slot == b.slot);
    let mut unstable = replicas.filter(|tasks| !tasks.iter().any(is_stable));
    given_up(rollout).or_else(|| {
        unstable.find_map(|tasks| {
            crash_loop(rollout, tasks, &retained)
                .or_else(|| early_exits(rollout, tasks))
                .or_else(|| aborted(rollout, tasks))
        })
    })
}

/// The restart policy allows no more attempts for any replica that is missing. An update decides by its own policy.
fn given_up(rollout: &Rollout<'_>) -> Option<Verdict> {
    let is_given_up = |it: &&ReplicaState<'_>| matches!(it, ReplicaState::GivenUp(_));
    let count = u64::try_from(rollout.slots.values().filter(is_given_up).count()).ok()?;
    if rollout.is_updating()
        || rollout.convergence != Convergence::Partial
        || rollout.counts.converged() + count < rollout.counts.total
    {
        return None;
    }
    let tasks = rollout.tasks.iter().copied();
    let tasks =
        tasks.filter(|task| rollout.slots.get(&task.slot).is_some_and(|it| is_given_up(&it)));
    let task = tasks.max_by_key(|task| task.meta.created_at)?;
    let consequence = match rollout.spec.restart_policy().condition {
        Some(RestartCondition::None) => "",
        _ => ", and its restart policy allows no more attempts",
    };
    Some(of_task(rollout, VerdictCause::NoMoreAttempts, task, consequence.to_owned()))
}

/// `tasks` are those of one replica, oldest first. `retained` are the service's failed tasks beyond the task history limit.
fn crash_loop(rollout: &Rollout<'_>, tasks: &[&Task], retained: &[&Task]) -> Option<Verdict> {
    let policy = rollout.spec.restart_policy();
    // The user has chosen the number of attempts, and the wait ends after the last one.
    if policy.max_attempts.is_some_and(|it| it > 0) && policy.window.is_none_or(|it| it.0 == 0) {
        return None;
    }
    let failed = Vec::from_iter(tasks.iter().copied().filter(|task| has_failed(task)));
    let newest = tasks.last()?;
    let retained = retained.iter().copied().filter(|it| it.slot == newest.slot);
    let last = failed.last().copied().or_else(|| retained.max_by_key(|it| it.meta.created_at))?;
    let first = failed.first().unwrap_or(&last);
    // The count outlives the records of the tasks, but leaves out those that were rejected. Once the first record of a series of
    // rejections is gone, their number is unknown, and they count from the beginning of the wait.
    let restarts = newest.restarts;
    let (count, began) = if last.status.state == TaskState::Rejected && first.is_restart() {
        (None, rollout.since)
    } else {
        let began = if restarts.count > 0 { restarts.since } else { first.meta.updated_at };
        let count = failed.len().max(usize::try_from(restarts.count).ok()?);
        (Some(count), began.min(first.meta.updated_at).max(rollout.since))
    };
    let has_lasted = |from, timeout| last.meta.updated_at.since(from) >= timeout;
    let is_overdue = count.is_none_or(|it| it >= MIN_FAILURES)
        && has_lasted(began, CRASH_LOOP_TIMEOUT)
        && (has_lasted(began, MAX_DEPENDENCY_WAIT)
            || has_lasted(others_started_at(rollout), CRASH_LOOP_TIMEOUT));
    is_overdue.then(|| {
        let times = count.map(|it| format!(": {it} times so far")).unwrap_or_default();
        of_task(rollout, VerdictCause::CrashLoop, last, format!(", and keeps failing{times}"))
    })
}

/// Returns when the last other service of the stack has finished starting; now if one has not.
fn others_started_at(rollout: &Rollout<'_>) -> Timestamp {
    let started_at = |other: Rollout<'_>| {
        if other.is_starting() {
            return rollout.now;
        }
        let completed = other.tasks.iter().filter(|it| it.status.state == TaskState::Complete);
        let completed = completed.filter(|_| other.convergence == Convergence::Completed);
        completed.map(|it| it.meta.updated_at).fold(other.last_progress(), Ord::max)
    };
    let others = rollout.others().filter(|other| !other.has_failed_task());
    others.map(started_at).max().unwrap_or_default()
}

/// Such a service never converges, although no task fails.
fn early_exits(rollout: &Rollout<'_>, tasks: &[&Task]) -> Option<Verdict> {
    let ended = tasks.iter().rfind(|task| task.status.state.is_terminal())?;
    let is_looping = ended.status.state == TaskState::Complete
        && ended.meta.updated_at > rollout.since
        && ended.restarts_after().count >= MAX_EARLY_EXITS
        && rollout.spec.restart_policy().condition.unwrap_or_default() == RestartCondition::Any
        && !rollout.is_updating();
    let consequence =
        ", and is restarted each time: to run it only once, set the restart condition to none";
    is_looping.then(|| of_task(rollout, VerdictCause::EarlyExits, ended, consequence.to_owned()))
}

/// A task that is never restarted has not ended by itself, for example because its node was lost.
fn aborted(rollout: &Rollout<'_>, tasks: &[&Task]) -> Option<Verdict> {
    let last = tasks.last()?;
    let is_aborted = rollout.spec.restart_policy().condition == Some(RestartCondition::None)
        && rollout.convergence == Convergence::Partial
        && !rollout.is_updating()
        && rollout.slots.get(&last.slot) == Some(&ReplicaState::Vacant)
        && (last.status.state.is_terminal() || rollout.state.is_on_unreachable_node(last))
        && rollout.now.since(last.meta.updated_at.max(rollout.since)) >= REPLACEMENT_TIME;
    is_aborted.then(|| {
        let message = format!(
            "a task of {} was stopped before it completed, and is not restarted",
            rollout.subject()
        );
        Verdict::new(VerdictState::Failed, VerdictCause::NoMoreAttempts, message)
    })
}

/// Tasks have had errors for a long time, in which no further replica has begun to serve. A slow start alone is no failure.
pub(super) fn without_progress(rollout: &Rollout<'_>) -> Option<Verdict> {
    let with_errors = rollout.tasks.iter().copied().filter(|task| {
        !task.status.error.is_empty()
            && task.eviction.is_none()
            && rollout.slots.get(&task.slot) != Some(&ReplicaState::Running)
    });
    let first_error = |task: &Task| match task.restarts.count {
        0 => task.meta.updated_at,
        _ => task.restarts.since,
    };
    let began = with_errors.clone().map(first_error).min()?.max(rollout.last_progress());
    let last = with_errors.max_by_key(|task| task.meta.updated_at)?;
    let minutes = PROGRESS_TIMEOUT.as_secs() / 60;
    let consequence = || format!(", and has made no progress for {minutes} minutes");
    (rollout.now.since(began) >= PROGRESS_TIMEOUT)
        .then(|| of_task(rollout, VerdictCause::NoProgress, last, consequence()))
}

pub(super) fn of_task(
    rollout: &Rollout<'_>,
    cause: VerdictCause,
    task: &Task,
    consequence: String,
) -> Verdict {
    let status = &task.status;
    let code = status.container.as_ref().and_then(|it| it.exit_code);
    let error = status.error.replace('\n', " ");
    let (symptom, error) = match (status.state, code) {
        (TaskState::Complete, _) => (Symptom::Ended, "exit status 0".to_owned()),
        (TaskState::Failed, Some(code)) if error == exit_error(code) => {
            (Symptom::Ended, format!("exit status {code}"))
        }
        (TaskState::Rejected, _) => (Symptom::NotStarted, error),
        (state, _) if state < TaskState::Starting => (Symptom::NotStarted, error),
        // The planner stops a task that does not become ready, which then has no error of its own.
        (TaskState::Shutdown, _) => (Symptom::NotReady, "has not become ready".to_owned()),
        (TaskState::Starting | TaskState::Running, _) => {
            (Symptom::NotReady, format!("has not become ready ({error})"))
        }
        _ => (Symptom::Ended, error),
    };
    let failure = TaskFailure {
        id: task.id,
        name: format!("{}.{}", rollout.service.name, task.slot),
        symptom,
        error,
        check_output: status.check_output.clone(),
        consequence,
    };
    Verdict::of_failed_task(cause, &rollout.subject(), failure)
}

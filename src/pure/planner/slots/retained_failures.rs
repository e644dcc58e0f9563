//! Keeps a service's last failed tasks when the history limit or a scale-down would delete them, so that their containers and
//! logs stay. A retained task belongs to no slot: the other planning steps do not see it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use swarm_domain::service::VersionNumber;
use swarm_domain::{Task, TaskId, TaskState, Timestamp};

use super::slot_commands;
use crate::pass::PlanningPass;
use crate::service_plan::ServicePlan;

/// The number of failures that a service keeps, including those that are still in its task history.
const MAX_FAILURES: usize = 5;
const RETENTION: Duration = Duration::from_secs(7 * 24 * 3_600);
/// The time without failures after which the next one counts as the first of a new crash loop.
const QUIET_PERIOD: Duration = Duration::from_secs(600);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Failure {
    at: Timestamp,
    id: TaskId,
    /// When the first task of the replica's restart streak exited.
    streak_start: Timestamp,
    is_in_history: bool,
}

/// Retains the failed tasks that this pass would delete, and deletes the retained ones that have expired or are displaced.
/// Returns the spec versions of those that stay.
pub(crate) fn decide(pass: &mut PlanningPass<'_>, plan: &mut ServicePlan) -> Vec<VersionNumber> {
    let view = pass.view;
    let stored: Vec<_> = view.all_tasks_of(plan.service.id).filter(|it| it.is_retained).collect();
    let failed = || plan.members.iter().filter(|it| it.summary.state == TaskState::Failed);
    let is_supported = !plan.spec.is_internal();
    if stored.is_empty() && !(is_supported && failed().any(|it| it.deleted)) {
        return Vec::new();
    }
    let of_slots = failed().filter_map(|member| {
        let is_removed = slot_commands::is_removed_by_user(pass, &member.task);
        let found = failure(pass, view.task(member.task.id).filter(|_| !is_removed)?)?;
        Some(Failure { is_in_history: !member.deleted, ..found })
    });
    let kept = select(of_slots.chain(stored.iter().filter_map(|it| failure(pass, it))).collect());
    let mut versions = Vec::new();
    for task in stored {
        if kept.iter().any(|it| it.id == task.id) {
            versions.push(task.spec);
        } else {
            pass.expired_failures.push(task.id);
        }
    }
    for member in plan.members.iter_mut().filter(|it| it.deleted) {
        if kept.iter().any(|it| it.id == member.task.id) {
            let task = Arc::make_mut(&mut member.task);
            // An agent removes the container of a task whose desired state is `Remove`.
            (task.is_retained, task.desired) = (true, TaskState::Shutdown);
            task.status.at = task.status_time();
            versions.push(task.spec);
        }
    }
    if let Some(oldest) = kept.first() {
        pass.wake(oldest.at.after(RETENTION), plan.key());
    }
    versions
}

/// Returns a stored task as a failure, unless it has expired or its container is gone.
fn failure(pass: &PlanningPass<'_>, task: &Task) -> Option<Failure> {
    pass.nodes.index_of(task.node?)?;
    let at = task.status_time();
    let streak_start = task.restarts.after_exit(task.began(), at).since;
    let has_container = task.status.state == TaskState::Failed && task.desired < TaskState::Remove;
    (has_container && pass.now < at.after(RETENTION)).then_some(Failure {
        at,
        id: task.id,
        streak_start,
        is_in_history: false,
    })
}

/// Returns the failures that stay, oldest first.
fn select(mut failures: BTreeSet<Failure>) -> BTreeSet<Failure> {
    // Dropping a failure can make the next one the first of a crash loop, and the next pass must come to the same result.
    loop {
        let (best, count) = (most_useful(&failures), failures.len());
        failures.retain(|it| it.is_in_history || best.contains(&it.id));
        if failures.len() == count {
            return failures;
        }
    }
}

/// Returns the newest failure, the first of each recent crash loop, and as many of the next newest as fit.
fn most_useful(failures: &BTreeSet<Failure>) -> BTreeSet<TaskId> {
    let newest_first = || failures.iter().rev();
    let is_first = |it: &&Failure| {
        let previous = failures.range(..**it).next_back();
        previous.is_none_or(|previous| it.streak_start.since(previous.at) >= QUIET_PERIOD)
    };
    let ranked =
        newest_first().take(1).chain(newest_first().filter(is_first)).chain(newest_first());
    let mut best = BTreeSet::new();
    for failure in ranked {
        if best.insert(failure.id) && best.len() == MAX_FAILURES {
            break;
        }
    }
    best
}

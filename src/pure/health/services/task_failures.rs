//! Tells the task failures that still affect a service from those that a later task has overcome.

use std::collections::BTreeMap;

use swarm_domain::collections::DynSort as _;
use swarm_domain::task::Slot;
use swarm_domain::{Service, Task, TaskState, Timestamp};
use swarm_state::State;

use super::workers::has_finished_run;

/// Returns the ended tasks that explain why slots of a service do not work now: at most one for each slot, newest first.
pub fn current_failures<'a>(state: &'a State, service: &Service, now: Timestamp) -> Vec<&'a Task> {
    let mut slots: BTreeMap<Slot, Vec<&Task>> = BTreeMap::new();
    for task in state.tasks_of(service.id).filter(|task| task.desired < TaskState::Remove) {
        slots.entry(task.slot).or_default().push(task);
    }
    let failures = slots.values().filter_map(|tasks| failure_of_slot(state, service, tasks, now));
    let mut failures: Vec<&Task> = failures.filter(|it| !state.is_outdated(service, it)).collect();
    failures.dyn_sort_by_key(|task| std::cmp::Reverse(task.status_time()));
    failures
}

/// Returns the newest output of a health check, probe or hook that keeps a task of a service from working, after the name of
/// that task. It is only for those who may read the service's logs, and so never part of an alarm.
pub(crate) fn check_output(state: &State, name: &str, now: Timestamp) -> Option<String> {
    let service = state.service_named(name)?;
    let live = state.tasks_of(service.id).map(|task| &**task).filter(|task| task.is_live());
    let tasks = live.chain(current_failures(state, service, now));
    let task =
        tasks.filter(|it| !it.status.check_output.is_empty()).max_by_key(|it| it.status_time())?;
    Some(format!("{name}.{} reports: {}", task.slot, task.status.check_output))
}

fn failure_of_slot<'a>(
    state: &State,
    service: &Service,
    tasks: &[&'a Task],
    now: Timestamp,
) -> Option<&'a Task> {
    let is_job = service.job.is_some();
    // A container that keeps exiting with status 0 is in a crash loop too.
    let is_exit_failure = !is_job && tasks.iter().any(|task| task.is_restarting(now));
    let has_failed = |task: &&Task| match task.status.state {
        TaskState::Failed | TaskState::Rejected => true,
        TaskState::Complete => is_exit_failure,
        _ => false,
    };
    let failed = tasks.iter().copied().filter(has_failed).max_by_key(|it| it.meta.created_at)?;
    let has_recovered = tasks.iter().any(|task| {
        let works = if is_job {
            task.status.state == TaskState::Complete
        } else {
            task.status.serves() && !task.is_restarting(now) || has_finished_run(state, task)
        };
        works && task.meta.created_at > failed.meta.created_at
    });
    (!has_recovered && !service.is_stopped(failed.slot)).then_some(failed)
}

//! Finds the replicas of a worker that are between two runs, and so are not missing.

use std::collections::{BTreeMap, BTreeSet};

use swarm_domain::service::worker::is_finished_run;
use swarm_domain::task::Slot;
use swarm_domain::{Service, Task, TaskState, Timestamp};
use swarm_state::State;

use super::TASK_START_TIMEOUT;

/// Whether a task has ended as a worker's run does.
pub(crate) fn has_finished_run(state: &State, task: &Task) -> bool {
    task.status.state == TaskState::Complete
        && state.spec(task.service, task.spec).is_some_and(|it| is_finished_run(&it.spec, task))
}

/// Returns the slots whose last task has finished a run, and whose next one waits for its restart delay or is starting.
pub(crate) fn slots_between_runs(
    state: &State,
    service: &Service,
    now: Timestamp,
) -> BTreeSet<Slot> {
    if !state.tasks_of(service.id).any(|task| has_finished_run(state, task)) {
        return BTreeSet::new();
    }
    let mut slots: BTreeMap<Slot, Vec<&Task>> = BTreeMap::new();
    for task in state.tasks_of(service.id).filter(|it| it.desired < TaskState::Remove) {
        slots.entry(task.slot).or_default().push(task);
    }
    let is_on_its_way = |task: &Task| {
        task.status.state < TaskState::Running
            && task.status.error.is_empty()
            && !state.is_on_unreachable_node(task)
            && now.since(task.began()) < TASK_START_TIMEOUT
    };
    slots.retain(|_, tasks| {
        let (next, ended): (Vec<&Task>, Vec<&Task>) = tasks.iter().partition(|it| it.is_live());
        let last = ended.into_iter().max_by_key(|it| it.meta.created_at);
        last.is_some_and(|last| {
            has_finished_run(state, last)
                && next.iter().all(|it| is_on_its_way(it))
                && (!next.is_empty() || now.since(last.meta.updated_at) < TASK_START_TIMEOUT)
        })
    });
    slots.into_keys().collect()
}

//! Computes a service's progress towards its desired state from the replicated state.

use std::collections::BTreeMap;

use swarm_domain::service::progress::{
    DesiredReplicas, ReplicaCounts, ReplicaState, ReplicaTaskSummary, has_slot_on, slot_states,
};
use swarm_domain::task::Slot;
use swarm_domain::{Service, Task, TaskState};
use swarm_state::State;

/// Returns a service's progress: how many tasks are desired, running and completed.
pub fn progress(state: &State, service: &Service) -> ReplicaCounts {
    progress_with_slots(state, service).0
}

/// Whether a task counts for its service. A global service lacks no task on a node that is down, unless its data is there.
pub fn is_counted(state: &State, service: &Service, task: &Task) -> bool {
    let is_global = matches!(task.slot, Slot::Node(_)) && service.job.is_none();
    let is_excused =
        is_global && state.is_on_unreachable_node(task) && state.data_away(task).is_none();
    service.is_in_current_run(task) && !is_excused
}

/// Returns a service's desired, running and completed task counts, and the state of each of its replicas (slots).
pub(crate) fn progress_with_slots<'a>(
    state: &'a State,
    service: &Service,
) -> (ReplicaCounts, BTreeMap<Slot, ReplicaState<'a>>) {
    let tasks = state.tasks_of(service.id).map(AsRef::as_ref);
    progress_of_tasks(state, service, tasks.filter(|task| is_counted(state, service, task)))
}

/// The same, as if the service had only these tasks.
pub(crate) fn progress_of_tasks<'a>(
    state: &'a State,
    service: &Service,
    tasks: impl Iterator<Item = &'a Task>,
) -> (ReplicaCounts, BTreeMap<Slot, ReplicaState<'a>>) {
    if service.is_external() {
        let count = |length: usize| u64::try_from(length).unwrap_or(u64::MAX);
        let total = count(service.instances.len());
        let running = count(service.healthy().count());
        let progress = ReplicaCounts { running, wanted: total, total, ..ReplicaCounts::default() };
        return (progress, BTreeMap::new());
    }
    let Some(spec) = state.current_spec(service) else { return Default::default() };
    let tasks = tasks.map(|task| slot_task(state, task)).collect();
    let states = slot_states(&spec.restart_policy(), service.stopped_slots(), tasks);
    let began = service.job.map(|run| run.started_at).filter(|at| at.0 > 0);
    let slots = DesiredReplicas::of(&spec.mode, service.replicas(spec), &states, || {
        let with_data = state.data_nodes(spec);
        let images = state.cluster_image_platforms(&spec.task_template);
        let nodes = state
            .nodes
            .values()
            .filter(|node| has_slot_on(node, spec, began) && images.run_on(node));
        let nodes = nodes.filter(|node| with_data.as_ref().is_none_or(|it| it.contains(&node.id)));
        nodes.map(|node| Slot::Node(node.id)).collect()
    });
    let mut progress = ReplicaCounts::new(&spec.mode, &slots, &states);
    if service.is_idle_cron_job(spec) {
        progress.wanted = 0;
    }
    (progress, states)
}

fn slot_task<'a>(state: &State, task: &'a Task) -> ReplicaTaskSummary<'a, Slot> {
    // It is unknown whether a task on an unreachable node still runs.
    let is_unseen = task.status.state == TaskState::Running && state.is_on_unreachable_node(task);
    ReplicaTaskSummary {
        slot: task.slot,
        created_at: task.meta.created_at,
        ended_at: task.meta.updated_at,
        desired: task.desired,
        state: if is_unseen { TaskState::Starting } else { task.status.state },
        error: &task.status.error,
    }
}

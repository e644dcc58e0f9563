//! The tasks of a service, and the spec versions that they run.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use swarm_api_types::services::service_detail::{ServiceTaskRow, TaskRowRole};
use swarm_domain::collections::{CollectMap as _, DynSort as _};
use swarm_domain::task::Slot;
use swarm_domain::task::exit_status::ProcessExit;
use swarm_domain::{Service, Task};
use swarm_health::name_of;
use swarm_state::State;

/// Returns the tasks that should run, by slot, followed by the ended ones, newest first.
pub(super) fn of_service(state: &State, service: &Service) -> Vec<ServiceTaskRow> {
    let mut tasks: Vec<_> = state.all_tasks_of(service.id).collect();
    tasks.dyn_sort_by_key(|task| {
        (!task.is_live(), task.is_live().then_some(task.slot), Reverse(task.meta.created_at))
    });
    tasks.into_iter().map(|task| row(state, service, task)).collect()
}

/// Returns the images of the current spec version and of those that tasks run, by version number.
pub(super) fn images(state: &State, service: &Service) -> BTreeMap<u64, String> {
    let numbers = state.all_tasks_of(service.id).map(|task| task.spec).chain([service.current]);
    let versions = numbers.filter_map(|number| state.spec(service.id, number));
    versions.map(|it| (it.number, it.spec.task_template.container_spec.image.clone())).collect_map()
}

fn row(state: &State, service: &Service, task: &Task) -> ServiceTaskRow {
    let node = task.target_node().and_then(|id| state.node(id)).map(|node| name_of(node));
    let slot = match (task.slot, &node) {
        (Slot::Node(_), Some(node)) => node.clone(),
        (slot, _) => slot.to_string(),
    };
    let container = task.status.container.as_ref().filter(|_| task.status.state.is_terminal());
    let exit = container
        .and_then(|it| Some(ProcessExit { code: it.exit_code?, oom_killed: it.oom_killed }));
    ServiceTaskRow {
        id: task.id.to_string(),
        name: format!("{}.{slot}", service.name),
        node,
        state: task.status.state.as_str().to_owned(),
        role: role(state, task),
        spec: task.spec,
        outdated: state.is_outdated(service, task),
        run: (task.run > 0).then_some(task.run),
        error: task.status.error_with_output(),
        exit_code: exit.map(|it| it.code),
        exit_description: exit.map(ProcessExit::describe),
        since: task.status_time().to_string(),
    }
}

fn role(state: &State, task: &Task) -> TaskRowRole {
    match () {
        () if !task.is_live() => TaskRowRole::Ended,
        () if task.node.is_none() => TaskRowRole::Unscheduled,
        () if state.is_on_unreachable_node(task) => TaskRowRole::Unreachable,
        () if task.paused => TaskRowRole::Paused,
        () if task.status.serves() => TaskRowRole::Serving,
        () => TaskRowRole::Starting,
    }
}

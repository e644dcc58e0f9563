//! Wrong decisions that tests inject, to show that the simulation finds them.

use std::sync::Arc;

use swarm_domain::service::UpdateState;
use swarm_domain::{Task, TaskState};
use swarm_state::{Change, Object, Precondition, View};

/// Returns the changes that shut down all outdated tasks at once, which a rolling update
/// would replace in turn.
pub(super) fn shut_down_all_outdated_tasks(view: &View) -> Vec<Change> {
    let services = view.services.values().filter(|service| {
        let state = service.update.as_ref().map(|update| update.state);
        state == Some(UpdateState::Updating)
    });
    let old = services.flat_map(|service| {
        view.tasks_of(service.id).filter(|task| task.spec < service.current && task.is_live())
    });
    old.map(|task| {
        let expect = Precondition::At(task.meta.revision);
        let task = Task { desired: TaskState::Shutdown, ..(**task).clone() };
        Change::Put { object: Object::Task(Arc::new(task)), expect }
    })
    .collect()
}

//! The commands of scenarios that are about tasks.

use swarm_domain::service::slot_command::ReplicaCommandKind;
use swarm_domain::task::Slot;
use swarm_domain::{Task, TaskId, TaskState};

use super::script::slot_name;
use super::world::World;

/// Carries out a command that begins with `task`.
pub(crate) fn step(world: &mut World, words: &[&str]) {
    let (verb, name, image) = match *words {
        [verb, name] => (verb, name, None),
        [verb, name, image] => (verb, name, Some(image)),
        ref other => panic!("what is {other:?} of a task?"),
    };
    let action = match verb {
        "stops" => Some(ReplicaCommandKind::Stopped),
        "starts" => Some(ReplicaCommandKind::Start),
        "restarts" => Some(ReplicaCommandKind::Restart),
        "goes" => Some(ReplicaCommandKind::Remove),
        _ => None,
    };
    if let Some(action) = action {
        let (service, slot) = name.split_once('.').unwrap();
        let number = slot.parse().map(Slot::Number);
        return world.slot_command(
            service,
            number.unwrap_or_else(|_| Slot::Node(world.node(slot).id)),
            action,
        );
    }
    let state = match verb {
        "runs" => TaskState::Running,
        "vanishes" => return world.lose_container(find(world, name, image)),
        "fails" => TaskState::Failed,
        "completes" => TaskState::Complete,
        "rejected" => TaskState::Rejected,
        other => panic!("what is {other:?} of a task?"),
    };
    let task = find(world, name, image);
    world.end_task(task, state);
}

/// The live task of a slot, by a name such as `web.2` or `web.n1`; the one with the image if the slot
/// has several.
fn find(world: &World, name: &str, image: Option<&str>) -> TaskId {
    let (service, slot) = name.split_once('.').unwrap();
    let service = world.state.service_named(service).unwrap();
    let runs = |task: &Task, image: &str| {
        let version = world.state.spec(task.service, task.spec).unwrap();
        version.spec.task_template.container_spec.image == image
    };
    let mut live = world.state.tasks_of(service.id).filter(|task| task.is_live());
    let task = live
        .find(|task| slot_name(world, task) == slot && image.is_none_or(|image| runs(task, image)));
    task.unwrap_or_else(|| panic!("no live task {name}")).id
}

/// The evicted tasks of a service, as `swarm service explain` lists them.
pub(crate) fn evictions(world: &World, name: &str) -> Vec<String> {
    let state = &world.state;
    let found = swarm_state::scheduling::explain::PlacementExplanation::of(
        state,
        state.service_named(name).unwrap(),
    );
    let lines = found.evictions.into_iter().map(|it| {
        format!("{} from {}: {}", it.task, it.node, state.describe_eviction(it.reason, |_| true))
    });
    lines.collect()
}

/// The tasks that a rebalance would leave on their nodes, with the reasons.
pub(crate) fn staying(world: &World) -> Vec<String> {
    let lines = world.state.tasks_staying_after_rebalance().into_iter().map(|it| {
        let name = &world.state.service(it.service).unwrap().name;
        format!("{} of {name} on {}: {}", it.slots.len(), world.name_of(it.node), it.obstacle)
    });
    let mut lines: Vec<String> = lines.collect();
    lines.sort();
    lines
}

/// The length of the crash loop that each live task of a service continues.
pub(crate) fn restarts(world: &World, name: &str) -> Vec<String> {
    let tasks = world.state.tasks_of(world.state.service_named(name).unwrap().id);
    tasks.filter(|it| it.is_live()).map(|it| format!("{} restarts", it.restarts.count)).collect()
}

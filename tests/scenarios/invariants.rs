//! The rules for every plan, and for every state that plans lead to.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use swarm_domain::node::{Availability, Reachability};
use swarm_domain::service::Protocol;
use swarm_domain::task::Slot;
use swarm_domain::volume::mount::VolumeAffinity;
use swarm_domain::{NetworkId, NodeId, ServiceId, Task, TaskId, TaskState};
use swarm_planner::{LeaderObservations, ObjectsToReplan, Plan, plan};
use swarm_state::{Change, State, View};

use super::world::commit;

/// A plan is deterministic, its changes are valid one by one, and after it nothing is left to do,
/// not even for a plan that considers all objects.
pub(crate) fn plan_holds(
    view: &View,
    observed: &LeaderObservations,
    dirty: &ObjectsToReplan,
    given: &Plan,
) {
    assert_eq!(plan(view, observed, dirty), *given, "a plan follows from its arguments alone");
    let mut state = view.scratch();
    let before = live_tasks(&state);
    let mut seen = BTreeSet::new();
    for change in given.changes.iter().flatten() {
        let key = match change {
            Change::Put { object, .. } => object.key(),
            Change::Delete { key, .. } => *key,
            Change::Note { text } if text.contains("\"rollback\"") => continue,
            other => panic!("a plan only puts and deletes: {other:?}"),
        };
        assert!(seen.insert(key), "{key:?} is changed twice");
        let outcome = commit(&mut state, observed.now, vec![change.clone()]);
        assert!(outcome.is_ok(), "{outcome:?}: {change:#?}");
        state_holds(&state, &before);
    }
    data_holds(&state, &BTreeSet::new());
    super::limits::hold(view, &state);
    retention_holds(view, &state);
    let again = plan(&View::new(state), observed, &ObjectsToReplan::All);
    assert!(
        again.changes.is_empty(),
        "{dirty:?} left something to do:\n{:#?}\nafter\n{:#?}",
        again.changes,
        given.changes
    );
}

/// A service retains at most five tasks, all failed and with their containers, and loses no failure while it has fewer.
fn retention_holds(before: &State, after: &State) {
    for service in after.services.values().filter(|it| !it.removing) {
        let retained = || after.all_tasks_of(service.id).filter(|it| it.is_retained);
        let has_failed =
            |it: &Task| it.status.state == TaskState::Failed && it.desired < TaskState::Remove;
        assert!(retained().count() <= 5 && retained().all(|it| has_failed(it)));
        let is_exempt = after.current_spec(service).unwrap().is_internal()
            || before.service(service.id).is_none_or(|it| !it.slot_commands.is_empty());
        let counts = |it: &Task| {
            let is_recent = after.clock.since(it.status_time()).as_secs() < 7 * 24 * 3_600;
            has_failed(it) && is_recent && it.node.is_some_and(|id| after.node(id).is_some())
        };
        let count = |state: &State| state.all_tasks_of(service.id).filter(|it| counts(it)).count();
        assert!(
            is_exempt || count(after) >= count(before).min(5),
            "{} lost a failure",
            service.name
        );
    }
}

/// The tasks whose containers run or may run.
pub(crate) fn live_tasks(state: &State) -> BTreeSet<TaskId> {
    state.tasks.values().filter(|task| task.is_live()).map(|task| task.id).collect()
}

/// The rules between any two changes of a plan. `before` are the tasks that were live when the plan
/// was made.
pub(crate) fn state_holds(state: &State, before: &BTreeSet<TaskId>) {
    let mut live: BTreeMap<(ServiceId, Slot, u64), Vec<&Task>> = BTreeMap::new();
    let mut addresses: BTreeSet<(NetworkId, IpAddr)> = BTreeSet::new();
    let mut ports: BTreeSet<(NodeId, Protocol, u16)> = BTreeSet::new();
    let mut taken: BTreeMap<NodeId, (i64, i64)> = BTreeMap::new();
    let gateways = state.network_nodes.values();
    addresses.extend(gateways.map(|part| (part.network, IpAddr::V4(part.gateway))));
    let mut published = BTreeSet::new();
    for service in state.services.values() {
        for it in &service.virtual_ips {
            assert!(addresses.insert((it.network, it.addr)), "{} is used twice", it.addr);
        }
        for port in service.ports.iter().filter(|_| !service.removing) {
            let key = (port.protocol, port.published_port);
            assert!(port.published_port > 0 && published.insert(key), "{key:?} is published twice");
        }
    }
    for task in state.tasks.values() {
        let version = state.spec(task.service, task.spec).unwrap();
        if task.is_live() {
            live.entry((task.service, task.slot, task.run)).or_default().push(task);
        }
        if task.status.state > TaskState::Running {
            continue;
        }
        for it in &task.addresses {
            assert!(addresses.insert((it.network, it.addr)), "{} is used twice", it.addr);
        }
        let Some(node) = task.node else { continue };
        for it in task.addresses.iter().filter(|_| state.node(node).is_some()) {
            let part = state.network_nodes.get(&(it.network, node));
            assert!(part.is_some(), "a task has no gateway on {node} in {}", it.network);
        }
        for port in version.spec.host_ports().filter(|port| port.published_port > 0) {
            let key = (node, port.protocol, port.published_port);
            assert!(ports.insert(key), "port {key:?} is used twice");
        }
        if let Some(it) = &version.spec.task_template.resources
            && let Some(it) = &it.reservations
        {
            let sum = taken.entry(node).or_default();
            sum.0 += it.nano_cpus;
            sum.1 += it.memory_bytes;
        }
    }
    super::devices::check_exclusive(state);
    data_holds(state, before);
    for ((service, slot, _), tasks) in live {
        slot_holds(state, before, service, slot, &tasks);
    }
    for (id, (nano_cpus, memory)) in taken {
        let Some(description) = state.node(id).and_then(|node| node.description.as_ref()) else {
            continue;
        };
        let has = &description.resources;
        assert!(nano_cpus <= has.nano_cpus && memory <= has.memory_bytes, "{id} has too much");
    }
}

/// A live task is where its claims are, unless it is among those that a plan may yet stop, and no two tasks of a slot write to
/// one volume at a time.
fn data_holds(state: &State, may_stop: &BTreeSet<TaskId>) {
    let mut writers: BTreeSet<(ServiceId, Slot, NodeId)> = BTreeSet::new();
    for task in state.tasks.values().filter(|task| task.may_run()) {
        let (Some(node), Some(service)) = (task.node, state.service(task.service)) else {
            continue;
        };
        let spec = &state.spec(task.service, task.spec).unwrap().spec;
        let mut mounts = spec.task_template.container_spec.mounts.iter();
        if !mounts.any(|mount| VolumeAffinity::of(mount, &spec.labels) == VolumeAffinity::Binds) {
            continue;
        }
        if task.status.state >= TaskState::Starting {
            assert!(writers.insert((service.id, task.slot, node)), "two tasks write: {task:?}");
        }
        let stays = task.is_live() && !may_stop.contains(&task.id);
        for claim in state.claim_table.of_slot(&service.name, task.slot).filter(|_| stays) {
            assert!(claim.node == node && !claim.detached, "{task:?} has left {claim:?}");
        }
    }
}

/// A slot has one live task (of each run of a job), or two while start-first replaces one: in an
/// update, on a drained node, or when the slot moves. A drain that was cancelled, or a move that is
/// over, leaves two equal tasks for a while: a plan may keep such a pair, and never creates one.
/// Tasks on silent nodes do not count. While a replica is lost, a drain starts first too.
fn slot_holds(
    state: &State,
    before: &BTreeSet<TaskId>,
    service: ServiceId,
    slot: Slot,
    tasks: &[&Task],
) {
    let is_heard =
        |task: &&Task| task.node.and_then(|id| state.node(id)).is_none_or(|it| !it.is_silent());
    let tasks: Vec<_> = tasks.iter().copied().filter(is_heard).collect();
    let leaves = |task: &&&Task| {
        let node = task.node.and_then(|id| state.node(id));
        node.is_some_and(|node| node.spec.availability == Availability::Drain)
    };
    let leaving = tasks.iter().filter(leaves).count();
    let versions: BTreeSet<_> = tasks.iter().map(|task| task.spec).collect();
    let was_there = tasks.iter().all(|task| before.contains(&task.id));
    let start_first = state.specs.range((service, 0)..=(service, u64::MAX)).any(|(_, it)| {
        let configs = [&it.spec.update_config, &it.spec.rollback_config];
        let orders = configs.map(|config| config.as_ref().and_then(|it| it.order));
        orders.contains(&Some(swarm_domain::service::policy::UpdateOrder::StartFirst))
    });
    let has_lost_replica = state.tasks_of(service).any(|task| {
        let node = task.node.and_then(|id| state.node(id));
        node.is_some_and(|it| it.status.reachability == Reachability::Unreachable)
    });
    let moves = state.service(service).is_some_and(|it| it.moves_to(slot).is_some());
    assert!(
        tasks.len() <= 1
            || (moves || was_there || has_lost_replica && leaving == 1) && tasks.len() == 2
            || start_first && (was_there || versions.len() + leaving >= tasks.len()),
        "{} live tasks in {slot:?}",
        tasks.len()
    );
}

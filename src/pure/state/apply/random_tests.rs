//! After random commands in any order the state is sound, derived indexes agree with the rows, and
//! refused commands change nothing.

use std::collections::BTreeMap;
use std::fmt::Debug;

use proptest::collection::vec;
use proptest::prelude::*;
use swarm_domain::container::SecretReference;
use swarm_domain::service::{EndpointSpec, PortConfig, PublishMode};
use swarm_domain::task::Slot;
use swarm_domain::{AssignmentSet, Service, ServiceSpec, Timestamp};

use super::*;
use crate::assignment::{self, AssignmentIndex, Assignments};
use crate::fixtures::*;
use crate::{IpAddressOwner, Table, View};

fn spec(kind: u8) -> ServiceSpec {
    let mut spec = ServiceSpec::default();
    if kind == 1 {
        let publish_mode = PublishMode::Host;
        let port = PortConfig { published_port: 80, publish_mode, ..PortConfig::default() };
        spec.endpoint_spec = Some(EndpointSpec { ports: vec![port], ..EndpointSpec::default() });
    }
    if kind == 2 {
        let (secret_id, secret_name) = (secret_id(1), String::new());
        let reference = SecretReference { file: None, secret_id, secret_name, env: None };
        spec.task_template.container_spec.secrets.push(reference);
    }
    spec
}

fn any_task() -> impl Strategy<Value = Task> {
    let state = || (0..14u32).prop_map(|it| TaskState::from_number(it).unwrap());
    ((1..5u8, 1..3u8, 1..3u8), (0..4u8, 0..4u8), state(), state()).prop_map(
        |((id, service, spec), (node, addr), state, desired)| Task {
            node: (node > 0).then(|| node_id(node)),
            addresses: if addr > 0 { vec![address(addr)] } else { Vec::new() },
            desired,
            slot: Slot::Number(1),
            spec: u64::from(spec),
            status: TaskStatus { state, ..TaskStatus::default() },
            ..task(id, service)
        },
    )
}

fn any_object() -> impl Strategy<Value = Object> {
    let service = (1..4u8, 1..3u64, any::<bool>(), 1..3u8).prop_map(|it| {
        let (id, current, removing, name) = it;
        Object::from(Service { removing, name: format!("n{name}"), ..service(id, current) })
    });
    let part = (1..3u8, 1..4u8, 1..3u8).prop_map(|(network, node, addr)| {
        let gateway = std::net::Ipv4Addr::new(10, network, 0, addr);
        Object::from(swarm_domain::NetworkNode { gateway, ..part(network, node) })
    });
    prop_oneof![
        4 => any_task().prop_map(Object::from),
        2 => service,
        2 => (1..4u8, 1..3u64, 0..3u8).prop_map(|(id, number, kind)| {
            Object::from(version(id, number, spec(kind)))
        }),
        1 => (1..4u8).prop_map(|id| Object::from(node(id))),
        1 => part,
        1 => (1..3u8).prop_map(|id| Object::from(network(id))),
        1 => (1..3u8).prop_map(|id| Object::from(secret(id))),
        1 => (1..3u8).prop_map(|id| Object::from(config(id))),
    ]
}

fn any_change() -> impl Strategy<Value = Change> {
    let expect = prop_oneof![
        3 => Just(Precondition::Any),
        2 => Just(Precondition::Absent),
        1 => Just(Precondition::Present),
        1 => (1..30u64).prop_map(|it| Precondition::At(Revision(it))),
        1 => (1..30u64).prop_map(|it| Precondition::SpecAt(Revision(it))),
    ];
    let report = (any_task(), 1..4u8).prop_map(|(task, node)| Change::ReportTask {
        task: task.id,
        node: node_id(node),
        status: task.status.into(),
    });
    let join = (1..4u8).prop_map(|node| Change::JoinManager {
        node: node_id(node),
        addr: format!("192.0.2.{node}:2377").parse().unwrap(),
    });
    prop_oneof![
        6 => (any_object(), expect).prop_map(|(object, expect)| Change::Put { object, expect }),
        2 => any_object().prop_map(|it| Change::Delete { key: it.key(), expect: Precondition::Any }),
        2 => report,
        1 => join,
    ]
}

fn rows<K: Ord + Clone + Debug, V: Clone>(table: &Table<K, V>) -> Vec<(K, V)> {
    table.iter().map(|(key, row)| (key.clone(), (**row).clone())).collect()
}

/// The indexes equal those that are rebuilt from the rows of a snapshot.
fn assert_indexes(state: &State) {
    let fresh = State::restore(state.position, state.clock, state.objects());
    assert_eq!(rows(&state.service_names), rows(&fresh.service_names));
    assert_eq!(rows(&state.secret_names), rows(&fresh.secret_names));
    assert_eq!(rows(&state.config_names), rows(&fresh.config_names));
    assert_eq!(rows(&state.network_names), rows(&fresh.network_names));
    assert_eq!(rows(&state.tasks_by_service), rows(&fresh.tasks_by_service));
    assert_eq!(rows(&state.tasks_by_node), rows(&fresh.tasks_by_node));
    assert_eq!(rows(&state.addresses), rows(&fresh.addresses));
    assert_eq!(rows(&state.host_ports), rows(&fresh.host_ports));
}

fn assert_sound(state: &State) {
    let mut owners = BTreeMap::new();
    for part in state.network_nodes.values() {
        let key = (part.network, std::net::IpAddr::V4(part.gateway));
        assert_eq!(owners.insert(key, IpAddressOwner::Gateway(part.node)), None);
    }
    let mut ports = BTreeMap::new();
    for task in state.tasks.values().filter(|task| !task.status.state.is_terminal()) {
        for it in &task.addresses {
            let key = (it.network, it.addr);
            assert_eq!(owners.insert(key, IpAddressOwner::Task(task.id)), None, "one owner each");
        }
        for port in state.ports_wanted(task) {
            assert_eq!(ports.insert(port, task.id), None, "one task each");
        }
    }
    for service in state.services.values() {
        assert!(state.spec(service.id, service.current).is_some(), "a current spec");
        let named = state.service_named(&service.name).map(|it| it.id);
        assert_eq!(named, Some(service.id), "unique names");
    }
}

fn assert_monotonic(before: &State, after: &State) {
    for old in before.tasks.values() {
        let Some(new) = after.task(old.id) else { continue };
        // A task that was deleted and made again in one command is another task.
        if new.meta.created_at != old.meta.created_at {
            continue;
        }
        assert!(new.status.state >= old.status.state && new.desired >= old.desired);
        assert!(old.node.is_none() || new.node == old.node);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    #[test]
    fn any_log_leaves_a_sound_state(log in vec(vec(any_change(), 1..4), 1..40)) {
        let mut state = small();
        let mut replica = state.clone();
        for changes in log {
            let before = state.clone();
            let (outcome, events) = commit(&mut state, changes.clone());
            prop_assert_eq!(&outcome, &commit(&mut replica, changes).0, "deterministic");
            if outcome.is_err() {
                prop_assert!(events.is_empty());
                let same = before.objects().eq(state.objects());
                prop_assert!(same, "a refused command leaves no trace");
            }
            for event in &events {
                prop_assert_eq!(event.revision, Revision(state.position.index));
                prop_assert!(event.at >= Timestamp(before.clock.0));
            }
            assert_sound(&state);
            assert_monotonic(&before, &state);
        }
        assert_indexes(&state);
        prop_assert!(state.objects().eq(replica.objects()));
    }

    #[test]
    fn a_sequence_equals_its_single_commands(log in vec(vec(any_change(), 1..3), 1..60)) {
        let (mut state, mut expected) = (small(), small());
        let command = |(changes, step)| {
            let position = Position { term: 1, index: state.position.index + step / 3 };
            (Command { proposed_at: Timestamp(state.clock.0 + step), request: None, changes }, position)
        };
        let log: Vec<_> = log.into_iter().zip(3..).map(command).collect();
        let mut sequence = CommandSequence::new(&mut state);
        for (command, position) in &log {
            prop_assert_eq!(sequence.apply(command, *position), apply(&mut expected, command, *position));
        }
        assert_indexes(&state);
        prop_assert!(state.objects().eq(expected.objects()));
        prop_assert_eq!((state.position, state.clock), (expected.position, expected.clock));
    }

    /// Checks that an incrementally updated endpoint index equals one computed from scratch, and that the diffs sent to
    /// agents lead to the same assignments.
    #[test]
    fn assignment_diffs_converge_on_the_state(log in vec(vec(any_change(), 1..4), 1..25)) {
        let mut state = small();
        let view = View::new(state.clone());
        let mut index = AssignmentIndex::new(&view);
        let nodes = [1, 2, 3].map(node_id);
        let mut known = nodes.map(|node| assignment::for_node(node, &index));
        let received = |all: &Assignments| {
            let whole = all.since(None, &all.shared().since(None));
            AssignmentSet::default().after(whole).unwrap()
        };
        let mut agents = known.each_ref().map(received);
        for (step, changes) in log.into_iter().enumerate() {
            if commit(&mut state, changes).0.is_err() {
                continue;
            }
            let view = View::new(state.clone());
            let anew = AssignmentIndex::new(&view);
            index.update_tasks(&view);
            index.update_endpoints();
            let (updated, fresh) = (index.shared(), anew.shared());
            prop_assert_eq!(rows(&updated.sets), rows(&fresh.sets));
            prop_assert_eq!(rows(&updated.networks), rows(&fresh.networks));
            prop_assert_eq!(rows(&updated.peers), rows(&fresh.peers));
            // Slow sessions skip versions of the index.
            for (at, node) in nodes.into_iter().enumerate().filter(|(at, _)| step % (at + 1) == 0) {
                let next = known[at].updated(&index);
                let changes_to_shared = next.shared().since(Some(known[at].shared()));
                let diff = next.since(Some(&known[at]), &changes_to_shared);
                if diff.is_empty() {
                    known[at] = next.with_position_of(&known[at]);
                } else {
                    agents[at].apply(diff).unwrap();
                    known[at] = next;
                }
                let whole = received(&assignment::for_node(node, &anew));
                let agent = &agents[at];
                prop_assert_eq!(&agent.items, &whole.items);
                prop_assert_eq!(rows(&agent.endpoints), rows(&whole.endpoints));
            }
        }
    }
}

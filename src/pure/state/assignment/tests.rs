//! The assignments of a node, their shared part, and that applying a difference gives the new
//! state.

use proptest::prelude::*;
use swarm_domain::container::{ConfigReference, SecretReference};
use swarm_domain::network::NetworkAttachmentSpec;
use swarm_domain::network::nat::{NatEndpoint, RELAY_LABEL, tunnel_address};
use swarm_domain::network::tunnel::{RelayEndpoint, TunnelEndpoint, TunnelKey};
use swarm_domain::node::Reachability;
use swarm_domain::route::ROUTE_PAGE;
use swarm_domain::service::EndpointMode;
use swarm_domain::{
    Cluster, Node, Position, Revision, Service, ServiceSpec, TaskStatus, Timestamp,
};

use super::*;
use crate::fixtures::*;
use crate::network::endpoints::{self, EndpointIndex};
use crate::{Change, Precondition, State};

fn done(state: &mut State, changes: Vec<Change>) {
    commit(state, changes).0.unwrap();
}

fn world(state: &State, node: u8) -> AssignmentSet {
    let view = View::new(state.clone());
    let all = for_node(node_id(node), &AssignmentIndex::new(&view));
    AssignmentSet::default().after(all.since(None, &all.shared().since(None))).unwrap()
}

fn tasks(set: &AssignmentSet) -> Vec<swarm_domain::TaskId> {
    set.tasks().map(|task| task.id).collect()
}

#[test]
fn a_node_is_assigned_its_own_tasks() {
    let mut state = small();
    let desired = |desired, task: Task| Task { desired, ..task };
    let (running, stop) = (TaskState::Running, TaskState::Shutdown);
    done(
        &mut state,
        vec![
            create(placed(1, 1, 1, TaskState::Assigned)),
            create(placed(2, 1, 2, TaskState::Running)),
            create(desired(stop, placed(3, 1, 1, TaskState::Running))),
            create(desired(running, placed(4, 1, 1, TaskState::Failed))),
            create(desired(stop, placed(5, 1, 1, TaskState::Failed))),
            create(desired(TaskState::Remove, placed(6, 1, 1, TaskState::Running))),
            create(placed(7, 1, 1, TaskState::Pending)),
        ],
    );
    let set = world(&state, 1);
    assert_eq!(
        tasks(&set),
        [1, 3, 4, 5, 6].map(task_id),
        "what has ended stays until it is reaped"
    );
    assert_eq!(set.task(task_id(4)).unwrap().status.state, TaskState::Failed);
    assert!(set.spec(service_id(1), 1).is_some());
    assert_eq!(set.position, state.position);
}

#[test]
fn secrets_and_configs_go_only_where_a_task_uses_them() {
    let mut state = small();
    let mut spec = ServiceSpec::default();
    let container = &mut spec.task_template.container_spec;
    let secret_name = String::new();
    container.secrets.push(SecretReference {
        file: None,
        secret_id: secret_id(1),
        secret_name,
        env: None,
    });
    let config_name = String::new();
    container.configs.push(ConfigReference { file: None, config_id: config_id(1), config_name });
    done(
        &mut state,
        vec![
            create(secret(1)),
            create(secret(2)),
            create(config(1)),
            create(service(2, 1)),
            create(version(2, 1, spec)),
            create(placed(1, 2, 1, TaskState::Running)),
            create(Task { desired: TaskState::Shutdown, ..placed(2, 2, 2, TaskState::Running) }),
        ],
    );
    let set = world(&state, 1);
    assert!(set.secret(secret_id(1)).is_some() && set.config(config_id(1)).is_some());
    assert!(set.secret(secret_id(2)).is_none());
    let stopping = world(&state, 2);
    assert!(stopping.task(task_id(2)).is_some() && stopping.secret(secret_id(1)).is_none());
    assert!(world(&state, 3).secret(secret_id(1)).is_none());
}

#[test]
fn the_page_of_a_route_goes_to_all_nodes_as_soon_as_it_is_there() {
    let mut state = small();
    let labels = [(ROUTE_PAGE.to_owned(), "config2".to_owned())].into();
    let spec = ServiceSpec { labels, ..ServiceSpec::default() };
    done(&mut state, vec![create(config(1)), create(service(2, 1)), create(version(2, 1, spec))]);
    let before = endpoints::all(&View::new(state.clone()), None);
    assert!(before.pages.is_empty());
    done(&mut state, vec![create(config(2))]);
    let after = endpoints::all(&View::new(state.clone()), Some(&before));
    assert_eq!(after.pages.iter().map(|(id, _)| *id).collect::<Vec<_>>(), [config_id(2)]);
    let set = world(&state, 3);
    assert_eq!(set.configs().map(|it| it.id).collect::<Vec<_>>(), [config_id(2)]);
}

#[test]
fn a_task_keeps_its_config_when_the_reverse_proxy_stops_using_it() {
    let mut state = small();
    let labels = [(ROUTE_PAGE.to_owned(), "config1".to_owned())].into();
    let mut spec = ServiceSpec::default();
    let mounted =
        ConfigReference { file: None, config_id: config_id(1), config_name: String::new() };
    spec.task_template.container_spec.configs.push(mounted);
    let with_page = version(2, 1, ServiceSpec { labels, ..spec.clone() });
    done(&mut state, vec![create(config(1)), create(service(2, 1)), create(with_page)]);
    done(&mut state, vec![create(placed(1, 2, 1, TaskState::Running))]);
    let assignments =
        |state: &State| for_node(node_id(1), &AssignmentIndex::new(&View::new(state.clone())));
    let (before, mut agent) = (assignments(&state), world(&state, 1));
    done(&mut state, vec![create(version(2, 2, spec)), put(service(2, 2), Precondition::Present)]);
    let after = assignments(&state);
    // The agent joins its own diff and the shared one, which it receives side by side.
    let mut diff = after.since(Some(&before), &NetworkWideAssignmentDiff::default());
    diff.remove.extend(after.shared().since(Some(before.shared())).remove);
    assert_eq!(diff.remove, [AssignmentItemKey::Config(config_id(1))]);
    agent.apply(diff).unwrap();
    assert!(agent.config(config_id(1)).is_some());
}

#[test]
fn a_node_is_assigned_the_networks_it_takes_part_in() {
    let mut state = small();
    let nowhere = Node { status: swarm_domain::node::NodeStatus::default(), ..node(4) };
    done(&mut state, vec![create(network(2)), create(nowhere), create(part(1, 4))]);
    done(&mut state, vec![create(node(5)), create(part(2, 5))]);
    let set = world(&state, 1);
    assert_eq!(set.networks().map(|it| it.id).collect::<Vec<_>>(), [network_id(1)]);
    assert_eq!(set.network_nodes().count(), 4);
    assert!(set.peer(node_id(3)).is_some(), "known");
    assert!(set.peer(node_id(4)).is_none(), "has no address yet");
    assert!(set.peer(node_id(5)).is_some(), "a host, for rules of who may call whom");
    assert_eq!(set.endpoints.values().count(), 1);
    assert_eq!(world(&state, 5).network_nodes().count(), 1);
    assert!(world(&state, 77).items.is_empty());
}

#[test]
fn endpoints_serve_while_running_wanted_and_reachable() {
    let mut state = small();
    let stopping = Task { desired: TaskState::Shutdown, ..placed(4, 1, 1, TaskState::Running) };
    let mut lost = node(3);
    lost.status.reachability = Reachability::Unreachable;
    let troubled = |number, error: &str| {
        let mut task = placed(number, 1, 1, TaskState::Running);
        error.clone_into(&mut task.status.error);
        create(task)
    };
    done(
        &mut state,
        vec![
            troubled(8, &swarm_domain::TaskCondition::Unhealthy.to_string()),
            troubled(9, "the container engine has not answered for 10 s"),
            create(placed(2, 1, 1, TaskState::Running)),
            create(placed(1, 1, 2, TaskState::Running)),
            create(placed(3, 1, 1, TaskState::Starting)),
            create(stopping),
            create(placed(5, 1, 3, TaskState::Running)),
            create(placed(6, 1, 1, TaskState::Failed)),
            create(Task { node: None, ..placed(7, 1, 1, TaskState::Pending) }),
            put(lost, Precondition::Present),
        ],
    );
    let view = View::new(state.clone());
    let index = endpoints::all(&view, None);
    let set = index.sets.get(&(network_id(1), service_id(1))).unwrap();
    let seen: Vec<_> = set.endpoints.iter().map(|it| (it.task, it.serving)).collect();
    // Task 5 is on an unreachable node: clients must not wait for its responses.
    let expected =
        [(1, true), (2, true), (3, false), (4, false), (5, false), (8, false), (9, true)];
    assert_eq!(seen, expected.map(|(number, serving)| (task_id(number), serving)));
    assert_eq!(set.name, "web1");
    done(&mut state, vec![put(Service { removing: true, ..service(1, 1) }, Precondition::Present)]);
    let set = world(&state, 1);
    assert!(set.endpoints.values().all(|set| set.serving().count() == 0));
}

#[test]
fn a_service_without_tasks_has_an_endpoint_set_in_its_networks() {
    let mut state = small();
    let on = |target: &str| {
        let mut spec = ServiceSpec::default();
        let aliases = vec!["db".to_owned()];
        let target = target.to_owned();
        let it = NetworkAttachmentSpec { target, aliases, ..NetworkAttachmentSpec::default() };
        spec.task_template.networks.push(it);
        spec
    };
    done(&mut state, vec![create(service(2, 1)), create(version(2, 1, on("host")))]);
    done(&mut state, vec![create(service(3, 1)), create(version(3, 1, on("NET1")))]);
    let view = View::new(state);
    let index = endpoints::all(&view, None);
    let names: Vec<_> = index.sets.values().map(|set| set.name.as_str()).collect();
    assert_eq!(names, ["web1", "web3"]);
    let named = index.sets.get(&(network_id(1), service_id(3))).unwrap();
    assert_eq!((&named.aliases[..], named.mode), (&["db".to_owned()][..], EndpointMode::Vip));
}

#[test]
fn unchanged_items_keep_their_pointer() {
    let mut state = small();
    done(&mut state, vec![create(service(2, 1)), create(version(2, 1, ServiceSpec::default()))]);
    let first = endpoints::all(&View::new(state.clone()), None);
    let moved = swarm_domain::Network { cursor: 9, ..network(1) };
    done(
        &mut state,
        vec![create(placed(1, 1, 1, TaskState::Running)), put(moved, Precondition::Present)],
    );
    let second = endpoints::all(&View::new(state.clone()), Some(&first));
    let same = |service| {
        let get =
            |index: &EndpointIndex| index.sets.get(&(network_id(1), service)).cloned().unwrap();
        Arc::ptr_eq(&get(&first), &get(&second))
    };
    assert!(same(service_id(2)) && !same(service_id(1)));
    let networks = (first.networks.get(&network_id(1)), second.networks.get(&network_id(1)));
    assert!(Arc::ptr_eq(networks.0.unwrap(), networks.1.unwrap()), "cursor is not told");
    let peers = (first.peers.get(&node_id(1)), second.peers.get(&node_id(1)));
    assert!(Arc::ptr_eq(peers.0.unwrap(), peers.1.unwrap()));
}

#[test]
fn keyless_and_superseded_nodes_are_excluded_from_encryption() {
    let with_key = |number: u8| {
        let mut node = node(number);
        let tunnel = TunnelEndpoint::of(TunnelKey([number; 32]));
        node.description.as_mut().unwrap().tunnel = Some(tunnel);
        node
    };
    let mut state = small();
    let mut cluster = Cluster::clone(state.cluster.as_ref().unwrap());
    cluster.spec.encrypt_networks = Some(true);
    done(
        &mut state,
        vec![put(cluster, Precondition::Present), put(with_key(1), Precondition::Present)],
    );
    assert_eq!(world(&state, 1).networks().count(), 1);
    assert_eq!(world(&state, 2).networks().count(), 0, "it would send in the clear");

    let (mut former, mut again) = (with_key(2), with_key(9));
    former.status.reachability = Reachability::Unreachable;
    again.status.addr = former.status.addr;
    done(&mut state, vec![put(former, Precondition::Present), create(again)]);
    let index = endpoints::all(&View::new(state), None);
    let key = |number| index.peers.get(&node_id(number)).unwrap().key;
    assert_eq!((key(2), key(9)), (None, Some(TunnelKey([9; 32]))));
}

#[test]
fn a_node_behind_nat_has_the_endpoint_that_its_relay_observes() {
    let mut state = small();
    let seen: std::net::SocketAddr = "192.0.2.9:40000".parse().unwrap();
    let (mut relay, mut home) = (node(1), node(2));
    relay.spec.labels.insert(RELAY_LABEL.to_owned(), "true".to_owned());
    relay.status.reachability = Reachability::Reachable;
    let (mut here, there) =
        (TunnelEndpoint::of(TunnelKey([1; 32])), TunnelEndpoint::of(TunnelKey([2; 32])));
    here.relay = Some(RelayEndpoint { key: TunnelKey([7; 32]), seen: [(there.key, seen)].into() });
    relay.description.as_mut().unwrap().tunnel = Some(here);
    let described = home.description.as_mut().unwrap();
    (described.tunnel, described.nat_addr) = (Some(there), Some(seen.ip()));
    let lan = home.status.addr.unwrap();
    done(
        &mut state,
        vec![put(relay.clone(), Precondition::Present), put(home, Precondition::Present)],
    );
    let before = endpoints::all(&View::new(state.clone()), None);
    let peer = |index: &EndpointIndex| index.peers.get(&node_id(2)).unwrap().clone();
    let place = NatEndpoint { lan, seen: Some(seen), relay: Some(node_id(1)) };
    assert_eq!(peer(&before).nat, Some(place));
    assert_eq!(
        peer(&before).addr,
        tunnel_address(node_id(2), lan),
        "other homes have the same address"
    );

    // Without another candidate, the node stays the relay while it is unreachable.
    relay.status.reachability = Reachability::Unreachable;
    done(&mut state, vec![put(relay.clone(), Precondition::Present)]);
    let silent = endpoints::all(&View::new(state.clone()), Some(&before));
    assert_eq!(peer(&silent), peer(&before));
    relay.spec.labels.clear();
    done(&mut state, vec![put(relay, Precondition::Present)]);
    let after = endpoints::all(&View::new(state), Some(&before));
    assert_eq!(peer(&after).nat, Some(NatEndpoint { lan, seen: None, relay: None }));
}

#[test]
fn a_node_behind_one_to_one_nat_is_reached_directly_until_its_public_address_changes() {
    let (public, local) = (node(2).status.addr.unwrap(), "172.31.0.5".parse().unwrap());
    let peer = |nat_addr: &str| {
        let (mut state, mut cloud) = (small(), node(2));
        let described = cloud.description.as_mut().unwrap();
        (described.local_addr, described.nat_addr) = (Some(local), nat_addr.parse().ok());
        done(&mut state, vec![put(cloud, Precondition::Present)]);
        let peer = endpoints::all(&View::new(state), None).peers.get(&node_id(2)).unwrap().clone();
        (peer.addr, peer.underlay_addr())
    };
    assert_eq!(peer(""), (public, local));
    assert_eq!(peer("192.0.2.9"), (tunnel_address(node_id(2), local), local));
}

#[test]
fn a_node_of_an_older_release_gets_no_peers_behind_nat() {
    let (mut state, mut home) = (small(), node(2));
    let described = home.description.as_mut().unwrap();
    described.tunnel = Some(TunnelEndpoint::of(TunnelKey([2; 32])));
    described.nat_addr = "192.0.2.9".parse().ok();
    done(&mut state, vec![put(home, Precondition::Present)]);
    let knows = |viewer, other| world(&state, viewer).peer(node_id(other)).is_some();
    assert!(knows(1, 1) && knows(2, 2) && knows(2, 1));
    assert!(!knows(1, 2), "its packets would leave in the clear");
}

#[test]
fn a_nodes_own_reports_do_not_come_back() {
    let mut state = small();
    let mut spec = ServiceSpec::default();
    let target = "host".to_owned();
    let host = NetworkAttachmentSpec { target, ..NetworkAttachmentSpec::default() };
    spec.task_template.networks.push(host);
    done(&mut state, vec![create(service(2, 1)), create(version(2, 1, spec))]);
    let task = Task { addresses: Vec::new(), ..placed(1, 2, 1, TaskState::Assigned) };
    done(&mut state, vec![create(task)]);
    let before = world(&state, 1);
    let status =
        TaskStatus { state: TaskState::Running, at: Timestamp(9), ..TaskStatus::default() };
    let report = Change::ReportTask { task: task_id(1), node: node_id(1), status: status.into() };
    done(&mut state, vec![report]);
    assert!(before.diff(&world(&state, 1)).is_empty());
}

#[test]
fn a_change_recomputes_only_the_nodes_that_it_concerns() {
    let mut state = small();
    done(&mut state, vec![create(service(2, 1)), create(version(2, 1, ServiceSpec::default()))]);
    let running = |number| create(placed(number, number, number, TaskState::Running));
    done(&mut state, vec![running(1), running(2)]);
    let mut index = AssignmentIndex::new(&View::new(state.clone()));
    let mut known = [1, 2].map(|node| for_node(node_id(node), &index));
    let mut recomputed = |change| {
        done(&mut state, vec![change]);
        index.update_tasks(&View::new(state.clone()));
        known.each_mut().map(|known| {
            let earlier = std::mem::replace(known, known.updated(&index));
            !Arc::ptr_eq(&earlier.own, &known.own)
        })
    };
    assert_eq!(recomputed(create(placed(3, 2, 1, TaskState::Running))), [true, false]);
    assert_eq!(recomputed(create(version(1, 2, ServiceSpec::default()))), [true, false]);
    assert_eq!(recomputed(create(node(9))), [false, false]);
    assert_eq!(recomputed(create(secret(1))), [true, true]);
}

fn item() -> impl Strategy<Value = AssignmentItem> {
    (0..8u8, 0..4u8, 0..3u8).prop_map(|(kind, id, variant)| match kind {
        0 => AssignmentItem::Task(Arc::new(Task {
            desired: TaskState::from_number(u32::from(variant) + 7).unwrap(),
            ..task(id, 1)
        })),
        1 => {
            let force_update = u64::from(variant);
            let mut spec = ServiceSpec::default();
            spec.task_template.force_update = force_update;
            AssignmentItem::SpecVersion(Arc::new(version(id, 1, spec)))
        }
        2 => {
            let mut it = secret(id);
            it.spec.name = format!("s{variant}");
            AssignmentItem::Secret(Arc::new(it))
        }
        3 => {
            let mut it = config(id);
            it.spec.name = format!("c{variant}");
            AssignmentItem::Config(Arc::new(it))
        }
        4 => AssignmentItem::Network(Arc::new(swarm_domain::Network {
            cursor: u64::from(variant),
            ..network(id)
        })),
        5 => {
            let mut it = part(id, id);
            it.meta.revision = Revision(u64::from(variant));
            AssignmentItem::NetworkNode(Arc::new(it))
        }
        6 => AssignmentItem::Peer(Arc::new(swarm_domain::node::assignment::OverlayPeer {
            node: node_id(id),
            hostname: format!("h{variant}"),
            addr: std::net::IpAddr::from([192, 0, 2, id]),
            port: 4789,
            others: Vec::new(),
            key: None,
            next_key: None,
            nat: None,
            local_addr: None,
            relay: None,
            guards: variant % 2 == 0,
            serves_ingress: true,
            mounts_node_socket: false,
            is_open_to_tasks: false,
        })),
        _ => AssignmentItem::Endpoints(Arc::new(swarm_domain::network::endpoint::EndpointSet {
            network: network_id(id),
            service: service_id(1),
            name: format!("e{variant}"),
            aliases: Vec::new(),
            mode: EndpointMode::Vip,
            ports: Vec::new(),
            endpoints: Vec::new(),
            vip: None,
            balance: swarm_domain::network::endpoint::BalanceAlgorithm::default(),
            external_addrs: Vec::new(),
            routes: swarm_domain::Labels::new(),
            port_mappings: std::collections::BTreeMap::new(),
            not_ready_names: Vec::new(),
            stack: None,
            hostname_pattern: None,
            is_secondary: false,
            is_at_most_once: false,
            traffic: None,
            rules: Vec::new(),
        })),
    })
}

fn set(index: u64) -> impl Strategy<Value = AssignmentSet> {
    let position = Position { term: 1, index };
    proptest::collection::vec(item(), 0..20).prop_map(move |it| AssignmentSet::of(position, it))
}

proptest! {
    #[test]
    fn applying_a_diff_gives_the_target_set(a in set(1), b in set(2)) {
        prop_assert_eq!(a.clone().after(a.diff(&b)).unwrap(), b.clone());
        prop_assert_eq!(a.clone().after(b.complete()).unwrap(), b.clone());
        prop_assert!(b.diff(&b).is_empty());
        prop_assert!(b.clone().after(a.diff(&b)).is_err(), "not from here");
        prop_assert!(b.clone().after(a.complete()).is_err(), "leads back");
    }
}

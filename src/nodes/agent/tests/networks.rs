//! Tests of a task and the networks of its service.

use std::sync::atomic::Ordering;

use swarm_domain::network::endpoint::{BalanceAlgorithm, EndpointSet};
use swarm_domain::network::{NetworkNode, Subnet};
use swarm_domain::node::assignment::{AssignmentItemKey, OverlayPeer};
use swarm_domain::service::EndpointMode;
use swarm_domain::task::TaskAddress;
use swarm_domain::{Labels, Network, NetworkId};
use swarm_wire::node::agent_message::Kind as FromAgent;
use swarm_wire::node::{Heartbeat, Settled};

use super::*;

/// A task in several networks; this node has a gateway in those in `parts`.
fn joined(index: u64, parts: &[u8]) -> (TaskId, AssignmentSet) {
    let mut task = task(1, TaskState::Running);
    let mut spec = spec(&["sleep"]);
    spec["TaskTemplate"]["Networks"] = json!([{"Target": "net1"}, {"Target": "net2"}]);
    let of = |number: u8| NetworkId::from_bytes([number; 16]);
    for number in [1, 2] {
        let addr = IpAddr::V4([10, number, 0, 7].into());
        task.addresses.push(TaskAddress { network: of(number), addr });
    }
    let mut set = set(index, &[(task.clone(), spec)]);
    for number in parts {
        let (network, node, meta) = (of(*number), NODE, Meta::default());
        let subnet = Subnet { base: [10, *number, 0, 0].into(), prefix: 24 };
        let vni = 4096 + u32::from(*number);
        let made = Network::new(network, &format!("net{number}"), vni, subnet);
        set.insert(AssignmentItem::Network(Arc::new(made)));
        let gateway = [10, *number, 0, 1].into();
        set.insert(AssignmentItem::NetworkNode(Arc::new(NetworkNode {
            network,
            node,
            meta,
            gateway,
        })));
    }
    (task.id, set)
}

#[tokio::test]
async fn task_starts_once_all_its_networks_are_ready() {
    let world = TestNode::new();
    let mut life = world.start().await;
    let mut manager = life.manager().await;
    manager.assign(joined(1, &[1]).1).await;
    world.until("the first network", || world.engine.networks().len() == 1).await;
    assert_eq!(world.engine.calls(), [], "the other one is missing");
    let (id, set) = joined(2, &[1, 2]);
    manager.assign(set).await;
    manager.until(&world.env, id, TaskState::Running).await;
    let joins = RecordedEngineCall::Join(id, "swarm-net2".to_owned());
    assert_eq!(
        world.engine.calls(),
        [RecordedEngineCall::Create(id), joins, RecordedEngineCall::Start(id)]
    );
    life.kill().await;
}

#[tokio::test]
async fn task_does_not_join_a_network_that_is_being_removed_or_replaced() {
    // Whether the reconciler sees that the node has left the network, and the gateway with which it returns.
    for (is_left, gateway) in [(true, 1), (true, 9), (false, 9)] {
        let world = TestNode::new();
        let mut life = world.start().await;
        let mut manager = life.manager().await;
        let without_task = |index| {
            let (id, mut set) = joined(index, &[1, 2]);
            Arc::make_mut(&mut set.items).remove(&AssignmentItemKey::Task(id));
            set
        };
        for index in [1, 2] {
            manager.assign(without_task(index)).await;
            world.until("applied", || world.overlay_driver.last().index == index).await;
        }
        let delay = world.overlay_driver.delay.lock().await;
        manager.assign(if is_left { set(3, &[]) } else { without_task(3) }).await;
        world.until("applying", || world.overlay_driver.last().index == 3).await;
        let (id, mut again) = joined(4, &[1, 2]);
        let (network, gateway) = (NetworkId::from_bytes([1; 16]), [10, 1, 0, gateway].into());
        let part = NetworkNode { network, node: NODE, meta: Meta::default(), gateway };
        again.insert(AssignmentItem::NetworkNode(Arc::new(part)));
        manager.assign(again).await;
        world.env.clock.sleep(Duration::from_millis(200)).await;
        assert_eq!(world.engine.calls(), [], "left: {is_left}, gateway {gateway}");
        drop(delay);
        manager.until(&world.env, id, TaskState::Running).await;
        assert!(manager.statuses[&id].iter().all(|it| it.error.is_empty()));
        life.kill().await;
    }
}

#[tokio::test]
async fn network_of_a_previous_agent_is_removed() {
    let world = TestNode::new();
    let mut life = world.start().await;
    let mut manager = life.manager().await;
    manager.assign(joined(1, &[1, 2]).1).await;
    world.until("made", || world.engine.networks().len() == 2).await;
    life.kill().await;
    let mut life = world.start().await;
    let mut manager = life.manager().await;
    manager.assign(set(2, &[])).await;
    world.until("gone", || world.engine.networks().is_empty()).await;
    life.kill().await;
}

#[tokio::test(start_paused = true)]
async fn changes_interrupt_a_periodic_resync() {
    let world = TestNode::new();
    let mut life = world.start().await;
    let mut manager = life.manager().await;
    manager.assign(set(1, &[])).await;
    world.until("the first assignments", || world.overlay_driver.last().index == 1).await;
    world.overlay_driver.hangs.store(true, Ordering::Relaxed);
    let time_for_a_check = Duration::from_secs(31);
    let hear = async {
        loop {
            manager.receive(&world.env).await;
        }
    };
    world.env.clock.timeout(time_for_a_check, hear).await.unwrap_err();
    manager.assign(set(2, &[])).await;
    world.until("the next ones", || world.overlay_driver.last().index == 2).await;
    life.kill().await;
}

#[tokio::test]
async fn task_is_stopped_once_all_nodes_have_drained_it() {
    let world = TestNode::new();
    let mut life = world.start().await;
    let mut manager = life.manager().await;
    let (id, running) = joined(5, &[1, 2]);
    manager.assign(running).await;
    manager.until(&world.env, id, TaskState::Running).await;
    manager.send(ToAgent::Settled(Settled { index: 6 })).await;
    let (_, mut stopping) = joined(7, &[1, 2]);
    let withdrawn = Task { desired: TaskState::Shutdown, ..(**stopping.task(id).unwrap()).clone() };
    stopping.insert(AssignmentItem::Task(Arc::new(withdrawn)));
    manager.assign(stopping).await;
    let asked = async {
        loop {
            let message = manager.peer.from.recv().await.unwrap();
            if let Some(FromAgent::Heartbeat(Heartbeat { drains: true, .. })) = message.kind {
                return;
            }
        }
    };
    world.env.clock.timeout(LONG, asked).await.expect("the agent does not say that it waits");
    // Well after the fixed time that is used if no manager reports an index.
    world.env.clock.sleep(Duration::from_millis(100)).await;
    let ends =
        || world.engine.calls().iter().any(|call| matches!(call, RecordedEngineCall::Stop(..)));
    assert!(!ends(), "others may still send requests");
    manager.send(ToAgent::Settled(Settled { index: 7 })).await;
    world.until("it is stopped", ends).await;
    life.kill().await;
}

fn peer(number: u32) -> AssignmentItem {
    AssignmentItem::Peer(Arc::new(OverlayPeer {
        node: swarm_domain::NodeId::from_bytes(u128::from(number).to_be_bytes()),
        hostname: format!("host-{number}"),
        addr: IpAddr::V4((0x0a63_0000 + number).into()),
        port: 4789,
        others: Vec::new(),
        key: None,
        next_key: None,
        nat: None,
        local_addr: None,
        relay: None,
        guards: false,
        serves_ingress: false,
        mounts_node_socket: false,
        is_open_to_tasks: false,
    }))
}

#[tokio::test(start_paused = true)]
async fn larger_cluster_has_more_time_to_drain_a_task() {
    for (nodes, extra_seconds) in [(250, 0), (251, 1), (501, 3)] {
        let world = TestNode::new();
        let mut life = world.start().await;
        let mut manager = life.manager().await;
        let assignments = |index, desired| {
            let (id, mut set) = joined(index, &[1, 2]);
            let task = Task { desired, ..(**set.task(id).unwrap()).clone() };
            set.insert(AssignmentItem::Task(Arc::new(task)));
            for number in 1..=nodes {
                set.insert(peer(number));
            }
            set
        };
        manager.assign(assignments(5, TaskState::Running)).await;
        manager.until(&world.env, task(1, TaskState::Running).id, TaskState::Running).await;
        manager.send(ToAgent::Settled(Settled { index: 6 })).await;
        manager.assign(assignments(7, TaskState::Shutdown)).await;
        let began = world.env.clock.instant();
        let waited = || world.env.clock.instant().since(began);
        let is_stop = |call: &RecordedEngineCall| matches!(call, RecordedEngineCall::Stop(..));
        while !world.engine.calls().iter().any(is_stop) && waited() < LONG * 2 {
            manager.receive(&world.env).await;
        }
        assert_eq!(waited().as_secs(), LONG.as_secs() + extra_seconds, "{nodes} nodes");
        life.kill().await;
    }
}

#[tokio::test]
async fn endpoints_reach_the_journal_after_a_failed_write() {
    let world = TestNode::new();
    let mut life = world.start().await;
    let mut manager = life.manager().await;
    let before = set(1, &[]);
    manager.assign(before.clone()).await;
    world.until("assigned", || world.overlay_driver.last().index == 1).await;
    life.kill().await;

    let path = world.dir.path().join("data/ledger");
    let in_the_way = path.with_extension("tmp");
    std::fs::create_dir(&in_the_way).unwrap();
    let mut next = AssignmentSet { position: Position { term: 1, index: 2 }, ..before.clone() };
    next.insert(AssignmentItem::Endpoints(Arc::new(EndpointSet {
        network: NetworkId::from_bytes([1; 16]),
        service: ServiceId::from_bytes([1; 16]),
        name: "web".to_owned(),
        aliases: Vec::new(),
        mode: EndpointMode::Vip,
        ports: Vec::new(),
        endpoints: Vec::new(),
        vip: None,
        balance: BalanceAlgorithm::default(),
        external_addrs: Vec::new(),
        routes: Labels::new(),
        port_mappings: std::collections::BTreeMap::new(),
        not_ready_names: Vec::new(),
        stack: None,
        hostname_pattern: None,
        is_secondary: false,
        is_at_most_once: false,
        traffic: None,
        rules: Vec::new(),
    })));
    let mut life = world.start().await;
    let mut manager = life.manager().await;
    manager.assign(before).await;
    manager.assign(next.clone()).await;
    world
        .until("the write has failed", || {
            life.agent.channels.tasks.journal_error.borrow().is_some()
        })
        .await;
    std::fs::remove_dir(&in_the_way).unwrap();
    manager.left(&world.env).await;
    let mut manager = life.manager().await;
    manager.assign(next.clone()).await;
    world.until("assigned", || *life.agent.assignments().borrow().as_ref() == next).await;
    life.kill().await;
    let key = world.dir.path().join("run/ledger.key");
    let ledger = AssignmentJournal::open(NODE, &path, &key, &world.env).unwrap();
    assert_eq!(ledger.content().set, next);
}

//! Tests of a node while its engine is down, and after the engine is back.

use swarm_domain::network::{NetworkNode, Subnet};
use swarm_domain::{Network, NetworkId};

use super::*;

/// A set of assignments with a cluster network in which this node has a gateway.
fn joined(index: u64) -> AssignmentSet {
    let (network, base) = (NetworkId::from_bytes([5; 16]), [10, 0, 0, 0].into());
    let mut set = set(index, &[]);
    set.insert(AssignmentItem::Network(Arc::new(Network::new(
        network,
        "swarm",
        4097,
        Subnet { base, prefix: 16 },
    ))));
    let gateway = [10, 0, 0, 2].into();
    let meta = Meta::default();
    set.insert(AssignmentItem::NetworkNode(Arc::new(NetworkNode {
        network,
        node: NODE,
        meta,
        gateway,
    })));
    set
}

#[tokio::test]
async fn tunnels_follow_the_assignments_without_an_engine() {
    let world = TestNode::new();
    world.engine.set_availability(EngineAvailability::Down);
    let mut life = world.start().await;
    let mut manager = life.manager().await;
    for index in [1, 2] {
        manager.assign(joined(index)).await;
        world.until("applied", || world.overlay_driver.last().index == index).await;
    }
    assert_eq!(world.engine.networks(), []);
    world.engine.set_availability(EngineAvailability::Available);
    world.until("made", || world.engine.networks().len() == 1).await;
    life.kill().await;
}

#[tokio::test]
async fn healthy_task_serves_while_a_restarted_engine_has_not_probed_it() {
    let world = TestNode::new();
    let (life, _, id) = running(&world).await;
    life.kill().await;

    world.engine.set_health(id, ContainerHealth::Starting);
    let life = world.start().await;
    let local = life.agent.local();
    world.until("serving", || local.borrow().get(&id) == Some(&true)).await;
    life.kill().await;
}

#[tokio::test(start_paused = true)]
async fn task_with_restarted_health_check_is_polled_without_events() {
    let world = TestNode::new();
    let (life, mut manager, id) = running(&world).await;
    world.engine.set_health(id, ContainerHealth::Starting);
    // The paused clock only advances once the agent has seen the new health state.
    world.env.clock.sleep(Duration::from_secs(1)).await;
    world.engine.set_events(EngineAvailability::Down);
    world.engine.set_health(id, ContainerHealth::Unhealthy);
    manager.until(&world.env, id, TaskState::Failed).await;
    life.kill().await;
}

#[tokio::test(start_paused = true)]
async fn container_that_exited_with_the_engine_is_reported_after_a_timeout() {
    let world = TestNode::new();
    let (life, mut manager, id) = running(&world).await;
    let local = life.agent.local();
    world.engine.set_availability(EngineAvailability::Down);
    world.engine.end_all();
    world.until("it serves nobody", || local.borrow().get(&id) == Some(&false)).await;
    world.env.clock.sleep(LONG).await;
    let status = manager.until(&world.env, id, TaskState::Failed).await;
    assert_eq!(status.error, "the container ended while its engine was away");
    // The error is not reported a second time in other words.
    world.engine.set_availability(EngineAvailability::Available);
    world.env.clock.sleep(Duration::from_secs(5)).await;
    assert_eq!(manager.until(&world.env, id, TaskState::Failed).await.error, status.error);
    life.kill().await;
}

#[tokio::test(start_paused = true)]
async fn containers_keep_running_without_their_engine() {
    let world = TestNode::new();
    let (life, mut manager, id) = running(&world).await;
    world.engine.set_availability(EngineAvailability::Down);
    // The stream of events breaks and is opened again.
    world.engine.set_events(EngineAvailability::Available);
    let complains = |status: &TaskStatus| !status.error.is_empty();
    while !manager.statuses[&id].iter().any(complains) {
        manager.receive(&world.env).await;
    }
    world.env.clock.sleep(Duration::from_secs(60)).await;
    assert_eq!(life.agent.local().borrow().get(&id), Some(&true));
    assert_eq!(manager.until(&world.env, id, TaskState::Running).await.state, TaskState::Running);
    life.kill().await;
}

#[tokio::test(start_paused = true)]
async fn only_an_end_that_nobody_has_seen_is_not_the_containers_own() {
    let world = TestNode::new();
    let (life, mut manager, id) = running(&world).await;
    world.engine.exit(id, 255);
    let status = manager.until(&world.env, id, TaskState::Failed).await;
    assert_eq!(status.error, "task: non-zero exit (255)");
    life.kill().await;

    let world = TestNode::new();
    let (life, _, id) = running(&world).await;
    life.kill().await;
    world.engine.exit(id, 255);
    let mut life = world.start().await;
    let status = life.manager().await.until(&world.env, id, TaskState::Failed).await;
    assert_eq!(status.condition(), swarm_domain::TaskCondition::Vanished);
    life.kill().await;
}

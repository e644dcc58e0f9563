//! Tests of at-most-once tasks on a node that is partitioned from the cluster.

use swarm_domain::service::once::LABEL_ONCE;
use swarm_wire::node::Welcome;

use super::*;

/// A running at-most-once task, and a manager that acknowledges heartbeats.
async fn running(world: &TestNode) -> (AgentRun, FakeManager, TaskId) {
    let mut life = world.start().await;
    let mut manager = life.accept_hello().await;
    let welcome = Welcome { heartbeat_ms: 20, hears: true, ..Welcome::default() };
    manager.send(ToAgent::Welcome(welcome)).await;
    let mut spec = spec(&["sleep"]);
    spec["Labels"] = json!({LABEL_ONCE: "true"});
    let (id, set) = one(1, TaskState::Running, &spec);
    manager.assign(set).await;
    manager.until(&world.env, id, TaskState::Ready).await;
    world.env.clock.sleep(Duration::from_secs(1)).await;
    assert_eq!(world.count(&RecordedEngineCall::Start(id)), 0, "the leader may not hear this node");
    manager.confirms = true;
    manager.until(&world.env, id, TaskState::Running).await;
    (life, manager, id)
}

fn stops(world: &TestNode) -> usize {
    world.engine.calls().iter().filter(|call| matches!(call, RecordedEngineCall::Stop(..))).count()
}

#[tokio::test(start_paused = true)]
async fn at_most_once_task_stops_without_acknowledged_heartbeats() {
    let world = TestNode::new();
    let (life, mut manager, id) = running(&world).await;
    let hear = async {
        loop {
            manager.receive(&world.env).await;
        }
    };
    world.env.clock.timeout(LONG, hear).await.unwrap_err();
    assert_eq!(stops(&world), 0, "the leader hears the node");
    // The manager still responds, but has lost its leader.
    manager.confirms = false;
    let begun = world.env.clock.instant();
    let status = manager.until(&world.env, id, TaskState::Shutdown).await;
    assert!(world.env.clock.instant().since(begun) < Duration::from_millis(2_500));
    assert!(status.error.contains("cut off from the swarm"), "{status:?}");
    assert_eq!(stops(&world), 1);
    // It does not start again when the leader is back.
    manager.confirms = true;
    world
        .env
        .clock
        .timeout(Duration::from_secs(5), manager.until(&world.env, id, TaskState::Running))
        .await
        .unwrap_err();
    life.kill().await;
}

#[tokio::test(start_paused = true)]
async fn restarted_agent_stops_at_most_once_task_without_leader_contact() {
    let world = TestNode::new();
    let (life, _, _) = running(&world).await;
    life.kill().await;
    let life = world.start().await;
    world.env.clock.sleep(Duration::from_secs(1)).await;
    assert_eq!(stops(&world), 0, "a restart takes a moment");
    world.until("it is stopped", || stops(&world) == 1).await;
    life.kill().await;
}

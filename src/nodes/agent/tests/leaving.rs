//! Tests that a leaving node removes everything, and notifies the managers in time.

use super::*;

#[tokio::test]
async fn leaving_removes_everything() {
    let world = TestNode::new();
    let (life, mut manager, _) = running(&world).await;
    world.engine.set_stops(EngineAvailability::Down);
    let (left, ()) = tokio::join!(life.agent.clone().leave(ClusterLeaveMode::Graceful), async {
        assert!(!manager.until_leaving(&world.env).await, "said while containers end");
        assert!(matches!(world.engine.containers()[0].phase, ContainerPhase::Running(_)));
        world.engine.set_stops(EngineAvailability::Available);
        assert!(manager.until_leaving(&world.env).await);
        assert_eq!(world.engine.list().await.unwrap(), [], "nothing runs when it is said");
        drop(manager);
    });
    assert_eq!(left, Vec::<String>::new());
    assert_eq!(world.engine.list().await.unwrap(), []);
    assert!(!world.dir.path().join("data/ledger").exists());
    assert!(!world.dir.path().join("run/tasks").exists());
}

#[tokio::test(start_paused = true)]
async fn an_engine_that_hangs_does_not_keep_a_node_in_the_cluster() {
    let world = TestNode::new();
    let (life, mut manager, _) = running(&world).await;
    world.engine.set_stops(EngineAvailability::Down);
    let (left, ()) = tokio::join!(life.agent.clone().leave(ClusterLeaveMode::Graceful), async {
        assert!(!manager.until_leaving(&world.env).await);
        assert!(manager.until_leaving(&world.env).await, "its tasks are replaced");
        drop(manager);
        world.engine.set_stops(EngineAvailability::Available);
    });
    assert_eq!(left, Vec::<String>::new());
    assert_eq!(world.engine.list().await.unwrap(), [], "what could be removed later was");
}

#[tokio::test]
async fn dependencies_stop_last() {
    let service = |name: &str, needs: &str| {
        let mut spec = spec(&["sleep"]);
        spec["Name"] = json!(name);
        spec["Labels"] = json!({ swarm_domain::service::DEPENDS_ON: needs });
        spec
    };
    let both = |index, desired| {
        let tasks =
            [(task(1, desired), service("db", "")), (task(2, desired), service("web", "db"))];
        set(index, &tasks)
    };
    for leaves in [false, true] {
        let world = TestNode::new();
        let mut life = world.start().await;
        let mut manager = life.manager().await;
        let (db, web) = (task(1, TaskState::Running).id, task(2, TaskState::Running).id);
        manager.assign(both(1, TaskState::Running)).await;
        manager.until(&world.env, db, TaskState::Running).await;
        manager.until(&world.env, web, TaskState::Running).await;
        if leaves {
            drop(manager);
            life.agent.clone().leave(ClusterLeaveMode::Graceful).await;
        } else {
            manager.assign(both(2, TaskState::Shutdown)).await;
            manager.until(&world.env, db, TaskState::Shutdown).await;
        }
        let mut stops = world.engine.calls();
        stops.retain(|call| matches!(call, RecordedEngineCall::Stop(_)));
        assert_eq!(
            stops[..2],
            [RecordedEngineCall::Stop(web), RecordedEngineCall::Stop(db)],
            "leaves: {leaves}"
        );
        if !leaves {
            life.kill().await;
        }
    }
}

//! Tests of probes, which run against the fake engine.

use super::*;

const SETTINGS: [(&str, &str); 2] = [("interval", "2s"), ("failures", "2")];

/// A task with probes, each a command of its kind's name.
fn probed(kinds: &[&str]) -> (TaskId, AssignmentSet) {
    let mut spec = spec(&["sleep"]);
    for kind in kinds {
        let label = format!("swarm.probe.{kind}");
        for (name, value) in SETTINGS {
            spec["Labels"][format!("{label}.{name}")] = value.into();
        }
        spec["Labels"][label] = (*kind).into();
    }
    one(1, TaskState::Running, &spec)
}

async fn wait_for_error(
    manager: &mut FakeManager,
    env: &Env,
    id: TaskId,
    error: &str,
) -> TaskStatus {
    loop {
        let last = manager.statuses.get(&id).and_then(|all| all.last()).cloned();
        if let Some(status) = last.filter(|it| it.state >= TaskState::Starting && it.error == error)
        {
            return status;
        }
        manager.receive(env).await;
    }
}

#[tokio::test(start_paused = true)]
async fn unready_task_gets_no_requests_and_keeps_running() {
    let world = TestNode::new();
    world.engine.set_check_failure("readiness", "exit code 1");
    let mut life = world.start().await;
    let mut manager = life.manager().await;
    let (id, set) = probed(&["readiness"]);
    manager.assign(set).await;
    let status = manager.until(&world.env, id, TaskState::Running).await;
    assert_eq!(status.error, "not ready: readiness probe: no success yet");
    assert_eq!(life.agent.local().borrow().get(&id), Some(&false));
    world.engine.set_check_failure("readiness", "");
    wait_for_error(&mut manager, &world.env, id, "").await;
    world.until("ready", || life.agent.local().borrow().get(&id) == Some(&true)).await;
    life.kill().await;

    // A new agent adopts the task in its previous state, and probes it again.
    world.engine.set_check_failure("readiness", "exit code 1: full");
    let mut life = world.start().await;
    let mut manager = life.manager().await;
    let begun = world.env.clock.instant();
    let local = life.agent.local();
    world.until("known", || local.borrow().get(&id) == Some(&true)).await;
    let status =
        wait_for_error(&mut manager, &world.env, id, "not ready: readiness probe: exit code 1")
            .await;
    assert_eq!(status.check_output, "full");
    assert!(world.env.clock.instant().since(begun) > Duration::from_secs(2), "once is chance");
    assert_eq!(world.count(&RecordedEngineCall::Start(id)), 1);
    life.kill().await;
}

#[tokio::test(start_paused = true)]
async fn a_task_runs_once_it_has_started_and_ends_when_it_hangs() {
    let world = TestNode::new();
    world.engine.set_check_failure("startup", "exit code 1");
    world.engine.set_check_failure("liveness", "exit code 2: deadlock");
    let mut life = world.start().await;
    let mut manager = life.manager().await;
    let (id, set) = probed(&["startup", "liveness"]);
    manager.assign(set).await;
    let error = "not ready: startup probe: exit code 1";
    let status = wait_for_error(&mut manager, &world.env, id, error).await;
    assert_eq!(status.state, TaskState::Starting, "liveness waits for it");
    world.engine.set_check_failure("startup", "");
    manager.until(&world.env, id, TaskState::Running).await;
    let status = manager.until(&world.env, id, TaskState::Failed).await;
    assert_eq!(status.error, "task: non-zero exit (137): liveness probe: exit code 2");
    assert_eq!(status.check_output, "deadlock");
    life.kill().await;
}

#[tokio::test(start_paused = true)]
async fn task_fails_if_its_startup_probe_never_succeeds() {
    let world = TestNode::new();
    world.engine.set_check_failure("startup", "exit code 1");
    let mut life = world.start().await;
    let mut manager = life.manager().await;
    let (id, set) = probed(&["startup"]);
    manager.assign(set).await;
    let status = manager.until(&world.env, id, TaskState::Failed).await;
    assert_eq!(status.error, "task: non-zero exit (137): startup probe: exit code 1");
    life.kill().await;
}

#[tokio::test(start_paused = true)]
async fn a_failing_health_check_is_reported_while_the_task_starts_and_when_it_fails() {
    let world = TestNode::new();
    let mut life = world.start().await;
    let mut manager = life.manager().await;
    let mut spec = spec(&["sleep"]);
    spec["TaskTemplate"]["ContainerSpec"]["Healthcheck"] = json!({"Test": ["CMD", "curl"]});
    let (id, set) = one(1, TaskState::Running, &spec);
    manager.assign(set).await;
    world.until("started", || world.count(&RecordedEngineCall::Start(id)) == 1).await;
    world.engine.set_health_failure(id, "refused");
    while wait_for_error(&mut manager, &world.env, id, "").await.check_output != "refused" {
        manager.receive(&world.env).await;
    }
    world.engine.set_health(id, ContainerHealth::Healthy);
    assert_eq!(manager.until(&world.env, id, TaskState::Running).await.check_output, "");
    world.engine.set_health_failure(id, "no database");
    world.engine.set_health(id, ContainerHealth::Unhealthy);
    let status = manager.until(&world.env, id, TaskState::Failed).await;
    assert_eq!(status.error, "task: non-zero exit (137): dockerexec: unhealthy container");
    assert_eq!(status.check_output, "no database");
    life.kill().await;
}

//! Tests of the agent with a fake engine and a fake manager.

mod connector;
mod leaving;
mod networks;
mod once;
mod output;
mod policy;
mod probed;
mod restart;
mod session;
pub(super) mod world;

use std::time::Duration;

use serde_json::{Value, json};
use swarm_domain::admission::{AllowedMountPaths, VolumeLimits};
use swarm_domain::container::RegistryAuth;
use swarm_domain::node::assignment::AssignmentItem;
use swarm_domain::secret::{SecretOrConfigSpec, Sensitive};
use swarm_domain::task::{CrashLoopState, Slot};
use swarm_domain::{
    AssignmentSet, Meta, Position, Secret, SecretId, ServiceId, ServiceSpec, SpecVersion, Task,
    TaskId, TaskState, TaskStatus, Timestamp,
};
use swarm_runtime::model::{EngineAvailability, RecordedEngineCall};
use swarm_runtime::{
    ContainerCreationInput, ContainerHealth, ContainerPhase, NodeInfo, PauseState,
};
use swarm_wire::node::Trust;
use swarm_wire::node::manager_message::Kind as ToAgent;

use super::*;
use world::{AgentRun, FakeManager, LONG, NODE, TestNode};

fn task(number: u8, desired: TaskState) -> Task {
    Task {
        id: TaskId::from_bytes([number; 16]),
        meta: Meta::default(),
        service: ServiceId::from_bytes([number; 16]),
        spec: 1,
        slot: Slot::Number(1),
        node: Some(NODE),
        addresses: Vec::new(),
        desired,
        not_before: Timestamp(0),
        paused: false,
        eviction: None,
        devices: Vec::new(),
        cluster_volumes: Vec::new(),
        is_fencing_exempt: false,
        is_retained: false,
        run: 0,
        volumes: Vec::new(),
        restarts: CrashLoopState::default(),
        status: TaskStatus { state: TaskState::Assigned, ..TaskStatus::default() },
    }
}

fn spec(args: &[&str]) -> Value {
    json!({
        "Name": "web",
        "TaskTemplate": {
            "ContainerSpec": {"Image": "busybox:latest", "Args": args},
            "Networks": [{"Target": "host"}]
        }
    })
}

fn set(index: u64, tasks: &[(Task, Value)]) -> AssignmentSet {
    let mut set = AssignmentSet::at(Position { term: 1, index });
    for (task, spec) in tasks {
        set.insert(AssignmentItem::Task(Arc::new(task.clone())));
        let spec: ServiceSpec = serde_json::from_value(spec.clone()).unwrap();
        set.insert(AssignmentItem::SpecVersion(Arc::new(SpecVersion {
            service: task.service,
            number: 1,
            spec: Arc::new(spec),
            mount_scope: AllowedMountPaths::default(),
            volume_limits: VolumeLimits::new(),
            restricted_images: [].into(),
            route_claims: swarm_domain::route::RouteHostOwnership::default(),
            unmounted: Vec::new(),
        })));
    }
    set
}

fn one(index: u64, desired: TaskState, spec: &Value) -> (TaskId, AssignmentSet) {
    let task = task(1, desired);
    (task.id, set(index, &[(task, spec.clone())]))
}

async fn running(world: &TestNode) -> (AgentRun, FakeManager, TaskId) {
    let mut life = world.start().await;
    let mut manager = life.manager().await;
    let (id, set) = one(1, TaskState::Running, &spec(&["sleep"]));
    manager.assign(set).await;
    manager.until(&world.env, id, TaskState::Running).await;
    (life, manager, id)
}

#[tokio::test]
async fn task_lives_and_ends_as_assigned() {
    let world = TestNode::new();
    let mut life = world.start().await;
    let mut manager = life.manager().await;
    let spec = spec(&["sleep"]);
    let (id, running) = one(1, TaskState::Running, &spec);
    manager.assign(running).await;
    let status = manager.until(&world.env, id, TaskState::Running).await;
    assert_eq!((status.message.as_str(), status.error.as_str()), ("started", ""));
    assert!(status.container.unwrap().pid > 0);
    assert_eq!(life.agent.local().borrow().get(&id), Some(&true));
    let made = vec![RecordedEngineCall::Create(id), RecordedEngineCall::Start(id)];
    assert_eq!(world.engine.calls(), made, "nothing else stands before a start");
    let described = world.engine.descriptions();

    manager.assign(one(2, TaskState::Shutdown, &spec).1).await;
    let status = manager.until(&world.env, id, TaskState::Shutdown).await;
    assert_eq!(status.message, "shutdown");
    assert_eq!(status.container.unwrap().exit_code, Some(137));
    assert_eq!(life.agent.local().borrow().get(&id), Some(&false));
    assert_eq!(
        world.count(&RecordedEngineCall::Remove(id)),
        0,
        "what has stopped stays for its logs"
    );

    manager.assign(set(3, &[])).await;
    world.until("removed", || world.count(&RecordedEngineCall::Remove(id)) == 1).await;
    world.until("forgotten", || life.agent.local().borrow().is_empty()).await;
    assert_eq!(world.engine.descriptions(), described, "assignments are no news of the engine");
    life.kill().await;
}

#[tokio::test]
async fn container_is_paused_and_unpaused_on_request() {
    let world = TestNode::new();
    let (life, mut manager, id) = running(&world).await;
    for (index, paused, motion, message) in
        [(2, true, PauseState::Paused, "paused"), (3, false, PauseState::Resumed, "started")]
    {
        let task = Task { paused, ..task(1, TaskState::Running) };
        manager.assign(set(index, &[(task, spec(&["sleep"]))])).await;
        while manager.until(&world.env, id, TaskState::Running).await.message != message {
            manager.receive(&world.env).await;
        }
        assert_eq!(world.count(&RecordedEngineCall::SetPaused(id, motion)), 1);
        assert_eq!(
            life.agent.local().borrow().get(&id),
            Some(&!paused),
            "who is paused serves not"
        );
    }
    life.kill().await;
}

#[tokio::test]
async fn statuses_report_how_a_task_ended() {
    for (args, state, error) in [
        (["true"], TaskState::Complete, ""),
        (["exit 3"], TaskState::Failed, "task: non-zero exit (3)"),
    ] {
        let world = TestNode::new();
        let mut life = world.start().await;
        let mut manager = life.manager().await;
        let (id, running) = one(1, TaskState::Running, &spec(&args));
        manager.assign(running).await;
        let status = manager.until(&world.env, id, state).await;
        assert_eq!(status.error, error);
        let states: Vec<_> = manager.statuses[&id].iter().map(|status| status.state).collect();
        assert!(states.is_sorted(), "{states:?}");
        life.kill().await;
    }
}

#[tokio::test]
async fn kill_after_grace_period_is_reported() {
    let world = TestNode::new();
    let mut life = world.start().await;
    let mut manager = life.manager().await;
    let mut spec = spec(&["sleep"]);
    spec["TaskTemplate"]["ContainerSpec"]["StopGracePeriod"] = json!(1);
    let (id, running) = one(1, TaskState::Running, &spec);
    manager.assign(running).await;
    manager.until(&world.env, id, TaskState::Running).await;
    manager.assign(one(2, TaskState::Shutdown, &spec).1).await;
    let status = manager.until(&world.env, id, TaskState::Shutdown).await;
    assert_eq!(status.error, "killed after 1s: raise --stop-grace-period to allow more time");
    life.kill().await;
}

#[tokio::test]
async fn restarted_agent_adopts_running_containers() {
    let world = TestNode::new();
    let mut life = world.start().await;
    let mut manager = life.manager().await;
    let (id, running) = one(7, TaskState::Running, &spec(&["sleep"]));
    manager.assign(running.clone()).await;
    let before = manager.until(&world.env, id, TaskState::Running).await;
    life.kill().await;

    let mut life = world.start().await;
    assert_eq!(*life.agent.assignments().borrow().as_ref(), running, "from the ledger");
    let local = life.agent.local();
    world.until("adopted without a manager", || local.borrow().get(&id) == Some(&true)).await;
    let mut manager = life.manager().await;
    let after = manager.until(&world.env, id, TaskState::Running).await;
    assert_eq!(after.container, before.container, "the same process");
    manager.assign(running).await;
    assert_eq!(
        world.engine.calls(),
        [RecordedEngineCall::Create(id), RecordedEngineCall::Start(id)]
    );
    life.kill().await;
}

#[tokio::test]
async fn status_changes_during_handshake_are_reported_after_it() {
    let world = TestNode::new();
    let (mut life, manager, id) = running(&world).await;
    drop(manager);
    let mut manager = life.accept_hello().await;
    assert_eq!(manager.statuses[&id].last().unwrap().state, TaskState::Running, "hello");
    let agent = &life.agent;
    world.engine.exit(id, 3);
    world.until("noticed", || agent.task_counts().contains_key(&TaskState::Failed)).await;
    manager.welcome().await;
    manager.until(&world.env, id, TaskState::Failed).await;
    assert_eq!(manager.statuses[&id].len(), 2, "nothing is said twice");
    life.kill().await;
}

#[tokio::test]
async fn statuses_of_an_abandoned_session_are_reported_again() {
    let world = TestNode::new();
    let mut life = world.start().await;
    let mut own = life.manager().await;
    let (id, running) = one(1, TaskState::Running, &spec(&["sleep"]));
    own.assign(running).await;
    own.until(&world.env, id, TaskState::Running).await;
    connector::send_managers(&own, &[connector::OWN, connector::OTHER]).await;
    let mut other = life.accept_hello().await;
    world.engine.exit(id, 3);
    // The first manager may lose this report, since its session ends now.
    own.until(&world.env, id, TaskState::Failed).await;
    other.welcome().await;
    other.until(&world.env, id, TaskState::Failed).await;
    life.kill().await;
}

#[tokio::test]
async fn agent_recovers_from_crash_between_create_and_start() {
    let world = TestNode::new();
    let spec = spec(&["sleep"]);
    let task = task(1, TaskState::Running);
    let plan = ContainerCreationInput {
        task: Arc::new(task.clone()),
        spec: Arc::new(serde_json::from_value(spec.clone()).unwrap()),
        node: NodeInfo { id: NODE, ..NodeInfo::default() },
        networks: Vec::new(),
        files_dir: PathBuf::from("/nonexistent"),
        part: String::new(),
        node_socket: None,
        secrets: Vec::new(),
        configs: Vec::new(),
    };
    world.engine.add_existing(&plan, ContainerPhase::Created);
    let mut life = world.start().await;
    let mut manager = life.manager().await;
    manager.assign(set(1, &[(task.clone(), spec)])).await;
    manager.until(&world.env, task.id, TaskState::Running).await;
    assert_eq!(world.engine.list().await.unwrap().len(), 1);
    assert_eq!(world.count(&RecordedEngineCall::Start(task.id)), 1);
    life.kill().await;
}

#[tokio::test]
async fn unassigned_container_is_removed_once_assignments_arrive() {
    let world = TestNode::new();
    let stray = task(9, TaskState::Running);
    let plan = ContainerCreationInput {
        task: Arc::new(stray.clone()),
        spec: Arc::new(serde_json::from_value(spec(&["sleep"])).unwrap()),
        node: NodeInfo { id: NODE, ..NodeInfo::default() },
        networks: Vec::new(),
        files_dir: PathBuf::from("/nonexistent"),
        part: String::new(),
        node_socket: None,
        secrets: Vec::new(),
        configs: Vec::new(),
    };
    world.engine.add_existing(&plan, ContainerPhase::Running(ContainerHealth::Unchecked));
    let mut life = world.start().await;
    let mut manager = life.manager().await;
    world.env.clock.sleep(Duration::from_millis(50)).await;
    assert_eq!(world.engine.calls(), [], "without a manager's word nothing is removed");
    manager.assign(set(1, &[])).await;
    world.until("removed", || world.count(&RecordedEngineCall::Remove(stray.id)) == 1).await;
    assert_eq!(world.engine.list().await.unwrap(), []);
    life.kill().await;
}

#[tokio::test]
async fn older_assignments_are_refused() {
    let world = TestNode::new();
    let mut life = world.start().await;
    let mut manager = life.manager().await;
    let spec = spec(&["sleep"]);
    let (id, running) = one(5, TaskState::Running, &spec);
    manager.assign(running).await;
    manager.until(&world.env, id, TaskState::Running).await;
    // A manager that lags behind sends an empty set of an older position.
    manager.sent = AssignmentSet::default();
    manager.assign(set(4, &[])).await;
    let mut next = life.manager().await;
    assert_eq!(life.agent.assignments().borrow().position.index, 5);
    assert_eq!(world.count(&RecordedEngineCall::Stop(id)), 0);
    // The same set again changes nothing.
    next.assign(one(5, TaskState::Running, &spec).1).await;
    next.assign(one(6, TaskState::Running, &spec).1).await;
    let sets = life.agent.assignments();
    world.until("position", || sets.borrow().position.index == 6).await;
    assert_eq!(
        world.engine.calls(),
        [RecordedEngineCall::Create(id), RecordedEngineCall::Start(id)]
    );
    life.kill().await;
}

#[tokio::test]
async fn health_gates_serving_and_ends_the_task() {
    let world = TestNode::new();
    let mut life = world.start().await;
    let mut manager = life.manager().await;
    let mut spec = spec(&["sleep"]);
    spec["TaskTemplate"]["ContainerSpec"]["Healthcheck"] = json!({"Test": ["CMD", "true"]});
    let (id, running) = one(1, TaskState::Running, &spec);
    manager.assign(running).await;
    manager.until(&world.env, id, TaskState::Starting).await;
    world.until("started", || world.count(&RecordedEngineCall::Start(id)) == 1).await;
    assert_eq!(life.agent.local().borrow().get(&id), Some(&false));
    world.engine.set_health(id, ContainerHealth::Healthy);
    manager.until(&world.env, id, TaskState::Running).await;
    assert_eq!(life.agent.local().borrow().get(&id), Some(&true));
    world.engine.set_stops(EngineAvailability::Down);
    world.engine.set_health(id, ContainerHealth::Unhealthy);
    while manager.until(&world.env, id, TaskState::Running).await.serves() {
        manager.receive(&world.env).await;
    }
    assert_eq!(life.agent.local().borrow().get(&id), Some(&false), "nor here");
    world.engine.set_stops(EngineAvailability::Available);
    let status = manager.until(&world.env, id, TaskState::Failed).await;
    assert_eq!(status.error, "task: non-zero exit (137): dockerexec: unhealthy container");
    assert_eq!(life.agent.local().borrow().get(&id), Some(&false));
    life.kill().await;
}

#[tokio::test]
async fn image_is_pulled_only_when_absent_and_its_absence_rejects() {
    let world = TestNode::new();
    world.engine.publish_image("there:1");
    let mut life = world.start().await;
    let mut manager = life.manager().await;
    let image = |name: &str| {
        let mut spec = spec(&["sleep"]);
        spec["TaskTemplate"]["ContainerSpec"]["Image"] = json!(name);
        spec
    };
    let (good, bad) = (task(1, TaskState::Running), task(2, TaskState::Running));
    let tasks = [(good.clone(), image("there:1")), (bad.clone(), image("nope:1"))];
    manager.assign(set(1, &tasks)).await;
    manager.until(&world.env, good.id, TaskState::Running).await;
    let status = manager.until(&world.env, bad.id, TaskState::Rejected).await;
    assert!(status.error.starts_with("No such image: nope:1"), "{}", status.error);
    assert_eq!(status.message, "preparing");
    assert_eq!(world.count(&RecordedEngineCall::Pull("there:1".to_owned())), 1);
    life.kill().await;
}

#[tokio::test]
async fn private_image_is_pulled_with_the_users_credentials() {
    let world = TestNode::new();
    world.engine.publish_private_image("private:1", RegistryAuth::new("bWU6cHc=".to_owned()));
    let mut life = world.start().await;
    let mut manager = life.manager().await;
    let with = |auth: Option<&str>| {
        let mut spec = spec(&["sleep"]);
        let container = &mut spec["TaskTemplate"]["ContainerSpec"];
        container["Image"] = json!("private:1");
        if let Some(auth) = auth {
            container["PullOptions"] = json!({"RegistryAuth": auth});
        }
        spec
    };
    let all = [task(1, TaskState::Running), task(2, TaskState::Running)];
    let tasks = [(all[0].clone(), with(None)), (all[1].clone(), with(Some("d3Jvbmc=")))];
    manager.assign(set(1, &tasks)).await;
    for task in &all {
        let status = manager.until(&world.env, task.id, TaskState::Rejected).await;
        assert!(status.error.contains("unauthorized"), "{}", status.error);
    }
    let good = task(3, TaskState::Running);
    manager.assign(set(2, &[(good.clone(), with(Some("bWU6cHc=")))])).await;
    manager.until(&world.env, good.id, TaskState::Running).await;
    life.kill().await;
}

#[tokio::test]
async fn port_in_use_rejects_the_task() {
    let world = TestNode::new();
    world.engine.take_port(8080);
    let mut life = world.start().await;
    let mut manager = life.manager().await;
    let mut spec = spec(&["sleep"]);
    spec["EndpointSpec"] =
        json!({"Ports": [{"TargetPort": 80, "PublishedPort": 8080, "PublishMode": "host"}]});
    let (id, running) = one(1, TaskState::Running, &spec);
    manager.assign(running).await;
    let status = manager.until(&world.env, id, TaskState::Rejected).await;
    assert!(status.error.contains("address already in use"), "{}", status.error);
    life.kill().await;
}

#[tokio::test]
async fn node_reports_missing_engine_and_recovers() {
    let world = TestNode::new();
    world.engine.set_availability(EngineAvailability::Down);
    let mut life = world.start().await;
    let mut manager = life.manager().await;
    let (id, running) = one(1, TaskState::Running, &spec(&["sleep"]));
    manager.assign(running).await;
    let status = manager.until(&world.env, id, TaskState::Preparing).await;
    world.until("degraded", || life.agent.describe().degraded.contains("engine is down")).await;
    assert!(status.error.is_empty() || status.error.contains("engine is down"));
    world.engine.set_availability(EngineAvailability::Available);
    manager.until(&world.env, id, TaskState::Running).await;
    world.until("well again", || life.agent.describe().degraded.is_empty()).await;
    life.kill().await;
}

#[tokio::test]
async fn task_waits_for_its_secret_and_its_files_are_removed_with_it() {
    let world = TestNode::new();
    let mut life = world.start().await;
    let mut manager = life.manager().await;
    let secret = SecretId::from_bytes([7; 16]);
    let mut spec = spec(&["sleep"]);
    spec["TaskTemplate"]["ContainerSpec"]["Secrets"] = json!([{
        "SecretID": secret, "SecretName": "key",
        "File": {"Name": "key", "UID": "0", "GID": "0", "Mode": 0o400}
    }]);
    let (id, without) = one(1, TaskState::Running, &spec);
    manager.assign(without).await;
    manager.until(&world.env, id, TaskState::Preparing).await;
    let (_, mut with) = one(2, TaskState::Running, &spec);
    with.insert(AssignmentItem::Secret(Arc::new(Secret {
        id: secret,
        meta: Meta::default(),
        spec: SecretOrConfigSpec::default(),
        data: Sensitive::new(b"hush"),
        set_value: None,
        is_unconfirmed: false,
        protected_for: [].into(),
    })));
    manager.assign(with).await;
    manager.until(&world.env, id, TaskState::Running).await;
    let dir = world.dir.path().join("run/tasks").join(id.to_string());
    let file = dir.join("secrets").join(secret.to_string());
    assert_eq!(std::fs::read(file).unwrap(), b"hush");
    manager.assign(set(3, &[])).await;
    world.until("files removed", || !dir.exists()).await;
    life.kill().await;
}

#[tokio::test]
async fn assignments_are_on_the_disk_before_anything_happens() {
    let world = TestNode::new();
    let mut life = world.start().await;
    let mut manager = life.manager().await;
    let (id, running) = one(3, TaskState::Running, &spec(&["sleep"]));
    manager.assign(running.clone()).await;
    world.until("created", || world.count(&RecordedEngineCall::Create(id)) == 1).await;
    let copy = world.dir.path().join("copy");
    std::fs::copy(world.dir.path().join("data/ledger"), &copy).unwrap();
    let key = world.dir.path().join("run/ledger.key");
    let ledger = AssignmentJournal::open(NODE, &copy, &key, &world.env).unwrap();
    assert_eq!(ledger.content().set, running);
    life.kill().await;
}

#[tokio::test]
async fn slow_stops_do_not_block_inspection_of_other_containers() {
    let world = TestNode::new();
    let mut life = world.start().await;
    let mut manager = life.manager().await;
    let tasks = |desired| {
        (1..=u8::try_from(MAX_CONCURRENT_OPERATIONS).unwrap()).map(move |it| task(it, desired))
    };
    let with_spec = |task: Task| (task, spec(&["sleep"]));
    let other = task(99, TaskState::Running);
    let all: Vec<_> = tasks(TaskState::Running).chain([other.clone()]).map(with_spec).collect();
    manager.assign(set(1, &all)).await;
    for (task, _) in &all {
        manager.until(&world.env, task.id, TaskState::Running).await;
    }
    world.engine.set_stops(EngineAvailability::Down);
    let all: Vec<_> = tasks(TaskState::Shutdown).chain([other.clone()]).map(with_spec).collect();
    manager.assign(set(2, &all)).await;
    let stops = |call: &RecordedEngineCall| matches!(call, RecordedEngineCall::Stop(_));
    let count = || world.engine.calls().iter().filter(|it| stops(it)).count();
    world.until("all are told to stop", || count() == MAX_CONCURRENT_OPERATIONS).await;
    world.engine.exit(other.id, 3);
    manager.until(&world.env, other.id, TaskState::Failed).await;
    life.kill().await;
}

#[tokio::test]
async fn trusted_roots_are_requested_and_confirmed() {
    let world = TestNode::new();
    let mut life = world.start().await;
    let mut manager = life.manager().await;
    assert!(manager.trusted.is_empty(), "nothing is said before it is known");
    life.agent.set_trusted_roots([1; 32]);
    assert_eq!(manager.until_trusted(&world.env).await, [1; 32].as_slice());
    let mut wanted = life.agent.desired_trust();
    assert_eq!(*wanted.borrow_and_update(), None);
    manager.send(ToAgent::Trust(Trust { digest: vec![2; 32].into() })).await;
    world
        .env
        .clock
        .timeout(LONG, wanted.wait_for(|it| *it == Some([2; 32])))
        .await
        .unwrap()
        .unwrap();
    life.agent.set_trusted_roots([2; 32]);
    assert_eq!(manager.until_trusted(&world.env).await, [2; 32].as_slice());
    drop(manager);
    let manager = life.manager().await;
    assert_eq!(manager.trusted, [2; 32].as_slice(), "every session begins with it");
    life.kill().await;
}

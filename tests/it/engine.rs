//! One set of tests for both the model of the engine and a real engine, which must behave alike.
//!
//! `SWARM_TEST_DOCKER` (`unix:///…`) names the real engine, which must have an image
//! `busybox:latest` with a shell. Without the variable the tests check only the model, and print a
//! line about it.

mod fencing;
mod specs;

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use swarm_domain::network::Subnet;
use swarm_domain::node::Platform;
use swarm_domain::task::{CrashLoopState, Slot, TaskAddress};
use swarm_domain::{
    Meta, Network, NetworkId, NodeId, ServiceId, Task, TaskId, TaskState, TaskStatus, Timestamp,
};
use swarm_env::{AsyncTaskScope, Env};
use swarm_runtime::model::FakeRuntime;
use swarm_runtime::spec::group;
use swarm_runtime::{
    ContainerCreationInput, ContainerHealth, ContainerLogOptions, ContainerPhase,
    DesiredBridgeNetwork, Error, NodeInfo, Runtime, docker,
};

const TIMEOUT: Duration = Duration::from_secs(20);

struct Case {
    runtime: Arc<dyn Runtime>,
    env: Env,
    node: NodeId,
}

/// The real engine, if the environment names one.
fn engine(env: &Env) -> Option<Case> {
    let Ok(address) = std::env::var("SWARM_TEST_DOCKER") else {
        crate::skip::skip("no real engine (SWARM_TEST_DOCKER=unix:///… names one)");
        return None;
    };
    let socket = PathBuf::from(address.trim_start_matches("unix://"));
    let node = NodeId::from_bytes(env.entropy.id());
    let settings = docker::DockerRuntimeSettings { socket, node, pull_record: None };
    let runtime = docker::start(settings, env.clone(), &AsyncTaskScope::root("test"));
    Some(Case { runtime, env: env.clone(), node })
}

fn cases() -> Vec<Case> {
    let env = Env::system();
    let node = NodeId::from_bytes(env.entropy.id());
    let model = Case { runtime: Arc::new(FakeRuntime::new()), env: env.clone(), node };
    std::iter::once(model).chain(engine(&env)).collect()
}

impl Case {
    fn plan(&self, args: &[&str], change: impl FnOnce(&mut Value)) -> ContainerCreationInput {
        let mut spec = json!({
            "Name": "contract",
            "TaskTemplate": {
                "ContainerSpec": {"Image": "busybox:latest", "Args": args},
                "Networks": [{"Target": "none"}]
            }
        });
        change(&mut spec);
        let task = Task {
            id: TaskId::from_bytes(self.env.entropy.id()),
            meta: Meta::default(),
            service: ServiceId::from_bytes([2; 16]),
            spec: 1,
            slot: Slot::Number(1),
            node: Some(self.node),
            addresses: Vec::new(),
            desired: TaskState::Running,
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
            status: TaskStatus::default(),
        };
        ContainerCreationInput {
            task: Arc::new(task),
            spec: Arc::new(serde_json::from_value(spec).unwrap()),
            node: NodeInfo {
                id: self.node,
                hostname: "n1".to_owned(),
                platform: Platform::default(),
                ..NodeInfo::default()
            },
            networks: Vec::new(),
            files_dir: PathBuf::from("/nonexistent"),
            part: String::new(),
            node_socket: None,
            secrets: Vec::new(),
            configs: Vec::new(),
        }
    }

    async fn phase(&self, task: TaskId) -> ContainerPhase {
        self.runtime.inspect(task).await.unwrap().phase
    }

    async fn until(&self, task: TaskId, wanted: impl Fn(ContainerPhase) -> bool) -> ContainerPhase {
        let begun = self.env.clock.instant();
        loop {
            let phase = self.phase(task).await;
            if wanted(phase) {
                return phase;
            }
            let waited = self.env.clock.instant().since(begun);
            assert!(waited < TIMEOUT, "still {phase:?}");
            self.env.clock.sleep(Duration::from_millis(20)).await;
        }
    }
}

const SLEEP: [&str; 3] = ["sh", "-c", "trap 'exit 0' TERM; while :; do sleep 0.1; done"];

#[tokio::test]
async fn container_lifecycle_is_idempotent() {
    for case in cases() {
        let (runtime, plan) = (&case.runtime, case.plan(&SLEEP, |_| {}));
        let task = plan.task.id;
        assert_eq!(runtime.inspect(task).await, Err(Error::Missing));
        let id = runtime.create(&plan).await.unwrap();
        assert_eq!(runtime.create(&plan).await.unwrap(), id, "a second create is the first");
        assert_eq!(case.phase(task).await, ContainerPhase::Created);
        runtime.start(task).await.unwrap();
        runtime.start(task).await.unwrap();
        let running = runtime.inspect(task).await.unwrap();
        assert_eq!(running.phase, ContainerPhase::Running(ContainerHealth::Unchecked));
        assert!(running.pid > 0);
        assert_eq!(runtime.list().await.unwrap(), [task]);
        runtime.stop(task, Some(Duration::from_secs(1))).await.unwrap();
        runtime.stop(task, Some(Duration::from_secs(1))).await.unwrap();
        assert!(matches!(case.phase(task).await, ContainerPhase::Exited { .. }));
        runtime.remove(task).await.unwrap();
        runtime.remove(task).await.unwrap();
        assert_eq!(runtime.inspect(task).await, Err(Error::Missing));
        assert_eq!(runtime.start(task).await, Err(Error::Missing));
        assert_eq!(runtime.stop(task, Some(Duration::from_secs(1))).await, Ok(()));
        assert_eq!(runtime.list().await.unwrap(), []);
    }
}

#[tokio::test]
async fn auxiliary_containers_share_the_lifecycle_of_their_task() {
    for case in cases() {
        let auxiliary = |name: &str, role: &str, args: Value| {
            let container = json!({"Image": "busybox:latest", "Args": args});
            json!({"Name": name, "Role": role, "ContainerSpec": container})
        };
        let plan = case.plan(&SLEEP, |spec| {
            let setup = auxiliary("setup", "init", json!(["true"]));
            let logs = auxiliary("logs", "beside", json!(SLEEP));
            spec["TaskTemplate"]["Companions"] = json!([setup, logs]);
        });
        let (runtime, task) = (&case.runtime, plan.task.id);
        let others = async || {
            let mut others = runtime.inspect(task).await.unwrap().auxiliaries;
            others.sort_by(|a, b| a.name.cmp(&b.name));
            others.into_iter().map(|it| (it.name, it.phase)).collect::<BTreeMap<_, _>>()
        };
        let id = runtime.create(&plan).await.unwrap();
        assert_eq!(runtime.create(&plan).await.unwrap(), id, "a second create is the first");
        assert_eq!(runtime.list().await.unwrap(), [task]);
        let names = [group::PAUSE_CONTAINER, "logs", "setup"];
        assert_eq!(others().await, names.map(|it| (it.to_owned(), ContainerPhase::Created)).into());
        runtime.start_auxiliary(task, group::PAUSE_CONTAINER).await.unwrap();
        runtime.start_auxiliary(task, "setup").await.unwrap();
        while !matches!(others().await["setup"], ContainerPhase::Exited { code: 0, .. }) {
            case.env.clock.sleep(Duration::from_millis(20)).await;
        }
        runtime.start_auxiliary(task, "logs").await.unwrap();
        runtime.start(task).await.unwrap();
        runtime.stop(task, Some(Duration::from_secs(1))).await.unwrap();
        let has_ended = |phase: &ContainerPhase| matches!(phase, ContainerPhase::Exited { .. });
        assert!(others().await.values().all(has_ended) && has_ended(&case.phase(task).await));
        runtime.remove(task).await.unwrap();
        assert_eq!(runtime.inspect(task).await, Err(Error::Missing));
        assert_eq!(runtime.list().await.unwrap(), []);
    }
}

#[tokio::test]
async fn a_volume_keeps_the_options_of_its_first_mount() {
    for case in cases() {
        assert_eq!(case.runtime.volume("swarm-contract-none").await, Ok(None));
        for size in ["size=1m", "size=2m"] {
            let options = json!({"type": "tmpfs", "device": "tmpfs", "o": size});
            let mount = json!({"Type": "volume", "Source": "swarm-contract", "Target": "/x",
                "VolumeOptions": {"DriverConfig": {"Name": "local", "Options": options}}});
            let plan = case.plan(&SLEEP, |spec| {
                spec["TaskTemplate"]["ContainerSpec"]["Mounts"] = json!([mount]);
            });
            case.runtime.create(&plan).await.unwrap();
            let kept = case.runtime.volume("swarm-contract").await.unwrap().unwrap();
            assert_eq!(kept["o"], "size=1m");
            case.runtime.remove(plan.task.id).await.unwrap();
        }
    }
}

#[tokio::test]
async fn exit_code_is_reported_with_a_notification() {
    for case in cases() {
        let plan = case.plan(&["sh", "-c", "exit 3"], |_| {});
        let task = plan.task.id;
        let mut hints = Arc::clone(&case.runtime).watch();
        assert_eq!(hints.recv().await, Some(None), "first: look at everything");
        case.runtime.create(&plan).await.unwrap();
        case.runtime.start(task).await.unwrap();
        loop {
            let hint = case.env.clock.timeout(TIMEOUT, hints.recv()).await.unwrap();
            let phase = case.phase(task).await;
            if hint == Some(Some(task)) && matches!(phase, ContainerPhase::Exited { .. }) {
                assert_eq!(
                    phase,
                    ContainerPhase::Exited { code: 3, oom_killed: false, unhealthy: false }
                );
                break;
            }
        }
        case.runtime.remove(task).await.unwrap();
    }
}

#[tokio::test]
async fn missing_image_is_reported_before_and_after_the_pull() {
    for case in cases() {
        let plan = case.plan(&SLEEP, |spec| {
            spec["TaskTemplate"]["ContainerSpec"]["Image"] = json!("localhost:1/nope:1");
        });
        let created = case.runtime.create(&plan).await;
        assert!(matches!(&created, Err(Error::NoImage(text)) if text.contains("No such image")));
        let pulled = case.runtime.pull("localhost:1/nope:1", None, TIMEOUT).await;
        let wanted = "No such image: localhost:1/nope:1";
        assert!(
            matches!(&pulled, Err(Error::Permanent(text)) if text.starts_with(wanted)),
            "{pulled:?}"
        );
        assert_eq!(case.runtime.pull("busybox:latest", None, TIMEOUT).await, Ok(()));
    }
}

#[tokio::test]
async fn port_conflict_is_reported() {
    let listener = std::net::TcpListener::bind("0.0.0.0:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let model = Arc::new(FakeRuntime::new());
    model.take_port(port);
    let env = Env::system();
    let node = NodeId::from_bytes(env.entropy.id());
    let first = Case { runtime: model, env: env.clone(), node };
    for case in std::iter::once(first).chain(engine(&env)) {
        let (network, network_plan) = network(&case, 7, Ipv4Addr::new(10, 213, 7, 2));
        case.runtime.ensure_network(&network, &network_plan).await.unwrap();
        let files = tempfile::tempdir().unwrap();
        std::fs::write(files.path().join("resolv.conf"), "nameserver 10.213.7.2\n").unwrap();
        let mut plan = case.plan(&SLEEP, |spec| {
            spec["TaskTemplate"]["Networks"] = json!(null);
            spec["EndpointSpec"] = json!({"Ports": [
                {"TargetPort": 80, "PublishedPort": port, "PublishMode": "host"}
            ]});
        });
        plan.networks = vec![network_plan.clone()];
        plan.files_dir = files.path().to_owned();
        case.runtime.create(&plan).await.unwrap();
        let started = case.runtime.start(plan.task.id).await;
        assert!(matches!(started, Err(Error::PortInUse(_))), "{started:?}");
        case.runtime.remove(plan.task.id).await.unwrap();
        case.runtime.remove_network(&network_plan.name).await.unwrap();
    }
}

fn network(case: &Case, number: u8, gateway: Ipv4Addr) -> (Network, DesiredBridgeNetwork) {
    let subnet = Subnet { base: Ipv4Addr::new(10, 213, number, 0), prefix: 24 };
    let network = Network::new(
        NetworkId::from_bytes(case.env.entropy.id()),
        &format!("contract{number}"),
        5000 + u32::from(number),
        subnet,
    );
    let plan = DesiredBridgeNetwork {
        name: format!("swarm-contract{number}"),
        bridge: format!("ovt{number}"),
        subnet,
        gateway,
        dual: None,
        mtu: 1450,
        is_internal: false,
    };
    (network, plan)
}

#[tokio::test]
async fn network_gives_fixed_address_resolver_and_files() {
    for case in cases() {
        let (network, plan) = network(&case, 8, Ipv4Addr::new(10, 213, 8, 3));
        case.runtime.ensure_network(&network, &plan).await.unwrap();
        case.runtime.ensure_network(&network, &plan).await.unwrap();
        let moved = DesiredBridgeNetwork { gateway: Ipv4Addr::new(10, 213, 8, 2), ..plan };
        case.runtime.ensure_network(&network, &moved).await.unwrap();
        let files = tempfile::tempdir().unwrap();
        std::fs::write(files.path().join("resolv.conf"), "nameserver 10.213.8.2\n").unwrap();
        let script = "cat /etc/resolv.conf; ip -4 addr show eth0 2>&1 || busybox ip addr; echo $X";
        let mut container = case.plan(&["sh", "-c", script], |spec| {
            spec["TaskTemplate"]["Networks"] = json!(null);
            spec["TaskTemplate"]["ContainerSpec"]["Env"] = json!(["X=slot-{{.Task.Slot}}"]);
        });
        let mut task = Task::clone(&container.task);
        task.addresses =
            vec![TaskAddress { network: network.id, addr: Ipv4Addr::new(10, 213, 8, 77).into() }];
        let id = task.id;
        container.task = Arc::new(task);
        container.networks = vec![moved.clone()];
        container.files_dir = files.path().to_owned();
        case.runtime.create(&container).await.unwrap();
        case.runtime.start(id).await.unwrap();
        if case.runtime.inspect(id).await.unwrap().id.starts_with("model") {
            continue;
        }
        case.until(id, |phase| matches!(phase, ContainerPhase::Exited { .. })).await;
        let mut lines = case.runtime.logs(id, ContainerLogOptions::default()).await.unwrap();
        let mut text = String::new();
        while let Some(line) = lines.recv().await {
            let line = line.unwrap();
            assert!(line.at.is_some());
            text.push_str(std::str::from_utf8(&line.data).unwrap());
        }
        for wanted in ["nameserver 10.213.8.2", "10.213.8.77/24", "mtu 1450", "slot-1"] {
            assert!(text.contains(wanted), "{wanted}: {text}");
        }
        case.runtime.remove(id).await.unwrap();
        case.runtime.remove_network(&moved.name).await.unwrap();
        case.runtime.remove_network(&moved.name).await.unwrap();
    }
}

#[tokio::test]
async fn health_is_reported_and_output_is_streamed() {
    let env = Env::system();
    let Some(case) = engine(&env) else { return };
    // The container stays in the state `starting` long enough to be observed, and never becomes
    // unhealthy.
    let script = "echo out; echo err >&2; sleep 3; touch /tmp/ok; while :; do sleep 0.1; done";
    let plan = case.plan(&["sh", "-c", script], |spec| {
        spec["TaskTemplate"]["ContainerSpec"]["Healthcheck"] = json!({
            "Test": ["CMD-SHELL", "test -e /tmp/ok"], "Interval": 200_000_000, "Retries": 100
        });
        spec["TaskTemplate"]["ContainerSpec"]["StopSignal"] = json!("SIGKILL");
    });
    let task = plan.task.id;
    case.runtime.create(&plan).await.unwrap();
    case.runtime.start(task).await.unwrap();
    assert_eq!(case.phase(task).await, ContainerPhase::Running(ContainerHealth::Starting));
    case.until(task, |phase| phase == ContainerPhase::Running(ContainerHealth::Healthy)).await;
    let follow = ContainerLogOptions { follow: true, ..ContainerLogOptions::default() };
    let mut lines = case.runtime.logs(task, follow).await.unwrap();
    let mut seen = Vec::new();
    for _ in 0..2 {
        let line = case.env.clock.timeout(TIMEOUT, lines.recv()).await.unwrap().unwrap().unwrap();
        seen.push((line.stderr, line.data.to_vec()));
    }
    seen.sort();
    assert_eq!(seen, [(false, b"out\n".to_vec()), (true, b"err\n".to_vec())]);
    let only = ContainerLogOptions {
        stderr_only: Some(true),
        tail: Some(2),
        ..ContainerLogOptions::default()
    };
    let mut lines = case.runtime.logs(task, only).await.unwrap();
    assert_eq!(&lines.recv().await.unwrap().unwrap().data[..], b"err\n");
    assert_eq!(lines.recv().await, None);
    case.runtime.remove(task).await.unwrap();
}

#[tokio::test]
async fn unavailable_engine_is_reported_at_once() {
    let env = Env::system();
    let settings = docker::DockerRuntimeSettings {
        socket: PathBuf::from("/nonexistent/docker.sock"),
        node: NodeId::from_bytes([1; 16]),
        pull_record: None,
    };
    let runtime = docker::start(settings, env, &AsyncTaskScope::root("test"));
    let error = runtime.describe().await.unwrap_err();
    assert!(
        matches!(&error, Error::Unreachable(text) if text.contains("/nonexistent/docker.sock")),
        "{error}"
    );
}

#[tokio::test]
async fn wrong_command_is_permanent() {
    let Some(case) = engine(&Env::system()) else { return };
    let plan = case.plan(&["/does/not/exist"], |_| {});
    case.runtime.create(&plan).await.unwrap();
    let started = case.runtime.start(plan.task.id).await;
    assert!(matches!(started, Err(Error::Permanent(_))), "{started:?}");
    case.runtime.remove(plan.task.id).await.unwrap();
}

#[tokio::test]
async fn described_engine_has_resources_and_plugins() {
    let Some(case) = engine(&Env::system()) else { return };
    let description = case.runtime.describe().await.unwrap();
    assert!(description.resources.nano_cpus >= 1_000_000_000);
    assert!(description.resources.memory_bytes > 0);
    assert_eq!(description.platform.os, "linux");
    assert!(description.engine.plugins.iter().any(|plugin| plugin.name == "bridge"));
}

//! A whole agent on a real engine: network, secret, health, output, and adoption of containers
//! after the agent was killed.
//!
//! Channels stand in for the manager, and there is no overlay: one node needs only the bridge. The
//! test runs where `SWARM_TEST_DOCKER` names an engine.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use serde_json::json;
use swarm_agent::{AgentHandle, ClusterLeaveMode, OverlayDriver};
use swarm_domain::admission::{AllowedMountPaths, VolumeLimits};
use swarm_domain::cluster::timing::Timing;
use swarm_domain::network::Subnet;
use swarm_domain::node::assignment::AssignmentItem;
use swarm_domain::secret::{SecretOrConfigSpec, Sensitive};
use swarm_domain::task::{CrashLoopState, Slot, TaskAddress};
use swarm_domain::{
    AssignmentSet, Meta, Network, NetworkId, NetworkNode, NodeId, Position, Secret, SecretId,
    ServiceId, SpecVersion, Task, TaskId, TaskState, TaskStatus, Timestamp,
};
use swarm_env::{AsyncTaskScope, Env};
use swarm_overlay::{NetworkApplyReport, NetworkReconcileScope};
use swarm_runtime::{Runtime, docker};
use swarm_transport::{AgentSessionStreams, LinkError, ManagerLink, Tunnel};
use swarm_wire::node::agent_message::Kind as FromAgent;
use swarm_wire::node::manager_message::Kind as ToAgent;
use swarm_wire::node::{
    AgentMessage, LineFrame, LogMessage, LogOptions, LogRequest, ManagerMessage, ReportAck, Welcome,
};
use tokio::sync::mpsc;

const TIMEOUT: Duration = Duration::from_secs(30);
const SECRET: SecretId = SecretId::from_bytes([7; 16]);

#[derive(Debug)]
struct Link {
    sessions: mpsc::Sender<Peer>,
    output: mpsc::Sender<LogMessage>,
}

#[derive(Debug)]
struct Peer {
    to: mpsc::Sender<Result<ManagerMessage, LinkError>>,
    from: mpsc::Receiver<AgentMessage>,
}

#[async_trait]
impl ManagerLink for Link {
    async fn open(&self, addr: SocketAddr) -> Result<AgentSessionStreams, LinkError> {
        let (outgoing, from) = mpsc::channel(16);
        let (to, incoming) = mpsc::channel(16);
        let over = LinkError::Unreachable { addr, reason: "over".to_owned() };
        self.sessions.send(Peer { to, from }).await.map_err(|_| over)?;
        Ok(AgentSessionStreams { outgoing, incoming })
    }

    async fn publish_logs(&self, _addr: SocketAddr) -> Result<mpsc::Sender<LogMessage>, LinkError> {
        Ok(self.output.clone())
    }

    async fn accept_tunnel(
        &self,
        addr: SocketAddr,
        _first: LineFrame,
    ) -> Result<Tunnel, LinkError> {
        Err(LinkError::Unreachable { addr, reason: "nobody calls".to_owned() })
    }
}

#[derive(Debug)]
struct BridgeOnly;

#[async_trait]
impl OverlayDriver for BridgeOnly {
    async fn apply(
        &self,
        _: &AssignmentSet,
        _: &BTreeMap<TaskId, bool>,
        _: NetworkReconcileScope,
    ) -> Result<NetworkApplyReport, swarm_overlay::Error> {
        Ok(NetworkApplyReport::default())
    }

    fn mtu(&self, _local: IpAddr) -> u32 {
        1450
    }

    async fn teardown(&self) -> Result<(), swarm_overlay::Error> {
        Ok(())
    }
}

struct RunningAgent {
    agent: AgentHandle,
    scope: AsyncTaskScope,
    env: Env,
    peer: Peer,
    output: mpsc::Receiver<LogMessage>,
    statuses: BTreeMap<TaskId, TaskStatus>,
    reports: u64,
}

struct Fixture {
    env: Env,
    dir: tempfile::TempDir,
    socket: PathBuf,
    node: NodeId,
}

impl Fixture {
    async fn start(&self) -> RunningAgent {
        let scope = AsyncTaskScope::root("test");
        let settings = docker::DockerRuntimeSettings {
            socket: self.socket.clone(),
            node: self.node,
            pull_record: None,
        };
        let runtime = docker::start(settings, self.env.clone(), &scope);
        let (sessions, mut peers) = mpsc::channel(4);
        let (sender, output) = mpsc::channel(64);
        let settings = swarm_agent::AgentSettings {
            node_socket: "/nonexistent/node.sock".into(),
            csi_plugins: [].into(),
            local_addr: None,
            data_path: None,
            is_behind_nat: false,
            data_dir: self.dir.path().join("data"),
            run_dir: self.dir.path().join("run"),
            node: self.node,
            addr: Ipv4Addr::LOCALHOST.into(),
            managers: vec!["127.0.0.1:2377".parse().unwrap()],
            timing: Timing::DEFAULT,
            node_policy: swarm_agent::NodeAdmissionPolicyEnforcer::permissive(),
        };
        let deps = swarm_agent::AgentDependencies {
            env: self.env.clone(),
            runtime: runtime as Arc<dyn Runtime>,
            link: Arc::new(Link { sessions, output: sender }),
            overlay: Arc::new(BridgeOnly),
            watchdog: Arc::new(swarm_agent::fencing::watchdog::EmbeddedWatchdog::new(
                self.env.clone(),
            )),
        };
        let agent = swarm_agent::start(settings, deps, &scope).await.unwrap();
        let mut peer = peers.recv().await.unwrap();
        let first = peer.from.recv().await.unwrap();
        assert!(matches!(first.kind, Some(FromAgent::Hello(_))), "{first:?}");
        let env = self.env.clone();
        let life =
            RunningAgent { agent, scope, env, peer, output, statuses: BTreeMap::new(), reports: 0 };
        life.send(ToAgent::Welcome(Welcome {
            heartbeat_ms: 60_000, // so rare that the agent waits for no echo
            ..Welcome::default()
        }))
        .await;
        if let Some(FromAgent::Hello(hello)) = first.kind {
            let mut life = life;
            hello.reports.into_iter().for_each(|report| life.record(report));
            return life;
        }
        life
    }
}

impl RunningAgent {
    async fn send(&self, kind: ToAgent) {
        self.peer.to.send(Ok(ManagerMessage { kind: Some(kind) })).await.unwrap();
    }

    fn record(&mut self, report: swarm_wire::node::TaskReport) {
        let task = TaskId::from_slice(&report.task).unwrap();
        self.statuses.insert(task, TaskStatus::try_from(report.status.unwrap()).unwrap());
    }

    async fn until(&mut self, task: TaskId, state: TaskState) -> TaskStatus {
        loop {
            if let Some(status) = self.statuses.get(&task) {
                if status.state == state {
                    return status.clone();
                }
                assert!(status.state < state, "{status:?}");
            }
            let message = self.env.clock.timeout(TIMEOUT, self.peer.from.recv()).await;
            let message = message.unwrap_or_else(|_| panic!("no {state}: {:?}", self.statuses));
            if let Some(FromAgent::Report(report)) = message.unwrap().kind {
                report.tasks.into_iter().for_each(|report| self.record(report));
                self.reports += 1;
                self.send(ToAgent::Ack(ReportAck {
                    reports: self.reports,
                    format: swarm_domain::Format::NEWEST.0,
                }))
                .await;
            }
        }
    }
}

const SCRIPT: &str = "cat /etc/resolv.conf; cat /run/secrets/key; hostname; \
    trap 'exit 0' TERM; touch /tmp/ok; while :; do sleep 0.1; done";

fn assignments(node: NodeId, task: &Task) -> AssignmentSet {
    let network = NetworkId::from_bytes([5; 16]);
    let subnet = Subnet { base: Ipv4Addr::new(10, 214, 0, 0), prefix: 24 };
    let spec = json!({
        "Name": "web",
        "TaskTemplate": {"ContainerSpec": {
            "Image": "busybox:latest",
            "Args": ["sh", "-c", SCRIPT],
            "Hostname": "{{.Service.Name}}-{{.Task.Slot}}",
            "Healthcheck": {"Test": ["CMD", "test", "-e", "/tmp/ok"], "Interval": 100_000_000},
            "Secrets": [{"SecretID": SECRET, "SecretName": "key",
                "File": {"Name": "key", "UID": "0", "GID": "0", "Mode": 0o400}}]
        }}
    });
    let items = [
        AssignmentItem::Task(Arc::new(task.clone())),
        AssignmentItem::SpecVersion(Arc::new(SpecVersion {
            service: task.service,
            number: 1,
            spec: Arc::new(serde_json::from_value(spec).unwrap()),
            mount_scope: AllowedMountPaths::default(),
            volume_limits: VolumeLimits::new(),
            restricted_images: [].into(),
            route_claims: swarm_domain::route::RouteHostOwnership::default(),
            unmounted: Vec::new(),
        })),
        AssignmentItem::Secret(Arc::new(Secret {
            id: SECRET,
            meta: Meta::default(),
            spec: SecretOrConfigSpec::default(),
            data: Sensitive::new(b"hush\n"),
            set_value: None,
            is_unconfirmed: false,
            protected_for: [].into(),
        })),
        AssignmentItem::Network(Arc::new(Network::new(network, "agent-test", 5999, subnet))),
        AssignmentItem::NetworkNode(Arc::new(NetworkNode {
            network,
            node,
            meta: Meta::default(),
            gateway: Ipv4Addr::new(10, 214, 0, 3),
        })),
    ];
    let mut set = AssignmentSet::at(Position { term: 1, index: 1 });
    items.into_iter().for_each(|item| set.insert(item));
    set
}

#[tokio::test]
async fn agent_on_a_real_engine() {
    let Ok(address) = std::env::var("SWARM_TEST_DOCKER") else {
        crate::skip::skip("no real engine (SWARM_TEST_DOCKER=unix:///… names one)");
        return;
    };
    let env = Env::system();
    let world = Fixture {
        node: NodeId::from_bytes(env.entropy.id()),
        env,
        dir: tempfile::tempdir_in("/dev/shm").unwrap(),
        socket: PathBuf::from(address.trim_start_matches("unix://")),
    };
    let task = Task {
        id: TaskId::from_bytes(world.env.entropy.id()),
        meta: Meta::default(),
        service: ServiceId::from_bytes([2; 16]),
        spec: 1,
        slot: Slot::Number(1),
        node: Some(world.node),
        addresses: vec![TaskAddress {
            network: NetworkId::from_bytes([5; 16]),
            addr: Ipv4Addr::new(10, 214, 0, 9).into(),
        }],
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
        status: TaskStatus { state: TaskState::Assigned, ..TaskStatus::default() },
    };
    let set = assignments(world.node, &task);
    let mut life = world.start().await;
    let begun = world.env.clock.instant();
    life.send(ToAgent::Assignments((&set.complete()).into())).await;
    let before = life.until(task.id, TaskState::Running).await.container.unwrap();
    println!("assigned to healthy: {:?}", world.env.clock.instant().since(begun));
    assert!(before.pid > 0);

    let follow = LogRequest {
        subscription: vec![1; 16].into(),
        tasks: vec![task.id.encode()],
        options: Some(LogOptions { follow: true, ..LogOptions::default() }),
        cancel: false,
    };
    life.send(ToAgent::Logs(follow)).await;
    let mut text = String::new();
    while !text.contains("web-1") {
        let line = world.env.clock.timeout(TIMEOUT, life.output.recv()).await.unwrap().unwrap();
        text.push_str(std::str::from_utf8(&line.data).unwrap());
    }
    assert!(text.contains("nameserver 10.214.0.3\n") && text.contains("hush\n"), "{text}");

    assert!(life.scope.shutdown(TIMEOUT).await);
    drop(life);
    let mut life = world.start().await;
    let after = life.until(task.id, TaskState::Running).await.container.unwrap();
    assert_eq!(after, before, "adopted: the same container, the same process");

    life.send(ToAgent::Assignments((&set.complete()).into())).await;
    let ended = Task { desired: TaskState::Shutdown, ..task.clone() };
    let mut next = assignments(world.node, &ended);
    next.position.index = 2;
    life.send(ToAgent::Assignments((&set.diff(&next)).into())).await;
    let status = life.until(task.id, TaskState::Shutdown).await;
    assert_eq!(status.container.unwrap().exit_code, Some(0), "it was asked before it was killed");
    assert_eq!(life.agent.clone().leave(ClusterLeaveMode::Graceful).await, Vec::<String>::new());
}

//! The fixture of the agent's tests: an engine that outlives agents, and fake managers.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::Mutex;
use swarm_domain::cluster::timing::Timing;
use swarm_domain::{AssignmentSet, NodeId, Position, TaskId, TaskState, TaskStatus};
use swarm_env::{AsyncTaskScope, Env};
use swarm_overlay::{NetworkApplyReport, NetworkReconcileScope};
use swarm_runtime::Runtime;
use swarm_runtime::model::{FakeRuntime, RecordedEngineCall};
use swarm_transport::{AgentSessionStreams, LinkError, ManagerLink, TUNNEL_QUEUE_CAPACITY, Tunnel};
use swarm_wire::node::agent_message::Kind as FromAgent;
use swarm_wire::node::manager_message::Kind as ToAgent;
use swarm_wire::node::{
    AgentMessage, Echo, Heard, LineCall, LineFrame, LogMessage, ManagerMessage, ReportAck,
    TunnelRequest, Welcome, tunnel_request,
};
use tokio::sync::{mpsc, oneshot};
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::ReceiverStream;

use crate::{
    AgentDependencies, AgentHandle, AgentSettings, NodeAdmissionPolicyEnforcer, OverlayDriver,
    start,
};

pub(super) const LONG: Duration = Duration::from_secs(10);
pub(super) const NODE: NodeId = NodeId::from_bytes([4; 16]);

/// The manager's ends of one session.
pub(super) struct Peer {
    pub(super) addr: SocketAddr,
    to: mpsc::Sender<Result<ManagerMessage, LinkError>>,
    pub(super) from: mpsc::Receiver<AgentMessage>,
}

#[derive(Debug)]
struct FakeLink {
    sessions: mpsc::Sender<Peer>,
    refused: Arc<UnavailableManagers>,
    output: Arc<Output>,
    caller: Arc<PendingTunnel>,
}

/// The receiver of the tunnel that the agent opens for a request.
type PendingTunnel = Mutex<Option<oneshot::Sender<Tunnel>>>;

/// The receiver of tasks' output, once a test has set one, and the number of attempts to open a
/// stream.
#[derive(Debug, Default)]
pub(super) struct Output {
    reader: Mutex<Option<mpsc::Sender<LogMessage>>>,
    pub(super) asked: AtomicUsize,
}

impl Output {
    pub(super) fn read(&self) -> mpsc::Receiver<LogMessage> {
        let (reader, lines) = mpsc::channel(16);
        *self.reader.lock() = Some(reader);
        lines
    }
}

/// Managers that give no session: one that refuses, with the number of attempts, and those that never respond.
#[derive(Debug, Default)]
pub(super) struct UnavailableManagers {
    pub(super) who: Mutex<Option<SocketAddr>>,
    pub(super) asked: AtomicUsize,
    pub(super) silent: Mutex<Vec<SocketAddr>>,
}

#[async_trait]
impl ManagerLink for FakeLink {
    async fn open(&self, addr: SocketAddr) -> Result<AgentSessionStreams, LinkError> {
        if *self.refused.who.lock() == Some(addr) {
            self.refused.asked.fetch_add(1, Ordering::Relaxed);
            return Err(LinkError::Unreachable { addr, reason: "refused".to_owned() });
        }
        if self.refused.silent.lock().contains(&addr) {
            std::future::pending::<()>().await;
        }
        let (outgoing, sent) = mpsc::channel(1);
        let (forward, from) = mpsc::channel(1024);
        let (to, incoming) = mpsc::channel(16);
        #[expect(clippy::disallowed_methods, reason = "it ends with the session")]
        tokio::spawn(send_echoes(sent, forward, to.downgrade()));
        let closed = LinkError::Unreachable { addr, reason: "test is over".to_owned() };
        self.sessions.send(Peer { addr, to, from }).await.map_err(|_| closed)?;
        Ok(AgentSessionStreams { outgoing, incoming })
    }

    async fn publish_logs(&self, addr: SocketAddr) -> Result<mpsc::Sender<LogMessage>, LinkError> {
        self.output.asked.fetch_add(1, Ordering::Relaxed);
        let reader = self.output.reader.lock().clone();
        reader.ok_or_else(|| LinkError::Unreachable { addr, reason: "nobody reads".to_owned() })
    }

    async fn accept_tunnel(
        &self,
        addr: SocketAddr,
        _first: LineFrame,
    ) -> Result<Tunnel, LinkError> {
        let (to, from) = mpsc::channel(TUNNEL_QUEUE_CAPACITY);
        let (answers, asked) = mpsc::channel(TUNNEL_QUEUE_CAPACITY);
        let nobody = LinkError::Unreachable { addr, reason: "nobody called".to_owned() };
        let far = Tunnel::new(answers, Box::pin(ReceiverStream::new(from).map(Ok)));
        let caller = self.caller.lock().take();
        caller.and_then(|caller| caller.send(far).ok()).ok_or(nobody)?;
        Ok(Tunnel::new(to, Box::pin(ReceiverStream::new(asked).map(Ok))))
    }
}

/// Forwards an agent's messages to the test, and echoes heartbeats also while the test reads nothing.
async fn send_echoes(
    mut sent: mpsc::Receiver<AgentMessage>,
    test: mpsc::Sender<AgentMessage>,
    agent: mpsc::WeakSender<Result<ManagerMessage, LinkError>>,
) {
    while let Some(message) = sent.recv().await {
        if matches!(&message.kind, Some(FromAgent::Heartbeat(beat)) if beat.echo)
            && let Some(agent) = agent.upgrade()
        {
            agent.try_send(Ok(ManagerMessage { kind: Some(ToAgent::Echo(Echo {})) })).ok();
        }
        if test.send(message).await.is_err() {
            return;
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct FakeOverlayDriver {
    applied: Mutex<Vec<Position>>,
    /// Whether reading the kernel's state hangs.
    pub(crate) hangs: AtomicBool,
    /// No reconciliation finishes while a test holds this lock.
    pub(super) delay: tokio::sync::Mutex<()>,
}

impl FakeOverlayDriver {
    /// The position of the assignments that were last applied to the tunnels.
    pub(crate) fn last(&self) -> Position {
        self.applied.lock().last().copied().unwrap_or_default()
    }
}

#[async_trait]
impl OverlayDriver for FakeOverlayDriver {
    async fn apply(
        &self,
        set: &AssignmentSet,
        _local: &BTreeMap<TaskId, bool>,
        look: NetworkReconcileScope,
    ) -> Result<NetworkApplyReport, swarm_overlay::Error> {
        if look == NetworkReconcileScope::Kernel && self.hangs.load(Ordering::Relaxed) {
            std::future::pending::<()>().await;
        }
        self.applied.lock().push(set.position);
        drop(self.delay.lock().await);
        Ok(NetworkApplyReport::default())
    }

    fn mtu(&self, _local: IpAddr) -> u32 {
        1450
    }

    async fn teardown(&self) -> Result<(), swarm_overlay::Error> {
        Ok(())
    }
}

/// A node with an engine that outlives its agents.
pub(super) struct TestNode {
    pub(super) env: Env,
    pub(super) dir: tempfile::TempDir,
    pub(super) engine: Arc<FakeRuntime>,
    pub(super) overlay_driver: Arc<FakeOverlayDriver>,
    pub(super) node_policy: NodeAdmissionPolicyEnforcer,
    pub(super) refused: Arc<UnavailableManagers>,
    pub(super) output: Arc<Output>,
    pub(super) caller: Arc<PendingTunnel>,
}

pub(super) struct AgentRun {
    pub(super) agent: AgentHandle,
    pub(super) scope: AsyncTaskScope,
    sessions: mpsc::Receiver<Peer>,
}

/// A fake manager that exchanges messages with the agent and records its statuses.
pub(super) struct FakeManager {
    pub(super) peer: Peer,
    pub(super) statuses: BTreeMap<TaskId, Vec<TaskStatus>>,
    pub(super) trusted: bytes::Bytes,
    reports: u64,
    /// Whether the heartbeats that arrive here are acknowledged.
    pub(super) confirms: bool,
    pub(super) sent: AssignmentSet,
}

impl TestNode {
    pub(super) fn new() -> Self {
        Self {
            env: Env::system(),
            dir: tempfile::tempdir().unwrap(),
            engine: Arc::new(FakeRuntime::new()),
            overlay_driver: Arc::default(),
            node_policy: NodeAdmissionPolicyEnforcer::permissive(),
            refused: Arc::default(),
            output: Arc::default(),
            caller: Arc::default(),
        }
    }

    pub(super) async fn start(&self) -> AgentRun {
        self.start_in(AsyncTaskScope::root("test")).await
    }

    pub(super) async fn start_in(&self, scope: AsyncTaskScope) -> AgentRun {
        let (sessions, receiver) = mpsc::channel(4);
        let settings = AgentSettings {
            node_socket: "/nonexistent/node.sock".into(),
            csi_plugins: [].into(),
            data_dir: self.dir.path().join("data"),
            run_dir: self.dir.path().join("run"),
            node: NODE,
            addr: "10.9.9.1".parse().unwrap(),
            local_addr: None,
            data_path: None,
            is_behind_nat: false,
            managers: vec!["10.9.9.1:2377".parse().unwrap()],
            timing: Timing {
                drain: Duration::from_millis(20),
                drain_max: LONG,
                restart_grace: Duration::from_millis(40),
                fence_timeout: Duration::from_secs(2),
                ..Timing::DEFAULT
            },
            node_policy: self.node_policy.clone(),
        };
        let deps = AgentDependencies {
            env: self.env.clone(),
            runtime: Arc::clone(&self.engine) as Arc<dyn Runtime>,
            link: Arc::new(FakeLink {
                sessions,
                refused: Arc::clone(&self.refused),
                output: Arc::clone(&self.output),
                caller: Arc::clone(&self.caller),
            }),
            watchdog: Arc::new(crate::fencing::watchdog::EmbeddedWatchdog::new(self.env.clone())),
            overlay: Arc::clone(&self.overlay_driver) as Arc<dyn OverlayDriver>,
        };
        let agent = start(settings, deps, &scope).await.unwrap();
        AgentRun { agent, scope, sessions: receiver }
    }

    pub(super) async fn until(&self, what: &str, mut holds: impl FnMut() -> bool) {
        let begun = self.env.clock.instant();
        while !holds() {
            let waited = self.env.clock.instant().since(begun);
            assert!(waited < LONG, "{what}: {:?}", self.engine.calls());
            self.env.clock.sleep(Duration::from_millis(2)).await;
        }
    }

    pub(super) fn count(&self, call: &RecordedEngineCall) -> usize {
        self.engine.calls().iter().filter(|made| *made == call).count()
    }
}

impl AgentRun {
    pub(super) async fn kill(self) {
        assert!(self.agent.scope.shutdown(LONG).await);
        self.scope.shutdown(LONG).await;
    }

    pub(super) async fn manager(&mut self) -> FakeManager {
        let manager = self.accept_hello().await;
        manager.welcome().await;
        manager
    }

    /// Waits for the agent's Hello to a manager, and returns that manager.
    pub(super) async fn accept_hello(&mut self) -> FakeManager {
        let peer = self.sessions.recv().await.unwrap();
        let mut manager = FakeManager {
            peer,
            statuses: BTreeMap::new(),
            trusted: bytes::Bytes::new(),
            reports: 0,
            confirms: false,
            sent: AssignmentSet::default(),
        };
        let first = manager.peer.from.recv().await.unwrap();
        let Some(FromAgent::Hello(hello)) = first.kind else { panic!("no hello: {first:?}") };
        assert_eq!(hello.addr.len(), 4);
        manager.trusted = hello.trust;
        for report in hello.reports {
            manager.note(report);
        }
        manager
    }
}

impl FakeManager {
    pub(super) async fn welcome(&self) {
        self.send(ToAgent::Welcome(Welcome { heartbeat_ms: 20, ..Welcome::default() })).await;
    }

    pub(super) async fn send(&self, kind: ToAgent) {
        self.peer.to.send(Ok(ManagerMessage { kind: Some(kind) })).await.unwrap();
    }

    /// Sends a tunnel request to the agent. Returns the tunnel that the agent opens.
    pub(super) async fn call(&self, world: &TestNode, kind: tunnel_request::Kind) -> Tunnel {
        let (caller, answer) = oneshot::channel();
        *world.caller.lock() = Some(caller);
        let request = Some(TunnelRequest { kind: Some(kind) });
        self.send(ToAgent::Line(LineCall { request, ..LineCall::default() })).await;
        world.env.clock.timeout(LONG, answer).await.expect("the agent does not answer").unwrap()
    }

    /// Waits until the agent has ended the session.
    pub(super) async fn left(mut self, env: &Env) {
        let rest = async { while self.peer.from.recv().await.is_some() {} };
        env.clock.timeout(LONG, rest).await.expect("the agent does not leave");
    }

    fn note(&mut self, report: swarm_wire::node::TaskReport) {
        let task = TaskId::from_slice(&report.task).unwrap();
        let status = TaskStatus::try_from(report.status.unwrap()).unwrap();
        self.statuses.entry(task).or_default().push(status);
    }

    /// Sends a set of assignments: the first one of a session complete, later ones as differences.
    pub(super) async fn assign(&mut self, set: AssignmentSet) {
        let first = self.sent.position == Position::default();
        let diff = if first { set.complete() } else { self.sent.diff(&set) };
        self.send(ToAgent::Assignments((&diff).into())).await;
        self.sent = set;
    }

    /// Receives until the agent reports which roots it trusts.
    pub(super) async fn until_trusted(&mut self, env: &Env) -> bytes::Bytes {
        loop {
            let message = env.clock.timeout(LONG, self.peer.from.recv()).await;
            let message = message.expect("the agent says nothing of its roots");
            if let Some(FromAgent::Report(report)) = message.unwrap().kind {
                self.reports += 1;
                self.send(ToAgent::Ack(ReportAck {
                    reports: self.reports,
                    format: swarm_domain::Format::NEWEST.0,
                }))
                .await;
                if !report.trust.is_empty() {
                    return report.trust;
                }
            }
        }
    }

    /// Receives until the agent reports that its node leaves. Returns whether its tasks have ended.
    pub(super) async fn until_leaving(&mut self, env: &Env) -> bool {
        loop {
            let message = env.clock.timeout(LONG, self.peer.from.recv()).await;
            match message.expect("the agent says nothing").expect("no last word").kind {
                Some(FromAgent::Leaving(leaving)) => return leaving.ended,
                Some(FromAgent::Report(_)) => {
                    self.reports += 1;
                    self.send(ToAgent::Ack(ReportAck {
                        reports: self.reports,
                        format: swarm_domain::Format::NEWEST.0,
                    }))
                    .await;
                }
                _ => {}
            }
        }
    }

    pub(super) async fn until(&mut self, env: &Env, task: TaskId, state: TaskState) -> TaskStatus {
        // Heartbeats arrive all the time, so the limit is for the whole wait, not for one message.
        let begun = env.clock.instant();
        loop {
            if let Some(status) = self.statuses.get(&task).and_then(|all| all.last())
                && status.state == state
            {
                return status.clone();
            }
            let known = format!("{:?}", self.statuses.get(&task));
            assert!(env.clock.instant().since(begun) < LONG, "waiting for {state}: {known}");
            self.receive(env).await;
        }
    }

    pub(super) async fn receive(&mut self, env: &Env) {
        let message = env.clock.timeout(LONG, self.peer.from.recv()).await;
        match message.expect("the agent is silent").expect("the agent closed the session").kind {
            Some(FromAgent::Report(report)) => {
                report.tasks.into_iter().for_each(|report| self.note(report));
                self.reports += 1;
                self.send(ToAgent::Ack(ReportAck {
                    reports: self.reports,
                    format: swarm_domain::Format::NEWEST.0,
                }))
                .await;
            }
            Some(FromAgent::Heartbeat(beat)) => {
                if self.confirms && beat.sent_ms > 0 {
                    self.send(ToAgent::Heard(Heard { sent_ms: beat.sent_ms })).await;
                }
            }
            other => panic!("unexpected {other:?}"),
        }
    }
}

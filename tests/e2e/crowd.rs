//! A crowd of simulated nodes: they speak the agents' protocol over real connections but have no
//! engine, and report invented states. So one machine holds thousands of nodes; the managers are real
//! and notice no difference.

mod assignments;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use swarm_domain::cluster::timing::Timing;
use swarm_domain::container::resources::Resources;
use swarm_domain::node::usage::{NodeUsage, Usage};
use swarm_domain::node::{Availability, Description, EngineDescription, Platform};
use swarm_domain::{Format, TaskId, TaskState, TaskStatus};
use swarm_env::{AsyncTaskScope, Env};
use swarm_identity::TlsIdentityHandle;
use swarm_transport::{
    AgentSessionStreams, EchoTimer, EnrollRequest, EnrollmentResult, GrpcManagerLink,
    ManagerChannelPool, ManagerLink, enroll,
};
use swarm_wire::assignment::shards::KnownShards;
use swarm_wire::node::agent_message::Kind as ToManager;
use swarm_wire::node::manager_message::Kind as FromManager;
use swarm_wire::node::{AgentMessage, Heartbeat, Hello, Report, TaskReport, UsageReport};
use swarm_wire::types;

use self::assignments::Witness;

/// The pause before a node tries the next manager.
const RECONNECT_DELAY: Duration = Duration::from_millis(250);
/// The engine label of the nodes 2 to 4, which the storm makes the ingress nodes.
pub(crate) const INGRESS_LABEL: &str = "ingress";

/// The number of nodes that enrol at the same time.
const ENROLLMENT_CONCURRENCY: usize = 8;

/// The counters and switches that all nodes of the crowd share.
#[derive(Debug, Default)]
pub(crate) struct Crowd {
    /// The number of nodes that have a session.
    pub(crate) connected: AtomicUsize,
    /// The number of sessions that a manager ended, or that broke.
    pub(crate) lost: AtomicUsize,
    /// The number of tasks that nodes report as running.
    pub(crate) running: AtomicUsize,
    /// The number of task statuses that managers have committed.
    pub(crate) committed: AtomicU64,
    /// The number of tasks that were shut down on nodes that never failed.
    pub(crate) stopped: AtomicUsize,
    /// The seconds between two reports of every task; 0: nodes report only changes.
    pub(crate) storm: AtomicU32,
    /// Whether every tenth node is without power.
    pub(crate) is_tenth_off: AtomicBool,
    pub(crate) witness: Witness,
    /// Whether all nodes must end.
    pub(crate) over: AtomicBool,
}

/// One node of the crowd.
struct SimulatedNode {
    env: Env,
    crowd: Arc<Crowd>,
    number: u16,
    position: Option<types::Position>,
    /// The digests of the shards that the node had when its last session ended.
    digests: Bytes,
    known_shards: KnownShards,
    slices: Vec<u8>,
    heartbeat_interval: Duration,
    has_failed: bool,
    /// The tasks that the node runs.
    running: BTreeSet<TaskId>,
    /// The statuses that wait until the previous report is acknowledged.
    waiting: BTreeMap<TaskId, TaskStatus>,
    /// The statuses in the report that is not acknowledged yet.
    unconfirmed: BTreeMap<TaskId, TaskStatus>,
    reports: u64,
}

/// Enrols nodes and keeps them connected until the crowd ends. Blocks; must run inside a host's
/// network.
pub(crate) fn gather(
    crowd: &Arc<Crowd>,
    token: &str,
    managers: &[SocketAddr],
    nodes: std::ops::Range<u16>,
) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let (env, scope) = (Env::system(), AsyncTaskScope::root("crowd"));
        let door = Arc::new(tokio::sync::Semaphore::new(ENROLLMENT_CONCURRENCY));
        let mut members = tokio::task::JoinSet::new();
        for number in nodes {
            let mut managers = managers.to_vec();
            let first = usize::from(number) % managers.len();
            managers.rotate_left(first);
            let member = SimulatedNode {
                env: env.clone(),
                crowd: Arc::clone(crowd),
                number,
                position: None,
                digests: Bytes::new(),
                known_shards: KnownShards::default(),
                slices: Vec::new(),
                heartbeat_interval: Timing::DEFAULT.agent_heartbeat,
                has_failed: false,
                running: BTreeSet::new(),
                waiting: BTreeMap::new(),
                unconfirmed: BTreeMap::new(),
                reports: 0,
            };
            let wish = EnrollRequest {
                token: token.to_owned(),
                managers,
                availability: Availability::Active,
            };
            let (door, scope) = (Arc::clone(&door), scope.clone());
            members.spawn(async move {
                let entering = door.acquire().await.unwrap();
                let enrolled = enroll(&member.env, &wish).await.unwrap();
                drop(entering);
                member.live(&enrolled, &wish.managers, scope).await;
            });
        }
        while members.join_next().await.is_some() {}
        scope.shutdown(Duration::from_secs(1)).await;
    });
}

impl SimulatedNode {
    async fn live(
        mut self,
        enrolled: &EnrollmentResult,
        managers: &[SocketAddr],
        scope: AsyncTaskScope,
    ) {
        let identity = enrolled.credentials.identity(&self.env.clock).unwrap();
        let channels = ManagerChannelPool::new(
            TlsIdentityHandle::new(identity),
            self.env.clone(),
            scope.clone(),
        );
        let link = GrpcManagerLink::new(channels, self.env.clone(), scope);
        for manager in managers.iter().cycle() {
            if self.crowd.over.load(Ordering::Relaxed) {
                return;
            }
            if let Ok(mut session) = link.open(*manager).await {
                self.crowd.connected.fetch_add(1, Ordering::Relaxed);
                self.run_session(&mut session).await;
                self.crowd.connected.fetch_sub(1, Ordering::Relaxed);
                self.digests = self.crowd.witness.digests();
                // A host without power closes no connection.
                while self.is_off() {
                    self.has_failed = true;
                    self.env.clock.sleep(RECONNECT_DELAY).await;
                }
            }
            if !self.crowd.over.load(Ordering::Relaxed) {
                self.crowd.lost.fetch_add(1, Ordering::Relaxed);
                self.env.clock.sleep(self.env.entropy.jitter(RECONNECT_DELAY)).await;
            }
        }
    }

    const fn is_witness(&self) -> bool {
        self.number == 1
    }

    fn is_off(&self) -> bool {
        self.number.is_multiple_of(10)
            && self.crowd.is_tenth_off.load(Ordering::Relaxed)
            && !self.crowd.over.load(Ordering::Relaxed)
    }

    /// Runs one session until its end.
    async fn run_session(&mut self, link: &mut AgentSessionStreams) -> Option<()> {
        (self.reports, self.slices) = (0, Vec::new());
        for (task, status) in std::mem::take(&mut self.unconfirmed) {
            self.waiting.entry(task).or_insert(status);
        }
        if self.is_witness() {
            self.known_shards = KnownShards::of(&self.crowd.witness.assignments.lock().unwrap());
        }
        self.send(link, ToManager::Hello(self.hello())).await?;
        let (mut due, mut reported) = (self.env.clock.instant(), self.env.clock.instant());
        let mut echo = None::<EchoTimer>;
        while !self.crowd.over.load(Ordering::Relaxed) && !self.is_off() {
            let now = self.env.clock.instant();
            tokio::select! {
                () = self.env.clock.sleep(due.since(now)) => {
                    let now = self.env.clock.instant();
                    due = now.after(self.heartbeat_interval);
                    if echo.and_then(|it| it.deadline()).is_some_and(|at| at < now) && link.incoming.is_empty() {
                        return None;
                    }
                    let echo = echo.as_mut().is_some_and(|it| it.request(now, self.heartbeat_interval, 1));
                    let applied = self.position;
                    let beat = Heartbeat { applied, echo, ..Heartbeat::default() };
                    self.send(link, ToManager::Heartbeat(beat)).await?;
                    let every = self.crowd.storm.load(Ordering::Relaxed);
                    if every > 0 && now.since(reported).as_secs() >= every.into() {
                        reported = now;
                        let running = self.running.clone().into_iter();
                        running.for_each(|task| self.note(task, TaskState::Running));
                    }
                }
                message = link.incoming.recv() => {
                    echo = Some(EchoTimer::new(self.env.clock.instant()));
                    if let Some(reply) = self.handle_message(message?.ok()?.kind?) {
                        self.send(link, reply).await?;
                    }
                }
            }
            if self.unconfirmed.is_empty() && !self.waiting.is_empty() {
                self.unconfirmed = std::mem::take(&mut self.waiting);
                self.reports += 1;
                let tasks = self.unconfirmed.iter().map(|(task, it)| report(*task, it)).collect();
                self.send(link, ToManager::Report(Report { tasks, ..Report::default() })).await?;
            }
        }
        Some(())
    }

    async fn send(&self, link: &AgentSessionStreams, kind: ToManager) -> Option<()> {
        link.outgoing.send(AgentMessage { kind: Some(kind) }).await.ok()
    }

    /// The usage of the node and its tasks.
    fn usage(&self, id: u64) -> ToManager {
        let host = Usage { nano_cpus: 250_000_000, memory: 64 << 20, ..Usage::default() };
        let tasks = self.running.iter().map(|task| (*task, host)).collect();
        let at = self.env.clock.now();
        let reading = NodeUsage { at, host, tasks, ..NodeUsage::default() };
        ToManager::Usage(UsageReport { id, reading: Some((&reading).into()), end: true })
    }

    fn hello(&self) -> Hello {
        let description = Description {
            hostname: format!("crowd-{}", self.number),
            platform: Platform { architecture: "x86_64".to_owned(), os: "linux".to_owned() },
            resources: Resources {
                nano_cpus: 64_000_000_000,
                memory_bytes: 1 << 38,
                ..Resources::default()
            },
            engine: EngineDescription {
                engine_version: "20.10.24".to_owned(),
                labels: [(INGRESS_LABEL.to_owned(), (2..=4).contains(&self.number).to_string())]
                    .into(),
                ..EngineDescription::default()
            },
            agent_format: Some(Format::NEWEST.0),
            agent_version: env!("CARGO_PKG_VERSION").to_owned(),
            ..Description::default()
        };
        let [high, low] = self.number.to_be_bytes();
        Hello {
            description_json: serde_json::to_vec(&description).unwrap().into(),
            addr: Bytes::copy_from_slice(&[10, 98, high, low]),
            position: self.position,
            format: Format::NEWEST.0,
            shared: true,
            slices: true,
            shards: if self.is_witness() {
                self.known_shards.digests()
            } else {
                self.digests.clone()
            },
            ..Hello::default()
        }
    }

    /// Handles a message, and returns the reply to it.
    fn handle_message(&mut self, message: FromManager) -> Option<ToManager> {
        match message {
            FromManager::Welcome(welcome) => {
                self.heartbeat_interval = Duration::from_millis(welcome.heartbeat_ms.into());
            }
            FromManager::Usage(ask) => return Some(self.usage(ask.id)),
            FromManager::Assignments(diff) => self.assign(diff),
            FromManager::Slice(slice) => {
                self.slices.extend_from_slice(&slice.data);
                let bytes = Bytes::from(slice.last.then(|| std::mem::take(&mut self.slices))?);
                self.assign(match self.is_witness() {
                    true => prost::Message::decode(bytes).unwrap(),
                    false => assignments::decode_tasks(bytes),
                });
                return self.position.map(ToManager::Received);
            }
            // Managers count the hello message as the first report. Only one report is pending at a
            // time, and this acknowledges it.
            FromManager::Ack(ack) if ack.reports > self.reports => {
                let count = std::mem::take(&mut self.unconfirmed).len();
                self.crowd.committed.fetch_add(count as u64, Ordering::Relaxed);
            }
            _ => {}
        }
        None
    }

    fn assign(&mut self, diff: types::AssignmentDiff) {
        self.position = diff.to;
        for item in &diff.put {
            if let Some(types::item::Kind::Task(task)) = &item.kind {
                self.follow(task);
            }
        }
        if self.is_witness() {
            self.crowd.witness.apply(diff, std::mem::take(&mut self.known_shards));
        }
    }

    /// Reports the desired state of a task at once as reached.
    fn follow(&mut self, task: &types::Task) {
        let id = TaskId::from_slice(&task.id).unwrap();
        let desired = TaskState::from_number(task.desired).unwrap();
        if desired == TaskState::Running && self.running.insert(id) {
            self.crowd.running.fetch_add(1, Ordering::Relaxed);
            self.note(id, TaskState::Running);
        } else if desired > TaskState::Running && self.running.remove(&id) {
            self.crowd.running.fetch_sub(1, Ordering::Relaxed);
            // The replacement of a task that has come back is removed instead.
            let is_replaced = !self.has_failed && desired == TaskState::Shutdown;
            self.crowd.stopped.fetch_add(usize::from(is_replaced), Ordering::Relaxed);
            self.note(id, TaskState::Shutdown);
        }
    }

    fn note(&mut self, task: TaskId, state: TaskState) {
        let at = self.env.clock.now();
        let status = TaskStatus { state, at, message: "crowd".to_owned(), ..TaskStatus::default() };
        self.waiting.insert(task, status);
    }
}

fn report(task: TaskId, status: &TaskStatus) -> TaskReport {
    TaskReport { task: Bytes::copy_from_slice(&task.to_bytes()), status: Some(status.into()) }
}

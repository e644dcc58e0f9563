//! A crowd of simulated nodes: they speak the agents' protocol over real connections but have no
//! engine, and report invented states. So one machine holds thousands of nodes; the managers are real
//! and notice no difference.

mod assignments;
mod connection;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use swarm_agent::reconnect::{Reconnector, SessionClient as _, SessionFailure};
use swarm_domain::container::resources::Resources;
use swarm_domain::node::usage::{NodeUsage, Usage, UsageQuery};
use swarm_domain::node::{Availability, Description, EngineDescription, Platform};
use swarm_domain::{Format, NetworkId, TaskId, TaskState, TaskStatus};
use swarm_env::{AsyncTaskScope, Env};
use swarm_transport::{AgentSessionStreams, EchoTimer, EnrollRequest, enroll};
use swarm_wire::assignment::shards::KnownShards;
use swarm_wire::node::agent_message::Kind as ToManager;
use swarm_wire::node::manager_message::Kind as FromManager;
use swarm_wire::node::{
    AgentMessage, Heartbeat, Hello, Report, TaskReport, UsageReport, UsageRequest,
};
use swarm_wire::types;

use self::assignments::Witness;
use self::connection::{Connector, Session};

/// How often a node without power checks whether it is back.
const POWER_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The engine label of the nodes 1 to 3, which the storm makes the ingress nodes.
pub(crate) const INGRESS_LABEL: &str = "ingress";

/// The number of nodes that enrol at the same time.
const ENROLLMENT_CONCURRENCY: usize = 8;

/// The counters and switches that all nodes of the crowd share.
#[derive(Debug, Default)]
pub(crate) struct Crowd {
    /// The number of nodes that have a session, and have received their assignments in it.
    pub(crate) connected: AtomicUsize,
    /// The manager and the reason of each session that has ended, unless the node lost its power.
    pub(crate) lost: Mutex<Vec<(SocketAddr, String)>>,
    /// The number of attempts to open a session.
    pub(crate) attempts: AtomicUsize,
    /// The number of tasks that were assigned to nodes that never failed, and removed again.
    pub(crate) removed: AtomicUsize,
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
    /// The networks of the node's tasks.
    networks: BTreeSet<NetworkId>,
    /// Whether the current session has delivered assignments.
    is_synchronized: bool,
    known_shards: KnownShards,
    slices: Vec<u8>,
    has_failed: bool,
    /// The tasks that the node runs.
    running: BTreeSet<TaskId>,
    /// The latest status of each task that the node was ever assigned.
    statuses: BTreeMap<TaskId, TaskStatus>,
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
                networks: BTreeSet::new(),
                is_synchronized: false,
                known_shards: KnownShards::default(),
                slices: Vec::new(),
                statuses: BTreeMap::new(),
                has_failed: false,
                running: BTreeSet::new(),
                waiting: BTreeMap::new(),
                unconfirmed: BTreeMap::new(),
                reports: 0,
            };
            let wish = EnrollRequest {
                token: token.to_owned(),
                managers,
                inbound: swarm_transport::InboundReachability::Declared,
                availability: Availability::Active,
            };
            let (door, scope) = (Arc::clone(&door), scope.clone());
            members.spawn(async move {
                let entering = door.acquire().await.unwrap();
                let enrolled = enroll(&member.env, &wish).await.unwrap();
                drop(entering);
                let connector = Connector::new(&member, &enrolled, wish.managers, scope);
                member.live(&connector).await;
            });
        }
        while members.join_next().await.is_some() {}
        scope.shutdown(Duration::from_secs(1)).await;
    });
}

impl SimulatedNode {
    async fn live(mut self, connector: &Connector) {
        let env = self.env.clone();
        let mut reconnector = Reconnector::new(connector, &env);
        while !self.crowd.over.load(Ordering::Relaxed) {
            let Ok(Session { manager, mut link }) = reconnector.connect().await else { continue };
            let ended = self.run_session(connector, &mut link).await;
            let was_synchronized = std::mem::take(&mut self.is_synchronized);
            self.crowd.connected.fetch_sub(was_synchronized.into(), Ordering::Relaxed);
            if self.is_witness() {
                self.known_shards =
                    KnownShards::of(&self.crowd.witness.assignments.lock().unwrap());
            }
            connector.set_hello(self.hello());
            // A host without power closes no connection.
            while self.is_off() {
                self.has_failed = true;
                env.clock.sleep(POWER_POLL_INTERVAL).await;
            }
            if let Err((failure, reason)) = ended {
                self.crowd.lost.lock().unwrap().push((manager, reason));
                reconnector.session_ended(manager, failure);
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

    /// Runs one session until it fails, the node loses its power, or the crowd ends.
    async fn run_session(
        &mut self,
        connector: &Connector,
        link: &mut AgentSessionStreams,
    ) -> Result<(), (SessionFailure, String)> {
        (self.reports, self.slices) = (0, Vec::new());
        // The Hello message had all statuses.
        self.unconfirmed.append(&mut self.waiting);
        let (mut due, mut reported) = (self.env.clock.instant(), self.env.clock.instant());
        let mut echo = EchoTimer::new(due);
        while !self.crowd.over.load(Ordering::Relaxed) && !self.is_off() {
            let now = self.env.clock.instant();
            tokio::select! {
                () = self.env.clock.sleep(due.since(now)) => {
                    let now = self.env.clock.instant();
                    let interval = connector.heartbeat_interval();
                    due = now.after(interval);
                    if echo.deadline().is_some_and(|at| at < now) && link.incoming.is_empty() {
                        return Err((SessionFailure::Slow, "no echo".to_owned()));
                    }
                    let echo = echo.request(now, interval, connector.slow_sessions().multiplier(now));
                    let applied = self.position;
                    let beat = Heartbeat { applied, echo, ..Heartbeat::default() };
                    self.send(link, ToManager::Heartbeat(beat)).await;
                    let every = self.crowd.storm.load(Ordering::Relaxed);
                    if every > 0 && now.since(reported).as_secs() >= every.into() {
                        reported = now;
                        let running = self.running.clone().into_iter();
                        running.for_each(|task| self.note(task, TaskState::Running));
                    }
                }
                message = link.incoming.recv() => {
                    echo = EchoTimer::new(self.env.clock.instant());
                    let message = connector.read(message).map_err(|it| (SessionFailure::Closed, it))?;
                    if let Some(reply) = self.handle_message(message) {
                        self.send(link, reply).await;
                    }
                }
            }
            if self.unconfirmed.is_empty() && !self.waiting.is_empty() {
                self.unconfirmed = std::mem::take(&mut self.waiting);
                self.reports += 1;
                let tasks = self.unconfirmed.iter().map(|(task, it)| report(*task, it)).collect();
                self.send(link, ToManager::Report(Report { tasks, ..Report::default() })).await;
            }
        }
        Ok(())
    }

    /// Sends a message. If that fails, the incoming messages have the reason.
    async fn send(&self, link: &AgentSessionStreams, kind: ToManager) {
        link.outgoing.send(AgentMessage { kind: Some(kind) }).await.ok();
    }

    /// The usage of the node and its tasks.
    fn usage(&self, UsageRequest { id, query }: UsageRequest) -> ToManager {
        let host = Usage { nano_cpus: 250_000_000, memory: 64 << 20, ..Usage::default() };
        let tasks = self.running.iter().map(|task| (*task, host)).collect();
        let at = self.env.clock.now();
        let mut reading = NodeUsage { at, host, tasks, ..NodeUsage::default() };
        UsageQuery::try_from(query.unwrap()).unwrap().select(&mut reading);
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
                labels: [(INGRESS_LABEL.to_owned(), (1..=3).contains(&self.number).to_string())]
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
            instance: u64::from(self.number) + 1,
            reports: self.statuses.iter().map(|(task, it)| report(*task, it)).collect(),
            shards: if self.is_witness() {
                self.known_shards.digests()
            } else {
                self.crowd.witness.digests(&self.networks)
            },
            ..Hello::default()
        }
    }

    /// Handles a message, and returns the reply to it.
    fn handle_message(&mut self, message: FromManager) -> Option<ToManager> {
        match message {
            FromManager::Usage(ask) => return Some(self.usage(ask)),
            FromManager::Assignments(diff) => self.assign(diff),
            FromManager::Slice(slice) => {
                if self.is_witness() || assignments::own_length(&self.slices).is_none() {
                    self.slices.extend_from_slice(&slice.data);
                }
                let bytes = Bytes::from(slice.last.then(|| std::mem::take(&mut self.slices))?);
                self.assign(match self.is_witness() {
                    true => prost::Message::decode(bytes).unwrap(),
                    false => assignments::decode_tasks(&bytes),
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
        let is_first = !std::mem::replace(&mut self.is_synchronized, true);
        self.crowd.connected.fetch_add(is_first.into(), Ordering::Relaxed);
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
        self.networks
            .extend(task.addresses.iter().filter_map(|it| NetworkId::from_slice(&it.network)));
        let state = self.statuses.get(&id).map(|it| it.state);
        if desired == TaskState::Running && self.running.insert(id) {
            self.crowd.running.fetch_add(1, Ordering::Relaxed);
            self.note(id, TaskState::Running);
        } else if desired > TaskState::Running && state != Some(TaskState::Shutdown) {
            self.crowd.running.fetch_sub(self.running.remove(&id).into(), Ordering::Relaxed);
            let Crowd { stopped, removed, .. } = &*self.crowd;
            let counter = if desired == TaskState::Shutdown { stopped } else { removed };
            counter.fetch_add((!self.has_failed).into(), Ordering::Relaxed);
            self.note(id, TaskState::Shutdown);
        }
    }

    fn note(&mut self, task: TaskId, state: TaskState) {
        let at = self.env.clock.now();
        let status = TaskStatus { state, at, message: "crowd".to_owned(), ..TaskStatus::default() };
        self.statuses.insert(task, status.clone());
        self.waiting.insert(task, status);
    }
}

fn report(task: TaskId, status: &TaskStatus) -> TaskReport {
    TaskReport { task: Bytes::copy_from_slice(&task.to_bytes()), status: Some(status.into()) }
}

//! A crowd of simulated nodes: they speak the agents' protocol over real connections but have no
//! engine, and report invented states. So one machine holds a thousand nodes; the managers are real
//! and notice no difference.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use swarm_domain::container::resources::Resources;
use swarm_domain::node::usage::{NodeUsage, Usage};
use swarm_domain::node::{Availability, Description, EngineDescription, Platform};
use swarm_domain::{Format, TaskId, TaskState, TaskStatus};
use swarm_env::{AsyncTaskScope, Env};
use swarm_identity::TlsIdentityHandle;
use swarm_transport::{
    AgentSessionStreams, EnrollRequest, EnrollmentResult, GrpcManagerLink, ManagerChannelPool,
    ManagerLink, enroll,
};
use swarm_wire::node::agent_message::Kind as ToManager;
use swarm_wire::node::manager_message::Kind as FromManager;
use swarm_wire::node::{AgentMessage, Heartbeat, Hello, Report, TaskReport, UsageReport};
use swarm_wire::types;

/// The interval between two heartbeats of a node, as managers request it.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(250);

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
    /// The number of heartbeats between two reports of every task; 0: nodes report only changes.
    pub(crate) storm: AtomicU32,
    /// Whether all nodes must end.
    pub(crate) over: AtomicBool,
}

/// One node of the crowd.
struct SimulatedNode {
    env: Env,
    crowd: Arc<Crowd>,
    addr: IpAddr,
    position: Option<types::Position>,
    /// The tasks that the node runs.
    running: BTreeSet<TaskId>,
    /// The statuses that wait until the previous report is acknowledged.
    waiting: BTreeMap<TaskId, TaskStatus>,
    /// The number of statuses in the report that is not acknowledged yet.
    sent: u64,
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
            let [high, low] = number.to_be_bytes();
            let member = SimulatedNode {
                env: env.clone(),
                crowd: Arc::clone(crowd),
                addr: Ipv4Addr::new(10, 98, high, low).into(),
                position: None,
                running: BTreeSet::new(),
                waiting: BTreeMap::new(),
                sent: 0,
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
            if let Ok(session) = link.open(*manager).await {
                self.crowd.connected.fetch_add(1, Ordering::Relaxed);
                self.run_session(session).await;
                self.crowd.connected.fetch_sub(1, Ordering::Relaxed);
            }
            if !self.crowd.over.load(Ordering::Relaxed) {
                self.crowd.lost.fetch_add(1, Ordering::Relaxed);
                self.env.clock.sleep(HEARTBEAT_INTERVAL).await;
            }
        }
    }

    /// Runs one session until its end.
    async fn run_session(&mut self, mut link: AgentSessionStreams) -> Option<()> {
        (self.sent, self.reports) = (0, 0);
        self.send(&link, ToManager::Hello(self.hello())).await?;
        let (mut beats, mut due) = (0_u32, self.env.clock.instant());
        while !self.crowd.over.load(Ordering::Relaxed) {
            let now = self.env.clock.instant();
            tokio::select! {
                () = self.env.clock.sleep(due.since(now)) => {
                    (beats, due) = (beats + 1, now.after(HEARTBEAT_INTERVAL));
                    let applied = self.position;
                    let beat = Heartbeat { applied, ..Heartbeat::default() };
                    self.send(&link, ToManager::Heartbeat(beat)).await?;
                    let every = self.crowd.storm.load(Ordering::Relaxed);
                    if every > 0 && beats.is_multiple_of(every) {
                        let running = self.running.clone().into_iter();
                        running.for_each(|task| self.note(task, TaskState::Running));
                    }
                }
                message = link.incoming.recv() => match message?.ok()?.kind? {
                    FromManager::Usage(ask) => self.send(&link, self.usage(ask.id)).await?,
                    message => self.handle_message(message),
                },
            }
            if self.sent == 0 && !self.waiting.is_empty() {
                let news = std::mem::take(&mut self.waiting);
                self.sent = u64::try_from(news.len()).unwrap();
                self.reports += 1;
                let tasks = news.iter().map(|(task, status)| report(*task, status)).collect();
                self.send(&link, ToManager::Report(Report { tasks, ..Report::default() })).await?;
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
            hostname: format!("crowd-{}", self.addr),
            platform: Platform { architecture: "x86_64".to_owned(), os: "linux".to_owned() },
            resources: Resources {
                nano_cpus: 64_000_000_000,
                memory_bytes: 1 << 38,
                ..Resources::default()
            },
            engine: EngineDescription {
                engine_version: "20.10.24".to_owned(),
                ..EngineDescription::default()
            },
            agent_version: env!("CARGO_PKG_VERSION").to_owned(),
            ..Description::default()
        };
        let IpAddr::V4(addr) = self.addr else { unreachable!("the crowd has IPv4 addresses") };
        Hello {
            description_json: serde_json::to_vec(&description).unwrap().into(),
            addr: Bytes::copy_from_slice(&addr.octets()),
            position: self.position,
            format: Format::NEWEST.0,
            shared: true,
            ..Hello::default()
        }
    }

    fn handle_message(&mut self, message: FromManager) {
        match message {
            FromManager::Assignments(diff) => {
                self.position = diff.to;
                for item in diff.put {
                    if let Some(types::item::Kind::Task(task)) = item.kind {
                        self.follow(&task);
                    }
                }
            }
            // Managers count the hello message as the first report. Only one report is pending at a
            // time, and this acknowledges it.
            FromManager::Ack(ack) if ack.reports > self.reports => {
                self.crowd.committed.fetch_add(self.sent, Ordering::Relaxed);
                self.sent = 0;
            }
            _ => {}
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

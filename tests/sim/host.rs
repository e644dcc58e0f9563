//! A simulated machine: a disk, a clock that can be set, and a process, which is a tokio executor
//! of its own on simulated time. Dropping the executor kills the process.

use std::future::Future;
use std::pin::Pin;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use swarm_domain::cluster::timing::Timing;
use swarm_domain::{NodeId, RaftId, Timestamp};
use swarm_env::{AsyncTaskScope, Clock, Env, HostInfo, InjectedFaults, Instant};
use swarm_raft::{CompactionPolicy, Error, RaftMemberHandle, RaftSettings};
use tokio::runtime::{Builder, RngSeed, Runtime};

use crate::device::{Death, SimDevice};
use crate::net::{self, Host, HostState, Message, Net};
use crate::oracle::Oracle;
use crate::rng::{Rng, SeededEntropy};

/// The start of simulated time: 2026-01-01.
pub(crate) const EPOCH: u64 = 1_767_225_600_000_000_000;

/// The limits of a member's log, low enough that a run of a minute makes and sends snapshots.
const COMPACTION: CompactionPolicy = CompactionPolicy { entries: 60, kept: 20, bytes: 200 << 10 };

/// The number of clock reads without any progress of time that proves an endless loop: simulated
/// time goes on only when all tasks wait.
const LIVELOCK_THRESHOLD: u64 = 500_000;

#[derive(Debug)]
pub(crate) struct SimClock {
    /// The simulated time at which the process started.
    started_at: Duration,
    started: tokio::time::Instant,
    skew_millis: Arc<AtomicI64>,
    /// The time of the last clock read in nanoseconds, and the number of reads since that returned
    /// the same.
    last: AtomicU64,
    looks: AtomicU64,
}

impl SimClock {
    pub(crate) fn new(
        started_at: Duration,
        started: tokio::time::Instant,
        skew_millis: &Arc<AtomicI64>,
    ) -> Self {
        let skew_millis = Arc::clone(skew_millis);
        Self { started_at, started, skew_millis, last: AtomicU64::new(0), looks: AtomicU64::new(0) }
    }
}

impl Clock for SimClock {
    fn now(&self) -> Timestamp {
        let passed = self.started_at + self.started.elapsed();
        let true_time = EPOCH.saturating_add(u64::try_from(passed.as_nanos()).unwrap_or(u64::MAX));
        let skew = self.skew_millis.load(Ordering::Relaxed).saturating_mul(1_000_000);
        Timestamp(true_time.saturating_add_signed(skew))
    }

    fn instant(&self) -> Instant {
        let now = self.started_at + self.started.elapsed();
        let nanos = u64::try_from(now.as_nanos()).unwrap_or(u64::MAX);
        if self.last.swap(nanos, Ordering::Relaxed) != nanos {
            self.looks.store(0, Ordering::Relaxed);
        }
        let looks = self.looks.fetch_add(1, Ordering::Relaxed);
        assert!(
            looks != LIVELOCK_THRESHOLD,
            "somebody runs in circles: time stands still at {now:?}"
        );
        Instant(now)
    }

    fn sleep(&self, duration: Duration) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        Box::pin(tokio::time::sleep(duration))
    }
}

/// The hardware of a simulated machine, independent of the computer that runs the simulation.
#[derive(Debug)]
pub(crate) struct SimMachine {
    pub(crate) host: Host,
    /// The clock of `/proc/uptime`, which only agents read.
    pub(crate) uptime: Option<Arc<dyn Clock>>,
}

impl HostInfo for SimMachine {
    /// The same number as in the engine's model, so that a node has equal resources while its engine is unresponsive.
    fn cores(&self) -> usize {
        4
    }

    fn hostname(&self) -> Option<String> {
        Some(format!("host-{}", self.host))
    }

    fn kernel_file(&self, path: &str) -> Option<String> {
        let clock = self.uptime.as_ref().filter(|_| path == "/proc/uptime")?;
        Some(clock.instant().0.as_secs_f64().to_string())
    }

    fn memory_bytes(&self) -> Option<i64> {
        Some(8 << 30)
    }
}

/// The ids with which a member starts.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Membership {
    pub(crate) raft_id: RaftId,
    pub(crate) node: NodeId,
}

/// The result of a start, which the process fills in.
type Started = Arc<Mutex<Option<Result<RaftMemberHandle, Error>>>>;

struct Process {
    executor: Runtime,
    scope: AsyncTaskScope,
    env: Env,
    /// The executor's time and the simulation's time at the start of the process.
    epoch: (tokio::time::Instant, Duration),
    outcome: Started,
    /// The member, once it has started.
    handle: Option<RaftMemberHandle>,
}

/// A machine of the simulated group.
pub(crate) struct Server {
    pub(crate) host: Host,
    pub(crate) device: SimDevice,
    pub(crate) membership: Option<Membership>,
    /// The flipped bits, if any, and the least index at which the log ended before.
    pub(crate) flipped: Option<(String, u64)>,
    pub(crate) is_quarantined: bool,
    pub(crate) paused_until: Duration,
    skew_millis: Arc<AtomicI64>,
    process: Option<Process>,
    rng: Rng,
    net: Net,
    faults: InjectedFaults,
    pub(crate) starts: u64,
}

/// An event in a process to which the simulation must react.
pub(crate) enum ProcessEvent {
    Started(RaftMemberHandle),
    Refused(Error),
    Died(Death),
}

impl Server {
    pub(crate) fn new(host: Host, mut rng: Rng, net: Net, faults: InjectedFaults) -> Self {
        let device = SimDevice::new(rng.fork(1));
        Self {
            host,
            device,
            membership: None,
            flipped: None,
            is_quarantined: false,
            paused_until: Duration::ZERO,
            skew_millis: Arc::default(),
            process: None,
            rng,
            net,
            faults,
            starts: 0,
        }
    }

    pub(crate) const fn is_running(&self) -> bool {
        self.process.is_some()
    }

    pub(crate) fn handle(&self) -> Option<&RaftMemberHandle> {
        self.process.as_ref().and_then(|process| process.handle.as_ref())
    }

    pub(crate) fn set_clock(&self, by_millis: i64) {
        self.skew_millis.store(by_millis, Ordering::Relaxed);
    }

    pub(crate) fn settings(&self, membership: Membership) -> RaftSettings {
        RaftSettings {
            dir: "/m".into(),
            raft_id: membership.raft_id,
            node: membership.node,
            addr: net::addr(self.host),
            timing: Timing::DEFAULT,
            key: [7; 32],
            compaction: COMPACTION,
        }
    }

    /// Starts a process, which then starts the member.
    pub(crate) fn start(&mut self, now: Duration) {
        let Some(membership) = self.membership else { return };
        self.starts += 1;
        let seed = self.rng.next().to_le_bytes();
        let executor = Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .rng_seed(RngSeed::from_bytes(&seed))
            .build()
            .unwrap();
        let started = executor.block_on(async { tokio::time::Instant::now() });
        let env = Env {
            clock: Arc::new(SimClock::new(now, started, &self.skew_millis)),
            entropy: Arc::new(SeededEntropy::new(self.rng.fork(2))),
            device: Arc::new(self.device.clone()),
            machine: Arc::new(SimMachine { host: self.host, uptime: None }),
            faults: self.faults,
            ..Env::system()
        };
        let scope = AsyncTaskScope::simulated("host", Arc::new(self.device.clone()));
        let outcome = Started::default();
        let (settings, link) = (self.settings(membership), self.net.link(self.host, &env));
        executor.block_on(async {
            let (env, outer, outcome) = (env.clone(), scope.clone(), Arc::clone(&outcome));
            scope.spawn("start", async move {
                let started = swarm_raft::start(settings, env, link, &outer).await;
                *outcome.lock().unwrap() = Some(started);
            });
        });
        let epoch = (started, now);
        self.process = Some(Process { executor, scope, env, epoch, outcome, handle: None });
    }

    /// Ends the process at once.
    pub(crate) fn kill(&mut self, death: Death) {
        self.process = None;
        self.device.reboot(death);
        let state = if death == Death::PowerCut { HostState::Silent } else { HostState::Refuses };
        self.net.set_machine(self.host, state);
    }

    /// Runs a future in the process.
    pub(crate) fn spawn(&self, future: impl Future<Output = ()> + Send + 'static) {
        if let Some(process) = &self.process {
            process.executor.block_on(async { process.scope.spawn("routine", future) });
        }
    }

    pub(crate) fn env(&self) -> Option<Env> {
        self.process.as_ref().map(|process| process.env.clone())
    }

    /// Advances time until `until`, and handles the messages that have arrived.
    pub(crate) fn step(
        &mut self,
        until: Duration,
        messages: Vec<Message>,
        oracle: &Arc<Mutex<Oracle>>,
    ) -> Option<ProcessEvent> {
        let (host, net) = (self.host, self.net.clone());
        let was_paused = self.paused_until > Duration::ZERO;
        self.paused_until = Duration::ZERO;
        let process = self.process.as_mut()?;
        let inbound = process.handle.as_ref().map(RaftMemberHandle::inbound);
        let deadline = process.epoch.0 + until.saturating_sub(process.epoch.1);
        let scope = &process.scope;
        process.executor.block_on(async {
            if was_paused {
                // A paused process does nothing, but its clock goes on.
                let missed = deadline.saturating_duration_since(tokio::time::Instant::now());
                tokio::time::advance(missed.saturating_sub(Duration::from_millis(1))).await;
            }
            for message in messages {
                match message {
                    Message::Reply { id, reply } => net.complete(id, reply),
                    Message::Packet { .. } | Message::Due { .. } => {}
                    Message::Request { id, from, to, call } => {
                        let (net, inbound) = (net.clone(), inbound.clone());
                        let oracle = Arc::clone(oracle);
                        scope.spawn("serve", async move {
                            let reply =
                                crate::ballot::handle_message(inbound, to, call, &oracle).await;
                            net.respond(host, from, id, reply);
                        });
                    }
                }
            }
            tokio::time::sleep_until(deadline).await;
        });
        if let Some(death) = self.device.death() {
            return Some(ProcessEvent::Died(death));
        }
        let outcome = process.outcome.lock().unwrap().take();
        match outcome? {
            Ok(handle) => {
                process.handle = Some(handle.clone());
                self.net.set_machine(host, HostState::Serves);
                Some(ProcessEvent::Started(handle))
            }
            Err(error) => Some(ProcessEvent::Refused(error)),
        }
    }
}

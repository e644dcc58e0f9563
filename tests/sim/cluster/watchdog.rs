//! The lease watchdog of a simulated machine. Its production core runs apart from the daemon's executor, so that either can hang
//! or end without the other; the kernel's packet deadlines outlive both.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use std::{fmt, io};

use async_trait::async_trait;
use futures::future::BoxFuture;
use swarm_agent::fencing::watchdog::{
    LeaseWatchdog, VolumeLeaseTable, WatchdogLink, WatchdogRequest, WritePermit, WriterContainers,
};
use swarm_domain::{TaskId, Timestamp};
use swarm_env::{Clock, Env, Instant};

use super::engine::Engine;
use crate::host::EPOCH;

/// The interval at which a call checks whether a watchdog that hangs runs again.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct SimWatchdog {
    process: Arc<Mutex<Option<Process>>>,
    containers: Containers,
    clock: PolledClock,
}

struct Process {
    core: Arc<LeaseWatchdog>,
    work: BoxFuture<'static, ()>,
    hangs: bool,
}

impl fmt::Debug for Process {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.core.fmt(f)
    }
}

impl SimWatchdog {
    pub(crate) fn new(engine: Engine) -> Self {
        Self {
            process: Arc::default(),
            containers: Containers { engine, permits: Arc::default() },
            clock: PolledClock::default(),
        }
    }

    /// The connection of one daemon process.
    pub(crate) fn link(&self, env: &Env) -> Arc<dyn WatchdogLink> {
        Arc::new(Link { watchdog: self.clone(), env: env.clone() })
    }

    pub(crate) fn step(&self, now: Duration) {
        self.clock.advance_to(now);
        if let Some(process) = self.process.lock().unwrap().as_mut().filter(|it| !it.hangs) {
            let progress = process.work.as_mut().poll(&mut Context::from_waker(Waker::noop()));
            assert!(progress.is_pending(), "the watchdog has ended");
        }
    }

    /// Affects the present process, and not one that replaces it.
    pub(crate) fn set_hung(&self, hangs: bool) {
        if let Some(process) = self.process.lock().unwrap().as_mut() {
            process.hangs = hangs;
        }
    }

    pub(crate) fn kill(&self) {
        *self.process.lock().unwrap() = None;
    }

    /// Whether the kernel drops a task's packets.
    pub(crate) fn blocks(&self, task: TaskId) -> bool {
        match self.containers.permits.lock().unwrap().get(&task) {
            None | Some(WritePermit::Unlimited) => false,
            Some(WritePermit::Until(end)) => *end <= self.clock.instant(),
            Some(WritePermit::Paused | WritePermit::Killed) => true,
        }
    }
}

#[derive(Clone, Debug)]
struct Containers {
    engine: Engine,
    /// What the kernel was last told about each container that ran at the time.
    permits: Arc<Mutex<BTreeMap<TaskId, WritePermit>>>,
}

impl WriterContainers for Containers {
    fn enforce(
        &mut self,
        task: TaskId,
        ids: &BTreeSet<String>,
        permit: WritePermit,
    ) -> io::Result<bool> {
        if !self.engine.running().iter().any(|it| ids.contains(&it.id)) {
            return Ok(false);
        }
        self.permits.lock().unwrap().insert(task, permit);
        if permit == WritePermit::Killed {
            self.engine.model.exit(task, 137);
        }
        Ok(true)
    }

    fn forget(&mut self, _: TaskId) {}
}

#[derive(Debug)]
struct Link {
    watchdog: SimWatchdog,
    env: Env,
}

#[async_trait]
impl WatchdogLink for Link {
    fn now(&self) -> Instant {
        self.env.clock.instant()
    }

    async fn call(&self, request: WatchdogRequest) -> io::Result<VolumeLeaseTable> {
        while self.watchdog.process.lock().unwrap().as_ref().is_some_and(|it| it.hangs) {
            self.env.clock.sleep(POLL_INTERVAL).await;
        }
        self.watchdog.clock.advance_to(self.now().0);
        let process = self.watchdog.process.lock().unwrap();
        Ok(process.as_ref().ok_or(io::ErrorKind::NotConnected)?.core.handle(request))
    }

    async fn start(&self) -> io::Result<()> {
        let env = Env { clock: Arc::new(self.watchdog.clock.clone()), ..self.env.clone() };
        let core = Arc::new(LeaseWatchdog::new(env, Box::new(self.watchdog.containers.clone())));
        let running = Arc::clone(&core);
        let work = Box::pin(async move { running.run().await });
        *self.watchdog.process.lock().unwrap() = Some(Process { core, work, hangs: false });
        Ok(())
    }

    async fn kill(&self) {
        self.watchdog.kill();
    }
}

/// A clock that needs no executor: its timers wake nobody, since the watchdog is polled at every step.
#[derive(Clone, Debug, Default)]
struct PolledClock(Arc<Mutex<Duration>>);

impl PolledClock {
    fn advance_to(&self, time: Duration) {
        let mut now = self.0.lock().unwrap();
        *now = time.max(*now);
    }
}

impl Clock for PolledClock {
    fn now(&self) -> Timestamp {
        Timestamp(EPOCH).after(self.instant().0)
    }

    fn instant(&self) -> Instant {
        Instant(*self.0.lock().unwrap())
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        let (clock, end) = (self.clone(), self.instant().0.saturating_add(duration));
        Box::pin(std::future::poll_fn(move |_| {
            if clock.instant().0 < end { Poll::Pending } else { Poll::Ready(()) }
        }))
    }
}

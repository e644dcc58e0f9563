//! `swarm lease-watchdog`: the process that holds, grants and enforces the leases of at-most-once tasks, with or without its
//! daemon (docs/contributing/decisions.md#at-most-once).
//!
//! ```text
//!   daemon ── configuration, with the leader's last acknowledgement ──▶ watchdog ◀── renewals ──▶ standby node's watchdog
//!          ◀───────────────────── the lease table ───────────────────      │
//!                                            pauses or kills containers; sets the time at which the kernel drops their packets
//! ```
//!
//! `table` (pure) decides, `renewal` talks to other nodes, `containers` to the kernel, and `process` to the daemon. Without a
//! process, as in tests: create a [`LeaseWatchdog`] over an implementation of [`WriterContainers`], spawn [`LeaseWatchdog::run`],
//! and implement [`WatchdogLink`] with [`LeaseWatchdog::handle`].
//!
//! The standby node listens on TCP port 2378 of its address in the default network, with mutual TLS. Probes only postpone a
//! failover, by one lease at most. A node lifts a deadline only after the managers have committed that it will, and reports a
//! deadline only after it has set it.

pub(super) mod config;
mod containers;
#[cfg(any(test, feature = "test-util"))]
mod embedded;
mod held;
mod kill_timer;
mod process;
mod promises;
mod renewal;
pub(super) mod renewal_record;
mod table;

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::io;
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use swarm_domain::TaskId;
use swarm_domain::volume::lease::FencingMode;
use swarm_env::{Env, Instant};
use swarm_transport::DirectTunnelConnector;
use tokio::sync::{Notify, watch};

pub use self::config::WatchdogConfig;
#[cfg(any(test, feature = "test-util"))]
pub use self::embedded::EmbeddedWatchdog;
pub use self::process::{WatchdogProcess, run};
pub use self::table::{VolumeLeaseTable, WritePermit};

/// How often deadlines are checked while one is near.
pub(super) const TICK: Duration = Duration::from_millis(200);
/// How often they are checked otherwise. The daemon's requests come sooner, so this timer rarely fires.
const IDLE_TICK: Duration = Duration::from_millis(1_500);
/// The time without a request after which the daemon counts as away.
const DAEMON_TIMEOUT: Duration = Duration::from_secs(3);

/// A request of the daemon. The response to each is the lease table.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum WatchdogRequest {
    Read,
    /// Continues the work of an earlier watchdog from its last known table.
    Restore(Box<VolumeLeaseTable>),
    Configure(Box<WatchdogConfig>),
}

#[async_trait]
pub trait WatchdogLink: Send + Sync + Debug {
    /// The time on the watchdog's monotonic clock, which all processes of the host share.
    fn now(&self) -> Instant;

    /// Sends a request, and waits for the response without a limit.
    async fn call(&self, request: WatchdogRequest) -> io::Result<VolumeLeaseTable>;

    /// Starts a watchdog with an empty table.
    async fn start(&self) -> io::Result<()>;

    /// Kills the watchdog, if one runs. The kernel's deadlines stay.
    async fn kill(&self);
}

/// The containers of this host's at-most-once tasks.
pub trait WriterContainers: Send + Debug {
    /// Makes the containers of a task comply with a permit. Returns whether one of them has a process.
    fn enforce(
        &mut self,
        task: TaskId,
        containers: &BTreeSet<String>,
        permit: WritePermit,
    ) -> io::Result<bool>;

    /// Has the containers of a task killed at a deadline even if the watchdog fails; `None` cancels that.
    fn set_kill_timer(
        &mut self,
        _task: TaskId,
        _containers: &BTreeSet<String>,
        _deadline: Option<Instant>,
    ) -> io::Result<()> {
        Ok(())
    }

    /// Makes a renewal also end the pauses that the daemon has begun for an expired lease, because that is away.
    fn take_over_pauses(&mut self) {}

    /// Frees what is kept for a task.
    fn forget(&mut self, task: TaskId);
}

/// The watchdog, apart from its process.
#[derive(Debug)]
pub struct LeaseWatchdog {
    env: Env,
    state: Mutex<WatchdogState>,
    /// `None` until the daemon has passed the node's identity.
    connector: watch::Sender<Option<DirectTunnelConnector>>,
    /// Signalled after each request of the daemon.
    requests: watch::Sender<()>,
    /// Signalled after each renewal that this node grants.
    grants: watch::Sender<()>,
    renewal_due: Notify,
}

#[derive(Debug)]
struct WatchdogState {
    table: VolumeLeaseTable,
    containers: Box<dyn WriterContainers>,
}

impl LeaseWatchdog {
    /// The clock of `env` must be that of [`WatchdogLink::now`].
    pub fn new(env: Env, containers: Box<dyn WriterContainers>) -> Self {
        Self {
            env,
            state: Mutex::new(WatchdogState { table: VolumeLeaseTable::default(), containers }),
            connector: watch::Sender::default(),
            requests: watch::Sender::default(),
            grants: watch::Sender::default(),
            renewal_due: Notify::new(),
        }
    }

    /// Enforces, renews and grants leases without end.
    pub async fn run(&self) {
        tokio::join!(self.watch_deadlines(), self.renew_leases(), self.grant_leases());
    }

    /// Carries out a request. What the returned table says is enforced.
    pub fn handle(&self, request: WatchdogRequest) -> VolumeLeaseTable {
        let clock = &self.env.clock;
        match request {
            WatchdogRequest::Read => {}
            WatchdogRequest::Restore(mut table) => {
                table.assume_renewals(clock.instant(), clock.now());
                self.state().table = *table;
            }
            WatchdogRequest::Configure(config) => {
                let WatchdogState { table, containers } = &mut *self.state();
                for (task, removed) in table.configure(*config, clock.instant(), clock.now()) {
                    if removed.permit >= WritePermit::Paused {
                        containers.enforce(task, &removed.containers, WritePermit::Killed).ok();
                    }
                    containers.forget(task);
                }
            }
        }
        self.enforce();
        self.requests.send_replace(());
        self.state().table.clone()
    }

    fn state(&self) -> MutexGuard<'_, WatchdogState> {
        self.state.lock()
    }

    fn enforce(&self) {
        let WatchdogState { table, containers } = &mut *self.state();
        let now = self.env.clock.instant();
        table.advance(now);
        for (task, writer) in &mut table.writers {
            let enforced = containers.enforce(*task, &writer.containers, writer.permit);
            let mode = table.config.writers.get(task).map(|it| it.mode);
            let deadline = match (mode, writer.permit) {
                (Some(FencingMode::Leader), WritePermit::Until(end)) => Some(end),
                _ => None,
            };
            let timer = containers.set_kill_timer(*task, &writer.containers, deadline);
            writer.record(enforced.map_err(|it| format!("cannot limit its packets: {it}")));
            if let Err(error) = timer {
                writer
                    .error
                    .get_or_insert_with(|| format!("cannot start its timer with /bin/sh: {error}"));
            }
        }
        if !table.due_renewals(now).is_empty() {
            self.renewal_due.notify_one();
        }
    }

    async fn watch_deadlines(&self) {
        let clock = &self.env.clock;
        let mut requests = self.requests.subscribe();
        let mut last_request = clock.instant();
        loop {
            let pause = self.state().table.check_interval(clock.instant(), IDLE_TICK);
            if clock.timeout(pause, requests.changed()).await.is_ok() {
                last_request = clock.instant();
                continue;
            }
            if clock.instant().since(last_request) >= DAEMON_TIMEOUT {
                self.state().containers.take_over_pauses();
            }
            self.enforce();
        }
    }
}

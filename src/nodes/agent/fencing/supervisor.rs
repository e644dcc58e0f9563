//! Keeps the lease watchdog running and configured while this node needs one, and publishes its decisions.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use swarm_domain::collections::CollectMap as _;
use swarm_domain::task::PauseReason;
use swarm_domain::{AssignmentSet, NodeId, Timestamp};
use swarm_env::{Instant, LogThrottle, files};
use tokio::sync::watch;

use super::leader_timeout;
use super::suspension::{Suspension, SuspensionNeed};
use crate::AgentHandle;
use crate::channels::ClusterLeaveProgress;
use crate::fencing::status::{DaemonStopProgress, VolumeLeaseState};
use crate::fencing::watchdog::{
    VolumeLeaseTable, WatchdogConfig, WatchdogRequest, WritePermit, renewal_record,
};

/// How often the watchdog is told of the leader's last acknowledgement, while no deadline is near.
const INTERVAL: Duration = Duration::from_secs(1);
/// The time after which a watchdog that has not responded is replaced.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a new watchdog may take for its start and its first responses.
const START_TIMEOUT: Duration = Duration::from_secs(8);
/// The file in the run directory that has the suspension in force, in case the watchdog does not outlive the daemon.
const SUSPENSION_FILE: &str = "fencing-suspended";

#[derive(Debug)]
pub(super) struct WatchdogSupervisor {
    agent: AgentHandle,
    lost_sources: watch::Receiver<BTreeSet<NodeId>>,
    /// The watchdog's last response.
    table: VolumeLeaseTable,
    is_running: bool,
    /// When the watchdog is called next, if nothing changes.
    due_at: Instant,
    /// The send time of the last acknowledged heartbeat, on the daemon's clock.
    heartbeat: Instant,
    /// The same time on the watchdog's clock.
    acked_at: Instant,
    suspension: Suspension,
    warnings: LogThrottle,
}

impl WatchdogSupervisor {
    /// Continues from the table of the watchdog that an earlier daemon has left, or else from the journal.
    pub(super) async fn start(
        agent: AgentHandle,
        lost_sources: watch::Receiver<BTreeSet<NodeId>>,
    ) -> Self {
        let env = &agent.deps.env;
        let link = &agent.deps.watchdog;
        let found = env.clock.timeout(RESPONSE_TIMEOUT, link.call(WatchdogRequest::Read)).await;
        let is_running = !matches!(found, Ok(Err(_)));
        let found = found.ok().and_then(Result::ok).filter(|it| !it.config.is_empty());
        let acked_at = match &found {
            Some(table) => table.config.acked_at,
            None => Instant(
                link.now()
                    .0
                    .saturating_sub(leader_timeout::time_since_last_ack(env, &agent.settings)),
            ),
        };
        let table = found.unwrap_or_else(|| table_from_journal(&agent));
        let suspended_at = table.config.suspended_at.or_else(|| read_suspension(&agent));
        let mut supervisor = Self {
            agent,
            lost_sources,
            table,
            is_running,
            due_at: Instant::default(),
            heartbeat: Instant::default(),
            acked_at,
            suspension: Suspension { requested: suspended_at, active: suspended_at },
            warnings: LogThrottle::default(),
        };
        supervisor.update().await;
        supervisor
    }

    pub(super) async fn run(mut self) {
        let channels = Arc::clone(&self.agent.channels);
        let clock = Arc::clone(&self.agent.deps.env.clock);
        let mut sets = channels.assignments.set.subscribe();
        let mut tasks = channels.tasks.changes.subscribe();
        let mut contact = channels.fencing.contact.subscribe();
        let mut managers = channels.session.managers.subscribe();
        let mut leaving = channels.session.leaving.subscribe();
        let mut commits = channels.fencing.committed_suspension.subscribe();
        let mut stop = channels.fencing.daemon_stop.subscribe();
        loop {
            self.update().await;
            if *stop.borrow() == DaemonStopProgress::Requested && self.may_exit() {
                channels.fencing.daemon_stop.send_replace(DaemonStopProgress::Prepared);
                return;
            }
            let has_writers = leader_timeout::has_at_most_once_task(&sets.borrow());
            tokio::select! {
                biased;
                // The stop needs a suspension of its own, which the managers confirm after it has begun.
                _ = stop.changed() => self.suspension.requested = None,
                _ = sets.changed() => {}
                _ = tasks.changed(), if has_writers => {}
                _ = contact.changed() => self.due_at = Instant::default(),
                _ = managers.changed() => {}
                _ = leaving.changed() => {}
                _ = commits.changed() => {}
                Ok(()) = self.lost_sources.changed() => {}
                () = clock.sleep(self.due_at.since(clock.instant())) => {}
            }
        }
    }

    async fn update(&mut self) {
        let set = Arc::clone(&self.agent.channels.assignments.set.borrow());
        let clock = Arc::clone(&self.agent.deps.env.clock);
        let mut config = self.agent.lease_config(&set, &self.lost_sources.borrow());
        self.observe_heartbeat();
        let committed = *self.agent.channels.fencing.committed_suspension.borrow();
        let before = self.suspension.active;
        self.suspension.advance(self.suspension_need(&config), committed, clock.now());
        if self.suspension.active != before {
            write_suspension(&self.agent, self.suspension.active);
        }
        config.suspended_at = self.suspension.active;
        config.acked_at = self.table.config.acked_at;
        if config != self.table.config || clock.instant() >= self.due_at {
            config.acked_at = self.acked_at;
            let idle = clock.aligned_interval(INTERVAL);
            let began = clock.instant();
            let is_needed = !config.is_empty();
            self.configure(config).await;
            let pause = self.table.check_interval(self.agent.deps.watchdog.now(), idle);
            // Only a call shows that the watchdog has failed, so it is also called while no task has a deadline.
            self.due_at = began.after(if is_needed { pause.min(idle) } else { pause });
        }
        self.publish(&set);
    }

    /// Each time is converted once, because the daemon's clock stands still while the host is suspended.
    fn observe_heartbeat(&mut self) {
        let sent = *self.agent.channels.fencing.acked_heartbeat.borrow();
        if std::mem::replace(&mut self.heartbeat, sent) != sent {
            let now = self.agent.deps.watchdog.now();
            let age = self.agent.deps.env.clock.instant().since(sent);
            self.acked_at = Instant(now.0.saturating_sub(age));
        }
    }

    fn suspension_need(&self, config: &WatchdogConfig) -> SuspensionNeed {
        let AgentHandle { channels, settings, deps, .. } = &self.agent;
        let is_stopping =
            *channels.fencing.daemon_stop.borrow() != DaemonStopProgress::NotRequested;
        let follows_leader = config.depends_on_leader();
        let is_only_manager =
            matches!(channels.session.managers.borrow()[..], [(id, _)] if id == settings.node);
        let is_heard = self.heartbeat > Instant::default()
            && deps.watchdog.now().since(self.acked_at) < settings.timing.volume_lease;
        if is_stopping && !config.is_empty() || follows_leader && is_only_manager {
            SuspensionNeed::Needed
        } else if follows_leader && !is_heard {
            SuspensionNeed::UntilHeard
        } else {
            SuspensionNeed::Needless
        }
    }

    async fn configure(&mut self, config: WatchdogConfig) {
        let link = Arc::clone(&self.agent.deps.watchdog);
        let is_needed = !config.is_empty();
        // The task runners must know of a promise before the source does.
        self.agent
            .channels
            .fencing
            .edit_volume_leases(|it| it.promised.extend(config.granted.keys().cloned()));
        let response = if is_needed || self.is_running { self.call(&config).await } else { None };
        let clock = &self.agent.deps.env.clock;
        self.is_running = is_needed && response.is_some();
        match response {
            Some(table) => {
                self.table = table;
                if !is_needed {
                    link.kill().await;
                }
            }
            // The task runners go on enforcing the leases.
            None => {
                self.table.assume_renewals(link.now(), clock.now());
                self.table.configure(config, link.now(), clock.now());
            }
        }
        if let Some(error) = self.table.error()
            && self.warnings.record(clock.instant()).is_some()
        {
            tracing::warn!(error, "the lease watchdog is impaired");
        }
    }

    /// Sends the configuration to the watchdog, or else to a new one.
    async fn call(&mut self, config: &WatchdogConfig) -> Option<VolumeLeaseTable> {
        let clock = &self.agent.deps.env.clock;
        let link = &self.agent.deps.watchdog;
        let configure = || link.call(WatchdogRequest::Configure(Box::new(config.clone())));
        let timed_out = |_| Err(io::Error::other("it does not respond"));
        if self.is_running {
            match clock.timeout(RESPONSE_TIMEOUT, configure()).await.unwrap_or_else(timed_out) {
                Ok(table) => return Some(table),
                Err(reason) => tracing::info!(%reason, "replacing the lease watchdog"),
            }
        }
        let replace = async {
            link.kill().await;
            link.start().await?;
            // The new one inherits the promises of the old one, and must keep them.
            link.call(WatchdogRequest::Restore(Box::new(self.table.clone()))).await?;
            configure().await
        };
        let response = clock.timeout(START_TIMEOUT, replace).await.unwrap_or_else(timed_out);
        if let Err(error) = &response {
            link.kill().await;
            if self.warnings.record(clock.instant()).is_some() {
                tracing::warn!(%error, "cannot start the lease watchdog, which at-most-once tasks need: will retry");
            }
        }
        response.ok()
    }

    fn publish(&self, set: &AssignmentSet) {
        let table = &self.table;
        let is_leaving =
            *self.agent.channels.session.leaving.borrow() != ClusterLeaveProgress::NotLeaving;
        let least = if is_leaving { VolumeLeaseState::Released } else { VolumeLeaseState::Valid };
        let held = self.agent.fencing_modes(set).into_iter().map(|(volume, mode)| {
            let state = table.state_of(&volume).map(|it| it.max(least)).unwrap_or_default();
            (volume, (mode, state))
        });
        // The managers may count on the watchdog only if it can stop every running writer without the daemon.
        let sees_all = table.writers.iter().all(|(task, writer)| {
            writer.has_process.is_some()
                || table.config.writers.get(task).is_none_or(|it| !it.is_running)
        });
        let watched = table.writers.iter().filter(|_| self.is_running).map(|(task, _)| *task);
        let killed = table.writers.iter().filter(|(_, it)| {
            self.is_running && it.permit == WritePermit::Killed && it.has_process.is_some()
        });
        self.agent.channels.fencing.edit_volume_leases(|it| {
            it.held = held.collect_map();
            it.promised = table.promised(self.agent.deps.watchdog.now());
            it.expired.clone_from(&table.expired);
            it.exempt = set.tasks().filter(|it| it.is_fencing_exempt).map(|it| it.id).collect();
            it.watched = watched.collect();
            it.killed = killed.map(|(task, _)| *task).collect();
            it.has_watchdog =
                self.is_running && sees_all && table.writers.values().all(|it| it.error.is_none());
            it.suspension_request = self.suspension.requested;
            it.is_suspended = self.suspension.active.is_some();
        });
    }

    /// Whether the daemon may exit: no watchdog runs, or the managers have stored that its fencing is suspended.
    fn may_exit(&self) -> bool {
        let Suspension { requested, active } = self.suspension;
        !self.is_running || requested.is_some() && requested == active
    }
}

fn read_suspension(agent: &AgentHandle) -> Option<Timestamp> {
    let text = std::fs::read_to_string(agent.settings.run_dir.join(SUSPENSION_FILE)).ok()?;
    text.parse().ok().map(Timestamp)
}

fn write_suspension(agent: &AgentHandle, active: Option<Timestamp>) {
    let path = agent.settings.run_dir.join(SUSPENSION_FILE);
    let written = match active {
        Some(at) => files::replace(&path, at.0.to_string().as_bytes()),
        None => files::remove(&path),
    };
    if let Err(error) = written {
        tracing::warn!(%error, path = %path.display(), "cannot record whether fencing is suspended");
    }
}

/// Returns a table in which the leases of paused tasks have expired.
fn table_from_journal(agent: &AgentHandle) -> VolumeLeaseTable {
    let set = Arc::clone(&agent.channels.assignments.set.borrow());
    let recorded = renewal_record::read(&renewal_record::path(&agent.settings.data_dir));
    let mut table = VolumeLeaseTable::after_renewal(recorded);
    for (task, writer) in agent.lease_config(&set, &BTreeSet::new()).writers {
        let reason = agent.channels.tasks.status(task).and_then(|it| it.pause_reason());
        if reason == Some(PauseReason::LeaseExpired) {
            writer.volumes.iter().for_each(|volume| table.assume_expiry(volume));
        }
    }
    table
}

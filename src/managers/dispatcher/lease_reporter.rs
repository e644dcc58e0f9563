//! Reports to the leader, several times per lease, which agents send heartbeats to this manager.
//!
//! Each batch of lease renewals covers all sessions of this manager. Only one batch is in flight at a time, and the next
//! one replaces it. An opened or closed session is reported without waiting for the next interval.
//! [`LeaseReporter::has_leader`] shows whether a leader has accepted a batch recently: a manager without a leader must close
//! its agents' sessions.

use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use swarm_domain::cluster::timing::Timing;
use swarm_domain::{Format, NodeId, Revision, SessionId};
use swarm_env::{AsyncTaskScope, Env, Instant, Outcome};
use swarm_leader::{LeaseRenewal, LeaseResponse, LeaseSender};
use swarm_raft::Store;
use swarm_wire::node::{Heartbeat, Hello};
use tokio::sync::{Notify, watch};

/// How long a closed agent session is still reported to the leader, in multiples of the node lease duration, so that a
/// new leader also gets the report.
const CLOSED_SESSION_RETENTION_LEASES: u32 = 8;
/// Interval between lease renewal reports to the leader while a task is being removed from load balancing. The leader's
/// responses show when the task may stop.
const DRAIN_REPORT_INTERVAL: Duration = Duration::from_millis(50);
/// The minimum pause between two batches, so that many agents that connect at once do not each cause a batch and a planning
/// pass.
const PAUSE_PER_100_SESSIONS: Duration = Duration::from_millis(10);
/// The leader would take a much longer pause for a stall.
const MAX_PAUSE: Duration = Duration::from_millis(150);

#[derive(Clone, Copy, Debug)]
struct SessionLease {
    session: SessionId,
    instance: Option<NonZeroU64>,
    last_seen: Instant,
    applied: Revision,
    closed: bool,
    left: bool,
    format: Format,
    /// Whether a task of the node is draining: it waits until all nodes have removed it from load balancing.
    drains: bool,
    activity: SessionActivity,
}

/// Whether a session reads its agent's heartbeats.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SessionActivity {
    Listening,
    /// It waits for room in the queue of status reports. Its lease is not reported meanwhile, so that the leader does not count
    /// that time as the node's silence.
    Blocked,
}

/// Reports to the leader the liveness leases (heartbeats) of the nodes whose agents are connected to this manager. Cheap
/// to clone.
#[derive(Clone, Debug)]
pub(crate) struct LeaseReporter {
    inner: Arc<LeaseReporterState>,
    has_leader: watch::Receiver<bool>,
}

#[derive(Debug)]
struct LeaseReporterState {
    env: Env,
    /// The lease of each node's session with this manager. The lock is held for map operations only.
    table: Mutex<BTreeMap<NodeId, SessionLease>>,
    changed: Notify,
    /// The cluster state revision up to which all nodes have applied the changes that affect them.
    settled: watch::Sender<Revision>,
    /// All agent heartbeats that arrived at this manager up to this time have been reported to the leader.
    reported_until: watch::Sender<Instant>,
}

impl LeaseReporterState {
    fn table(&self) -> MutexGuard<'_, BTreeMap<NodeId, SessionLease>> {
        // The map is consistent after every operation, so a panic of another lock holder does no harm.
        self.table.lock()
    }

    /// Drops the sessions that closed long ago, and counts the open ones.
    fn prune(&self, now: Instant, retention: Duration) {
        let mut table = self.table();
        table.retain(|_, lease| !lease.closed || now.since(lease.last_seen) < retention);
        self.env.metrics.sessions.set(table.values().filter(|lease| !lease.closed).count());
    }
}

impl LeaseReporter {
    /// Registers an agent's new session, replacing an older session of the same node.
    pub(crate) fn open(&self, node: NodeId, session: SessionId, hello: &Hello) {
        let last_seen = self.inner.env.clock.instant();
        let lease = SessionLease {
            session,
            last_seen,
            applied: Revision(0),
            closed: false,
            left: false,
            instance: NonZeroU64::new(hello.instance),
            format: Format::reported(hello.format),
            drains: false,
            activity: SessionActivity::Listening,
        };
        let mut table = self.inner.table();
        table.insert(node, lease);
        self.inner.env.metrics.sessions_opened.inc();
        drop(table);
        self.inner.changed.notify_one();
    }

    /// Renews a node's liveness lease because its agent has sent a message, and records the cluster state revision that
    /// the agent has applied.
    pub(crate) fn renew(&self, node: NodeId, session: SessionId, applied: Option<Revision>) {
        let now = self.inner.env.clock.instant();
        if let Some(lease) =
            self.inner.table().get_mut(&node).filter(|lease| lease.session == session)
        {
            lease.last_seen = now;
            lease.applied = applied.unwrap_or(lease.applied).max(lease.applied);
        }
    }

    pub(crate) fn set_activity(&self, node: NodeId, session: SessionId, activity: SessionActivity) {
        if let Some(lease) =
            self.inner.table().get_mut(&node).filter(|lease| lease.session == session)
        {
            lease.activity = activity;
        }
    }

    /// Records whether a task of the node is waiting to be removed from load balancing before it stops.
    pub(crate) fn drain(&self, node: NodeId, session: SessionId, heartbeat: &Heartbeat) {
        let mut table = self.inner.table();
        if let Some(lease) = table.get_mut(&node).filter(|lease| lease.session == session) {
            let begins = heartbeat.drains && !lease.drains;
            lease.drains = heartbeat.drains;
            if begins {
                self.inner.changed.notify_one();
            }
        }
    }

    /// The cluster state revision up to which all nodes have applied the changes that affect them, as the leader last
    /// reported.
    pub(crate) fn settled(&self) -> watch::Receiver<Revision> {
        self.inner.settled.subscribe()
    }

    /// Makes every revision count as applied, for simulated nodes that read the state directly.
    #[cfg(any(test, feature = "test-util"))]
    pub(crate) fn settle_all(&self) {
        self.inner.settled.send_replace(Revision(u64::MAX));
    }

    /// The time up to which all agent heartbeats that arrived at this manager have been reported to the leader.
    pub(crate) fn reported_until(&self) -> Instant {
        *self.inner.reported_until.borrow()
    }

    pub(crate) fn leave(&self, node: NodeId, session: SessionId) {
        let now = self.inner.env.clock.instant();
        let mut table = self.inner.table();
        if let Some(lease) = table.get_mut(&node).filter(|lease| lease.session == session) {
            lease.last_seen = now;
            lease.left = true;
            self.inner.changed.notify_one();
        }
    }

    pub(crate) fn close(&self, node: NodeId, session: SessionId) {
        let mut table = self.inner.table();
        if let Some(lease) = table.get_mut(&node).filter(|lease| lease.session == session) {
            lease.closed = true;
            self.inner.changed.notify_one();
        }
    }

    /// Removes the session of an agent that stopped sending heartbeats: nothing more is reported, so the node's lease
    /// expires.
    pub(crate) fn forget(&self, node: NodeId, session: SessionId) {
        let mut table = self.inner.table();
        if table.get(&node).is_some_and(|lease| lease.session == session) {
            table.remove(&node);
        }
    }

    /// Whether a session is the node's newest session with this manager.
    pub(crate) fn is_current(&self, node: NodeId, session: SessionId) -> bool {
        self.inner.table().get(&node).is_some_and(|lease| lease.session == session)
    }

    /// Whether a leader has recently accepted this manager's report of its agents' heartbeats.
    pub(crate) fn has_leader(&self) -> watch::Receiver<bool> {
        self.has_leader.clone()
    }

    /// Completes when [`Self::has_leader`] has been false for some time, or the dispatcher has stopped.
    pub(crate) async fn leaderless_for(mut self, time: Duration) {
        while self.has_leader.wait_for(|it| !*it).await.is_ok() && !time.is_zero() {
            let has_returned = async { self.has_leader.wait_for(|it| *it).await.is_ok() };
            if self.inner.env.clock.timeout(time, has_returned).await != Ok(true) {
                return;
            }
        }
    }

    pub(super) fn batch(&self, now: Instant) -> Vec<LeaseRenewal> {
        let reported_until = self.reported_until();
        let table = self.inner.table();
        let renewal = |(node, lease): (&NodeId, &SessionLease)| LeaseRenewal {
            node: *node,
            session: lease.session,
            instance: lease.instance,
            age: now.since(lease.last_seen),
            applied: lease.applied,
            closed: lease.closed,
            left: lease.left,
            format: lease.format,
        };
        table
            .iter()
            .filter(|(_, it)| {
                it.activity == SessionActivity::Listening || it.last_seen >= reported_until
            })
            .map(renewal)
            .collect()
    }
}

/// Starts the async task that reports the heartbeats of this manager's agents to the leader.
pub(crate) fn start(
    env: &Env,
    timing: Timing,
    store: Store,
    leases: LeaseSender,
    scope: &AsyncTaskScope,
) -> LeaseReporter {
    let (has_leader, led_reader) = watch::channel(true);
    let inner = LeaseReporterState {
        env: env.clone(),
        table: Mutex::default(),
        changed: Notify::new(),
        settled: watch::Sender::default(),
        reported_until: watch::Sender::default(),
    };
    let reporter = LeaseReporter { inner: Arc::new(inner), has_leader: led_reader };
    scope.spawn(
        "reporter",
        report_leases(env.clone(), timing, store, leases, reporter.clone(), has_leader),
    );
    reporter
}

async fn report_leases(
    env: Env,
    timing: Timing,
    store: Store,
    leases: LeaseSender,
    reporter: LeaseReporter,
    has_leader: watch::Sender<bool>,
) {
    let mut taken_at = env.clock.instant();
    loop {
        let now = env.clock.instant();
        reporter.inner.prune(now, timing.lease * CLOSED_SESSION_RETENTION_LEASES);
        let batch = reporter.batch(now);
        let leaderless_max = store.view().timing(timing).leaderless_max;
        match leases.send(&batch, leaderless_max / 2).await {
            Ok(LeaseResponse { settled, lacks_quorum }) => {
                if !lacks_quorum {
                    reporter.inner.reported_until.send_replace(now);
                }
                reporter.inner.settled.send_if_modified(|known| {
                    let is_news = settled > *known;
                    *known = settled.max(*known);
                    is_news
                });
                env.metrics.lease_batches.with_label(Outcome::Success).inc();
                taken_at = env.clock.instant();
            }
            Err(error) => {
                env.metrics.lease_batches.with_label(Outcome::Failure).inc();
                tracing::debug!(%error, "the leader did not accept the lease renewals");
            }
        }
        let is_led = env.clock.instant().since(taken_at) < leaderless_max;
        has_leader.send_if_modified(|was| std::mem::replace(was, is_led) != is_led);
        if let Ok(hundreds @ 1..) = u32::try_from(batch.len() / 100) {
            env.clock.sleep(MAX_PAUSE.min(PAUSE_PER_100_SESSIONS * hundreds)).await;
        }
        let drains = reporter.inner.table().values().any(|lease| lease.drains && !lease.closed);
        let pace = if drains {
            DRAIN_REPORT_INTERVAL
        } else {
            env.clock.aligned_interval(timing.agent_heartbeat)
        };
        tokio::select! {
            biased;
            () = reporter.inner.changed.notified() => {}
            () = env.clock.sleep(pace) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_blocked_session_is_left_out_once_its_last_heartbeat_is_reported() {
        let (env, scope) = (Env::system(), AsyncTaskScope::root("test"));
        let dispatcher = crate::fuzz::alone(&env, &Store::in_memory(env.clone()), &scope);
        let (reporter, node, session) =
            (&dispatcher.shared.reporter, NodeId::default(), SessionId::default());
        let reported = || reporter.batch(env.clock.instant()).len();
        reporter.open(node, session, &Hello::default());
        reporter.set_activity(node, session, SessionActivity::Blocked);
        assert_eq!(reported(), 1);
        reporter
            .inner
            .reported_until
            .send_replace(env.clock.instant().after(Duration::from_millis(1)));
        assert_eq!(reported(), 0);
        reporter.set_activity(node, session, SessionActivity::Listening);
        assert_eq!(reported(), 1);
        scope.shutdown(Duration::from_secs(1)).await;
    }
}

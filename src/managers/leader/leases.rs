//! Leases: each manager reports the heartbeats of its connected agents to the leader.
//!
//! A batch is a manager's whole table, with ages instead of clock readings, so that managers' clocks need not agree.
//! Batches may be lost or repeated: of two reports about a node, the later renewal wins. A closed session suggests that
//! its host is running but its agent is not; the session's id keeps that report from closing a newer session on another
//! manager.
//!
//! A node's silence counts only while its manager and the leader are listening (`stalls`).

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU64;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use swarm_domain::collections::CollectMap as _;
use swarm_domain::{Format, NodeId, Revision, SessionId};
use swarm_env::Instant;
use swarm_raft::Leadership;
use tokio::sync::Notify;

use super::stalls::{StallDetector, missed_time};

/// Number of session takeovers after which the leader concludes that two agents share one node identity. A takeover is a
/// session of another process that replaces a live one, and counts if it is within `TAKEOVER_WINDOW` of the previous one. Two
/// such agents displace each other every few seconds.
const SESSION_TAKEOVER_THRESHOLD: u32 = 4;
const TAKEOVER_WINDOW: Duration = Duration::from_secs(60);

/// A manager's report on one agent's session, which renews the node's lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseRenewal {
    pub node: NodeId,
    pub session: SessionId,
    /// Identifies the agent's process across its sessions; `None` for an earlier release.
    pub instance: Option<NonZeroU64>,
    /// The time since the session's last heartbeat.
    pub age: Duration,
    /// The cluster state revision up to which the node's agent has applied its assignments (tasks, secrets and
    /// endpoints).
    pub applied: Revision,
    /// Whether the agent's session with its manager has closed.
    pub closed: bool,
    /// Whether the node is leaving the cluster. Such a node gets no new tasks, and is not expected back once its agent's
    /// session has closed.
    pub left: bool,
    /// The newest data format version that the node's release supports.
    pub format: Format,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct LeaseResponse {
    /// The state revision up to which all nodes with a valid lease have applied their assignments (see
    /// [`LeaseTable::settled`]).
    pub settled: Revision,
    /// Whether the leader has lost contact with a Raft quorum, in which case the next leader may not know of the lease
    /// renewals that this response acknowledges.
    pub lacks_quorum: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LeaseEntry {
    pub(super) session: SessionId,
    instance: Option<NonZeroU64>,
    pub(super) renewed_at: Instant,
    /// The time from which the node's silence counts: its last renewal or the end of its session, plus the time since
    /// then in which nobody listened.
    pub(super) silent_since: Instant,
    /// When the node's manager last reported the session, plus the time since then in which the leader was stalled.
    pub(super) reported_at: Instant,
    pub(super) applied: Revision,
    pub(super) closed_at: Option<Instant>,
    pub(super) left: bool,
    pub(super) format: Format,
    /// The time at which the leader first saw the node with its current data format version. A new session with the same
    /// version keeps this time.
    pub(super) since: Instant,
    /// How often a new session of the node's agent replaced a session that was still alive, and when that last happened.
    takeovers: (u32, Instant),
}

/// The Raft leader's table of node liveness leases, which agents renew by heartbeats. It accepts no renewals while this
/// manager is not the leader. Cheap to clone.
#[derive(Clone, Debug)]
pub struct LeaseTable {
    inner: Arc<LeaseTableState>,
}

#[derive(Debug)]
struct LeaseTableState {
    /// How long a node's liveness lease lasts. A renewal that arrives after a longer gap wakes the leader's control loop.
    lease: Duration,
    /// The time between two heartbeats of an agent.
    heartbeat_interval: Mutex<Duration>,
    /// `None` while this manager is not the leader. The lock is held for map operations only.
    table: Mutex<Option<TermLeases>>,
    changed: Notify,
    /// Whether this manager has lost contact with a Raft quorum. The lease table may still accept renewals at that point.
    lacks_quorum: AtomicBool,
}

#[derive(Clone, Debug, Default)]
pub(super) struct TermLeases {
    pub(super) entries: BTreeMap<NodeId, LeaseEntry>,
    pub(super) stalls: StallDetector,
}

impl TermLeases {
    /// Records that the leader runs. If it was stalled, no node is blamed for that time.
    fn tick(&mut self, now: Instant) {
        let Some(missed) = self.stalls.tick(now) else { return };
        tracing::warn!(?missed, "the leader was stalled: nodes get more time to send heartbeats");
        for entry in self.entries.values_mut() {
            entry.silent_since = entry.silent_since.after(missed).min(now);
            entry.reported_at = entry.reported_at.after(missed).min(now);
        }
    }
}

impl LeaseTable {
    /// Creates a lease table that accepts no renewals yet. Each of its leases lasts for the duration `lease`.
    pub fn new(lease: Duration) -> Self {
        let table = Mutex::new(None);
        let changed = Notify::new();
        let inner = LeaseTableState {
            lease,
            heartbeat_interval: Mutex::default(),
            table,
            changed,
            lacks_quorum: AtomicBool::new(false),
        };
        Self { inner: Arc::new(inner) }
    }

    fn table(&self) -> MutexGuard<'_, Option<TermLeases>> {
        // The map is consistent after every operation, so a poisoned lock is harmless.
        self.inner.table.lock()
    }

    pub(super) fn set_heartbeat_interval(&self, interval: Duration) {
        *self.inner.heartbeat_interval.lock() = interval;
    }

    /// The time for which a renewal shows that a node is connected.
    fn lease(&self) -> Duration {
        self.inner.lease.max(*self.inner.heartbeat_interval.lock() * 2)
    }

    pub(super) fn open(&self) {
        *self.table() = Some(TermLeases::default());
    }

    pub(super) fn close(&self) {
        *self.table() = None;
    }

    /// Returns the leases for a planning pass. After a stall, that pass may run before any heartbeat is read.
    pub(super) fn snapshot(&self, now: Instant) -> TermLeases {
        let mut table = self.table();
        table.iter_mut().for_each(|it| it.tick(now));
        table.clone().unwrap_or_default()
    }

    /// Drops nodes that the cluster has removed and that have sent no heartbeat for at least `silence`.
    pub(super) fn prune(&self, now: Instant, silence: Duration, is_gone: impl Fn(NodeId) -> bool) {
        if let Some(table) = self.table().as_mut() {
            table
                .entries
                .retain(|node, entry| now.since(entry.renewed_at) < silence || !is_gone(*node));
        }
    }

    /// Completes after the next lease change that may affect the planner's decisions. Ordinary renewals do not count as
    /// such changes.
    pub(super) async fn changed(&self) {
        self.inner.changed.notified().await;
    }

    /// The nodes whose identity two agents share: their sessions replace each other again and
    /// again.
    pub fn contested(&self, now: Instant) -> BTreeSet<NodeId> {
        let table = self.table();
        let is_contested = |entry: &LeaseEntry| {
            let (count, at) = entry.takeovers;
            count >= SESSION_TAKEOVER_THRESHOLD && now.since(at) < TAKEOVER_WINDOW
        };
        let contested =
            table.iter().flat_map(|it| &it.entries).filter(|(_, entry)| is_contested(entry));
        contested.map(|(node, _)| *node).collect()
    }

    /// The newest data format version that each node with a valid lease supports; `None` while this manager is not the
    /// leader.
    pub fn formats(&self, now: Instant) -> Option<BTreeMap<NodeId, Format>> {
        let (lease, table) = (self.lease(), self.table());
        let is_valid =
            |entry: &LeaseEntry| entry.closed_at.is_none() && now.since(entry.renewed_at) < lease;
        let valid = table.as_ref()?.entries.iter().filter(|(_, entry)| is_valid(entry));
        Some(valid.map(|(node, entry)| (*node, entry.format)).collect_map())
    }

    /// Returns the cluster state revision up to which all live nodes have applied their assignments, or 0 if it is
    /// unknown. No live node still sends traffic to a task that was removed from load balancing at or before this
    /// revision.
    pub fn settled(&self, now: Instant) -> Revision {
        let (lease, table) = (self.lease(), self.table());
        let is_valid =
            |entry: &&LeaseEntry| entry.closed_at.is_none() && now.since(entry.renewed_at) < lease;
        let valid = || table.iter().flat_map(|it| it.entries.values()).filter(is_valid);
        // A new leader has the leases of all nodes only after one lease duration.
        let has_all = valid().any(|entry| now.since(entry.since) >= lease);
        let least = valid().map(|entry| entry.applied).min();
        least.filter(|_| has_all).unwrap_or_default()
    }

    /// Records whether a quorum still acknowledges this manager as the leader.
    pub(super) fn update_leadership(&self, now: &Leadership) {
        self.inner.lacks_quorum.store(!now.is_self, Ordering::Relaxed);
    }

    /// Returns the leader's response to an accepted batch of lease renewals.
    pub(super) fn response(&self, now: Instant) -> LeaseResponse {
        let lacks_quorum = self.inner.lacks_quorum.load(Ordering::Relaxed);
        LeaseResponse { settled: self.settled(now), lacks_quorum }
    }

    /// Merges a batch of lease renewals into the lease table. Returns whether this manager is the leader; if not, the
    /// batch is dropped.
    pub fn renew(&self, batch: &[LeaseRenewal], now: Instant) -> bool {
        let mut table = self.table();
        let Some(table) = table.as_mut() else { return false };
        table.tick(now);
        let (lease, mut is_significant) = (self.lease(), false);
        for renewal in batch {
            is_significant |= merge(table, *renewal, now, lease);
        }
        if is_significant {
            self.inner.changed.notify_one();
        }
        true
    }
}

/// Merges one lease renewal into the table. Returns whether the change may affect the planner's decisions.
fn merge(
    TermLeases { entries: table, stalls }: &mut TermLeases,
    renewal: LeaseRenewal,
    now: Instant,
    lease: Duration,
) -> bool {
    let renewed_at = Instant(now.0.saturating_sub(renewal.age));
    let closed_at = renewal.closed.then_some(renewed_at);
    let LeaseRenewal { session, instance, applied, left, format, .. } = renewal;
    let mut fresh = LeaseEntry {
        session,
        instance,
        renewed_at,
        silent_since: renewed_at,
        reported_at: now,
        applied,
        closed_at,
        left,
        format,
        since: now,
        takeovers: (0, Instant::default()),
    };
    let Some(known) = table.get_mut(&renewal.node) else {
        table.insert(renewal.node, fresh);
        return true;
    };
    if known.session != renewal.session {
        // The end of a session does not concern a node that has another one; of two open sessions, the one with the
        // latest heartbeat is the node's.
        if renewal.closed || renewed_at <= known.renewed_at {
            return false;
        }
        // A single takeover follows a reboot. Many takeovers mean two agents.
        let (count, at) = known.takeovers;
        let count = if now.since(at) < TAKEOVER_WINDOW { count } else { 0 };
        let was_alive = known.closed_at.is_none() && now.since(known.renewed_at) < lease;
        let is_takeover = was_alive && (instance.is_none() || instance != known.instance);
        fresh.takeovers = if is_takeover { (count.saturating_add(1), now) } else { (count, at) };
        // `since` belongs to the format, which a restart of the same binary does not change.
        if fresh.format == known.format {
            fresh.since = known.since;
        }
        *known = fresh;
        return true;
    }
    let lapsed = renewed_at.since(known.renewed_at) > lease;
    let closes = renewal.closed && known.closed_at.is_none();
    if let Some(missed) = missed_time(known.reported_at, now) {
        known.silent_since = known.silent_since.after(missed).min(now);
        stalls.record_stall(now);
    }
    if closes {
        known.closed_at = Some(now);
        known.silent_since = now;
    }
    known.silent_since = known.silent_since.max(renewed_at);
    known.reported_at = now;
    let leaves = left && !known.left;
    known.left |= left;
    known.renewed_at = known.renewed_at.max(renewed_at);
    known.applied = known.applied.max(renewal.applied);
    lapsed || closes || leaves
}

#[cfg(test)]
mod tests;

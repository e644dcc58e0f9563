//! The values that tell the task runners whether at-most-once tasks and the writers of leased volumes may run.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use swarm_domain::volume::lease::{ExpiredLease, FencingMode, VolumeLeaseReport};
use swarm_domain::{TaskId, Timestamp};

/// The node's connectivity to the leader, which decides whether at-most-once tasks may run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct LeaderContact {
    /// Whether the leader has acknowledged a heartbeat of this node recently. Only then may the node start an
    /// at-most-once task (one that must never run at the same time as its replacement).
    pub(crate) is_connected: bool,
    /// How many times the node was partitioned for so long that its at-most-once tasks had to stop.
    pub(crate) fence_count: u64,
}

/// What the writers of a volume with a standby node may do.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum VolumeLeaseState {
    /// They may run.
    #[default]
    Valid,
    /// They must stop in order, because the host is shutting down.
    Released,
    /// They must be paused, and may resume if the standby node renews the lease.
    Expired,
    /// They must be killed: only the managers can tell whether a successor exists.
    Revoked,
}

/// How far the leases are prepared for the daemon to exit while its containers keep running.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum DaemonStopProgress {
    #[default]
    NotRequested,
    Requested,
    Prepared,
}

/// The volume leases that this node holds and grants, by volume.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct VolumeLeases {
    pub(crate) held: BTreeMap<String, (FencingMode, VolumeLeaseState)>,
    /// The standby copies on which no task may start, because their source may still write.
    pub(crate) promised: BTreeSet<String>,
    pub(crate) expired: BTreeMap<String, ExpiredLease>,
    /// The at-most-once tasks that the watchdog knows. No other may start.
    pub(crate) watched: BTreeSet<TaskId>,
    /// The tasks whose exemption from fencing is in force.
    pub(crate) exempt: BTreeSet<TaskId>,
    pub(crate) has_watchdog: bool,
    /// The suspension of fencing that the node reports.
    pub(crate) suspension_request: Option<Timestamp>,
    /// Whether a suspension is in force.
    pub(crate) is_suspended: bool,
    /// The tasks that the leader has asked to stop; written by `writer_stop`.
    pub(crate) stops: BTreeMap<TaskId, WriterStopMode>,
    pub(crate) killed: BTreeSet<TaskId>,
    /// Written by `shutdown`, as is the next field.
    pub(crate) is_host_shutting_down: bool,
    pub(crate) stopped_at: Option<Timestamp>,
}

impl VolumeLeases {
    pub(crate) fn report(&self) -> VolumeLeaseReport {
        let held = self.held.iter().map(|(volume, (mode, _))| (volume.clone(), *mode)).collect();
        VolumeLeaseReport {
            held,
            expired: self.expired.clone(),
            exempt: self.exempt.clone(),
            stopped_at: self.stopped_at,
            has_watchdog: self.has_watchdog,
            suspended_at: self.suspension_request,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum WriterStopMode {
    Graceful,
    /// A process that waits for a dead disk does not end. With SIGKILL pending it never runs again, which counts as its end.
    Kill,
}

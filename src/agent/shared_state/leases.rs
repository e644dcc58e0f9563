//! The values that tell the task runners whether at-most-once tasks and the writers of leased volumes may run.

use std::collections::{BTreeMap, BTreeSet};

use swarm_domain::Timestamp;
use swarm_domain::volume::lease::{ExpiredLease, FencingMode, VolumeLeaseReport};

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
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum LeaseState {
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

/// The volume leases that this node holds and grants, by volume.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct VolumeLeases {
    /// Written by the holder.
    pub(crate) held: BTreeMap<String, (FencingMode, LeaseState)>,
    /// The standby copies on which no task may start, because their source may still write. Written by the grantor.
    pub(crate) promised: BTreeSet<String>,
    /// Written by the grantor.
    pub(crate) expired: BTreeMap<String, ExpiredLease>,
    /// Written by `volume_leases/shutdown`.
    pub(crate) stopped_at: Option<Timestamp>,
}

impl VolumeLeases {
    pub(crate) fn report(&self) -> VolumeLeaseReport {
        let held = self.held.iter().map(|(volume, (mode, _))| (volume.clone(), *mode)).collect();
        VolumeLeaseReport { held, expired: self.expired.clone(), stopped_at: self.stopped_at }
    }
}

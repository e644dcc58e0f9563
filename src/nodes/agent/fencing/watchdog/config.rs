//! What the daemon tells its watchdog.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use swarm_domain::volume::lease::FencingMode;
use swarm_domain::{NodeId, TaskId, Timestamp};
use swarm_env::Instant;

/// The leases of a node, and the tasks that depend on them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct WatchdogConfig {
    /// The send time of the last heartbeat that the leader has acknowledged.
    pub(crate) acked_at: Instant,
    /// `Timing::volume_lease`.
    pub(crate) lease: Duration,
    /// `Timing::volume_lease_expiry`.
    pub(crate) expiry: Duration,
    /// The suspension of fencing that the managers have committed, if it is in force.
    pub(crate) suspended_at: Option<Timestamp>,
    /// Whether the node lets its leases expire and then gives them up, as it does while its disk hangs.
    pub(crate) is_releasing: bool,
    /// The standby node of each of this node's volumes that has one.
    pub(crate) held: BTreeMap<String, LeasePeer>,
    /// The volumes for which this node is the standby node.
    pub(crate) granted: BTreeMap<String, GrantedLease>,
    /// The address at which this node grants leases.
    pub(crate) listener: Option<SocketAddr>,
    /// The at-most-once tasks that have begun to start, and have not ended.
    pub(crate) writers: BTreeMap<TaskId, WriterConfig>,
}

impl WatchdogConfig {
    /// Whether a task runs only while the leader acknowledges heartbeats.
    pub(crate) fn depends_on_leader(&self) -> bool {
        self.writers.values().any(|it| it.mode == FencingMode::Leader)
    }

    /// Whether a watchdog has nothing to do.
    pub(crate) fn is_empty(&self) -> bool {
        self.held.is_empty() && self.granted.is_empty() && self.writers.is_empty()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct LeasePeer {
    pub(crate) node: NodeId,
    /// `None` while the node has no address in the overlay network.
    pub(crate) addr: Option<SocketAddr>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct GrantedLease {
    pub(crate) source: LeasePeer,
    pub(crate) status: SourceStatus,
}

/// What a standby node knows about the node with the current copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum SourceStatus {
    /// The managers hear it.
    Up,
    /// They do not, but it may yet ask for a renewal.
    Down,
    /// The standby copy may take over once the last renewal has expired.
    Lost,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct WriterConfig {
    pub(crate) mode: FencingMode,
    /// The local volumes to which the task writes.
    pub(crate) volumes: BTreeSet<String>,
    /// The engine's IDs of those of the task's containers that the daemon has seen so far.
    pub(crate) containers: BTreeSet<String>,
    /// For `FencingMode::Leader`, the time after `acked_at` at which the task is killed. It allows for a graceful stop.
    pub(crate) timeout: Duration,
    /// Whether the task has been reported as running.
    pub(crate) is_running: bool,
    /// Whether the leader has asked for that, whatever the lease.
    #[serde(default)]
    pub(crate) must_be_killed: bool,
}

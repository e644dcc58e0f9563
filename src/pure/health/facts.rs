//! The inputs of the health checks.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use swarm_domain::node::{Node, Role};
use swarm_domain::service::time_zone::TimeZoneDatabase;
use swarm_domain::{Format, NodeId, Timestamp};
use swarm_state::State;

use super::nodes::quorum::SelfFencingTasks;

/// A snapshot of everything that this node's health checks evaluate.
#[derive(Clone, Copy, Debug)]
pub struct HealthInputs<'a> {
    /// The current time.
    pub now: Timestamp,
    pub local: &'a LocalNodeStatus,
    /// The replicated cluster state; present only on a manager that has opened its Raft store. The state may be out of
    /// date.
    pub state: Option<&'a State>,
}

/// The current role or membership phase of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum NodeLifecyclePhase {
    /// The node is not part of a swarm.
    #[default]
    Outside,
    Starting,
    Joining,
    Worker,
    Manager,
    /// A manager that waits for its unlock key.
    Locked,
    /// The node cannot work in its role; [`LocalNodeStatus::error`] has the reason.
    Broken,
}

/// Free space on the disk that holds a manager's Raft log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RaftLogDiskSpace {
    /// The free space on the Raft log's disk, in bytes.
    pub free: u64,
    /// The reason why the Raft log rejects writes, as a message for users; `None` if writing works.
    pub write_error: Option<String>,
}

/// The file system with the least free space among those that hold a node's state, containers and volumes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DataDiskFreeSpace {
    /// The directory whose file system was measured.
    pub path: String,
    /// The free bytes, or the free inodes.
    pub free: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CertificateValidity {
    /// The time from which the certificate is valid.
    pub from: Timestamp,
    /// The time at which the certificate expires.
    pub until: Timestamp,
}

impl CertificateValidity {
    /// Whether less than a fifth of the certificate's lifetime is left: it should have been renewed
    /// long ago.
    pub const fn is_renewal_overdue(&self, now: Timestamp) -> bool {
        let life = self.until.0.saturating_sub(self.from.0);
        self.until.0.saturating_sub(now.0) < life / 5
    }
}

/// A node's own status, which it can determine without the replicated state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LocalNodeStatus {
    /// The node's ID, once it has joined.
    pub node: Option<NodeId>,
    pub addr: Option<IpAddr>,
    pub name: String,
    /// The node's role (manager or worker), or its phase of membership, such as joining or locked.
    pub phase: NodeLifecyclePhase,
    /// Why the node cannot work in its role.
    pub error: String,
    /// Whether the cluster has a Raft leader as far as this manager can tell; `None` unless this node is a manager that
    /// has opened its Raft store.
    pub has_leader: Option<bool>,
    /// Whether the node's agent has a session with a manager; `None` outside a swarm.
    pub is_connected: Option<bool>,
    /// Whether the managers report that this node was removed from the swarm.
    pub is_removed: bool,
    /// The role in which the managers list this node; `None` without a session, when that may be out of date.
    pub listed_role: Option<Role>,
    /// The containers that mount a replaced socket, by name, each with the reason why it cannot get the new one.
    pub stale_socket_mounts: BTreeMap<String, String>,
    /// The node's tasks that it stops when it reaches no leader.
    pub self_fencing: SelfFencingTasks,
    /// Why the node is degraded and with which effect, as the rest of a sentence about it; empty if it is not.
    pub degraded: String,
    /// Why the node's reverse proxy serves no requests although there are routes.
    pub proxy_error: Option<String>,
    pub is_engine_in_swarm_mode: bool,
    pub log_disk: Option<RaftLogDiskSpace>,
    /// Free space for containers and volumes, once it is measured.
    pub data_disk: Option<DataDiskFreeSpace>,
    /// Free inodes for containers and volumes, where their number is limited.
    pub data_inodes: Option<DataDiskFreeSpace>,
    /// The bytes of large logs that are not rotated, by the name of their service.
    pub large_logs: BTreeMap<String, u64>,
    /// The reasons why this manager is not healthy enough to be the Raft leader, as messages for users; empty if there
    /// are none.
    pub unfit_reasons: Vec<String>,
    /// Whether the node's system clock has jumped by more than the tolerated amount.
    pub has_clock_stepped: bool,
    pub certificate: Option<CertificateValidity>,
    /// The nodes whose identity is used by two agents at once. The leader finds them, and a clone knows it of itself.
    pub duplicate_identities: BTreeSet<NodeId>,
    /// The nodes that have seen a later state than this manager, which is the only one.
    pub nodes_ahead: BTreeSet<NodeId>,
    /// The newest data format version that each connected node's release supports; only known on the leader.
    pub formats: Option<BTreeMap<NodeId, Format>>,
    /// The message about an overdue backup, if backups are scheduled.
    pub backup_overdue: Option<String>,
    /// The time zone rules of this host, with which schedules are checked.
    pub time_zones: TimeZoneDatabase,
}

/// Returns a node's display name: its own name, else its host name, else its ID.
pub fn name_of(node: &Node) -> String {
    node.title()
}

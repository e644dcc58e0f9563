//! The response of `GET /x/v1/status` and `GET /api/health`.

use serde::{Deserialize, Serialize};

use super::cluster_backups::BackupSchedule;

/// The condition of a node and, on a manager, of its cluster.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct StatusResponse {
    /// The release of the daemon.
    pub(crate) version: String,
    #[serde(rename = "NodeID")]
    pub(crate) node_id: Option<String>,
    pub(crate) name: String,
    /// The node's membership state, such as `active` or `locked`.
    pub(crate) state: String,
    pub(crate) role: String,
    pub(crate) error: String,
    /// Whether the container engine is reachable.
    pub(crate) engine: bool,
    pub(crate) ready: bool,
    /// The reason why the node is not ready.
    pub(crate) not_ready: Option<String>,
    /// Whether the node's agent is connected to a manager.
    pub(crate) connected: Option<bool>,
    pub(crate) known_managers: Vec<String>,
    /// Whether the cluster is healthy.
    pub(crate) well: bool,
    /// A one-line summary of the cluster's health.
    pub(crate) verdict: String,
    pub(crate) raft: Option<RaftStatus>,
    pub(crate) backups: Option<BackupSchedule>,
    pub(crate) cluster: Option<ClusterStatus>,
    /// The pending upgrade of the cluster state's data format, if any. Daemons that predate format version 2 omit this
    /// field.
    pub(crate) upgrade: Option<FormatUpgradeStatus>,
    pub(crate) alarms: Vec<StatusAlarm>,
}

/// A manager's view of the Raft group.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct RaftStatus {
    pub(crate) term: u64,
    /// The address of the Raft leader.
    pub(crate) leader: Option<String>,
    pub(crate) is_leader: bool,
    /// The data format version of the cluster state that is in use.
    pub(crate) format: u32,
    pub(crate) applied: AppliedLogPosition,
}

/// The position of the last Raft log entry that a manager has applied.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct AppliedLogPosition {
    pub(crate) term: u64,
    pub(crate) index: u64,
}

/// A pending upgrade of the cluster state's data format to a newer version.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct FormatUpgradeStatus {
    /// The data format version that the cluster state uses now.
    pub(crate) used: u32,
    /// The newest data format version of the cluster state that this daemon supports.
    pub(crate) known: u32,
    /// The managers that block the upgrade of the data format. Only the leader reports them.
    pub(crate) waits_for: Option<Vec<ManagerBlockingUpgrade>>,
}

/// A manager that blocks an upgrade of the cluster state's data format.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct ManagerBlockingUpgrade {
    pub(crate) node: String,
    #[serde(rename = "ID")]
    pub(crate) id: String,
    /// The newest data format version of the cluster state that the manager supports; `None` if the manager is
    /// unreachable.
    pub(crate) knows: Option<u32>,
}

/// A summary of the cluster's managers, nodes, services and tasks.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct ClusterStatus {
    /// The name of the manager node that is the Raft leader.
    pub(crate) leader: Option<String>,
    pub(crate) managers: ManagerCounts,
    pub(crate) nodes: NodeCounts,
    pub(crate) services: ServiceCounts,
    pub(crate) tasks: TaskCounts,
    /// A text that says how many of the cluster's networks are encrypted, and with which encryption implementation;
    /// `None` if no network is encrypted. Daemons that predate version 4 of the cluster state's data format omit this
    /// field.
    pub(crate) encryption: Option<String>,
    /// The first few services that have not converged.
    pub(crate) behind: Vec<UnconvergedService>,
    /// Advice to the operator about individual services. Daemons that predate version 3 of the cluster state's data
    /// format omit this field.
    #[serde(default)]
    pub(crate) hints: Vec<ClusterStatusHint>,
    /// The number of additional hints (advice about services) that the cluster status does not list; absent if there are
    /// none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) omitted_hints: Option<usize>,
}

/// The reason why the reverse proxy cannot forward the requests of a service's route to its running tasks.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct RouteFailure {
    /// A message that says why the reverse proxy cannot reach the service's tasks, and how to fix that.
    pub(crate) message: String,
    /// Whether the route fails because the service's tasks listen on a different port or address than the route expects,
    /// so that waiting will not help.
    pub(crate) is_misconfigured: bool,
}

/// The number of managers, and how many a quorum needs.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct ManagerCounts {
    pub(crate) total: usize,
    pub(crate) reachable: usize,
    pub(crate) quorum: usize,
}

/// The number of nodes in each state.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct NodeCounts {
    pub(crate) total: usize,
    pub(crate) ready: usize,
    pub(crate) down: usize,
    pub(crate) degraded: usize,
    pub(crate) drained: usize,
}

/// The total number of services, and the number of services that have not reached their desired state.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct ServiceCounts {
    pub(crate) total: usize,
    pub(crate) behind: usize,
}

/// The desired and the running number of tasks.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct TaskCounts {
    pub(crate) wanted: u64,
    pub(crate) running: u64,
}

/// A service that does not run the desired tasks.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct UnconvergedService {
    pub(crate) service: String,
    pub(crate) wanted: u64,
    pub(crate) running: u64,
    /// The service's task counts as display text, including the completed tasks of a job. Daemons that predate version 4
    /// of the cluster state's data format omit this field.
    pub(crate) progress: Option<String>,
    pub(crate) reason: String,
    /// Whether the service has a problem, rather than tasks that are only starting. Older daemons omit this field.
    #[serde(default)]
    pub(crate) failing: bool,
}

/// A line of advice to the operator about one service, as part of the cluster's status.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct ClusterStatusHint {
    pub(crate) service: String,
    pub(crate) text: String,
}

/// An active alarm.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct StatusAlarm {
    pub(crate) name: String,
    pub(crate) subject: String,
    pub(crate) severity: String,
    pub(crate) since: String,
    pub(crate) text: String,
    /// The name of the service that the alarm is about, if it is about exactly one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) service: Option<String>,
}

//! The response of `GET /x/v1/status` and `GET /api/health`.

use serde::{Deserialize, Serialize};

use super::cluster_backups::BackupSchedule;

/// The condition of a node and, on a manager, of its cluster.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct StatusResponse {
    /// The release of the daemon.
    pub version: String,
    #[serde(rename = "NodeID")]
    pub node_id: Option<String>,
    pub name: String,
    /// The node's membership state, such as `active` or `locked`.
    pub state: String,
    pub role: String,
    pub error: String,
    pub engine: bool,
    pub ready: bool,
    /// The reason why the node is not ready.
    pub not_ready: Option<String>,
    /// Whether the node's agent is connected to a manager.
    pub connected: Option<bool>,
    pub known_managers: Vec<String>,
    /// Whether the cluster is healthy.
    pub well: bool,
    /// A one-line summary of the cluster's health.
    pub verdict: String,
    pub raft: Option<RaftStatus>,
    pub backups: Option<BackupSchedule>,
    pub cluster: Option<ClusterStatus>,
    /// The pending upgrade of the cluster state's data format, if any.
    pub upgrade: Option<FormatUpgradeStatus>,
    pub alarms: Vec<StatusAlarm>,
    /// The alarms and the services that have not converged, grouped by cause; the most urgent first. Older daemons omit this
    /// field.
    pub problems: Option<Vec<StatusProblem>>,
    /// The number of further services with a problem of their own, which are not listed.
    #[serde(default)]
    pub omitted_problems: usize,
}

/// One cause, with what follows from it and the ways to resolve it.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct StatusProblem {
    /// The kind of cause, such as `node-down`, `no-quorum` or `service`; `alarm` for an alarm without a known cause.
    pub cause: String,
    /// The name of the node, service or other object that is the cause; empty for the whole cluster.
    pub subject: String,
    /// The node that is the cause.
    #[serde(rename = "NodeID")]
    pub node_id: Option<String>,
    /// The cause as a sentence, such as `host-2 is down`.
    pub title: String,
    /// `critical`, `warning`, or `info` for tasks that are only starting.
    pub severity: String,
    pub since: Option<String>,
    /// What is known about the cause, followed by its effects on services.
    pub findings: Vec<StatusFinding>,
    /// The number of further affected services, which are not listed.
    pub omitted_services: usize,
    /// The remedies, the safest first.
    pub remedies: Vec<StatusRemedy>,
}

/// A symptom or an effect of a problem.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct StatusFinding {
    pub text: String,
    /// The name of the affected service.
    pub service: Option<String>,
    pub alarm: Option<StatusAlarmKey>,
}

/// The name and the subject that identify an alarm.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct StatusAlarmKey {
    pub name: String,
    pub subject: String,
}

/// One way to resolve a problem.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct StatusRemedy {
    pub text: String,
    /// Whether the remedy loses data or removes a node.
    pub destructive: bool,
}

/// The tasks that their nodes stop when they reach no leader. The cluster state then still lists them as running.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct SelfFencingStatus {
    /// The names of their services.
    pub services: Vec<String>,
    /// The number of them among the running tasks.
    pub running: u64,
    /// A sentence that says which services stop, and when.
    pub text: String,
}

/// A manager's view of the Raft group.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct RaftStatus {
    pub term: u64,
    pub leader: Option<String>,
    pub is_leader: bool,
    /// The data format version of the cluster state that is in use.
    pub format: u32,
    pub applied: AppliedLogPosition,
}

/// The position of the last Raft log entry that a manager has applied.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct AppliedLogPosition {
    pub term: u64,
    pub index: u64,
}

/// A pending upgrade of the cluster state's data format to a newer version.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct FormatUpgradeStatus {
    /// The data format version that the cluster state uses now.
    pub used: u32,
    /// The newest data format version of the cluster state that this daemon supports.
    pub known: u32,
    /// The managers that block the upgrade of the data format. Only the leader reports them.
    pub waits_for: Option<Vec<ManagerBlockingUpgrade>>,
}

/// A manager that blocks an upgrade of the cluster state's data format.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ManagerBlockingUpgrade {
    pub node: String,
    #[serde(rename = "ID")]
    pub id: String,
    /// The newest data format version of the cluster state that the manager supports; `None` if the manager is
    /// unreachable.
    pub knows: Option<u32>,
}

/// A summary of the cluster's managers, nodes, services and tasks.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ClusterStatus {
    /// The name of the manager node that is the Raft leader.
    pub leader: Option<String>,
    pub managers: ManagerCounts,
    pub nodes: NodeCounts,
    pub services: ServiceCounts,
    pub tasks: TaskCounts,
    /// A text that says how many of the cluster's networks are encrypted, and with which encryption implementation;
    /// `None` if no network is encrypted.
    pub encryption: Option<String>,
    /// The tasks that stop without a leader; absent if there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub self_fencing: Option<SelfFencingStatus>,
    /// The first few services that have not converged.
    pub behind: Vec<UnconvergedService>,
    /// Advice to the operator about individual services.
    #[serde(default)]
    pub hints: Vec<ClusterStatusHint>,
    /// The number of additional hints (advice about services) that the cluster status does not list; absent if there are
    /// none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub omitted_hints: Option<usize>,
}

/// The reason why the reverse proxy cannot forward the requests of a service's route to its running tasks.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct RouteFailure {
    /// A message that says why the reverse proxy cannot reach the service's tasks, and how to fix that.
    pub message: String,
    /// Whether the route fails because the service's tasks listen on a different port or address than the route expects,
    /// so that waiting will not help.
    pub is_misconfigured: bool,
}

/// What a service that has not converged is waiting for.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ServiceObstacle {
    /// The cause, followed by the remedies.
    pub message: String,
    /// If the obstacle lasts for this long, only an operator can remove it. Absent while the cluster is removing it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout_seconds: Option<u64>,
}

/// The number of managers, and how many a quorum needs.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ManagerCounts {
    pub total: usize,
    pub reachable: usize,
    pub quorum: usize,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct NodeCounts {
    pub total: usize,
    pub ready: usize,
    pub down: usize,
    pub degraded: usize,
    pub drained: usize,
}

/// The total number of services, and the number of services that have not reached their desired state.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ServiceCounts {
    pub total: usize,
    pub behind: usize,
}

/// The desired and the running number of tasks.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct TaskCounts {
    pub wanted: u64,
    pub running: u64,
}

/// A service that does not run the desired tasks.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct UnconvergedService {
    pub service: String,
    pub wanted: u64,
    pub running: u64,
    /// The service's task counts as display text, including the completed tasks of a job.
    pub progress: Option<String>,
    pub reason: String,
    /// Whether the service has a problem, rather than tasks that are only starting. Older daemons omit this field.
    #[serde(default)]
    pub failing: bool,
}

/// A line of advice to the operator about one service, as part of the cluster's status.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ClusterStatusHint {
    pub service: String,
    pub text: String,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct StatusAlarm {
    pub name: String,
    pub subject: String,
    pub severity: String,
    pub since: String,
    pub text: String,
    /// The name of the service that the alarm is about, if it is about exactly one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service: Option<String>,
}

//! The messages of the stream `GET /x/v1/map`, and the response of `GET /api/services/map`.

pub mod health;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use swarm_domain::Labels;

use self::health::HealthUpdate;

/// The nodes, services or tasks in an update of the live cluster overview, by ID. A removed object is `None`.
pub type ClusterOverviewRows<T> = BTreeMap<String, Option<T>>;

/// A message in the stream of the live cluster overview (`GET /x/v1/map`), with either all nodes, services and tasks or
/// only the changed ones. A keepalive message has no fields.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ClusterOverviewUpdate {
    /// The revision of the cluster state, from which a client can resume the stream.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revision: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub nodes: Option<ClusterOverviewRows<ClusterOverviewNode>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub services: Option<ClusterOverviewRows<ClusterOverviewService>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tasks: Option<ClusterOverviewRows<ClusterOverviewTask>>,
    /// All firing alerts, if they have changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub alerts: Option<Vec<ClusterOverviewAlert>>,
    /// The health report on the same state, if the request has `health=true`. Only the dashboard reads this field.
    #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
    pub health: Option<HealthUpdate>,
    /// Whether this update of the live cluster overview is a full snapshot rather than only the changes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub whole: bool,
}

/// A node, as shown in the live cluster overview (`GET /x/v1/map`).
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ClusterOverviewNode {
    pub name: String,
    pub state: String,
    pub availability: String,
    pub manager: bool,
    pub addr: Option<String>,
    #[serde(rename = "NanoCPUs")]
    pub nano_cpus: i64,
    pub memory_bytes: i64,
    pub labels: Labels,
}

/// A service, as shown in the live cluster overview (`GET /x/v1/map`).
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ClusterOverviewService {
    pub name: String,
    pub mode: String,
    pub replicas: Option<u64>,
    /// The service's image. For an external service, which runs outside the cluster, this holds its addresses instead.
    pub image: String,
    pub running: u64,
    pub wanted: u64,
    /// For a job, the number of its completed tasks and the total number of its tasks.
    pub completed: Option<[u64; 2]>,
    pub progress: String,
    pub reason: String,
    pub failing: bool,
    /// The state of the service's last rolling update.
    pub update: Option<String>,
    /// The status message of the service's last rolling update.
    pub message: Option<String>,
    pub ports: Vec<String>,
    pub networks: Vec<String>,
    pub stack: Option<String>,
    /// The cron expression of a cron job.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schedule: Option<String>,
    /// The name of the primary service, if this service is a canary.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub canary_of: Option<String>,
    pub depends_on: Vec<String>,
    pub instances: Vec<ClusterOverviewExternalInstance>,
    /// What the caller may do with the service. Only the dashboard reads this field.
    #[serde(skip_deserializing)]
    pub allowed: Vec<ServicePermission>,
}

/// A permission of the caller for one service, as shown in the live cluster overview (`GET /x/v1/map`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum ServicePermission {
    /// The caller may change the service.
    Deploy,
    /// The caller may run commands in the service's containers.
    Exec,
}

/// An instance of a service that runs outside the cluster, as shown in the live cluster overview (`GET /x/v1/map`).
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ClusterOverviewExternalInstance {
    pub address: String,
    pub health: String,
    pub message: String,
}

/// A firing alert, as shown in the live cluster overview (`GET /x/v1/map`).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ClusterOverviewAlert {
    pub name: String,
    pub subject: String,
    pub text: String,
}

/// A task, as shown in the live cluster overview (`GET /x/v1/map`).
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ClusterOverviewTask {
    /// The ID of the task's service.
    pub service: String,
    /// The ID of the task's node.
    pub node: Option<String>,
    pub slot: Option<u32>,
    pub state: String,
    pub live: bool,
    pub paused: bool,
    pub error: String,
    /// The time of the task's last status change, in milliseconds since the Unix epoch.
    pub at: u64,
}

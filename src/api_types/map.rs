//! The messages of the stream `GET /x/v1/map`, and the response of `GET /api/services/map`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::domain::Labels;

/// The nodes, services or tasks in an update of the live cluster overview, by ID. A removed object is `None`.
pub(crate) type ClusterOverviewRows<T> = BTreeMap<String, Option<T>>;

/// A message in the stream of the live cluster overview (`GET /x/v1/map`), with either all nodes, services and tasks or
/// only the changed ones. A keepalive message has no fields.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct ClusterOverviewUpdate {
    /// The revision of the cluster state, from which a client can resume the stream.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) revision: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) nodes: Option<ClusterOverviewRows<ClusterOverviewNode>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) services: Option<ClusterOverviewRows<ClusterOverviewService>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) tasks: Option<ClusterOverviewRows<ClusterOverviewTask>>,
    /// All firing alerts, if they have changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) alerts: Option<Vec<ClusterOverviewAlert>>,
    /// Whether this update of the live cluster overview is a full snapshot rather than only the changes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) whole: bool,
}

/// A node, as shown in the live cluster overview (`GET /x/v1/map`).
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct ClusterOverviewNode {
    pub(crate) name: String,
    pub(crate) state: String,
    pub(crate) availability: String,
    pub(crate) manager: bool,
    pub(crate) addr: Option<String>,
    #[serde(rename = "NanoCPUs")]
    pub(crate) nano_cpus: i64,
    pub(crate) memory_bytes: i64,
    pub(crate) labels: Labels,
}

/// A service, as shown in the live cluster overview (`GET /x/v1/map`).
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct ClusterOverviewService {
    pub(crate) name: String,
    pub(crate) mode: String,
    pub(crate) replicas: Option<u64>,
    /// The service's image. For an external service, which runs outside the cluster, this holds its addresses instead.
    pub(crate) image: String,
    pub(crate) running: u64,
    pub(crate) wanted: u64,
    /// For a job, the number of its completed tasks and the total number of its tasks.
    pub(crate) completed: Option<[u64; 2]>,
    pub(crate) progress: String,
    /// The reason why the service has not converged.
    pub(crate) reason: String,
    pub(crate) failing: bool,
    /// The state of the service's last rolling update.
    pub(crate) update: Option<String>,
    /// The status message of the service's last rolling update.
    pub(crate) message: Option<String>,
    pub(crate) ports: Vec<String>,
    pub(crate) networks: Vec<String>,
    pub(crate) stack: Option<String>,
    /// The cron expression of a cron job.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) schedule: Option<String>,
    /// The name of the primary service, if this service is a canary.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) canary_of: Option<String>,
    pub(crate) depends_on: Vec<String>,
    pub(crate) instances: Vec<ClusterOverviewExternalInstance>,
    /// What the caller may do with the service. Only the dashboard reads this field.
    #[serde(skip_deserializing)]
    pub(crate) allowed: Vec<ServicePermission>,
}

/// A permission of the caller for one service, as shown in the live cluster overview (`GET /x/v1/map`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum ServicePermission {
    /// The caller may change the service.
    Deploy,
    /// The caller may run commands in the service's containers.
    Exec,
}

/// An instance of a service that runs outside the cluster, as shown in the live cluster overview (`GET /x/v1/map`).
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct ClusterOverviewExternalInstance {
    pub(crate) address: String,
    pub(crate) health: String,
    pub(crate) message: String,
}

/// A firing alert, as shown in the live cluster overview (`GET /x/v1/map`).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct ClusterOverviewAlert {
    pub(crate) name: String,
    pub(crate) subject: String,
    pub(crate) text: String,
}

/// A task, as shown in the live cluster overview (`GET /x/v1/map`).
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct ClusterOverviewTask {
    /// The ID of the task's service.
    pub(crate) service: String,
    /// The ID of the task's node.
    pub(crate) node: Option<String>,
    pub(crate) slot: Option<u32>,
    pub(crate) state: String,
    pub(crate) live: bool,
    pub(crate) paused: bool,
    pub(crate) error: String,
    /// The time of the task's last status change, in milliseconds since the Unix epoch.
    pub(crate) at: u64,
}

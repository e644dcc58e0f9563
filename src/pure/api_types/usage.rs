//! The responses of the routes below `/x/v1/usage` and `/api/metrics`.

use serde::{Deserialize, Serialize};
use swarm_domain::Labels;

/// The resource usage of nodes and tasks.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct UsageResponse {
    pub nodes: Vec<NodeUsageReadings>,
    pub tasks: Vec<TaskUsageReadings>,
    /// The names of the nodes that did not respond.
    pub silent: Vec<String>,
    /// The request rate of each service. `GET /api/metrics/{id}` omits this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub services: Option<Vec<ServiceRequestRate>>,
}

/// The capacity of a node and its usage readings, oldest first.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct NodeUsageReadings {
    #[serde(rename = "ID")]
    pub id: String,
    pub hostname: String,
    #[serde(rename = "NanoCPUs")]
    pub nano_cpus: i64,
    pub memory_bytes: i64,
    pub usage: Vec<UsageReading>,
}

/// A task's resource limits and its resource usage samples, oldest first. A limit of 0 means unlimited.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct TaskUsageReadings {
    #[serde(rename = "ID")]
    pub id: String,
    pub name: String,
    pub service: String,
    pub node: Option<String>,
    #[serde(rename = "ContainerID")]
    pub container_id: Option<String>,
    #[serde(rename = "LimitNanoCPUs")]
    pub limit_nano_cpus: i64,
    pub limit_memory_bytes: i64,
    pub usage: Vec<UsageReading>,
}

/// The resource usage at one point in time.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct UsageReading {
    pub at: String,
    #[serde(flatten)]
    pub values: ResourceUsageValues,
}

/// The values of one resource usage sample. Memory and PIDs are current values; times and I/O are cumulative.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ResourceUsageValues {
    /// The average CPU usage since the previous reading.
    #[serde(rename = "NanoCPUs")]
    pub nano_cpus: u64,
    #[serde(rename = "CPUNanoseconds")]
    pub cpu_nanoseconds: u64,
    pub memory_bytes: u64,
    pub received_bytes: u64,
    pub sent_bytes: u64,
    pub read_bytes: u64,
    pub written_bytes: u64,
    #[serde(rename = "PIDs")]
    pub pids: u64,
}

/// The rate of new connections to a service.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ServiceRequestRate {
    pub name: String,
    pub requests_per_second: f64,
}

/// The response to `GET /x/v1/usage/bills`: the CPU time, memory and network traffic that services have used over a
/// period.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct CumulativeUsageResponse {
    pub bills: Vec<CumulativeUsageRow>,
    /// The names of the nodes that did not respond.
    pub silent: Vec<String>,
}

/// The resources that a service used on one node during the time in which the service had one particular set of labels.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct CumulativeUsageRow {
    pub service: String,
    pub node: String,
    pub labels: Labels,
    #[serde(rename = "CPUNanoseconds")]
    pub cpu_nanoseconds: u64,
    #[serde(rename = "MemoryKiBSeconds")]
    pub memory_kib_seconds: u64,
    pub received_bytes: u64,
    pub sent_bytes: u64,
}

/// The response to `GET /x/v1/usage/links`: the numbers of connections between services.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ServiceConnectionsResponse {
    pub links: Vec<ServiceConnectionRate>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ServiceConnectionRate {
    /// The ID of the service that opened the connections; `None` if they did not come from a service.
    pub from: Option<String>,
    /// The ID of the service that accepted the connections.
    pub to: String,
    pub count: u64,
    /// The calls that went through the reverse proxy in the last minute; absent if there were none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_minute: Option<ServiceCallMetrics>,
}

/// The requests, errors and latency of the calls from one service to another.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ServiceCallMetrics {
    /// The number of HTTP requests, and of TCP connections that were balanced by least connections.
    pub requests: u64,
    /// The requests that got a server error (5xx), and the connections that reached no task.
    pub errors: u64,
    /// The median time to the response head, estimated from a histogram.
    pub p50_microseconds: u64,
    /// The 95th percentile of that time.
    pub p95_microseconds: u64,
}

/// One value for each step of a series; `None` where nothing was measured.
pub type SeriesValues = Vec<Option<f64>>;

/// The response to `GET /x/v1/usage/series`: the usage of a service, task or node over time, averaged over equal steps.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct UsageSeriesResponse {
    /// The start of each step, in Unix seconds.
    pub times: Vec<u64>,
    pub step_seconds: u64,
    /// The number of CPUs in use.
    #[serde(rename = "CPUs")]
    pub cpus: SeriesValues,
    pub memory_bytes: SeriesValues,
    pub received_bytes_per_second: SeriesValues,
    pub sent_bytes_per_second: SeriesValues,
    /// The HTTP requests; present only for a service that has a route or has had requests.
    pub requests: Option<RequestSeries>,
    /// The sum of the CPU limits of the tasks that run now, or a node's CPUs; `None` if there is no limit.
    #[serde(rename = "LimitCPUs")]
    pub limit_cpus: Option<f64>,
    /// The sum of the memory limits of the tasks that run now, or a node's memory; `None` if there is no limit.
    pub limit_memory_bytes: Option<f64>,
    /// The deployments and updates of a service during the series, oldest first.
    pub changes: Vec<SeriesChange>,
    /// The names of the nodes that did not respond, and whose share is therefore missing.
    pub silent: Vec<String>,
}

/// The HTTP requests that the reverse proxies of all nodes have handled for a service, in each step of a series.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct RequestSeries {
    pub per_second: SeriesValues,
    /// The requests per second that got a status from 500 to 599, including those to which no task responded.
    pub errors_per_second: SeriesValues,
    /// The median time to the first byte of the response, estimated from a histogram like the other percentiles.
    pub p50_seconds: SeriesValues,
    pub p95_seconds: SeriesValues,
    pub p99_seconds: SeriesValues,
}

/// A deployment or update of a service, which a chart marks on its time axis.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct SeriesChange {
    /// When the change began, in Unix seconds.
    pub at: u64,
    /// A few words that name the change, such as "Deploy 4".
    pub text: String,
}

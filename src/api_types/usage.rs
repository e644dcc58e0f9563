//! The responses of the routes below `/x/v1/usage` and `/api/metrics`.

use serde::{Deserialize, Serialize};

use crate::domain::Labels;

/// The resource usage of nodes and tasks.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct UsageResponse {
    pub(crate) nodes: Vec<NodeUsageReadings>,
    pub(crate) tasks: Vec<TaskUsageReadings>,
    /// The names of the nodes that did not respond.
    pub(crate) silent: Vec<String>,
    /// The request rate of each service. `GET /api/metrics/{id}` omits this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) services: Option<Vec<ServiceRequestRate>>,
}

/// The capacity of a node and its usage readings, oldest first.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct NodeUsageReadings {
    #[serde(rename = "ID")]
    pub(crate) id: String,
    pub(crate) hostname: String,
    #[serde(rename = "NanoCPUs")]
    pub(crate) nano_cpus: i64,
    pub(crate) memory_bytes: i64,
    pub(crate) usage: Vec<UsageReading>,
}

/// A task's resource limits and its resource usage samples, oldest first. A limit of 0 means unlimited.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct TaskUsageReadings {
    #[serde(rename = "ID")]
    pub(crate) id: String,
    pub(crate) name: String,
    pub(crate) service: String,
    pub(crate) node: Option<String>,
    #[serde(rename = "ContainerID")]
    pub(crate) container_id: Option<String>,
    #[serde(rename = "LimitNanoCPUs")]
    pub(crate) limit_nano_cpus: i64,
    pub(crate) limit_memory_bytes: i64,
    pub(crate) usage: Vec<UsageReading>,
}

/// The resource usage at one point in time.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct UsageReading {
    pub(crate) at: String,
    #[serde(flatten)]
    pub(crate) values: ResourceUsageValues,
}

/// The values of one resource usage sample. Memory and PIDs are current values; times and I/O are cumulative.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct ResourceUsageValues {
    /// The average CPU usage since the previous reading.
    #[serde(rename = "NanoCPUs")]
    pub(crate) nano_cpus: u64,
    #[serde(rename = "CPUNanoseconds")]
    pub(crate) cpu_nanoseconds: u64,
    pub(crate) memory_bytes: u64,
    pub(crate) received_bytes: u64,
    pub(crate) sent_bytes: u64,
    pub(crate) read_bytes: u64,
    pub(crate) written_bytes: u64,
    #[serde(rename = "PIDs")]
    pub(crate) pids: u64,
}

/// The rate of new connections to a service.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct ServiceRequestRate {
    pub(crate) name: String,
    pub(crate) requests_per_second: f64,
}

/// The response to `GET /x/v1/usage/bills`: the CPU time, memory and network traffic that services have used over a
/// period.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct CumulativeUsageResponse {
    pub(crate) bills: Vec<CumulativeUsageRow>,
    /// The names of the nodes that did not respond.
    pub(crate) silent: Vec<String>,
}

/// The resources that a service used on one node during the time in which the service had one particular set of labels.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct CumulativeUsageRow {
    pub(crate) service: String,
    pub(crate) node: String,
    pub(crate) labels: Labels,
    #[serde(rename = "CPUNanoseconds")]
    pub(crate) cpu_nanoseconds: u64,
    #[serde(rename = "MemoryKiBSeconds")]
    pub(crate) memory_kib_seconds: u64,
    pub(crate) received_bytes: u64,
    pub(crate) sent_bytes: u64,
}

/// The response to `GET /x/v1/usage/links`: the numbers of connections between services.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct ServiceConnectionsResponse {
    pub(crate) links: Vec<ServiceConnectionRate>,
}

/// The number of connections from one service to another.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct ServiceConnectionRate {
    /// The ID of the service that opened the connections; `None` if they did not come from a service.
    pub(crate) from: Option<String>,
    /// The ID of the service that accepted the connections.
    pub(crate) to: String,
    pub(crate) count: u64,
    /// The calls that went through the reverse proxy in the last minute; absent if there were none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) last_minute: Option<ServiceCallMetrics>,
}

/// The requests, errors and latency of the calls from one service to another.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct ServiceCallMetrics {
    /// The number of HTTP requests, and of TCP connections that were balanced by least connections.
    pub(crate) requests: u64,
    /// The requests that got a server error (5xx), and the connections that reached no task.
    pub(crate) errors: u64,
    /// The median time to the response head, estimated from a histogram.
    pub(crate) p50_microseconds: u64,
    /// The 95th percentile of that time.
    pub(crate) p95_microseconds: u64,
}

/// One value for each step of a series; `None` where nothing was measured.
pub(crate) type SeriesValues = Vec<Option<f64>>;

/// The response to `GET /x/v1/usage/series`: the usage of a service, task or node over time, averaged over equal steps.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct UsageSeriesResponse {
    /// The start of each step, in Unix seconds.
    pub(crate) times: Vec<u64>,
    pub(crate) step_seconds: u64,
    /// The number of CPUs in use.
    #[serde(rename = "CPUs")]
    pub(crate) cpus: SeriesValues,
    pub(crate) memory_bytes: SeriesValues,
    pub(crate) received_bytes_per_second: SeriesValues,
    pub(crate) sent_bytes_per_second: SeriesValues,
    /// The HTTP requests; present only for a service that has a route or has had requests.
    pub(crate) requests: Option<RequestSeries>,
    /// The sum of the CPU limits of the tasks that run now, or a node's CPUs; `None` if there is no limit.
    #[serde(rename = "LimitCPUs")]
    pub(crate) limit_cpus: Option<f64>,
    /// The sum of the memory limits of the tasks that run now, or a node's memory; `None` if there is no limit.
    pub(crate) limit_memory_bytes: Option<f64>,
    /// The deployments and updates of a service during the series, oldest first.
    pub(crate) changes: Vec<SeriesChange>,
    /// The names of the nodes that did not respond, and whose share is therefore missing.
    pub(crate) silent: Vec<String>,
}

/// The HTTP requests that the reverse proxies of all nodes have handled for a service, in each step of a series.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct RequestSeries {
    pub(crate) per_second: SeriesValues,
    /// The requests per second that got a status from 500 to 599, including those to which no task responded.
    pub(crate) errors_per_second: SeriesValues,
    /// The median time to the first byte of the response, estimated from a histogram like the other percentiles.
    pub(crate) p50_seconds: SeriesValues,
    pub(crate) p95_seconds: SeriesValues,
    pub(crate) p99_seconds: SeriesValues,
}

/// A deployment or update of a service, which a chart marks on its time axis.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct SeriesChange {
    /// When the change began, in Unix seconds.
    pub(crate) at: u64,
    /// A few words that name the change, such as "Deploy 4".
    pub(crate) text: String,
}

//! The response of `GET /x/v1/routes`.

use serde::{Deserialize, Serialize};

/// The response to `GET /x/v1/routes`: the routes of the reverse proxy, and the errors in the service labels that define
/// routes.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct RoutesResponse {
    pub(crate) routes: Vec<ListedRoute>,
    pub(crate) notes: Vec<RouteLabelProblem>,
}

/// A route with its backends, certificate and traffic.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct ListedRoute {
    pub(crate) name: String,
    /// The service that defines the route.
    pub(crate) service: String,
    pub(crate) addresses: Vec<String>,
    #[serde(rename = "HTTP")]
    pub(crate) http: bool,
    #[serde(rename = "HTTPS")]
    pub(crate) https: bool,
    pub(crate) services: Vec<RouteBackendService>,
    pub(crate) certificate: Option<RouteCertificate>,
    /// The metrics of the route's requests to which no backend task responded.
    pub(crate) unanswered: RequestMetrics,
}

/// A backend service of a route.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct RouteBackendService {
    pub(crate) name: String,
    pub(crate) tasks: usize,
    /// The percentage of the route's requests that the service receives.
    pub(crate) share: Option<u32>,
    pub(crate) last_minute: RequestMetrics,
}

/// The state of a route's TLS certificate.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct RouteCertificate {
    pub(crate) names: Vec<String>,
    /// The time at which the route's TLS certificate expires.
    pub(crate) until: Option<String>,
    pub(crate) state: String,
    pub(crate) error: String,
    pub(crate) next_try: Option<String>,
}

/// Metrics of the HTTP requests that the reverse proxy has handled for a route or backend in the last minute.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct RequestMetrics {
    pub(crate) requests: u64,
    /// The number of responses in each status class, from 1xx to 5xx.
    pub(crate) statuses: [u64; 5],
    /// A histogram of the response times.
    pub(crate) times: [u64; 8],
    pub(crate) mean_microseconds: u64,
    /// The 95th percentile of the response times, estimated from the histogram.
    #[serde(default)]
    pub(crate) p95_microseconds: u64,
    pub(crate) received_bytes: u64,
    pub(crate) sent_bytes: u64,
}

/// A problem with a routing label of a service.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct RouteLabelProblem {
    pub(crate) service: String,
    pub(crate) label: String,
    pub(crate) text: String,
    /// Whether this problem with a routing label keeps the reverse proxy from serving the route.
    pub(crate) drops_route: bool,
}

/// The body of `POST /x/v1/dashboard`, which publishes the dashboard at a host name of the reverse proxy.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
pub(crate) struct PublishDashboardRequest {
    pub(crate) host: String,
}

//! The bodies of `/x/v1/routes`.

use serde::{Deserialize, Serialize};

/// The response to `GET /x/v1/routes`: the routes of the reverse proxy, and the errors in the service labels that define
/// routes.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct RoutesResponse {
    pub routes: Vec<ListedRoute>,
    pub notes: Vec<RouteLabelProblem>,
    /// The paused host names, also those that have no route at present.
    #[serde(default)]
    pub paused: Vec<PausedHost>,
}

/// A host name at which the routes of a stack respond with status 503.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct PausedHost {
    pub host: String,
    /// The stack; empty for the services outside all stacks.
    pub stack: String,
    /// The addresses and CIDR ranges of the clients that are still served.
    pub allow: Vec<String>,
}

/// The body of `POST /x/v1/routes/{name}/pause`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase", deny_unknown_fields)]
pub struct PauseHostRequest {
    /// The addresses and CIDR ranges of the clients that are still served. They replace those of an earlier pause.
    pub allow: Vec<String>,
}

/// The response to `POST /x/v1/routes/{name}/pause` and `resume`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct PauseHostResponse {
    pub warnings: Vec<String>,
}

/// A route with its backends, certificate and traffic.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
#[expect(clippy::struct_excessive_bools, reason = "independent facts of a response")]
pub struct ListedRoute {
    pub name: String,
    pub service: String,
    pub addresses: Vec<String>,
    #[serde(rename = "HTTP")]
    pub http: bool,
    #[serde(rename = "HTTPS")]
    pub https: bool,
    pub services: Vec<RouteBackendService>,
    pub certificate: Option<RouteCertificate>,
    /// The metrics of the route's requests to which no backend task responded.
    pub unanswered: RequestMetrics,
    /// Whether the route has basic authentication.
    #[serde(default)]
    pub has_password: bool,
    /// Whether the route redirects requests to another address.
    #[serde(default)]
    pub has_redirect: bool,
    /// The paused host names among those that the route matches.
    #[serde(default)]
    pub paused_hosts: Vec<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct RouteBackendService {
    pub name: String,
    pub tasks: usize,
    /// The percentage of the route's requests that the service receives.
    pub share: Option<u32>,
    pub last_minute: RequestMetrics,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct RouteCertificate {
    pub names: Vec<String>,
    /// The time at which the route's TLS certificate expires.
    pub until: Option<String>,
    pub state: String,
    pub error: String,
    pub next_try: Option<String>,
}

/// Metrics of the HTTP requests that the reverse proxy has handled for a route or backend in the last minute.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct RequestMetrics {
    pub requests: u64,
    /// The number of responses in each status class, from 1xx to 5xx.
    pub statuses: [u64; 5],
    pub times: [u64; 8],
    pub mean_microseconds: u64,
    /// The 95th percentile of the response times, estimated from the histogram.
    #[serde(default)]
    pub p95_microseconds: u64,
    pub received_bytes: u64,
    pub sent_bytes: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct RouteLabelProblem {
    pub service: String,
    pub label: String,
    pub text: String,
    /// Whether this problem with a routing label keeps the reverse proxy from serving the route.
    pub drops_route: bool,
}

/// The body of `POST /x/v1/dashboard`, which publishes the dashboard at a host name of the reverse proxy.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
pub struct PublishDashboardRequest {
    pub host: String,
}

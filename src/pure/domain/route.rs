//! HTTP routes: which requests to ports 80 and 443 of the nodes go to which service. Routes are defined by `swarm.route`
//! and Traefik labels on services, and each node's reverse proxy serves the resulting table. This module does no I/O.

mod address;
mod admission;
mod backends;
pub mod canary;
mod claims;
mod cors;
pub mod dashboard;
mod display;
mod error_pages;
mod extras;
mod forward_auth;
mod health_check;
mod host_owners;
mod labels;
mod listener;
mod middleware;
mod native;
mod owner;
pub mod pause;
mod proxy_spec;
mod response_timeout;
pub mod responses;
mod rule;
mod services;
mod settings;
mod short_names;
mod table;
mod traefik;
mod traefik_v1;
mod validate;
pub mod writer;

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

pub use self::proxy_spec::ProxySpec;
pub use address::RouteAddress;
pub use admission::RouteChangeByDeployer;
pub use backends::DEFAULT_BACKEND_PORT;
pub use claims::{RouteHostOwnership, RouteLabelAuthorRole, RouteOwnershipMetadata};
pub use forward_auth::unrouted_auth_services;
pub use health_check::PoolHealthCheck;
pub use host_owners::host_ranks;
pub use listener::ProxyListener;
pub use native::{ROUTE, ROUTE_PAGE, ROUTE_PORT};
pub use owner::TraefikLabelOwner;
pub use response_timeout::{DEFAULT_RESPONSE_TIMEOUT, write_response_timeout};
pub use rule::pattern as checked_pattern;
pub use settings::{TraefikEntryPoint, names_only_versions_and_ciphers};
pub use short_names::candidate_names;
pub use table::has_routing_labels;
pub use validate::check_route_labels;

/// All HTTP routes of a cluster, computed from its services' labels.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RouteTable {
    /// The routes in descending priority. A request takes the first one that matches.
    pub routes: Vec<Route>,
    /// The backend pools, by name.
    pub pools: BTreeMap<String, RouteBackendPool>,
    /// The problems found in the services' routing labels while the route table was computed.
    pub notes: Vec<RouteDiagnostic>,
    /// The host names and addresses that routes request but may not use, for example because another stack owns them. The
    /// proxy process does not need this list.
    #[serde(skip)]
    pub conflicts: Vec<RouteConflict>,
}

/// A host name or address that a route requests but may not use, for example because another stack owns it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RouteConflict {
    /// The service whose route may not use the host name or address.
    pub service: String,
    /// The label that asks for the host name.
    pub label: String,
    /// A message that names the host name's owner or the stack's domain limit, and says what to do: one sentence without
    /// a full stop.
    pub text: String,
    /// The reason why the route may not use the host name or address.
    pub kind: RouteConflictKind,
}

/// The reason why a route may not use a host name or address that it requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RouteConflictKind {
    /// Another stack owns the host name.
    HostOwned,
    /// The host name is outside the domains to which the stack is limited.
    OutsideDomains,
    /// Several stacks share the host name, but another stack already serves the same route address (host and path).
    AddressServed,
}

/// An HTTP route: a matching rule, its middlewares, and the backend pool that serves it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Route {
    /// The route's name, unique in the table; used for display and metrics.
    pub name: String,
    pub service: String,
    /// The rule that requests must match.
    pub rule: RouteRule,
    /// Routes with a higher priority are tried first.
    pub priority: u64,
    /// Whether the route serves HTTP on port 80.
    pub http: bool,
    /// Whether the route serves HTTPS on port 443. An HTTPS-only route also accepts requests on port 80: it redirects
    /// them once their host has a certificate, and serves them until then.
    pub https: bool,
    /// The host names that need certificates, in lower case; may be wildcards (`*.example.com`). Empty without `https`.
    pub names: Vec<String>,
    /// The middlewares that process requests and responses, in order.
    pub middlewares: Vec<Middleware>,
    /// The name of the backend pool that serves the route.
    pub pool: String,
    /// The config with a custom page for errors that the reverse proxy generates; the built-in pages if absent.
    pub page: Option<String>,
    /// Whether tasks receive a request's path as the client sent it. Rules and middlewares always see the normalized path.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub raw_path: bool,
    /// The hosts for which the route responds with status 503.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub paused: pause::PausedHosts,
}

/// A rule that matches HTTP requests. Regular expressions use Go's syntax and are not anchored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RouteRule {
    /// Matches a host, given in lower case without port or trailing dot. `*.a.com` matches one label, and `*` matches
    /// every host.
    Host(String),
    /// Matches the host against a regular expression.
    HostRegexp(String),
    /// Matches the exact path, percent-decoded except for reserved characters.
    Path(String),
    /// Matches a path prefix: `/api` also matches `/apis`.
    PathPrefix(String),
    /// Matches a prefix of whole path segments: `/api` matches `/api` and `/api/v1`, but not `/apis`.
    PathBelow(String),
    /// Matches the path against a regular expression.
    PathRegexp(String),
    /// Matches a header with exactly this value.
    Header(String, String),
    /// Matches a header against a regular expression.
    HeaderRegexp(String, String),
    /// Matches a query parameter with exactly this value.
    Query(String, String),
    /// Matches a query parameter against a regular expression.
    QueryRegexp(String, String),
    /// Matches the method, given in upper case.
    Method(String),
    /// Matches the client's IP address against an address or CIDR range (`10.0.0.0/8`, `fd00::/8`).
    ClientIp(String),
    /// Matches a request if all of the nested routing rules match.
    All(Vec<Self>),
    /// Matches a request if at least one of the nested routing rules matches.
    Any(Vec<Self>),
    /// Matches a request if the nested routing rule does not match.
    Not(Box<Self>),
    /// Restricts a rule to the hosts that its service may use. Matches if the inner rule matches and one of the listed
    /// host rules does too.
    Restricted(Box<Self>, Vec<Self>),
}

/// A backend pool: the tasks across which a route's requests are load-balanced.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RouteBackendPool {
    /// The services whose tasks make up the pool.
    pub members: Vec<PoolMember>,
    /// The protocol used to connect to the tasks.
    pub scheme: BackendScheme,
    /// The cookie for sticky sessions; disabled if absent.
    pub sticky: Option<StickyCookie>,
    /// The active health check that a task must pass to receive requests; none if absent.
    pub check: Option<PoolHealthCheck>,
    /// The PROXY protocol version with which the client's address is sent to tasks; disabled if absent.
    pub proxy_protocol: Option<ProxyProtocolVersion>,
    /// How long a task may take to begin its response; the reverse proxy's default if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub response_timeout: Option<Duration>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ProxyProtocolVersion {
    /// Version 1, with a text header.
    V1,
    /// Version 2, with a binary header.
    V2,
}

/// A service whose tasks belong to a backend pool of the reverse proxy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PoolMember {
    /// The name of the service.
    pub service: String,
    /// The tasks' port; if absent, the port that they are known to listen on.
    pub port: Option<u16>,
    /// The member's share of the traffic relative to other members, regardless of its number of tasks. If absent, all
    /// tasks of the pool have equal weight.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub share: Option<u32>,
}

impl PoolMember {
    pub const MAX_SHARE: u32 = 1_000_000;
    #[doc(hidden)]
    #[deprecated(note = "use `MAX_SHARE`")]
    pub const SHARE_MAX: u32 = Self::MAX_SHARE;

    /// Computes the load-balancing weight of one task, such that the service's `tasks` together get its share of the
    /// pool's traffic.
    ///
    /// `own` is the task's base weight. It is 1, unless the service has a canary; then the base weights of the tasks of
    /// both services add up to one million.
    pub fn weight(&self, own: u32, tasks: usize) -> u32 {
        let Some(share) = self.share.map(u64::from) else { return own };
        let count = u64::try_from(tasks).unwrap_or(u64::MAX).max(1);
        let weight = if own > 1 { u64::from(own) * share / 1000 } else { share * 1000 / count };
        u32::try_from(weight).unwrap_or(u32::MAX).max(1)
    }
}

/// The protocol that the reverse proxy uses to connect to tasks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackendScheme {
    /// HTTP/1.1; HTTP/2 without TLS for gRPC.
    #[default]
    Http,
    /// HTTP/1.1 over TLS; the certificate is not verified.
    Https,
    /// HTTP/2 without TLS.
    H2c,
    /// HTTP/1.1 to a manager's API, through the node's daemon and its mutual TLS connection. No label selects this scheme.
    ManagerApi,
}

/// A sticky-session cookie that pins a client to one task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StickyCookie {
    pub name: String,
    /// The cookie's attributes, as written after the value: `Path=/; Secure`.
    pub attributes: String,
}

/// A middleware that processes a route's requests or responses.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Middleware {
    BasicAuth {
        /// The allowed users as `name:hash` entries, hashed with bcrypt, `$apr1$` or `{SHA}`.
        users: Vec<String>,
        realm: String,
        /// Whether the `Authorization` header is removed before the request is forwarded.
        remove_header: bool,
    },
    /// Redirects to the same URL with another scheme.
    RedirectScheme {
        /// `http` or `https`.
        scheme: String,
        /// The port of the new URL, if it is not the scheme's default.
        port: Option<u16>,
        /// Whether the redirect is permanent: 301 or 308 instead of 302 or 307.
        permanent: bool,
    },
    /// Redirects to another URL if the request's URL matches a regular expression.
    RedirectRegex {
        /// A regular expression in Go's syntax, matched against `https://host/path?query`.
        regex: String,
        /// The new URL, with `$1` or `${1}` for capture groups.
        replacement: String,
        /// Whether the redirect is permanent: 301 or 308 instead of 302 or 307.
        permanent: bool,
    },
    /// Sets request and response headers; an empty value removes the header.
    Headers {
        /// The headers that the middleware sets on requests.
        request: BTreeMap<String, String>,
        /// The headers that the middleware sets on responses.
        response: BTreeMap<String, String>,
        /// The headers that are only set on responses over TLS (`Strict-Transport-Security`).
        secure: BTreeMap<String, String>,
    },
    /// Removes the first matching prefix from the path, and passes it to the task in `X-Forwarded-Prefix`.
    StripPrefix(Vec<String>),
    /// Like [`Self::StripPrefix`], for the prefix that a regular expression in Go's syntax matches.
    StripPrefixRegex(String),
    AddPrefix(String),
    /// Replaces the path, and passes the original in `X-Replaced-Path`.
    ReplacePath(String),
    /// Replaces the path if it matches a regular expression.
    ReplacePathRegex {
        /// A regular expression in Go's syntax.
        regex: String,
        /// The new path, with `$1` or `${1}` for groups.
        replacement: String,
    },
    /// Compresses text responses of 1,024 bytes or more with gzip, if the client accepts it.
    Compress,
    /// Limits the request rate per client on each node. Excess requests get status 429.
    RateLimit {
        /// The number of requests per period.
        average: u64,
        period_ms: u64,
        burst: u64,
    },
    /// Allows only these IP ranges. Other clients get status 403.
    IpAllowList(Vec<String>),
    /// Limits the number of concurrent requests. Excess requests get status 503.
    InFlight(u64),
    /// Limits the size of a request body, in bytes. Larger requests get status 413.
    RequestBodyLimit(u64),
    /// Delegates authorization to another service.
    ForwardAuth(Box<ForwardAuth>),
    /// Sets the cross-origin resource sharing (CORS) policy.
    Cors(CorsPolicy),
    /// Replaces responses that have certain statuses with an error page from another pool.
    ErrorPages {
        /// The ranges of HTTP status codes whose responses are replaced with an error page, each as its first and last
        /// code.
        statuses: Vec<(u16, u16)>,
        /// The name of the backend pool that serves the error pages.
        pool: String,
        /// The error page's path, which may contain the placeholders `{status}` and `{url}`.
        path: String,
    },
}

impl Middleware {
    pub const fn restricts_access(&self) -> bool {
        matches!(self, Self::BasicAuth { .. } | Self::IpAllowList(_) | Self::ForwardAuth(_))
    }
}

/// Forward authentication: an auth service decides whether a request may pass. A status from 200 to 299 allows the
/// request; any other response is returned to the client.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[expect(clippy::struct_excessive_bools, reason = "one per setting")]
pub struct ForwardAuth {
    /// The name of the forward auth service; absent if the auth URL names a host that one of the reverse proxy's routes
    /// serves.
    pub service: Option<String>,
    /// Whether the forward auth service is in another stack than the route. If so, only a port that the auth service's
    /// own routes expose may be used.
    pub is_foreign: bool,
    /// The protocol used to connect to the auth service.
    pub scheme: BackendScheme,
    pub port: u16,
    /// The host of the auth URL, as sent in the `Host` header.
    pub host: String,
    pub path: String,
    /// The headers that are copied from the auth response to the request, replacing the client's; in lower case.
    pub answer_fields: Vec<String>,
    /// A pattern for further headers to copy, matched against names such as `X-Auth-User`.
    pub answer_pattern: Option<String>,
    /// The request headers that are sent to the auth service, in lower case; empty for all.
    pub asked_fields: Vec<String>,
    /// Whether `X-Forwarded-Method` and `X-Forwarded-Uri` from a trusted proxy are honoured.
    pub trusts_fields: bool,
    /// Whether the auth request uses the original request's method instead of GET.
    pub keeps_method: bool,
    /// Whether the auth response's `Location` header is passed on unchanged.
    pub keeps_location: bool,
    /// The cookies of the auth response that are passed to the client.
    pub cookies: Vec<String>,
    /// The URL to which clients are redirected on status 401; `{url}` stands for the requested URL.
    pub sign_in: Option<String>,
}

/// A cross-origin resource sharing (CORS) policy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CorsPolicy {
    /// The allowed origins (`https://a.example.com`), or `*`.
    pub origins: Vec<String>,
    /// Regular expressions for further allowed origins.
    pub patterns: Vec<String>,
    /// The allowed methods, separated by commas.
    pub methods: String,
    pub headers: String,
    /// The response headers that scripts may read.
    pub exposed: String,
    /// Whether requests may include credentials such as cookies.
    pub credentials: bool,
    /// How long browsers may cache a preflight response, in seconds.
    pub max_age: i64,
    /// Whether `Vary: Origin` is added to responses.
    pub vary: bool,
}

/// A problem with a routing label: it is invalid or unsupported.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RouteDiagnostic {
    pub service: String,
    pub label: String,
    /// The problem and how to fix it: one sentence without a full stop.
    pub text: String,
    /// Whether the problem disables a route. Otherwise only the label is ignored.
    pub drops_route: bool,
}

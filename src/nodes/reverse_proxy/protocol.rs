//! The protocol between the agent and the proxy process: JSON lines over the Unix socket that is the process's standard
//! input.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use swarm_domain::network::traffic::RequestPolicy;
use swarm_domain::network::traffic::proxied_ports::ProxiedProtocol;
use swarm_domain::route::RouteTable;
use swarm_domain::route::responses::RouteResponses;

/// A command from the agent to the proxy process. Each command replaces the configuration that the previous command of
/// the same kind set; [`Self::Tasks`] replaces only the tasks of one service.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum ProxyCommand {
    Routes(RouteTable),
    /// Sets the tasks of a service that receive requests. While the list is empty, requests are queued.
    Tasks {
        /// The name of the service whose backend tasks this command sets.
        service: String,
        /// The service's tasks; `None` if the service was removed or scaled to zero, so that requests fail at once.
        tasks: Option<Vec<TaskEndpoint>>,
    },
    /// Adds or replaces proxied ports of virtual IPs by name, and removes those that are `None`. Other ports stay.
    ServicePorts(BTreeMap<String, Option<ServicePort>>),
    /// Replaces all TLS certificates of the proxy. If several certificates match a host, one with the exact name takes
    /// precedence over a wildcard, and after that the one that expires last.
    Certificates(Vec<CertificatePem>),
    /// Sets whether the node is waiting for a manager to resend the TLS certificates, which the node lost when it
    /// rebooted. Until they arrive, the proxy makes clients of HTTPS routes wait.
    CertificatesPending(bool),
    /// Replaces the responses to ACME HTTP-01 challenges (`/.well-known/acme-challenge/TOKEN`), by token.
    Challenges(BTreeMap<String, String>),
    /// Replaces the custom pages for errors that the proxy itself generates, by config name.
    Pages(BTreeMap<String, String>),
    Settings(ProxySettings),
    /// Sets the address of the Unix socket through which the daemon forwards the dashboard's requests to a manager.
    DashboardSocket(String),
    /// The initial configuration is complete: the proxy replies with [`ProxyReport::Ready`] and starts serving.
    Begin,
    /// Requests an acknowledgement: the proxy replies with [`ProxyReport::Reached`] and this sequence number once it has
    /// applied all earlier commands.
    Reach(u64),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct TaskEndpoint {
    /// The ID of the backend task that the proxy forwards requests to.
    pub id: String,
    /// The task's address in a network that this node is attached to.
    pub addr: IpAddr,
    /// The port that the task listens on, if known.
    pub port: Option<u16>,
    /// The task's share of new clients, relative to the other tasks of the pool. With 0, it only serves existing sticky
    /// sessions.
    pub weight: u32,
}

/// A port of a virtual IP to which this node's tasks connect through the proxy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ServicePort {
    /// The name of the called service.
    pub service: String,
    /// The virtual IP in each address family.
    pub vips: Vec<IpAddr>,
    /// The port; `None` for all ports of the virtual IP that have no entry of their own.
    pub port: Option<u16>,
    pub protocol: ProxiedProtocol,
    pub policy: RequestPolicy,
    /// The addresses of the tasks that may use the port, each with the service for which its calls count.
    pub callers: BTreeMap<IpAddr, String>,
    pub backends: Vec<ServicePortBackends>,
    /// Whether calls wait for a task if none is ready. Otherwise they fail at once.
    pub expects_tasks: bool,
}

/// The tasks of one service that responds to the calls to a port.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ServicePortBackends {
    pub service: String,
    /// The service's share of the calls, in millionths.
    pub share: u32,
    /// The ready tasks. One without a port is reached on the port that the caller has used.
    pub tasks: Vec<TaskEndpoint>,
}

/// A TLS certificate chain with its private key.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, derive_more::Debug)]
#[debug("CertificatePem")]
pub(super) struct CertificatePem {
    /// The leaf certificate followed by its intermediate certificates, in PEM format.
    pub chain: String,
    /// The private key, PEM.
    pub key: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ProxySettings {
    /// The addresses or CIDR ranges of proxies whose `X-Forwarded-*` headers are trusted.
    pub trusted: Vec<String>,
    /// The addresses or CIDR ranges of peers that must send a PROXY protocol header.
    pub proxy_protocol: Vec<String>,
    /// Whether each request is reported ([`ProxyReport::Access`]).
    pub access_log: bool,
    /// The name of the config that holds the error page for routes without their own; empty to use the built-in pages.
    pub page: String,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum ProxyReport {
    /// The proxy is serving requests.
    Ready,
    /// The proxy acknowledges that it has applied all commands that preceded the acknowledgement request
    /// ([`ProxyCommand::Reach`]) with this sequence number. If those commands removed tasks that still have requests in
    /// flight, the [`Self::Busy`] report about them was sent before this acknowledgement.
    Reached(u64),
    /// The request metrics since the last report. Sent once per second while there is traffic.
    Usage(Vec<RouteMetricsReport>),
    /// What the clients of routes have got since the last report. Sent with the metrics.
    Responses(Vec<RouteResponses>),
    /// The tasks that receive no new requests but still have requests in flight. Sent on every change, so that no task is
    /// stopped in the middle of a request. WebSockets and server-sent event streams do not count.
    Busy(Vec<String>),
    /// The IDs of the tasks in backend pools where every task fails the health check. Sent within a second of a change.
    Unhealthy(BTreeSet<String>),
    /// A line for the access log: a JSON object.
    Access(String),
    /// An error message for the node's log.
    Problem(String),
}

/// What a set of request metrics counts.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum MetricsSubject {
    /// The requests that match no route.
    #[default]
    Unrouted,
    /// The requests for the route with this name.
    Route(String),
    Call {
        caller: String,
        called: String,
    },
}

/// The request metrics of one route or caller, and of one responding service.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct RouteMetricsReport {
    pub subject: MetricsSubject,
    /// The service whose tasks responded; empty if the proxy itself responded.
    pub service: String,
    /// The number of responses by status class, from 1xx to 5xx.
    pub statuses: [u64; 5],
    /// A histogram of the time to the response head: up to 1, 4, 16, 64, 256, 1024, 4096 ms, and longer.
    pub times: [u64; 8],
    /// The sum of the times to the response head of all counted requests, in microseconds.
    pub total_us: u64,
    /// The body bytes received from clients and sent to clients.
    pub bytes: (u64, u64),
}

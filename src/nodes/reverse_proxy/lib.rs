//! The reverse proxy: accepts HTTP requests on ports 80 and 443 of this node and forwards them to service tasks on any
//! node. It also balances the calls of this node's tasks to services that have opted in (`domain/network/traffic`).
//!
//! ```text
//!   assignments ─▶ config ─▶ supervisor ═ socket ═▶ swarm front (unprivileged process)
//!                                                       ▲
//!   client ─▶ port 80, 443 ─ nftables redirect ─▶ its listeners ─▶ task
//! ```
//!
//! The daemon opens the listeners on ephemeral ports and passes them to the proxy process, so clients wait in the backlog
//! while a failed proxy is replaced. The proxy keeps serving its last configuration while the daemon is down. A new
//! daemon starts its own proxy, redirects the ports to it, and lets the old one drain. The stop of a task does not wait for
//! the requests that the old proxy still serves.
//!
//! `protocol`: the messages between agent and proxy · `config`, `service_ports` (pure): assignments → commands ·
//! `process`: supervises the proxy process · `pid_files`: finds and signals earlier ones · `dashboard_socket`: the proxy's
//! way to the managers · `traffic`: request totals · `server`: the code that runs in that process.
//!
//! The proxy serves a task only if network policy lets it reach every service that may respond
//! (`the_proxy_serves_exactly_the_callers_that_may_reach_every_version`).

mod config;
mod dashboard_socket;
mod pid_files;
mod process;
mod protocol;
pub mod server;
mod traffic;

pub use dashboard_socket::DashboardConnection;
pub use pid_files::stop_leftover_process;

use std::collections::BTreeMap;
use std::net::TcpListener;
use std::path::PathBuf;
use std::sync::Arc;

use swarm_domain::node::connectivity::ProxyStatus;
use swarm_domain::node::usage::ProxyTraffic;
use swarm_domain::route::responses::RouteResponses;
use swarm_domain::{AssignmentSet, NodeId, Position, TaskId};
use swarm_env::{AsyncTaskScope, Env};
use tokio::sync::{mpsc, watch};

/// The maximum number of connections that wait to be accepted.
const BACKLOG: u32 = 4096;

/// The listening sockets of the reverse proxy, for HTTP and HTTPS.
#[derive(Clone, Debug)]
pub struct ReverseProxyListeners {
    http: Arc<TcpListener>,
    https: Arc<TcpListener>,
}

impl ReverseProxyListeners {
    /// Opens the HTTP and HTTPS listening sockets on ephemeral ports of all addresses.
    pub fn open() -> std::io::Result<Self> {
        Ok(Self { http: Arc::new(listen()?), https: Arc::new(listen()?) })
    }

    pub fn ports(&self) -> std::io::Result<[u16; 2]> {
        Ok([self.http.local_addr()?.port(), self.https.local_addr()?.port()])
    }
}

/// Opens a dual-stack listener, or an IPv4 listener on a host without IPv6.
fn listen() -> std::io::Result<TcpListener> {
    use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
    use tokio::net::TcpSocket;
    let socket = TcpSocket::new_v6().and_then(|socket| {
        socket.bind(SocketAddr::from((Ipv6Addr::UNSPECIFIED, 0)))?;
        Ok(socket)
    });
    let socket = match socket {
        Ok(socket) => socket,
        Err(_) => {
            let socket = TcpSocket::new_v4()?;
            socket.bind(SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)))?;
            socket
        }
    };
    socket.listen(BACKLOG)?.into_std()
}

#[derive(Clone, Debug)]
pub struct ReverseProxySettings {
    /// The listening sockets.
    pub listeners: ReverseProxyListeners,
    /// Receives the proxy's connections for the dashboard's host name, which the daemon forwards to a manager.
    pub dashboard_connections: mpsc::Sender<DashboardConnection>,
    pub node: NodeId,
    /// The directory of the proxy's PID files, which the next daemon reads.
    pub run_dir: PathBuf,
}

/// The inputs that the reverse proxy watches for changes.
#[derive(Clone, Debug)]
pub struct ProxyConfigSources {
    pub assignments: watch::Receiver<Arc<AssignmentSet>>,
    /// The health of this node's tasks. The proxy uses it directly, without waiting for the managers to receive it.
    pub local: watch::Receiver<Arc<BTreeMap<TaskId, bool>>>,
    /// Whether the node is waiting for a manager to resend the TLS certificates, which the node lost when it rebooted.
    pub are_certificates_pending: watch::Receiver<bool>,
    /// The assignments that nftables has applied. While their position is the default, nftables does not redirect to
    /// these listeners yet.
    pub network_assignments: watch::Receiver<AssignmentSet>,
}

#[derive(Clone, Debug)]
pub struct ReverseProxyHandle {
    applied_position: watch::Receiver<Option<Position>>,
    traffic: watch::Receiver<Arc<ProxyTraffic>>,
    responses: watch::Receiver<Vec<RouteResponses>>,
    status: watch::Receiver<ProxyStatus>,
}

impl ReverseProxyHandle {
    /// Returns the Raft log position of the latest assignments that the proxy has fully applied. Assignments count as
    /// fully applied once the tasks that they removed have no requests in flight. The value is `None` while there are no
    /// routes.
    pub fn applied_position(&self) -> watch::Receiver<Option<Position>> {
        self.applied_position.clone()
    }

    /// Watches the proxy's routes, its unhealthy tasks, and whether its process works.
    pub fn status(&self) -> watch::Receiver<ProxyStatus> {
        self.status.clone()
    }

    /// The request metrics of all routes and services.
    pub fn traffic(&self) -> watch::Receiver<Arc<ProxyTraffic>> {
        self.traffic.clone()
    }

    /// The responses of the last second in which there were any.
    pub fn responses(&self) -> watch::Receiver<Vec<RouteResponses>> {
        self.responses.clone()
    }
}

/// Starts supervising the reverse proxy process until the async task scope ends. The process itself keeps running after
/// that.
pub fn start(
    settings: ReverseProxySettings,
    env: Env,
    sources: ProxyConfigSources,
    scope: &AsyncTaskScope,
) -> ReverseProxyHandle {
    let (applied_position, applied_position_receiver) = watch::channel(None);
    let (traffic, traffic_receiver) = watch::channel(Arc::default());
    let (responses, responses_receiver) = watch::channel(Vec::new());
    let (status, status_receiver) = watch::channel(ProxyStatus::default());
    let supervisor = process::ProxySupervisor {
        settings,
        env,
        sources,
        applied_position,
        traffic,
        responses,
        traffic_expiry: traffic::TrafficExpiry::default(),
        status,
    };
    scope.spawn("reverse proxy", supervisor.run());
    ReverseProxyHandle {
        applied_position: applied_position_receiver,
        traffic: traffic_receiver,
        responses: responses_receiver,
        status: status_receiver,
    }
}

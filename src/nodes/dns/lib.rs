//! The DNS server that resolves names of services and tasks for the containers of this node.
//!
//! One server per node listens on a wildcard socket; nftables (`overlay`) redirects port 53 of the node's gateways to the
//! server and blocks the server's port for everybody else. Answers come from the node's assignment set, so names resolve
//! without managers; the client's address decides which networks' names it can resolve. Queries for other names go to the
//! host's name servers. The server has no cache, no recursion of its own and no zone transfer.
//!
//! `zone` (pure): assignments → records · `answer` (pure): query → reply · `server`: sockets · `limits`: per-client
//! limits · `upstream`: forwarding · `fallback`: the process that answers while the daemon does not. hickory decodes
//! requests and encodes messages; its server loop is not used, because that loop bounds neither connections nor queries.
//!
//! Separately, `zone_client` and `update` (pure) query and update public DNS zones for ACME DNS-01 challenges.

mod answer;
mod engine_resolver;
mod fallback;
#[cfg(any(test, feature = "test-util"))]
pub mod fuzz;
mod limits;
mod server;
mod upstream;
mod zone;
mod zone_client;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::fd::AsFd as _;
use std::sync::Arc;
use std::time::Duration;

use swarm_domain::{AssignmentSet, NodeId, TaskId};
use swarm_env::{AsyncTaskScope, Env};
use tokio::net::{TcpListener, UdpSocket};
use tokio::sync::watch;

use server::{DnsServerState, serve_tcp, serve_udp};
use zone::Zone;

pub use fallback::{run_fallback, stop_fallback};
pub use zone_client::{DnsPropagationStatus, DnsRecordChange, PublicZoneClient, TxtRecord};

/// The number of attempts to bind an ephemeral port for both UDP and TCP. Several may be needed, because a port that is
/// free for UDP may be in use for TCP.
const BIND_ATTEMPTS: usize = 16;

#[derive(Clone, Debug)]
pub struct DnsServerSettings {
    /// The UDP and TCP port on which the DNS server listens, on all addresses; 0 lets the system choose.
    pub port: u16,
    pub node: NodeId,
    /// The name servers for names outside of the cluster; `None` for those of the host.
    pub upstreams: Option<Vec<SocketAddr>>,
    /// The directory for the PID file of the fallback process; `None` to run without one.
    pub fallback: Option<std::path::PathBuf>,
}

/// Why the DNS server cannot start.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot serve DNS on port {port}: is another program listening there?")]
    Bind {
        port: u16,
        /// The error of the operating system.
        #[source]
        source: std::io::Error,
    },
}

/// How long a previous DNS server that is shutting down may take to release its port.
const PORT_RELEASE_TIMEOUT: Duration = Duration::from_secs(1);

/// The inputs of a node's DNS records, which change while the server runs.
#[derive(Clone, Debug)]
pub struct DnsRecordSources {
    /// The tasks, networks and service endpoints that the managers have sent to this node, from which the DNS records are
    /// built.
    pub assignments: watch::Receiver<Arc<AssignmentSet>>,
    /// The health of local tasks, which is available on this node before it reaches the managers: `false` removes a task
    /// from all answers.
    pub local: watch::Receiver<Arc<BTreeMap<TaskId, bool>>>,
    /// The network namespaces, by address, of the containers whose other names the engine's DNS server resolves.
    pub engine_resolvers: watch::Receiver<BTreeMap<IpAddr, std::path::PathBuf>>,
}

#[derive(Clone, Debug)]
pub struct DnsServerHandle {
    port: u16,
}

impl DnsServerHandle {
    pub const fn port(&self) -> u16 {
        self.port
    }
}

/// Binds the DNS server's sockets and serves queries in the background until the given cancellation scope ends.
pub async fn start(
    settings: DnsServerSettings,
    env: Env,
    mut sources: DnsRecordSources,
    scope: AsyncTaskScope,
) -> Result<DnsServerHandle, Error> {
    let DnsServerSettings { port, node, upstreams, fallback } = settings;
    let zone = next_zone(&Zone::default(), &mut sources, node);
    if let Some(fallback) = &fallback {
        stop_fallback(fallback, &env).await;
    }
    let failed = |source| Error::Bind { port, source };
    let (udp, tcp, port) = bind(port).await.map_err(failed)?;
    let resolvers = engine_resolver::EngineResolvers(sources.engine_resolvers.clone());
    let shared =
        Arc::new(DnsServerState::new(env, port, scope.clone(), upstreams.clone(), resolvers));
    shared.zone.store(Arc::new(zone));
    if let Some(run_dir) = fallback {
        let supervisor = fallback::FallbackSupervisor {
            run_dir,
            upstreams,
            server: Arc::clone(&shared),
            udp: udp.as_fd().try_clone_to_owned().map_err(failed)?,
            tcp: tcp.as_fd().try_clone_to_owned().map_err(failed)?,
        };
        scope.spawn("dns fallback", supervisor.run());
    }
    scope.spawn("dns zone", watch_sources(Arc::clone(&shared), sources, node));
    scope.spawn("dns datagrams", serve_udp(Arc::clone(&shared), Arc::new(udp)));
    scope.spawn("dns streams", serve_tcp(shared, tcp));
    Ok(DnsServerHandle { port })
}

/// Returns the addresses of this host's name servers, which the subnets of task networks must not contain.
pub fn host_servers() -> Vec<IpAddr> {
    upstream::host_servers()
}

/// Checks that the DNS server could bind its sockets now. Fails when the port is still in use after one second, which is the
/// time that a stopping server may need to release it.
pub async fn probe(port: u16, env: &Env) -> Result<(), Error> {
    let deadline = env.clock.instant().after(PORT_RELEASE_TIMEOUT);
    loop {
        match bind(port).await {
            Ok(_) => return Ok(()),
            Err(source) if env.clock.instant() >= deadline => {
                return Err(Error::Bind { port, source });
            }
            Err(_) => env.clock.sleep(PORT_RELEASE_TIMEOUT / 10).await,
        }
    }
}

/// A node's DNS records without the server, for tests that check that the records follow the cluster state.
#[derive(Clone, Debug, Default)]
pub struct NodeDnsRecords {
    zone: Zone,
}

impl NodeDnsRecords {
    /// Returns the DNS records for a newer set of assignments from the managers, without the tasks that the health map
    /// `local` marks as unhealthy (`false`).
    #[must_use]
    pub fn next(&self, set: &AssignmentSet, node: NodeId, local: &BTreeMap<TaskId, bool>) -> Self {
        Self { zone: self.zone.next(set, node, local) }
    }

    /// Returns the addresses that a name (lower case) resolves to when the node itself is the DNS client; `None` if the
    /// cluster has no such name.
    pub fn addresses(&self, name: &str) -> Option<BTreeSet<IpAddr>> {
        let view = self.zone.view(Ipv4Addr::LOCALHOST.into())?;
        view.entry(name).map(|entry| entry.addresses)
    }
}

async fn bind(port: u16) -> std::io::Result<(UdpSocket, TcpListener, u16)> {
    let mut attempt = 0;
    loop {
        let udp = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, port)).await?;
        let chosen = udp.local_addr()?.port();
        match TcpListener::bind((Ipv4Addr::UNSPECIFIED, chosen)).await {
            Ok(tcp) => return Ok((udp, tcp, chosen)),
            Err(_) if port == 0 && attempt < BIND_ATTEMPTS => attempt += 1,
            Err(error) => return Err(error),
        }
    }
}

fn next_zone(before: &Zone, sources: &mut DnsRecordSources, node: NodeId) -> Zone {
    let set = Arc::clone(&sources.assignments.borrow_and_update());
    let local = Arc::clone(&sources.local.borrow_and_update());
    before.next(&set, node, &local)
}

/// Rebuilds the DNS zone whenever the node's assignments or the health of its tasks change, until one of those channels
/// closes.
async fn watch_sources(shared: Arc<DnsServerState>, mut sources: DnsRecordSources, node: NodeId) {
    loop {
        let changed = tokio::select! {
            changed = sources.assignments.changed() => changed,
            changed = sources.local.changed() => changed,
        };
        if changed.is_err() {
            // The agent is stopping; the last records stay until the scope ends.
            return;
        }
        let zone = next_zone(&shared.zone.load(), &mut sources, node);
        shared.zone.store(Arc::new(zone));
        shared.zone_changed.notify_one();
    }
}

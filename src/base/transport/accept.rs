//! The server side of the cluster management port: accept, TLS handshake, authorization and gRPC services.
//!
//! A connection in its handshake has a few seconds and one of a bounded number of slots; a
//! connection without a certificate has half a minute and a slot of another bounded set. So neither
//! can block nodes with a certificate. Managers are served by the daemon's threads, all other peers
//! by separate threads.

mod connection;

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures::TryStreamExt as _;
use nix::sys::socket::{Backlog, listen};
use swarm_domain::node::Role;
use swarm_env::{AsyncTaskScope, Env, LogThrottle};
use swarm_identity::{
    Certificate, NodeIdentity, RpcCallerRequirement, TlsIdentityHandle, explain_handshake_error,
};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, mpsc};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;

use self::connection::{AcceptedTlsConnection, HeldConnectionPermit};
use super::authorization::{
    AuthenticatedPeer, AuthorizationLayer, ClusterMembershipLookup, MembershipStatus, PeerIdentity,
};
use super::session_executor::SeparateRuntime;
use super::slots::{ConnectionSlot, KeyedConnectionLimiter};

/// The server pings a connection that has been idle for this time, and closes it unless the peer responds. To a call, that
/// looks like a close by the peer.
pub const PING_INTERVAL: Duration = Duration::from_secs(10);
const PING_TIMEOUT: Duration = Duration::from_secs(4);

/// The HTTP/2 flow control window of one stream.
const STREAM_WINDOW: u32 = 1024 * 1024;
/// The HTTP/2 flow control window of a whole connection, which is eight stream windows. A log stream whose reader pauses
/// fills its own stream window, so even seven paused streams leave room for the node's other streams. A larger window
/// would cost memory, which a malicious node could fill over all its connections ([`ConnectionLimits::per_node`]).
const CONNECTION_WINDOW: u32 = 8 * STREAM_WINDOW;

/// The maximum number of concurrent gRPC calls on one connection from a manager.
const MAX_MANAGER_STREAMS: u32 = 1024;
/// The maximum number of concurrent gRPC calls on one connection from an agent. An agent needs one for its session, and
/// one for each task whose logs are being read.
const MAX_AGENT_STREAMS: u32 = 320;
/// The maximum number of concurrent gRPC calls on a connection without a client certificate. Such a connection is only
/// used to request a certificate. The limit is low because each call can hold a whole request in memory.
const MAX_ANONYMOUS_STREAMS: u32 = 4;
/// The number of accepted connections that may wait for the handshake thread. Further ones wait in the kernel's queue, where
/// they evict no handshake that has begun.
const MAX_QUEUED_HANDSHAKES: usize = 32;

/// The limits on peers' connections, during and after the TLS handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConnectionLimits {
    pub handshake: Duration,
    /// The maximum number of connections in their handshake.
    pub pending: usize,
    /// The maximum number of connections in their handshake from one IP address.
    pub pending_per_ip: usize,
    /// The lifetime of a connection without a certificate.
    pub anonymous_age: Duration,
    /// The maximum number of connections without a certificate.
    pub anonymous: usize,
    /// The maximum number of connections without a certificate from one IP address.
    pub anonymous_per_ip: usize,
    pub per_node: usize,
    /// The interval of checks whether connected nodes were removed or demoted.
    pub sweep: Duration,
}

impl Default for ConnectionLimits {
    fn default() -> Self {
        Self {
            handshake: Duration::from_secs(5),
            pending: 1024,
            pending_per_ip: 256,
            anonymous_age: Duration::from_secs(30),
            anonymous: 256,
            anonymous_per_ip: 64,
            per_node: 64,
            sweep: Duration::from_secs(2),
        }
    }
}

/// The identity, services and limits with which the cluster management port is served.
#[derive(Clone, derive_more::Debug)]
#[debug("ServerConfig({limits:?})")]
pub struct ServerConfig {
    pub identity: TlsIdentityHandle,
    /// The nodes of the cluster and their roles, against which each call is authorized.
    pub directory: Arc<dyn ClusterMembershipLookup>,
    /// The gRPC services.
    pub routes: Routes,
    /// The clock, the randomness and other access to the system.
    pub env: Env,
    pub limits: ConnectionLimits,
}

/// Serves gRPC on the cluster management port until the future is dropped, which closes the port and all connections. TLS
/// handshakes run as async tasks in the cancellation scope `scope`.
pub async fn serve(
    listeners: Vec<TcpListener>,
    server_config: ServerConfig,
    scope: &AsyncTaskScope,
) -> io::Result<()> {
    let (executor, handshakes) =
        (SeparateRuntime::for_agents()?, SeparateRuntime::for_handshakes()?);
    for listener in &listeners {
        // Beyond the default of 128, the kernel would drop the connections that wait for their handshake.
        listen(listener, Backlog::MAXALLOWABLE)?;
    }
    let everything = CancellationToken::new();
    let _closes_all = everything.clone().drop_guard();
    let (managers, from_managers) = mpsc::channel(64);
    let (agents, from_agents) = mpsc::channel(64);
    let (anonymous, from_anonymous) = mpsc::channel(64);
    let auth = AuthorizationLayer {
        identity: server_config.identity.clone(),
        directory: Arc::clone(&server_config.directory),
        clock: Arc::clone(&server_config.env.clock),
    };
    let routes = server_config.routes.clone();
    let limiter = ConnectionLimiter::new(
        server_config,
        scope.clone(),
        AcceptedConnectionQueues { managers, agents, anonymous },
        &everything,
    );
    let limiter = Arc::new(limiter);
    for (connections, calls) in
        [(from_agents, MAX_AGENT_STREAMS), (from_anonymous, MAX_ANONYMOUS_STREAMS)]
    {
        let served = serve_connections(routes.clone(), auth.clone(), connections, calls);
        executor.handle.spawn(async move {
            if let Err(error) = served.await {
                tracing::error!(%error, "the gRPC server for agents has stopped");
            }
        });
    }
    tokio::select! {
        outcome = serve_connections(routes, auth, from_managers, MAX_MANAGER_STREAMS) => outcome.map_err(io::Error::other),
        _ = futures::future::join_all(listeners.iter().map(|it| accept(it, &limiter, &handshakes.handle))) => Ok(()),
        () = limiter.sweep() => Ok(()),
    }
}

async fn serve_connections(
    routes: Routes,
    auth: AuthorizationLayer,
    connections: mpsc::Receiver<io::Result<AcceptedTlsConnection>>,
    calls: u32,
) -> Result<(), tonic::transport::Error> {
    tonic::transport::Server::builder()
        .http2_keepalive_interval(Some(PING_INTERVAL))
        .http2_keepalive_timeout(Some(PING_TIMEOUT))
        .http2_max_header_list_size(16 * 1024)
        .http2_max_pending_accept_reset_streams(Some(64))
        .max_concurrent_streams(Some(calls))
        .initial_stream_window_size(Some(STREAM_WINDOW))
        .initial_connection_window_size(Some(CONNECTION_WINDOW))
        .layer(auth)
        .add_routes(routes)
        .serve_with_incoming(
            ReceiverStream::new(connections).map_ok(AcceptedTlsConnection::move_to_current_runtime),
        )
        .await
}

async fn accept(listener: &TcpListener, limiter: &Arc<ConnectionLimiter>, handshakes: &Handle) {
    let mut failures = LogThrottle::default();
    let queue = Arc::new(Semaphore::new(MAX_QUEUED_HANDSHAKES));
    while let Ok(place) = Arc::clone(&queue).acquire_owned().await {
        match listener.accept().await {
            Ok((tcp, addr)) => {
                let addr = SocketAddr::new(addr.ip().to_canonical(), addr.port());
                let limiter = Arc::clone(limiter);
                let slot = limiter.pending.enter(addr.ip());
                let _runtime = handshakes.enter();
                limiter.clone().scope.spawn("handshake", async move {
                    drop(place);
                    limiter.handle_connection(tcp, addr, slot).await;
                });
            }
            Err(error) => {
                // The process has no file descriptors or memory left, or the peer closed the
                // connection before it was accepted.
                let clock = &limiter.server_config.env.clock;
                if let Some(times) = failures.record(clock.instant()) {
                    tracing::warn!(%error, times, "cannot accept connections on the cluster management port");
                }
                clock.sleep(Duration::from_millis(50)).await;
            }
        }
    }
}

/// The queues that pass connections to the gRPC servers for managers, agents and peers without a certificate.
struct AcceptedConnectionQueues {
    managers: mpsc::Sender<io::Result<AcceptedTlsConnection>>,
    agents: mpsc::Sender<io::Result<AcceptedTlsConnection>>,
    anonymous: mpsc::Sender<io::Result<AcceptedTlsConnection>>,
}

impl AcceptedConnectionQueues {
    async fn admit(&self, connection: AcceptedTlsConnection) {
        let queue = match connection.peer_identity.peer.as_ref().map(|peer| peer.identity.role) {
            Some(Role::Manager) => &self.managers,
            Some(Role::Worker) => &self.agents,
            None => &self.anonymous,
        };
        // Sending fails only if the server is gone; the connection then closes.
        drop(queue.send(Ok(connection)).await);
    }
}

/// Performs the TLS handshake of new connections to the management port, enforces the connection limits, and passes the
/// connections to the gRPC servers.
struct ConnectionLimiter {
    server_config: ServerConfig,
    scope: AsyncTaskScope,
    queues: AcceptedConnectionQueues,
    pending: KeyedConnectionLimiter<IpAddr>,
    anonymous: KeyedConnectionLimiter<IpAddr>,
    members: KeyedConnectionLimiter<NodeIdentity>,
}

impl ConnectionLimiter {
    fn new(
        server_config: ServerConfig,
        scope: AsyncTaskScope,
        queues: AcceptedConnectionQueues,
        all: &CancellationToken,
    ) -> Self {
        let limits = server_config.limits;
        Self {
            pending: KeyedConnectionLimiter::new(limits.pending, limits.pending_per_ip, all),
            anonymous: KeyedConnectionLimiter::new(limits.anonymous, limits.anonymous_per_ip, all),
            members: KeyedConnectionLimiter::new(usize::MAX, limits.per_node, all),
            server_config,
            scope,
            queues,
        }
    }

    async fn handle_connection(
        &self,
        tcp: TcpStream,
        addr: SocketAddr,
        slot: ConnectionSlot<IpAddr>,
    ) {
        let handshake =
            self.server_config.env.clock.timeout(self.server_config.limits.handshake, async {
                tcp.set_nodelay(true)?;
                let config = Arc::clone(&self.server_config.identity.current().server);
                TlsAcceptor::from(config).accept(tcp).await
            });
        let outcome = tokio::select! {
            biased;
            () = slot.token().cancelled() => {
                tracing::debug!(%addr, "dropped a connection before its handshake: too many handshakes are pending");
                return;
            }
            outcome = handshake => outcome,
        };
        match outcome {
            Ok(Ok(tls)) => {
                if let Some(connection) = self.slot_for(tls, addr) {
                    self.queues.admit(connection).await;
                }
            }
            Ok(Err(error)) => {
                tracing::debug!(%addr, reason = explain_handshake_error(&error), "TLS handshake failed")
            }
            Err(elapsed) => tracing::debug!(%addr, %elapsed, "TLS handshake timed out"),
        }
    }

    /// Counts a connection against the limit for cluster members or, if it has no certificate, against the limit for
    /// anonymous peers.
    fn slot_for(
        &self,
        tls: TlsStream<TcpStream>,
        addr: SocketAddr,
    ) -> Option<AcceptedTlsConnection> {
        let first = tls.get_ref().1.peer_certificates().and_then(|chain| chain.first());
        let Some(der) = first else {
            let slot = self.anonymous.enter(addr.ip());
            self.expire(slot.token().clone());
            let token = slot.token().clone();
            let peer_identity = PeerIdentity { addr, peer: None };
            return Some(AcceptedTlsConnection::new(
                tls,
                peer_identity,
                &token,
                HeldConnectionPermit::Anonymous { _slot: slot },
            ));
        };
        match Certificate::from_der(der) {
            Ok(certificate) => {
                let clock = &self.server_config.env.clock;
                let left = certificate.not_after.since(clock.now());
                let expires = clock.instant().after(left);
                let peer = AuthenticatedPeer { identity: certificate.identity, expires };
                let slot = self.members.enter(peer.identity);
                let token = slot.token().clone();
                self.close_when_untrusted(&tls, token.clone());
                let peer_identity = PeerIdentity { addr, peer: Some(peer) };
                Some(AcceptedTlsConnection::new(
                    tls,
                    peer_identity,
                    &token,
                    HeldConnectionPermit::Member { _slot: slot },
                ))
            }
            Err(error) => {
                tracing::warn!(%addr, %error, "a certificate that the cluster's CA signed contains no node identity");
                None
            }
        }
    }

    fn expire(&self, token: CancellationToken) {
        let age = self.server_config.env.clock.sleep(self.server_config.limits.anonymous_age);
        self.scope.spawn("anonymous connection", async move {
            tokio::select! {
                () = token.cancelled() => {}
                () = age => token.cancel(),
            }
        });
    }

    /// Closes a connection once the root CA of the peer's certificate is no longer trusted by this node. A peer that has
    /// renewed its certificate connects again.
    fn close_when_untrusted(&self, tls: &TlsStream<TcpStream>, token: CancellationToken) {
        let presented = tls.get_ref().1.peer_certificates().unwrap_or_default();
        let chain: Vec<_> = presented.iter().map(|der| der.clone().into_owned()).collect();
        let clock = Arc::clone(&self.server_config.env.clock);
        // The time since the handshake is added to the wall clock's time then, so that setting the
        // clock closes no connection.
        let (handshake_at, began) = (clock.now(), clock.instant());
        let mut identity = self.server_config.identity.watch();
        identity.mark_changed();
        self.scope.spawn("roots of a connection", async move {
            loop {
                tokio::select! {
                    () = token.cancelled() => return,
                    changed = identity.changed() => if changed.is_err() { return },
                }
                let now = handshake_at.after(clock.instant().since(began));
                if !identity.borrow_and_update().trusts_chain(&chain, now) {
                    return token.cancel();
                }
            }
        });
    }

    /// Closes the connections of removed nodes, and the connections that demoted managers opened with a manager
    /// certificate. Their open streams end too.
    async fn sweep(&self) {
        loop {
            let clock = &self.server_config.env.clock;
            clock.tick(self.server_config.limits.sweep).await;
            let peers = self.members.keys();
            // All nodes are checked concurrently: a query to the leader about one of them must not delay the others.
            futures::future::join_all(peers.into_iter().map(|peer| self.check_member(peer))).await;
        }
    }

    async fn check_member(&self, peer: NodeIdentity) {
        let requirement = match peer.role {
            Role::Worker => RpcCallerRequirement::Member,
            Role::Manager => RpcCallerRequirement::Manager,
        };
        match self.server_config.directory.membership_status(peer, requirement).await {
            MembershipStatus::Authorized | MembershipStatus::Unknown => {}
            MembershipStatus::Removed => {
                tracing::info!(node = %peer.node, "closing connections of a removed node");
                self.members.evict(peer);
            }
            MembershipStatus::Demoted => {
                tracing::info!(node = %peer.node, "closing a former manager's connections");
                self.members.evict(peer);
            }
        }
    }
}

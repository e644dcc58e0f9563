//! The pool of gRPC channels to managers: one per address and traffic class, connected on first use, reconnected when
//! broken, and replaced when the node's identity has changed.

pub(crate) mod dial;

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use swarm_env::{AsyncTaskScope, Env};
use swarm_identity::{Certificate, Identity, IdentityError, NodeIdentity, TlsIdentityHandle};
use swarm_wire::node::RootCertificateRequest;
use swarm_wire::node::certificate_authority_client::CertificateAuthorityClient;
use tokio::sync::watch;
use tonic::transport::{Channel, Endpoint};

use self::dial::{Dialer, connect};
use super::{LinkError, root_cause};

/// The kind of traffic on a connection to a manager. Urgent calls do not share a connection with large transfers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TrafficClass {
    /// The traffic class for Raft proposals, node lease renewals and all other ordinary gRPC calls.
    Control,
    Session,
    Raft,
    /// The traffic class for large transfers (Raft snapshots and task output), which may be blocked by a slow reader.
    Bulk,
}

/// The state of the newest connection to a manager for one traffic class.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum ConnectionState {
    /// No connection was made yet.
    #[default]
    Idle,
    /// The connection is open, as far as the kernel can tell.
    Connected,
    /// The connection has ended or could not be made.
    Closed {
        /// Whether the host refuses connections to the port: the host runs, but the process is
        /// gone.
        refused: bool,
    },
}

/// The pool of gRPC channels to managers. Clones share the same pool.
#[derive(Clone, derive_more::Debug)]
#[debug("ManagerChannelPool")]
pub struct ManagerChannelPool {
    pool: Arc<ChannelPoolState>,
}

struct ChannelPoolState {
    identity: TlsIdentityHandle,
    env: Env,
    scope: AsyncTaskScope,
    entries: Mutex<BTreeMap<(SocketAddr, TrafficClass), PooledChannel>>,
    overrides: AddressOverrides,
}

/// Redirects connections for a manager's recorded address to another address, until this value is dropped.
#[derive(Debug)]
pub struct ManagerAddressOverride {
    known: SocketAddr,
    real: SocketAddr,
    channels: ManagerChannelPool,
}

impl ManagerAddressOverride {
    /// Returns the manager's address as recorded in the cluster state.
    pub const fn known(&self) -> SocketAddr {
        self.known
    }

    /// Returns the address that is dialled instead of the manager's address recorded in the cluster state.
    pub const fn real(&self) -> SocketAddr {
        self.real
    }
}

impl Drop for ManagerAddressOverride {
    fn drop(&mut self) {
        let overrides = &self.channels.pool.overrides;
        overrides.lock().remove(&self.known);
        // Open connections lead to the alternative address, which may belong to another host by
        // now.
        self.channels.forget(self.known);
    }
}

/// Maps a manager's address as recorded in the cluster state to the address that is dialled instead.
pub(super) type AddressOverrides = Arc<Mutex<BTreeMap<SocketAddr, SocketAddr>>>;

struct PooledChannel {
    dialer: Arc<Dialer>,
    channel: Option<(Arc<Identity>, Channel)>,
}

impl ManagerChannelPool {
    /// Creates a pool of gRPC channels that authenticates with the node's current TLS certificate. The pool's async tasks
    /// run in the cancellation scope `scope`.
    pub fn new(identity: TlsIdentityHandle, env: Env, scope: AsyncTaskScope) -> Self {
        let entries = Mutex::new(BTreeMap::new());
        let pool = ChannelPoolState {
            identity,
            env,
            scope,
            entries,
            overrides: AddressOverrides::default(),
        };
        Self { pool: Arc::new(pool) }
    }

    /// Returns the node identity (TLS certificate and key) with which the gRPC channel pool authenticates to managers.
    pub(super) fn identity(&self) -> TlsIdentityHandle {
        self.pool.identity.clone()
    }

    /// Dials `real` instead of a manager's known address, until the returned override is dropped.
    pub fn override_address(&self, known: SocketAddr, real: SocketAddr) -> ManagerAddressOverride {
        let mut overrides = self.pool.overrides.lock();
        overrides.insert(known, real);
        ManagerAddressOverride { known, real, channels: self.clone() }
    }

    /// Returns the gRPC channel for ordinary calls to a manager. Call this for each request, so that the channel uses the
    /// node's current TLS certificate. Set [`super::MAX_GRPC_MESSAGE_BYTES`] on the client, and a deadline on every call.
    pub fn channel(&self, addr: SocketAddr) -> Channel {
        self.channel_for(addr, TrafficClass::Control)
    }

    pub fn channel_for(&self, addr: SocketAddr, channel_for: TrafficClass) -> Channel {
        let identity = self.pool.identity.current();
        self.with_entry(addr, channel_for, |entry| match &entry.channel {
            Some((of, channel)) if Arc::ptr_eq(of, &identity) => channel.clone(),
            Some(_) | None => {
                let channel = self.lazy_channel(entry, channel_for);
                entry.channel = Some((identity, channel.clone()));
                channel
            }
        })
    }

    /// Connects to an address and returns the identity of the manager that listens there, from its
    /// certificate.
    pub async fn identify(&self, addr: SocketAddr) -> Result<NodeIdentity, LinkError> {
        let failed = |reason: String| LinkError::Unreachable { addr, reason };
        let config = Arc::clone(&self.pool.identity.current().client);
        let tls = connect(addr, config, &self.pool.env).await;
        let tls = tls.map_err(|error| failed(error.to_string()))?;
        let presented = tls.get_ref().1.peer_certificates().and_then(|chain| chain.first());
        let presented =
            presented.ok_or_else(|| failed("the peer presented no certificate".to_owned()))?;
        let certificate = Certificate::from_der(presented).map_err(|it| failed(it.to_string()))?;
        Ok(certificate.identity)
    }

    /// Returns a watch channel with the state of a connection to a manager, which changes as soon as the manager closes
    /// the connection. This method does not open a connection; [`Self::ensure_connected`] does.
    pub fn connection(
        &self,
        addr: SocketAddr,
        class: TrafficClass,
    ) -> watch::Receiver<ConnectionState> {
        self.with_entry(addr, class, |entry| entry.dialer.state())
    }

    /// Makes sure that the connection for a traffic class is open, by sending a small request.
    pub async fn ensure_connected(
        &self,
        addr: SocketAddr,
        class: TrafficClass,
    ) -> Result<(), LinkError> {
        let mut client = CertificateAuthorityClient::new(self.channel_for(addr, class));
        let call = client.root_certificate(RootCertificateRequest {});
        match self.pool.env.clock.timeout(Duration::from_secs(3), call).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(status)) => match self.link_error(addr, class, &status) {
                // The manager responded, if only with an error, so the connection is open.
                LinkError::Closed { .. } => Ok(()),
                error => Err(error),
            },
            Err(elapsed) => Err(LinkError::Unreachable { addr, reason: elapsed.to_string() }),
        }
    }

    /// Closes a connection once its running calls have ended.
    pub(super) fn release(&self, addr: SocketAddr, class: TrafficClass) {
        self.with_entry(addr, class, |entry| entry.channel = None);
    }

    /// Drops the channels to an address, such as a removed manager's. Running calls continue.
    pub fn forget(&self, addr: SocketAddr) {
        let mut entries = self.pool.entries.lock();
        entries.retain(|(known, _), _| *known != addr);
    }

    pub fn link_error(
        &self,
        addr: SocketAddr,
        class: TrafficClass,
        status: &tonic::Status,
    ) -> LinkError {
        use tonic::Code;
        // The connection's own error is more precise than the status that the layers above made of
        // it.
        let last_error = self.with_entry(addr, class, |entry| entry.dialer.last_error());
        let message_of = |status: &tonic::Status| status.message().to_owned();
        match (status.code(), std::error::Error::source(status)) {
            (Code::NotFound, _) => LinkError::Removed,
            (Code::AlreadyExists, _) if class == TrafficClass::Session => LinkError::Duplicate,
            (Code::Unauthenticated | Code::PermissionDenied, _) => {
                LinkError::Refused { addr, reason: message_of(status) }
            }
            (_, Some(source)) => {
                let reason = last_error.unwrap_or_else(|| root_cause(source));
                LinkError::Unreachable { addr, reason }
            }
            (_, None) => LinkError::Closed { addr, reason: message_of(status) },
        }
    }

    fn with_entry<T>(
        &self,
        addr: SocketAddr,
        class: TrafficClass,
        f: impl FnOnce(&mut PooledChannel) -> T,
    ) -> T {
        let mut entries = self.pool.entries.lock();
        let entry = entries.entry((addr, class)).or_insert_with(|| {
            let ChannelPoolState { env, scope, overrides, .. } = &*self.pool;
            let dialer = Dialer::new(addr, class, overrides.clone(), env.clone(), scope.clone());
            PooledChannel { dialer: Arc::new(dialer), channel: None }
        });
        f(entry)
    }

    fn lazy_channel(&self, entry: &PooledChannel, class: TrafficClass) -> Channel {
        let dialer = Arc::clone(&entry.dialer);
        let identity = self.pool.identity.clone();
        let clock = Arc::clone(&self.pool.env.clock);
        endpoint(class).connect_with_connector_lazy(tower::service_fn(move |_: http::Uri| {
            let dialer = Arc::clone(&dialer);
            let now = clock.now();
            let identity = identity.current();
            async move {
                // A certificate that is not valid yet is tried, as this machine's clock may be
                // slow.
                if let Err(expired @ IdentityError::Expired { .. }) =
                    identity.certificate.check_validity(now)
                {
                    return Err(io::Error::new(io::ErrorKind::PermissionDenied, expired));
                }
                dialer.dial(Arc::clone(&identity.client)).await.map(TokioIo::new)
            }
        }))
    }
}

/// Builds the gRPC endpoint with the HTTP/2 settings of a traffic class. The endpoint's address is a placeholder, because
/// a custom connector dials the real address.
///
/// The kernel detects a dead host (`dial`); pings detect a process that hangs. Raft connections need no pings: Raft has
/// heartbeats and elections, and every call has a deadline.
fn endpoint(class: TrafficClass) -> Endpoint {
    let pings = |interval, timeout| {
        super::endpoint()
            .http2_keep_alive_interval(interval)
            .keep_alive_timeout(timeout)
            // A connection without a stream has no waiting caller, and the next stream on it starts
            // the pings again.
            .keep_alive_while_idle(false)
    };
    // The window of one stream, and how many full windows the connection has room for.
    let (endpoint, window, streams) = match class {
        // The session itself detects a manager that hangs (`echo`).
        TrafficClass::Session => {
            // A slice of assignments fits into one frame, and so takes one system call.
            (
                pings(Duration::from_secs(7), Duration::from_secs(7)).max_frame_size(48_u32 << 10),
                1 << 20,
                2,
            )
        }
        TrafficClass::Control => {
            let pings = pings(Duration::from_millis(500), Duration::from_millis(1_000));
            (pings, 1 << 20, 2)
        }
        TrafficClass::Raft => (super::endpoint(), 1 << 20, 2),
        // Only task output is large in this direction. A paused reader fills one window, which must block neither other
        // output nor the responses to snapshots.
        TrafficClass::Bulk => {
            let pings = pings(Duration::from_secs(2), Duration::from_secs(4));
            (pings, 1 << 20, 32)
        }
    };
    endpoint
        .initial_stream_window_size(Some(window))
        .initial_connection_window_size(Some(window * streams))
}

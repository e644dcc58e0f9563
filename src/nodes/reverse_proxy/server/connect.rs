//! Connections to tasks: opened on demand and pooled briefly after a request.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use hyper::client::conn::{http1, http2};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use swarm_domain::route::BackendScheme;
use swarm_env::Instant;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::ServerName;

use super::body::RequestBody;
use super::early_response::BackendStream;
use super::headers::HttpVersion;
use super::lazy_futures::LazyTimer;
use super::pools::Backend;
use super::socket::PeerSocket;
use super::worker::{WorkerExecutor, WorkerThreadState, spawn};
use crate::dashboard_socket;

/// The timeout for connecting to a task. It allows for one lost SYN packet, which is retransmitted after one second.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long an idle connection to a task can be reused. It is below 5 seconds, after which some servers close idle
/// connections.
const IDLE_TIMEOUT: Duration = Duration::from_secs(4);
/// How long after its last response an idle backend connection may be reused for a request that cannot be retried. This
/// is well below one second, the shortest usual keep-alive timeout of servers, so that the backend task does not close
/// the connection just as the request arrives.
const RECENT_ACTIVITY_WINDOW: Duration = Duration::from_millis(500);
const MAX_RESPONSE_HEADERS: usize = 500;
/// The maximum size of the headers of an HTTP/2 response.
const MAX_RESPONSE_HEADER_BYTES: u32 = 256 << 10;
/// The maximum number of idle connections per worker thread and task.
const MAX_IDLE_CONNECTIONS: usize = 128;

/// One worker thread's pool of connections to a task.
#[derive(Debug, Default)]
pub(super) struct ConnectionPool(Mutex<PooledConnections>);

#[derive(Debug, Default)]
struct PooledConnections {
    /// The idle HTTP/1.1 connections, the most recently used last.
    idle_http1: Vec<(Http1Connection, Instant)>,
    /// The HTTP/2 connection, which all concurrent requests share.
    multiplexed_http2: Option<http2::SendRequest<RequestBody>>,
}

/// A connection to a task that is ready for a request.
#[derive(Debug)]
pub(super) enum BackendConnection {
    Http1(Http1Connection),
    Http2(http2::SendRequest<RequestBody>),
}

/// An HTTP/1.1 connection to a task, which carries one request at a time.
#[derive(Debug)]
pub(super) struct Http1Connection {
    pub(super) sender: http1::SendRequest<RequestBody>,
    /// Shared with the connection's [`BackendStream`].
    pub(super) is_upload: Arc<AtomicBool>,
    /// The timer for the response timeout, reused by all requests on this connection.
    pub(super) timer: LazyTimer,
    /// The time at which the head of the last response arrived on this backend connection. It is a conservative estimate
    /// of when the backend's keep-alive timeout started: that cannot have been much earlier, however slowly the client
    /// read the body.
    pub(super) responded_at: Instant,
}

/// The protocol options for opening a connection to a backend task.
#[derive(Debug)]
pub(super) struct ConnectOptions {
    pub(super) scheme: BackendScheme,
    pub(super) http_version: HttpVersion,
    /// The PROXY protocol header to send first. A connection with one is always new and serves only one request.
    pub(super) proxy_header: Option<Vec<u8>>,
}

/// Specifies which idle HTTP/1.1 connections in the pool a request may reuse.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ConnectionReusePolicy {
    /// The request may reuse any idle backend connection, because it can be retried if the backend task has just closed
    /// that connection.
    AnyIdle,
    /// The request may only reuse an idle backend connection on which the task has responded within
    /// [`RECENT_ACTIVITY_WINDOW`].
    RecentlyActive,
}

impl ConnectionPool {
    fn connections(&self) -> parking_lot::MutexGuard<'_, PooledConnections> {
        self.0.lock()
    }

    pub(super) fn close(&self) {
        *self.connections() = PooledConnections::default();
    }

    /// Closes the connections that have exceeded the idle timeout.
    pub(super) fn close_expired(&self, now: Instant) {
        self.connections().idle_http1.retain(|(_, since)| now.since(*since) < IDLE_TIMEOUT);
    }

    /// Returns a connection to the pool for the next request.
    pub(super) fn release(&self, connection: Http1Connection, now: Instant) {
        let mut connections = self.connections();
        if connections.idle_http1.len() < MAX_IDLE_CONNECTIONS {
            connections.idle_http1.push((connection, now));
        }
    }

    fn take(
        &self,
        now: Instant,
        http_version: HttpVersion,
        reuse: ConnectionReusePolicy,
    ) -> Option<BackendConnection> {
        let mut connections = self.connections();
        if http_version == HttpVersion::Http2 {
            connections.multiplexed_http2.take_if(|connection| connection.is_closed());
            return connections.multiplexed_http2.clone().map(BackendConnection::Http2);
        }
        while let Some((connection, since)) = connections.idle_http1.pop() {
            if now.since(since) >= IDLE_TIMEOUT {
                connections.idle_http1.clear();
            } else if reuse == ConnectionReusePolicy::RecentlyActive
                && now.since(connection.responded_at) >= RECENT_ACTIVITY_WINDOW
            {
                // The connection is closed, since the new one takes its place in the pool.
                return None;
            } else if connection.sender.is_ready() {
                return Some(BackendConnection::Http1(connection));
            }
        }
        None
    }
}

pub(super) async fn get_or_connect(
    worker: &WorkerThreadState,
    task: &Backend,
    options: ConnectOptions,
    reuse: ConnectionReusePolicy,
) -> io::Result<(BackendConnection, bool)> {
    let idle = &task.connection_pools[worker.thread];
    let is_shared = options.proxy_header.is_none();
    let pooled = || idle.take(worker.clock.instant(), options.http_version, reuse);
    if let Some(connection) = is_shared.then(pooled).flatten() {
        return Ok((connection, true));
    }
    // Boxed to keep the future small: most requests reuse a connection.
    let connection = Box::pin(open(worker, task.addr, options)).await?;
    if let (BackendConnection::Http2(connection), true) = (&connection, is_shared) {
        idle.connections().multiplexed_http2 = Some(connection.clone());
    }
    Ok((connection, false))
}

pub(super) async fn open(
    worker: &WorkerThreadState,
    addr: SocketAddr,
    ConnectOptions { scheme, http_version, proxy_header }: ConnectOptions,
) -> io::Result<BackendConnection> {
    if scheme == BackendScheme::ManagerApi {
        let address = Arc::clone(&worker.shared.snapshot.load().dashboard_socket);
        let header = proxy_header.unwrap_or_default();
        let connected = dashboard_socket::connect(&address, &header);
        let stream = worker.with_timeout(CONNECT_TIMEOUT, connected).await?;
        return http_handshake(stream, http_version).await.map_err(io::Error::other);
    }
    let mut stream = open_socket(worker, addr).await?;
    if let Some(proxy_header) = &proxy_header {
        worker.with_timeout(CONNECT_TIMEOUT, stream.write_all(proxy_header)).await?;
    }
    let connection = if scheme == BackendScheme::Https {
        let tls = TlsConnector::from(Arc::clone(&worker.shared.backend_tls_config));
        let protocols = vec![if http_version == HttpVersion::Http2 {
            b"h2".to_vec()
        } else {
            b"http/1.1".to_vec()
        }];
        let tls = tls.with_alpn(protocols).connect(ServerName::from(addr.ip()), stream);
        http_handshake(worker.with_timeout(CONNECT_TIMEOUT, tls).await?, http_version).await
    } else {
        http_handshake(stream, http_version).await
    };
    connection.map_err(io::Error::other)
}

/// Opens a TCP connection to an address of a task.
pub(super) async fn open_socket(
    worker: &WorkerThreadState,
    addr: SocketAddr,
) -> io::Result<PeerSocket> {
    PeerSocket::new(worker.with_timeout(CONNECT_TIMEOUT, TcpStream::connect(addr)).await?)
}

async fn http_handshake<S>(stream: S, http_version: HttpVersion) -> hyper::Result<BackendConnection>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    // Any request on an HTTP/2 connection may be an upload.
    let is_upload = Arc::new(AtomicBool::new(http_version == HttpVersion::Http2));
    let stream = BackendStream { stream, is_upload: Arc::clone(&is_upload) };
    if http_version == HttpVersion::Http2 {
        let mut builder = http2::Builder::new(WorkerExecutor);
        builder.max_header_list_size(MAX_RESPONSE_HEADER_BYTES);
        builder.initial_stream_window_size(1 << 20).initial_connection_window_size(4 << 20);
        let (http2_sender, connection) = builder.handshake(TokioIo::new(stream)).await?;
        spawn(async move { drop(connection.await) });
        return Ok(BackendConnection::Http2(http2_sender));
    }
    let mut builder = http1::Builder::new();
    // Some programs look headers up by their usual spelling, such as `Authorization`.
    builder.max_headers(MAX_RESPONSE_HEADERS).title_case_headers(true);
    let (sender, connection) = builder.handshake(TokioIo::new(stream)).await?;
    spawn(async move { drop(connection.with_upgrades().await) });
    let (timer, responded_at) = (LazyTimer::default(), Instant::default());
    Ok(BackendConnection::Http1(Http1Connection { sender, is_upload, timer, responded_at }))
}

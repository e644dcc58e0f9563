//! Accepts client connections, terminates TLS, and serves HTTP on them.

use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::join;
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use swarm_domain::network::traffic::proxied_ports::ProxiedProtocol;
use swarm_domain::route::ProxyListener;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;

use super::client_connection::{ActivityTrackingStream, ClientConnection, IDLE_TIMEOUT};
use super::connection_balancer::{
    AcceptedConnection, ConnectionBalancer, ConnectionSlot, HandoffReceiver,
};
use super::cork::WriteCoalescingStream;
use super::headers::{ConnectionInfo, HttpVersion};
use super::lazy_futures::poll_when_woken;
use super::proxy_protocol;
use super::serve::serve;
use super::serve::service_calls::{self, revocation, revocation_deadline};
use super::service_index::ServiceCall;
use super::socket::PeerSocket;
use super::worker::{WorkerExecutor, WorkerThreadState, spawn};

/// The maximum size of a request head. For HTTP/1.1, hyper also limits it to 100 headers.
const MAX_HEADER_BYTES: u32 = 64 << 10;
/// The maximum number of concurrent requests on one HTTP/2 connection.
const MAX_CONCURRENT_STREAMS: u32 = 200;
/// The timeout for a TLS handshake or a PROXY protocol header.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The delay after `accept` fails, for example because of too many open files.
const ACCEPT_ERROR_DELAY: Duration = Duration::from_millis(100);
/// How long idle client connections stay open during shutdown, since a request may be in transit.
const SHUTDOWN_GRACE_PERIOD: Duration = Duration::from_secs(5);

/// The sources from which a worker thread of the reverse proxy gets new client connections, together with the TLS
/// acceptor for those connections.
pub(super) struct ClientConnectionAcceptor {
    /// The listeners for HTTP and for HTTPS, which all threads share.
    pub(super) listeners: [std::net::TcpListener; 2],
    pub(super) tls: TlsAcceptor,
    pub(super) balancer: Arc<ConnectionBalancer>,
    pub(super) handoff_receiver: HandoffReceiver,
}

/// Accepts connections until the process shuts down and the backlog is empty.
pub(super) async fn listen(
    worker: &Arc<WorkerThreadState>,
    acceptor: ClientConnectionAcceptor,
) -> io::Result<()> {
    let ClientConnectionAcceptor { listeners, tls, balancer, mut handoff_receiver } = acceptor;
    let [http, https] =
        listeners.map(|it| it.set_nonblocking(true).and_then(|()| TcpListener::from_std(it)));
    let admit = |(accepted, slot): (AcceptedConnection, ConnectionSlot)| {
        let (worker, tls) = (Arc::clone(worker), accepted.secure.then(|| tls.clone()));
        spawn(async move {
            // Connection errors are not logged: the client has already seen them.
            drop(handle_connection(worker, accepted, tls).await);
            drop(slot);
        });
    };
    let take = async |listener: TcpListener, secure: bool| {
        while let Some((stream, from)) = accept(worker, &listener).await {
            if let Some(own) =
                balancer.hand_off(worker.thread, AcceptedConnection { stream, from, secure })
            {
                admit(own);
            }
        }
    };
    let mut accepting = pin!(join(take(http?, false), take(https?, true)));
    loop {
        tokio::select! {
            Some(accepted) = handoff_receiver.recv() => admit(accepted),
            _ = &mut accepting => break,
        }
    }
    // From now on, other threads keep the connections that they accept.
    handoff_receiver.close();
    while let Some(accepted) = handoff_receiver.recv().await {
        admit(accepted);
    }
    Ok(())
}

/// Returns the next client connection, not yet registered with a Tokio runtime; `None` once the process is shutting down
/// and the listen backlog is empty.
async fn accept(
    worker: &WorkerThreadState,
    listener: &TcpListener,
) -> Option<(std::net::TcpStream, SocketAddr)> {
    loop {
        let accepted = tokio::select! {
            biased;
            accepted = listener.accept() => accepted,
            () = worker.shared.shutdown.cancelled() => return None,
        };
        match accepted.and_then(|(stream, from)| Ok((stream.into_std()?, from))) {
            Ok(accepted) => return Some(accepted),
            Err(_) => worker.clock.sleep(ACCEPT_ERROR_DELAY).await,
        }
    }
}

async fn handle_connection(
    worker: Arc<WorkerThreadState>,
    accepted: AcceptedConnection,
    tls: Option<TlsAcceptor>,
) -> io::Result<()> {
    let (stream, from) = (TcpStream::from_std(accepted.stream)?, accepted.from);
    let (mut client, mut port) = (from.ip().to_canonical(), from.port());
    let local_ip = stream.local_addr()?.ip().to_canonical();
    let listener = if accepted.secure { ProxyListener::Https } else { ProxyListener::Http };
    if let Some(call) = service_calls::classify(&worker, &stream, client, listener)? {
        // Boxed to keep the future of other connections small.
        return Box::pin(handle_service_call(worker, PeerSocket::new(stream)?, call, port)).await;
    }
    let settings = Arc::clone(&worker.shared.snapshot.load().settings);
    let mut stream = PeerSocket::new(stream)?;
    if settings.requires_proxy_protocol(client) {
        let read =
            worker.with_timeout(HANDSHAKE_TIMEOUT, proxy_protocol::read(&mut stream)).await?;
        (client, port) = read.map_or((client, port), |client| (client, 0));
    }
    let trusted = settings.trusts(client);
    drop(settings);
    let secure = tls.is_some();
    let describe = move |http_version, at| ConnectionInfo {
        client,
        port,
        local_ip,
        trusted,
        secure,
        http_version,
        service_call: None,
        at,
    };
    let Some(tls) = tls else {
        let http_version =
            worker.with_timeout(HANDSHAKE_TIMEOUT, cleartext_version(&stream)).await?;
        let connection_info = describe(http_version, worker.clock.instant());
        return serve_http(worker, stream, connection_info).await;
    };
    worker.wait_for_certificates().await?;
    let stream = worker.with_timeout(HANDSHAKE_TIMEOUT, tls.accept(stream)).await?;
    let is_http2 = stream.get_ref().1.alpn_protocol() == Some(b"h2");
    let http_version = if is_http2 { HttpVersion::Http2 } else { HttpVersion::Http1 };
    let connection_info = describe(http_version, worker.clock.instant());
    serve_http(worker, stream, connection_info).await
}

/// Detects the HTTP version of a connection without TLS. Some clients, mostly gRPC clients, use HTTP/2 with prior knowledge.
async fn cleartext_version(stream: &PeerSocket) -> io::Result<HttpVersion> {
    let mut first = [0; 4];
    stream.peek(&mut first).await?;
    Ok(if &first == b"PRI " { HttpVersion::Http2 } else { HttpVersion::Http1 })
}

/// Serves a task's connection to a virtual IP. `port` is the caller's port.
async fn handle_service_call(
    worker: Arc<WorkerThreadState>,
    stream: PeerSocket,
    call: ServiceCall,
    port: u16,
) -> io::Result<()> {
    if service_calls::admission(&worker, call).await? == ProxiedProtocol::Tcp {
        service_calls::forward_connection(&worker, call, stream).await;
        return Ok(());
    }
    // A caller's connection pool may open a connection long before its first request.
    let http_version = worker.with_timeout(IDLE_TIMEOUT, cleartext_version(&stream)).await?;
    let connection_info = ConnectionInfo {
        client: call.caller,
        port,
        local_ip: call.destination.ip(),
        trusted: false,
        secure: false,
        http_version,
        service_call: Some(call),
        at: worker.clock.instant(),
    };
    let deadline = revocation_deadline(&worker, Some(call), ProxiedProtocol::Http);
    tokio::select! {
        served = serve_http(Arc::clone(&worker), stream, connection_info) => served,
        () = poll_when_woken(deadline) => Ok(()),
    }
}

async fn serve_http<S>(
    worker: Arc<WorkerThreadState>,
    stream: S,
    connection_info: ConnectionInfo,
) -> io::Result<()>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let client_connection = Arc::new(ClientConnection::new(connection_info));
    let service = {
        let (worker, client_connection) = (Arc::clone(&worker), Arc::clone(&client_connection));
        // Boxed, because hyper moves the future several times.
        service_fn(move |request| {
            Box::pin(serve(Arc::clone(&worker), Arc::clone(&client_connection), request))
        })
    };
    let times_out = poll_when_woken(client_connection.times_out(&worker.clock));
    let shutdown = poll_when_woken(worker.shared.shutdown.cancelled());
    let revoked =
        poll_when_woken(revocation(&worker, connection_info.service_call, ProxiedProtocol::Http));
    if connection_info.http_version == HttpVersion::Http2 {
        let mut builder = http2::Builder::new(WorkerExecutor);
        builder
            .max_header_list_size(MAX_HEADER_BYTES)
            .max_concurrent_streams(MAX_CONCURRENT_STREAMS);
        builder.initial_stream_window_size(1 << 20).initial_connection_window_size(4 << 20);
        let stream = TokioIo::new(WriteCoalescingStream::new(stream));
        let mut connection = pin!(builder.serve_connection(stream, service));
        tokio::select! {
            biased;
            () = times_out => {}
            () = shutdown => {}
            () = revoked => {}
            ended = &mut connection => return ended.map_err(io::Error::other),
        }
        connection.as_mut().graceful_shutdown();
        return finish_requests(connection, &client_connection, &worker).await;
    }
    let stream = TokioIo::new(ActivityTrackingStream::new(
        stream,
        Arc::clone(&client_connection),
        Arc::clone(&worker.clock),
    ));
    let mut builder = http1::Builder::new();
    builder.max_header_size(MAX_HEADER_BYTES as usize).title_case_headers(true);
    let mut connection = pin!(builder.serve_connection(stream, service).with_upgrades());
    let grace_period = async {
        shutdown.await;
        client_connection.is_draining.store(true, Ordering::Relaxed);
        worker.clock.sleep(SHUTDOWN_GRACE_PERIOD).await;
    };
    tokio::select! {
        biased;
        () = times_out => return Ok(()),
        () = grace_period => {}
        () = revoked => {}
        ended = &mut connection => return ended.map_err(io::Error::other),
    }
    connection.as_mut().graceful_shutdown();
    finish_requests(connection, &client_connection, &worker).await
}

/// Serves a connection that is shutting down, until its requests have finished or the client exceeds a timeout.
async fn finish_requests(
    connection: impl Future<Output = hyper::Result<()>>,
    client_connection: &ClientConnection,
    worker: &WorkerThreadState,
) -> io::Result<()> {
    tokio::select! {
        biased;
        () = poll_when_woken(client_connection.times_out(&worker.clock)) => Ok(()),
        ended = connection => ended.map_err(io::Error::other),
    }
}

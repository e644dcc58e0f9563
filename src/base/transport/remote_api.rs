//! The listener of the remote API port: accept and TLS handshake, with the same kinds of limits as between nodes. The API
//! itself authenticates the caller.

use std::io;
use std::net::{IpAddr, Shutdown, SocketAddr};
use std::os::fd::AsFd as _;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::FutureExt as _;
use swarm_env::{AsyncTaskScope, Env};
use swarm_identity::{ServerTls, explain_handshake_error};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

use super::slots::{ConnectionSlot, KeyedConnectionLimiter};

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum number of connections in their handshake: in total, and from one address.
const MAX_PENDING_HANDSHAKES: (usize, usize) = (256, 64);
/// The maximum number of established connections: in total, and from one address. The dashboard or an attached client
/// holds one or two.
const MAX_OPEN_CONNECTIONS: (usize, usize) = (512, 256);

/// A remote API client's connection after its handshake. Reads and writes fail once it is closed.
#[derive(derive_more::Debug)]
#[debug("ClientStream({addr})")]
pub struct RemoteApiConnection {
    tls: TlsStream<TcpStream>,
    pub addr: SocketAddr,
    /// The certificate that the client presented, in DER format.
    pub certificate: Option<Vec<u8>>,
    slot: ConnectionSlot<IpAddr>,
    lost: Pin<Box<WaitForCancellationFutureOwned>>,
}

impl RemoteApiConnection {
    /// Returns a token that closes the connection when it is cancelled, and that is cancelled when the connection ends.
    pub fn token(&self) -> CancellationToken {
        self.slot.token().clone()
    }

    fn check(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        let is_lost = self.slot.token().is_cancelled() || self.lost.poll_unpin(cx).is_ready();
        if is_lost { Err(io::ErrorKind::ConnectionAborted.into()) } else { Ok(()) }
    }
}

/// Accepts clients and gives each to `serve`, until the future is dropped. `tls` may change at any time.
pub async fn serve_clients(
    listener: TcpListener,
    tls: watch::Receiver<ServerTls>,
    env: Env,
    scope: AsyncTaskScope,
    serve: impl Fn(RemoteApiConnection) + Clone + Send + Sync + 'static,
) {
    let all = CancellationToken::new();
    let _closes_all = all.clone().drop_guard();
    let pending =
        KeyedConnectionLimiter::new(MAX_PENDING_HANDSHAKES.0, MAX_PENDING_HANDSHAKES.1, &all);
    let open =
        Arc::new(KeyedConnectionLimiter::new(MAX_OPEN_CONNECTIONS.0, MAX_OPEN_CONNECTIONS.1, &all));
    loop {
        let (tcp, addr) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::debug!(%error, "cannot accept a remote API connection");
                env.clock.sleep(Duration::from_millis(50)).await;
                continue;
            }
        };
        let addr = SocketAddr::new(addr.ip().to_canonical(), addr.port());
        let slot = pending.enter(addr.ip());
        let (config, clock) = (Arc::clone(&tls.borrow()), Arc::clone(&env.clock));
        let (open, serve) = (Arc::clone(&open), serve.clone());
        scope.spawn("client handshake", async move {
            let handshake = clock.timeout(HANDSHAKE_TIMEOUT, async {
                tcp.set_nodelay(true)?;
                TlsAcceptor::from(config).accept(tcp).await
            });
            let outcome = tokio::select! {
                biased;
                () = slot.token().cancelled() => return,
                outcome = handshake => outcome,
            };
            match outcome {
                Ok(Ok(tls)) => {
                    drop(slot);
                    let connection = admitted(tls, addr, &open);
                    match shut_down_when_cancelled(&connection) {
                        Ok(shutdown) => {
                            serve(connection);
                            shutdown.await;
                        }
                        Err(error) => tracing::debug!(%addr, %error, "cannot duplicate the socket of a remote API client"),
                    }
                }
                Ok(Err(error)) => {
                    tracing::debug!(%addr, reason = explain_handshake_error(&error), "TLS handshake with a remote API client failed");
                }
                Err(elapsed) => tracing::debug!(%addr, %elapsed, "TLS handshake with a remote API client timed out"),
            }
        });
    }
}

/// Returns a future that shuts down the connection's socket once its token is cancelled. Failing reads and writes is not
/// enough: nothing reads or writes during an exec session whose input has ended and whose command prints nothing.
fn shut_down_when_cancelled(
    connection: &RemoteApiConnection,
) -> io::Result<impl Future<Output = ()> + use<>> {
    let socket =
        std::net::TcpStream::from(connection.tls.get_ref().0.as_fd().try_clone_to_owned()?);
    let token = connection.token();
    Ok(async move {
        token.cancelled().await;
        if let Err(error) = socket.shutdown(Shutdown::Both) {
            tracing::trace!(%error, "the remote API client has already disconnected");
        }
    })
}

fn admitted(
    tls: TlsStream<TcpStream>,
    addr: SocketAddr,
    open: &KeyedConnectionLimiter<IpAddr>,
) -> RemoteApiConnection {
    let presented = tls.get_ref().1.peer_certificates().and_then(|chain| chain.first());
    let certificate = presented.map(|der| der.to_vec());
    let slot = open.enter(addr.ip());
    let lost = Box::pin(slot.token().clone().cancelled_owned());
    RemoteApiConnection { tls, addr, certificate, slot, lost }
}

impl AsyncRead for RemoteApiConnection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.check(cx)?;
        Pin::new(&mut self.tls).poll_read(cx, buffer)
    }
}

impl AsyncWrite for RemoteApiConnection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.check(cx)?;
        Pin::new(&mut self.tls).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.check(cx)?;
        Pin::new(&mut self.tls).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.tls).poll_shutdown(cx)
    }
}

//! A connection to a manager: TCP, TLS, and the detection of its end.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use nix::sys::socket::{setsockopt, sockopt};
use parking_lot::Mutex;
use swarm_env::{AsyncTaskScope, Env, ExponentialBackoff};
use swarm_identity::{ClientTls, explain_handshake_error, manager_name};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpSocket, TcpStream};
use tokio::sync::watch;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::{AddressOverrides, ConnectionState, TrafficClass};

const CONNECT_TIMEOUT: Duration = Duration::from_millis(1_000);
const HANDSHAKE_TIMEOUT: Duration = Duration::from_millis(2_000);
/// The same for sessions and for Raft, which may be queued behind thousands of agents, and would start at the end again.
pub(crate) const QUEUED_HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(7);
/// How long sent data may stay unacknowledged before the kernel closes the connection (`TCP_USER_TIMEOUT`). An
/// unresponsive manager must be detected before the node's lease (heartbeat timeout) expires, so that the agent can
/// switch to another manager in time.
const TCP_USER_TIMEOUT: Duration = Duration::from_millis(1_500);
/// The interval of TCP keep-alive probes on an idle connection, in seconds: the shortest that Linux
/// has.
const KEEP_ALIVE_SECONDS: u32 = 1;
/// The idle time before the first probe on an agent's connection, whose heartbeats do the same job.
const SESSION_IDLE_SECONDS: u32 = 4;
/// How many times a manager's port is probed after its connection closed, to find out whether it now refuses connections.
/// Several probes are needed because a dying process may close its connections before its port. The delay between probes
/// doubles each time.
const MAX_REFUSAL_PROBES: u32 = 5;
const PROBE_BACKOFF: ExponentialBackoff =
    ExponentialBackoff::new(Duration::from_millis(10), Duration::from_millis(160));
const PROBE_TIMEOUT: Duration = Duration::from_millis(300);
/// The maximum TCP segment size between nodes. With its headers, a segment fits into the 1,280 bytes that every IPv6 path
/// and all common tunnels can carry.
const MAX_SEGMENT_SIZE: u32 = 1_220;

/// Opens connections to one manager address, and tracks the state of the newest connection.
#[derive(Debug)]
pub(crate) struct Dialer {
    addr: SocketAddr,
    class: TrafficClass,
    overrides: AddressOverrides,
    env: Env,
    scope: AsyncTaskScope,
    state: watch::Sender<ConnectionState>,
    newest: AtomicU64,
    last_error: Mutex<Option<String>>,
}

impl Dialer {
    pub(crate) fn new(
        addr: SocketAddr,
        class: TrafficClass,
        overrides: AddressOverrides,
        env: Env,
        scope: AsyncTaskScope,
    ) -> Self {
        let state = watch::Sender::new(ConnectionState::Idle);
        let (newest, last_error) = (AtomicU64::new(0), Mutex::new(None));
        Self { addr, class, overrides, env, scope, state, newest, last_error }
    }

    /// The address to dial: an alternative one, if the manager has moved.
    fn target_address(&self) -> SocketAddr {
        let overrides = self.overrides.lock();
        overrides.get(&self.addr).copied().unwrap_or(self.addr)
    }

    pub(crate) fn state(&self) -> watch::Receiver<ConnectionState> {
        self.state.subscribe()
    }

    /// Why the last attempt or connection failed, if known.
    pub(crate) fn last_error(&self) -> Option<String> {
        self.last_error.lock().clone()
    }

    fn set_last_error(&self, text: Option<String>) {
        *self.last_error.lock() = text;
    }

    /// Connects to the manager with this node's TLS settings.
    pub(crate) async fn dial(
        self: Arc<Self>,
        config: ClientTls,
    ) -> io::Result<CloseReportingConnection> {
        match connect_for(self.class, self.target_address(), config, &self.env).await {
            Ok(tls) => {
                let number = self.newest.fetch_add(1, Ordering::SeqCst) + 1;
                self.set_last_error(None);
                self.state.send_replace(ConnectionState::Connected);
                Ok(CloseReportingConnection { tls, dialer: self, number, is_closed: false })
            }
            Err(error) => {
                let refused = error.kind() == io::ErrorKind::ConnectionRefused;
                self.set_last_error(Some(error.to_string()));
                self.state.send_if_modified(|state| {
                    let next = ConnectionState::Closed { refused };
                    let changes = *state != ConnectionState::Connected && *state != next;
                    if changes {
                        *state = next;
                    }
                    changes
                });
                Err(error)
            }
        }
    }

    /// Records the end of a connection. Returns whether this changed the state.
    fn ended(&self, number: u64, next: ConnectionState) -> bool {
        self.state.send_if_modified(|state| {
            let changes = self.newest.load(Ordering::SeqCst) == number && *state != next;
            if changes {
                *state = next;
            }
            changes
        })
    }

    /// Finds out whether the address still accepts connections after the other side has closed one.
    fn probe(self: &Arc<Self>, number: u64) {
        let dialer = Arc::clone(self);
        self.scope.spawn("probe", async move {
            let mut back_off = PROBE_BACKOFF;
            for _ in 0..MAX_REFUSAL_PROBES {
                let clock = &dialer.env.clock;
                match clock
                    .timeout(PROBE_TIMEOUT, TcpStream::connect(dialer.target_address()))
                    .await
                {
                    Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused => {
                        dialer.ended(number, ConnectionState::Closed { refused: true });
                        return;
                    }
                    Ok(Ok(_)) => {}
                    Ok(Err(_)) | Err(_) => return,
                }
                clock.sleep(back_off.advance()).await;
                if dialer.newest.load(Ordering::SeqCst) != number {
                    return;
                }
            }
        });
    }
}

/// Opens a TCP connection to another node with a small maximum segment size. Otherwise, a network path that silently
/// drops large packets would let heartbeats pass but nothing else.
pub(crate) async fn connect_tcp(addr: SocketAddr) -> io::Result<TcpStream> {
    let socket = if addr.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    setsockopt(&socket, sockopt::TcpMaxSeg, &MAX_SEGMENT_SIZE)?;
    socket.connect(addr).await
}

/// Opens a TLS connection to a peer, which must present a manager certificate of this cluster. The error messages are
/// meant to be shown to users.
pub(crate) async fn connect(
    addr: SocketAddr,
    config: ClientTls,
    env: &Env,
) -> io::Result<TlsStream<TcpStream>> {
    connect_for(TrafficClass::Control, addr, config, env).await
}

async fn connect_for(
    class: TrafficClass,
    addr: SocketAddr,
    config: ClientTls,
    env: &Env,
) -> io::Result<TlsStream<TcpStream>> {
    let (handshake_timeout, idle_seconds) = match class {
        TrafficClass::Session => (QUEUED_HANDSHAKE_TIMEOUT, SESSION_IDLE_SECONDS),
        TrafficClass::Raft => (QUEUED_HANDSHAKE_TIMEOUT, KEEP_ALIVE_SECONDS),
        TrafficClass::Control | TrafficClass::Bulk => (HANDSHAKE_TIMEOUT, KEEP_ALIVE_SECONDS),
    };
    let timed_out = |what: &str| io::Error::new(io::ErrorKind::TimedOut, what.to_owned());
    let tcp = env
        .clock
        .timeout(CONNECT_TIMEOUT, connect_tcp(addr))
        .await
        .map_err(|_| timed_out("no response: the host is down, or a firewall drops the traffic"))?
        .map_err(|error| io::Error::new(error.kind(), describe_connect_error(&error)))?;
    tcp.set_nodelay(true)?;
    keep_alive(&tcp, idle_seconds)?;
    let name = manager_name().map_err(io::Error::other)?;
    env.clock
        .timeout(handshake_timeout, TlsConnector::from(config).connect(name, tcp))
        .await
        .map_err(|_| {
            timed_out(
                "it accepts connections but does not respond: is this the port of a swarm \
                 manager?",
            )
        })?
        .map_err(|error| io::Error::new(error.kind(), explain_handshake_error(&error)))
}

/// Lets the kernel detect a dead host with keep-alive probes, which wake neither process while both
/// are alive.
fn keep_alive(tcp: &TcpStream, idle_seconds: u32) -> io::Result<()> {
    let unacknowledged = u32::try_from(TCP_USER_TIMEOUT.as_millis()).unwrap_or(u32::MAX);
    setsockopt(tcp, sockopt::KeepAlive, &true)?;
    setsockopt(tcp, sockopt::TcpKeepIdle, &idle_seconds)?;
    setsockopt(tcp, sockopt::TcpKeepInterval, &KEEP_ALIVE_SECONDS)?;
    setsockopt(tcp, sockopt::TcpUserTimeout, &unacknowledged)?;
    Ok(())
}

fn describe_connect_error(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::ConnectionRefused => "connection refused: nothing listens there".to_owned(),
        io::ErrorKind::HostUnreachable | io::ErrorKind::NetworkUnreachable => {
            "no route to that address from this machine".to_owned()
        }
        _ => error.to_string(),
    }
}

#[derive(Debug)]
pub(crate) struct CloseReportingConnection {
    tls: TlsStream<TcpStream>,
    dialer: Arc<Dialer>,
    number: u64,
    is_closed: bool,
}

impl CloseReportingConnection {
    fn ended(&mut self, error: Option<&io::Error>) {
        if self.is_closed {
            return;
        }
        self.is_closed = true;
        self.dialer.set_last_error(error.map(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof => "the connection was closed unexpectedly".to_owned(),
            _ => explain_handshake_error(error),
        }));
        // Only Raft needs the result, and the probes of all agents would add to the load of a busy manager.
        if self.dialer.ended(self.number, ConnectionState::Closed { refused: false })
            && self.dialer.class == TrafficClass::Raft
        {
            self.dialer.probe(self.number);
        }
    }
}

impl Drop for CloseReportingConnection {
    fn drop(&mut self) {
        if !self.is_closed {
            self.dialer.ended(self.number, ConnectionState::Closed { refused: false });
        }
    }
}

impl AsyncRead for CloseReportingConnection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let space = buffer.remaining();
        let outcome = std::task::ready!(Pin::new(&mut self.tls).poll_read(cx, buffer));
        match &outcome {
            Ok(()) if space > 0 && buffer.filled().len() == before => self.ended(None),
            Ok(()) => {}
            Err(error) => self.ended(Some(error)),
        }
        Poll::Ready(outcome)
    }
}

impl AsyncWrite for CloseReportingConnection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let outcome = std::task::ready!(Pin::new(&mut self.tls).poll_write(cx, bytes));
        if let Err(error) = &outcome {
            self.ended(Some(error));
        }
        Poll::Ready(outcome)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.tls).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.tls).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use nix::sys::socket::getsockopt;
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn tcp_keepalive_is_enabled() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let tcp = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        keep_alive(&tcp, KEEP_ALIVE_SECONDS).unwrap();
        assert!(getsockopt(&tcp, sockopt::KeepAlive).unwrap());
        assert_eq!(getsockopt(&tcp, sockopt::TcpKeepIdle), Ok(1));
        assert_eq!(getsockopt(&tcp, sockopt::TcpKeepInterval), Ok(1));
        assert_eq!(getsockopt(&tcp, sockopt::TcpUserTimeout), Ok(1_500));
    }
}

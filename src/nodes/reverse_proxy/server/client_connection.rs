//! A client's connection: its addresses and its read and idle timeouts.

use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use swarm_env::{Clock, Instant};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::headers::{ConnectionInfo, ForwardedHeaders, HttpVersion};
use super::service_index::ServiceCall;

/// How often a connection's timeouts are checked.
const TIMEOUT_POLL_INTERVAL: Duration = Duration::from_secs(5);
/// The timeout for receiving the head of a request.
const HEADER_READ_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout between two chunks of a request body.
pub(super) const BODY_READ_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a connection stays open without a request.
pub(super) const IDLE_TIMEOUT: Duration = Duration::from_secs(180);

/// The state of a client's connection, which all its requests share.
#[derive(Debug)]
pub(super) struct ClientConnection {
    pub(super) client: IpAddr,
    /// Whether the connection uses TLS.
    pub(super) secure: bool,
    /// The client's port, and the address of this node that it connected to.
    pub(super) client_port_and_local_ip: (u16, IpAddr),
    /// The values of the `X-Forwarded-*` headers that describe this client connection to backend tasks.
    pub(super) forwarded_headers: ForwardedHeaders,
    /// The ends of the connection if the client is a task that calls a service; `None` for a client of routes.
    pub(super) service_call: Option<ServiceCall>,
    /// Set when the process shuts down, so that the next response closes the connection.
    pub(super) is_draining: AtomicBool,
    requests: AtomicUsize,
    /// The connection's [`ConnectionReadPhase`] in the lowest two bits. The remaining bits hold the time, in
    /// milliseconds, at which that state began.
    state: AtomicU64,
    http_version: HttpVersion,
}

/// The input that a connection is waiting for, which determines its timeout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ConnectionReadPhase {
    /// The connection is waiting for the rest of a request's head.
    Head = 0,
    /// The connection is idle and waiting for the next request.
    Idle = 1,
    /// The connection is waiting for more of a request's body.
    Body = 2,
    /// No input is expected from the client.
    Nothing = 3,
}

impl ClientConnection {
    /// Creates the state of a connection that has just been accepted.
    pub(super) fn new(connection_info: ConnectionInfo) -> Self {
        let ConnectionInfo { client, port, local_ip, secure, http_version, .. } = connection_info;
        let (requests, state) = (AtomicUsize::new(0), AtomicU64::new(0));
        let (client_port_and_local_ip, forwarded_headers) =
            ((port, local_ip), ForwardedHeaders::new(connection_info));
        let is_draining = AtomicBool::new(false);
        let client_connection = Self {
            client,
            secure,
            client_port_and_local_ip,
            forwarded_headers,
            service_call: connection_info.service_call,
            is_draining,
            requests,
            state,
            http_version,
        };
        client_connection.set(ConnectionReadPhase::Head, connection_info.at);
        client_connection
    }

    fn set(&self, read_state: ConnectionReadPhase, now: Instant) {
        let millis = u64::try_from(now.0.as_millis()).unwrap_or_default();
        self.state.store(millis << 2 | read_state as u64, Ordering::Relaxed);
    }

    pub(super) fn on_request_start(&self, now: Instant) {
        self.requests.fetch_add(1, Ordering::Relaxed);
        self.set(ConnectionReadPhase::Nothing, now);
    }

    pub(super) fn on_request_end(&self, now: Instant) {
        if self.requests.fetch_sub(1, Ordering::Relaxed) == 1 {
            self.set(ConnectionReadPhase::Idle, now);
        }
    }

    /// Records whether the next chunk of a body is pending or has arrived.
    pub(super) fn on_body_poll<T>(&self, part: &Poll<T>, now: impl FnOnce() -> Instant) {
        // With HTTP/2, a stalled body of one request says nothing about the connection.
        if part.is_pending() != (self.read_state() == ConnectionReadPhase::Body)
            && self.http_version == HttpVersion::Http1
        {
            self.set(
                if part.is_pending() {
                    ConnectionReadPhase::Body
                } else {
                    ConnectionReadPhase::Nothing
                },
                now(),
            );
        }
    }

    fn read_state(&self) -> ConnectionReadPhase {
        match self.state.load(Ordering::Relaxed) & 3 {
            0 => ConnectionReadPhase::Head,
            1 => ConnectionReadPhase::Idle,
            2 => ConnectionReadPhase::Body,
            _ => ConnectionReadPhase::Nothing,
        }
    }

    /// Completes when the client exceeds a read or idle timeout.
    pub(super) async fn times_out(&self, clock: &Arc<dyn Clock>) {
        loop {
            clock.sleep(TIMEOUT_POLL_INTERVAL).await;
            let since = Instant(Duration::from_millis(self.state.load(Ordering::Relaxed) >> 2));
            let limit = match self.read_state() {
                ConnectionReadPhase::Head => HEADER_READ_TIMEOUT,
                ConnectionReadPhase::Idle => IDLE_TIMEOUT,
                ConnectionReadPhase::Body => BODY_READ_TIMEOUT,
                ConnectionReadPhase::Nothing => continue,
            };
            if clock.instant().since(since) >= limit {
                return;
            }
        }
    }
}

/// An HTTP/1.1 stream that starts the header read timeout when the first byte of a request arrives.
#[derive(Debug)]
pub(super) struct ActivityTrackingStream<S> {
    stream: S,
    client_connection: Arc<ClientConnection>,
    clock: Arc<dyn Clock>,
    is_write_closed: bool,
}

impl<S> ActivityTrackingStream<S> {
    pub(super) const fn new(
        stream: S,
        client_connection: Arc<ClientConnection>,
        clock: Arc<dyn Clock>,
    ) -> Self {
        Self { stream, client_connection, clock, is_write_closed: false }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for ActivityTrackingStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<std::io::Result<()>> {
        let before = buf.filled().len();
        let read = Pin::new(&mut self.stream).poll_read(cx, buf);
        if self.client_connection.read_state() == ConnectionReadPhase::Idle
            && buf.filled().len() > before
        {
            self.client_connection.set(ConnectionReadPhase::Head, self.clock.instant());
        }
        read
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for ActivityTrackingStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<std::io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        if !self.is_write_closed {
            ready!(Pin::new(&mut self.stream).poll_shutdown(cx))?;
            self.is_write_closed = true;
        }
        // A client whose request head was refused may still be sending, and would lose the response to a reset. The header read
        // timeout limits this lingering close.
        while self.client_connection.read_state() == ConnectionReadPhase::Head {
            let mut discarded = [0; 16 << 10];
            let mut discarded = ReadBuf::new(&mut discarded);
            ready!(Pin::new(&mut self.stream).poll_read(cx, &mut discarded))?;
            if discarded.filled().is_empty() {
                break;
            }
        }
        Poll::Ready(Ok(()))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[std::io::IoSlice<'_>],
    ) -> Poll<std::io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}

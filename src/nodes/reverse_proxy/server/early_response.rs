//! Responses that are sent before the request body has been read, such as a 413.
//!
//! Closing a socket with unread input resets the connection, and the peer's next write fails. So the proxy reads a task's
//! response even if it cannot send the rest of the body ([`BackendStream`]), and itself discards the rest of a client's body
//! instead of closing the connection ([`finish_upload`]).
//!
//! The same holds for the proxy's own refusals. A task that keeps its connection open receives the body until its response is
//! complete; after a 2xx status, it receives the whole body, unless that stalls for 60 s. After a request head that cannot be
//! parsed, the proxy discards input for about 10 s.

use std::future::poll_fn;
use std::io::{self, ErrorKind, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use http::StatusCode;
use hyper::body::{Body as _, Incoming};
use swarm_env::Clock;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::body::ReplayableBody;
use super::client_connection::BODY_READ_TIMEOUT;
use super::context::RequestContext;
use super::worker::spawn;

/// How long the rest of a request body is discarded.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(60);
/// The timeout between two discarded chunks. Many clients stop sending once they have the response.
const DISCARD_READ_TIMEOUT: Duration = Duration::from_secs(10);
/// The largest unread request body that a server is expected to skip, rather than close the connection.
const MAX_SKIPPED_BODY_BYTES: u64 = 32 << 10;

/// Whether a status means that the server does not want the rest of the request body.
fn is_refusal(status: StatusCode) -> bool {
    status.as_u16() >= 300
}

/// Whether a task may have responded without reading the body, which can still be in the sockets' buffers. Servers then close
/// even a connection that they have declared as keep-alive, so it must not be reused.
pub(super) fn may_be_unread(body: &ReplayableBody, status: StatusCode) -> bool {
    !body.is_received()
        || status == StatusCode::PAYLOAD_TOO_LARGE
        || is_refusal(status) && body.bytes.load(Ordering::Relaxed) > MAX_SKIPPED_BODY_BYTES
}

/// Lets a client finish a request body whose response has begun. The task receives the body for as long as it wants it, and
/// the rest is discarded.
pub(super) fn finish_upload(
    context: &RequestContext,
    body: Arc<ReplayableBody>,
    status: StatusCode,
) {
    let (connection, clock) =
        (Arc::clone(&context.client_connection), Arc::clone(&context.worker.clock));
    // The upload counts as a request, or its bytes would start the timeout for the next request's head.
    connection.on_request_start(clock.instant());
    spawn(async move {
        let stall_timeout = if is_refusal(status) { Duration::ZERO } else { BODY_READ_TIMEOUT };
        if let Some(rest) = body.take_unwanted(stall_timeout).await {
            clock.timeout(DISCARD_TIMEOUT, discard(rest, &clock)).await.unwrap_or_default();
        }
        connection.on_request_end(clock.instant());
    });
}

async fn discard(mut body: Incoming, clock: &Arc<dyn Clock>) {
    loop {
        let frame = poll_fn(|cx| Pin::new(&mut body).poll_frame(cx));
        if !matches!(clock.timeout(DISCARD_READ_TIMEOUT, frame).await, Ok(Some(Ok(_)))) {
            return;
        }
    }
}

/// A stream to a task on which a reset during an upload acts like an orderly close: writes are discarded, and reads return what
/// arrived before it. hyper would give up at the first failed write. It still detects a missing or incomplete response.
#[derive(Debug)]
pub(super) struct BackendStream<S> {
    pub(super) stream: S,
    /// Whether the current request has a body. Otherwise, a reset is an error.
    pub(super) is_upload: Arc<AtomicBool>,
}

impl<S> BackendStream<S> {
    fn ignore_reset<T>(
        &self,
        result: Poll<io::Result<T>>,
        instead: impl FnOnce() -> T,
    ) -> Poll<io::Result<T>> {
        // TLS reports the end of a connection that was reset as an unexpected EOF.
        const RESETS: [ErrorKind; 3] =
            [ErrorKind::ConnectionReset, ErrorKind::BrokenPipe, ErrorKind::UnexpectedEof];
        match result {
            Poll::Ready(Err(error))
                if RESETS.contains(&error.kind()) && self.is_upload.load(Ordering::Relaxed) =>
            {
                Poll::Ready(Ok(instead()))
            }
            result => result,
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for BackendStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let read = Pin::new(&mut self.stream).poll_read(cx, buf);
        self.ignore_reset(read, || ())
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for BackendStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(cx, buf);
        self.ignore_reset(written, || buf.len())
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write_vectored(cx, bufs);
        self.ignore_reset(written, || bufs.iter().map(|buf| buf.len()).sum())
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = Pin::new(&mut self.stream).poll_flush(cx);
        self.ignore_reset(flushed, || ())
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

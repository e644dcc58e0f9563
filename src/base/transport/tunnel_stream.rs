//! Adapts a [`Tunnel`] to a byte stream that distinguishes the end of the data from a lost connection.
//!
//! An in-memory pipe has only one kind of end, so a reader would mistake truncated output for complete output.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};

use swarm_env::AsyncTaskScope;
use tokio::io::{AsyncRead, AsyncWrite, DuplexStream, ReadBuf};
use tokio_stream::StreamExt as _;

use super::tunnel::Tunnel;

/// The buffer size in each direction.
const BUFFER_BYTES: usize = 64 << 10;

/// A byte stream over a tunnel to another node. If the other side does not close the tunnel cleanly, reads return an
/// error instead of end-of-file.
#[derive(Debug)]
pub struct TunnelStream {
    pipe: DuplexStream,
    /// Set when the final frame from the other side of the tunnel has arrived, before the in-memory pipe behind this
    /// stream is closed. It distinguishes a clean end-of-file from a broken tunnel.
    complete: Arc<OnceLock<()>>,
}

impl TunnelStream {
    /// Wraps a tunnel in a byte stream. An async task relays data between the two until either ends or the given
    /// cancellation scope is cancelled.
    pub fn over(tunnel: Tunnel, scope: &AsyncTaskScope) -> Self {
        let (pipe, far) = tokio::io::duplex(BUFFER_BYTES);
        let complete = Arc::new(OnceLock::new());
        let (to, frames) = tunnel.into_frames();
        let seen = Arc::clone(&complete);
        let frames = frames.map(move |frame| {
            if frame.as_ref().is_ok_and(|frame| frame.end && frame.error.is_empty()) {
                seen.get_or_init(|| ());
            }
            frame
        });
        scope.spawn("tunnel stream", async move {
            if let Err(error) = Tunnel::new(to, Box::pin(frames)).join(far).await {
                tracing::debug!(%error, "a connection through a node ended");
            }
        });
        Self { pipe, complete }
    }
}

impl AsyncRead for TunnelStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let space = buffer.remaining();
        ready!(Pin::new(&mut self.pipe).poll_read(context, buffer))?;
        let is_end = space > 0 && buffer.remaining() == space;
        if is_end && self.complete.get().is_none() {
            let text = "the connection to the node was lost";
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::ConnectionAborted, text)));
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for TunnelStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.pipe).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.pipe).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.pipe).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use tokio::io::AsyncReadExt as _;

    use super::*;
    use crate::tunnel::tests::pair;

    #[tokio::test]
    async fn only_an_orderly_end_is_the_end_of_the_data() {
        for is_orderly in [true, false] {
            let (near, far) = pair();
            let mut stream = TunnelStream::over(near, &AsyncTaskScope::root("test"));
            far.to.send(Bytes::from_static(b"half")).await.unwrap();
            if is_orderly {
                far.to.end().await.unwrap();
            }
            drop(far);
            let mut data = Vec::new();
            let read = stream.read_to_end(&mut data).await;
            assert_eq!((read.is_ok(), &data[..]), (is_orderly, &b"half"[..]));
        }
    }
}

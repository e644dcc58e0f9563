//! Coalesces the responses that are ready on an HTTP/2 connection into one write. By default, the library flushes after
//! each response, which costs a TLS record, a system call and a packet every time.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The number of buffered bytes at which the write buffer is written to the underlying stream. A single write can make
/// the buffer exceed this threshold by at most the same number of bytes.
const MAX_BUFFERED_BYTES: usize = 32 << 10;
/// The buffer capacity that a connection keeps after everything is sent.
const MAX_RETAINED_CAPACITY: usize = 16 << 10;

/// A stream that combines consecutive writes into one, like `TCP_CORK`. The first flush after a write sends nothing and
/// only wakes the caller, so that it can write more; the next flush or read sends the buffered data.
#[derive(Debug)]
pub(super) struct WriteCoalescingStream<S> {
    stream: S,
    buffer: BytesMut,
    progress: FlushState,
}

/// Whether the most recently written data has been flushed and sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FlushState {
    Written,
    /// The caller's flush has returned, but the data is still buffered.
    FlushPending,
    Sent,
}

impl<S: AsyncWrite + Unpin> WriteCoalescingStream<S> {
    pub(super) fn new(stream: S) -> Self {
        Self { stream, buffer: BytesMut::new(), progress: FlushState::Sent }
    }

    /// Writes the whole buffer to the underlying stream.
    fn poll_write_buffer(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.buffer.is_empty() {
            match ready!(Pin::new(&mut self.stream).poll_write(cx, &self.buffer))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => self.buffer.advance(written),
            }
        }
        Poll::Ready(Ok(()))
    }

    fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_write_buffer(cx))?;
        ready!(Pin::new(&mut self.stream).poll_flush(cx))?;
        if self.buffer.try_reclaim(MAX_RETAINED_CAPACITY + 1) {
            self.buffer = BytesMut::new();
        }
        self.progress = FlushState::Sent;
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for WriteCoalescingStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        // Keep reading even if the client does not read what is sent to it.
        if self.progress == FlushState::FlushPending
            && let Poll::Ready(Err(error)) = self.poll_send(cx)
        {
            return Poll::Ready(Err(error));
        }
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for WriteCoalescingStream<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(buf)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if self.buffer.len() >= MAX_BUFFERED_BYTES {
            ready!(self.poll_write_buffer(cx))?;
        }
        let before = self.buffer.len();
        for buf in bufs {
            // A client may request frames of up to 16 MiB.
            let room = (before + MAX_BUFFERED_BYTES - self.buffer.len()).min(buf.len());
            self.buffer.extend_from_slice(&buf[..room]);
        }
        self.progress = FlushState::Written;
        Poll::Ready(Ok(self.buffer.len() - before))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.progress {
            FlushState::Written => {
                self.progress = FlushState::FlushPending;
                cx.waker().wake_by_ref();
                Poll::Ready(Ok(()))
            }
            FlushState::FlushPending => self.poll_send(cx),
            FlushState::Sent => Poll::Ready(Ok(())),
        }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_send(cx))?;
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex};

    use super::*;

    fn arrived(stream: &mut DuplexStream) -> String {
        let mut read = Vec::with_capacity(99);
        stream.read_buf(&mut read).now_or_never();
        String::from_utf8(read).unwrap()
    }

    #[tokio::test]
    async fn consecutive_writes_are_coalesced_and_fully_flushed() {
        let (here, mut there) = duplex(99);
        let mut here = WriteCoalescingStream::new(here);
        for part in ["one ", "two"] {
            here.write_all(part.as_bytes()).await.unwrap();
            here.flush().await.unwrap();
            assert_eq!(arrived(&mut there), "");
        }
        here.flush().await.unwrap();
        assert_eq!(arrived(&mut there), "one two");
        here.write_all(b"question").await.unwrap();
        here.flush().await.unwrap();
        assert!(here.read_u8().now_or_never().is_none());
        assert_eq!(arrived(&mut there), "question", "whoever waits for an answer has sent");
        here.write_all(b"bye").await.unwrap();
        here.shutdown().await.unwrap();
        assert_eq!(arrived(&mut there), "bye");
    }

    #[tokio::test]
    async fn slow_client_receives_all_data_with_a_bounded_buffer() {
        let (here, mut there) = duplex(999);
        let mut here = WriteCoalescingStream::new(here);
        let sent: Vec<u8> = (0..500_000).map(|it| u8::try_from(it % 251).unwrap()).collect();
        let write = async {
            let mut rest = &sent[..];
            while !rest.is_empty() {
                rest = &rest[here.write(rest).await.unwrap()..];
                assert!(here.buffer.len() <= 2 * MAX_BUFFERED_BYTES);
            }
            here.shutdown().await.unwrap();
            assert_eq!(here.buffer.capacity(), 0);
        };
        let mut read = Vec::new();
        tokio::join!(write, there.read_to_end(&mut read)).1.unwrap();
        assert!(read == sent);
    }
}

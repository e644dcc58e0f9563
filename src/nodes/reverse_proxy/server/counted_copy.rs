//! Copies data in both directions and counts it, also if a connection ends with an error.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Copies data between a client and a task until both have closed their connections or one fails. Returns the number of
/// bytes written to the task, and to the client.
pub(super) async fn copy(
    client: impl AsyncRead + AsyncWrite + Unpin,
    task: impl AsyncRead + AsyncWrite + Unpin,
) -> (u64, u64) {
    let mut client = WriteCountingStream { inner: client, written: 0 };
    let mut task = WriteCountingStream { inner: task, written: 0 };
    // A reset is an ordinary end of a long-lived connection.
    tokio::io::copy_bidirectional(&mut client, &mut task).await.ok();
    (task.written, client.written)
}

/// A stream that counts the bytes written to it.
struct WriteCountingStream<S> {
    inner: S,
    written: u64,
}

impl<S: AsyncRead + Unpin> AsyncRead for WriteCountingStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_read(cx, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for WriteCountingStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let count = ready!(Pin::new(&mut self.inner).poll_write(cx, bytes))?;
        self.written += u64::try_from(count).unwrap_or_default();
        Poll::Ready(Ok(count))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};

    use super::*;

    #[tokio::test]
    async fn bytes_are_counted_when_the_connection_breaks() {
        let ((mut client, client_side), (mut task, task_side)) = (duplex(64), duplex(64));
        let talk = async {
            client.write_all(b"hello").await.unwrap();
            task.read_exact(&mut [0; 5]).await.unwrap();
            task.write_all(b"hi").await.unwrap();
            client.read_exact(&mut [0; 2]).await.unwrap();
            drop(client);
            task.write_all(b"undeliverable").await.unwrap();
        };
        assert_eq!(tokio::join!(copy(client_side, task_side), talk).0, (5, 2));
    }
}

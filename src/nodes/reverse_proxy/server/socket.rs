//! A TCP connection to a client or a task.

use std::io::{self, IoSlice};
use std::os::fd::{AsFd as _, AsRawFd as _};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use nix::sys::socket::{MsgFlags, sendmsg, setsockopt, sockopt};
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::TcpStream;

/// The idle time in seconds after which TCP keepalive probes are sent.
const KEEPALIVE_IDLE_SECS: u32 = 60;

/// A TCP stream that uses `sendmsg` for vectored writes. Tokio uses `writev`, whose path through the kernel's file layer
/// costs about 3% of a request's time.
#[derive(Debug)]
pub(super) struct PeerSocket(TcpStream);

impl PeerSocket {
    /// Enables `TCP_NODELAY` and TCP keepalive on a stream.
    pub(super) fn new(stream: TcpStream) -> io::Result<Self> {
        stream.set_nodelay(true)?;
        setsockopt(&stream.as_fd(), sockopt::KeepAlive, &true)?;
        setsockopt(&stream.as_fd(), sockopt::TcpKeepIdle, &KEEPALIVE_IDLE_SECS)?;
        Ok(Self(stream))
    }

    /// Waits for the first bytes and returns them without consuming them.
    pub(super) async fn peek(&self, first: &mut [u8]) -> io::Result<usize> {
        self.0.peek(first).await
    }
}

impl AsyncRead for PeerSocket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buf)
    }
}

impl AsyncWrite for PeerSocket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if let [only] = bufs {
            return self.poll_write(cx, only);
        }
        let fd = self.0.as_raw_fd();
        let send = || Ok(sendmsg::<()>(fd, bufs, &[], MsgFlags::MSG_NOSIGNAL, None)?);
        loop {
            ready!(self.0.poll_write_ready(cx))?;
            match self.0.try_io(Interest::WRITABLE, send) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                sent => return Poll::Ready(sent),
            }
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}

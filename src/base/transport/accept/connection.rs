//! An inbound connection after its TLS handshake.

use std::io;
use std::net::IpAddr;
use std::os::fd::AsFd as _;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures::FutureExt as _;
use swarm_identity::NodeIdentity;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};
use tonic::transport::server::Connected;

use crate::authorization::PeerIdentity;
use crate::slots::ConnectionSlot;

/// The permit that an open connection holds against a connection limit: either the limit for anonymous peers or the one
/// for cluster members.
pub(super) enum HeldConnectionPermit {
    Anonymous { _slot: ConnectionSlot<IpAddr> },
    Member { _slot: ConnectionSlot<NodeIdentity> },
}

/// An inbound connection after its TLS handshake. Reads and writes fail once the connection is evicted, for example by a
/// connection limit.
pub(super) struct AcceptedTlsConnection {
    tls: TlsStream<TcpStream>,
    pub(super) peer_identity: PeerIdentity,
    lost: Pin<Box<WaitForCancellationFutureOwned>>,
    is_lost: bool,
    _slot: HeldConnectionPermit,
}

impl AcceptedTlsConnection {
    pub(super) fn new(
        tls: TlsStream<TcpStream>,
        peer_identity: PeerIdentity,
        token: &CancellationToken,
        slot: HeldConnectionPermit,
    ) -> Self {
        let lost = Box::pin(token.clone().cancelled_owned());
        Self { tls, peer_identity, lost, is_lost: false, _slot: slot }
    }

    /// Registers the socket with the current runtime. Otherwise each packet would pass through a thread of the runtime that
    /// accepted it, and wait while that one is busy. If this fails, the connection works as before.
    pub(super) fn move_to_current_runtime(mut self) -> Self {
        let (tcp, _) = self.tls.get_mut();
        if let Ok(moved) =
            tcp.as_fd().try_clone_to_owned().and_then(|fd| TcpStream::from_std(fd.into()))
        {
            *tcp = moved;
        }
        self
    }
}

impl Connected for AcceptedTlsConnection {
    type ConnectInfo = PeerIdentity;

    fn connect_info(&self) -> PeerIdentity {
        self.peer_identity.clone()
    }
}

impl AsyncRead for AcceptedTlsConnection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if !self.is_lost {
            self.is_lost = self.lost.poll_unpin(cx).is_ready();
        }
        if self.is_lost {
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }
        Pin::new(&mut self.tls).poll_read(cx, buffer)
    }
}

impl AsyncWrite for AcceptedTlsConnection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.is_lost {
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }
        Pin::new(&mut self.tls).poll_write(cx, bytes)
    }

    /// Lets the header of an HTTP/2 frame share a packet with its data.
    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if self.is_lost {
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }
        Pin::new(&mut self.tls).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.tls.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.is_lost {
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }
        Pin::new(&mut self.tls).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.tls).poll_shutdown(cx)
    }
}

//! UDP in batches: packets of one size go to the kernel together and come from it together (`UDP_SEGMENT`, `UDP_GRO`).

use std::io;
use std::io::{IoSlice, IoSliceMut};
use std::net::SocketAddr;
use std::os::fd::AsRawFd;

use nix::sys::socket::{
    ControlMessage, ControlMessageOwned, MsgFlags, SockaddrStorage, recvmsg, sendmsg, setsockopt,
    sockopt,
};
use tokio::io::Interest;
use tokio::net::UdpSocket;

/// The maximum number of bytes and of packets in one batch.
pub(super) const MAX_BATCH: (usize, usize) = (60_000, 60);
/// The size of the socket buffers, which absorb bursts while the process is not scheduled.
const SOCKET_BUFFER_BYTES: usize = 8 << 20;

/// Opens a UDP socket for high throughput.
pub(super) fn open(at: SocketAddr) -> io::Result<UdpSocket> {
    let socket = std::net::UdpSocket::bind(at)
        .map_err(|error| io::Error::other(format!("cannot bind the UDP socket {at}: {error}")))?;
    socket.set_nonblocking(true)?;
    // Without privileges, the buffers are capped by the host's limits.
    if setsockopt(&socket, sockopt::RcvBufForce, &SOCKET_BUFFER_BYTES).is_err() {
        setsockopt(&socket, sockopt::RcvBuf, &SOCKET_BUFFER_BYTES)?;
    }
    if setsockopt(&socket, sockopt::SndBufForce, &SOCKET_BUFFER_BYTES).is_err() {
        setsockopt(&socket, sockopt::SndBuf, &SOCKET_BUFFER_BYTES)?;
    }
    // Without GRO, packets are received one by one.
    let _one_by_one = setsockopt(&socket, sockopt::UdpGroSegment, &true);
    UdpSocket::from_std(socket)
}

/// Receives one datagram, or several equally sized datagrams from one sender. Returns the total number of bytes, the size
/// of each datagram, and the sender's address.
pub(super) fn receive(
    socket: &UdpSocket,
    buffer: &mut [u8],
) -> io::Result<(usize, usize, SocketAddr)> {
    let mut control = nix::cmsg_space!(i32);
    let mut parts = [IoSliceMut::new(buffer)];
    let got = recvmsg::<SockaddrStorage>(
        socket.as_raw_fd(),
        &mut parts,
        Some(&mut control),
        MsgFlags::empty(),
    )?;
    let size = got.cmsgs()?.find_map(|control| match control {
        ControlMessageOwned::UdpGroSegments(size) => usize::try_from(size).ok(),
        _ => None,
    });
    let from = got.address.and_then(|addr| {
        let v4 = addr.as_sockaddr_in().map(|addr| SocketAddr::V4((*addr).into()));
        v4.or_else(|| addr.as_sockaddr_in6().map(|addr| SocketAddr::V6((*addr).into())))
    });
    let from = from.ok_or(io::ErrorKind::InvalidData)?;
    Ok((got.bytes, size.unwrap_or(got.bytes), from))
}

/// A batch of UDP packets for one node. All packets have the same size, except that the last one may be shorter.
#[derive(Default)]
pub(super) struct PacketBatch {
    to: Option<SocketAddr>,
    size: usize,
    bytes: Vec<u8>,
}

impl PacketBatch {
    /// Adds a packet to the batch. If its destination or size does not fit the batch, or the batch is full, the batch is
    /// sent first.
    pub(super) async fn push(&mut self, socket: &UdpSocket, to: SocketAddr, packet: &[u8]) {
        if !self.can_append(to, packet.len()) {
            self.send(socket).await;
        }
        self.add(to, packet);
    }

    fn can_append(&self, to: SocketAddr, length: usize) -> bool {
        let is_even = self.size > 0 && self.bytes.len().is_multiple_of(self.size);
        self.to.is_none()
            || self.to == Some(to)
                && is_even
                && length <= self.size
                && self.bytes.len() + length <= MAX_BATCH.0
                && self.bytes.len() / self.size < MAX_BATCH.1
    }

    fn add(&mut self, to: SocketAddr, packet: &[u8]) {
        if self.to.is_none() {
            (self.to, self.size) = (Some(to), packet.len());
        }
        self.bytes.extend_from_slice(packet);
    }

    pub(super) async fn send(&mut self, socket: &UdpSocket) {
        let Some(to) = self.to.take() else { return };
        let (bytes, size) = (std::mem::take(&mut self.bytes), self.size);
        let whole = socket.async_io(Interest::WRITABLE, || {
            let (addr, segment) = (SockaddrStorage::from(to), u16::try_from(size).unwrap_or(0));
            let control = [ControlMessage::UdpGsoSegments(&segment)];
            let control = if bytes.len() > size { &control[..] } else { &[] };
            let parts = [IoSlice::new(&bytes)];
            sendmsg(socket.as_raw_fd(), &parts, control, MsgFlags::empty(), Some(&addr))
                .map_err(io::Error::from)
        });
        if whole.await.is_err() {
            // The kernel fragments packets that exceed the interface's MTU only if they are sent one by one.
            for packet in bytes.chunks(size.max(1)) {
                let _lost = socket.send_to(packet, to).await;
            }
        }
        self.bytes = bytes;
        self.bytes.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_packets_that_the_kernel_can_segment_are_batched() {
        let [one, other]: [SocketAddr; 2] =
            ["192.0.2.1:1", "192.0.2.2:1"].map(|at| at.parse().unwrap());
        let mut batch = PacketBatch::default();
        assert!(batch.can_append(one, 100));
        batch.add(one, &[0; 100]);
        assert!(batch.can_append(one, 100) && batch.can_append(one, 60));
        assert!(!batch.can_append(other, 100) && !batch.can_append(one, 101));
        batch.add(one, &[0; 60]);
        assert!(!batch.can_append(one, 60), "a short one is the last");
    }
}

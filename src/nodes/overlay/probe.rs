//! Resets the TCP connections of clients whose task has exited, even if those clients only read.
//!
//! A reset must carry the sequence number that the client expects, which connection tracking does not expose. So the
//! client is sent an out-of-window segment, to which it responds with an acknowledgement (RFC 9293, 3.10.7.4), and
//! nftables responds to that with the reset (the chain `nobody` in `rules::base`).

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::fd::AsRawFd as _;

use nix::sys::socket::{
    AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, SockaddrStorage, sendto, setsockopt,
    socket, sockopt,
};

/// The firewall mark of the TCP probe segments that make stale connections reset. It exempts them from connection
/// tracking.
pub(super) const PROBE_MARK: u32 = 0x7377_0003;

const TCP: u8 = 6;
const ACK: u8 = 0x10;

/// Resets stale TCP connections. Sends each client an out-of-window TCP segment whose source is the server address that
/// the client connected to. The client responds to that segment, and its response is answered with a TCP reset.
pub(super) fn probe(connections: &[(SocketAddr, SocketAddr)]) -> io::Result<()> {
    for family in [AddressFamily::Inet, AddressFamily::Inet6] {
        let is_its = |(client, _): &&(SocketAddr, SocketAddr)| {
            client.is_ipv6() == (family == AddressFamily::Inet6)
        };
        let mut connections = connections.iter().filter(is_its).peekable();
        if connections.peek().is_none() {
            continue;
        }
        let (kind, protocol) = (SockType::Raw, SockProtocol::Raw);
        let raw = socket(family, kind, SockFlag::SOCK_CLOEXEC, protocol)?;
        setsockopt(&raw, sockopt::Mark, &PROBE_MARK)?;
        for (client, server) in connections {
            // On a raw socket, a port would be interpreted as a protocol number.
            let to = SockaddrStorage::from(SocketAddr::new(client.ip(), 0));
            let segment = segment(*server, *client);
            if let Err(error) = sendto(raw.as_raw_fd(), &segment, &to, MsgFlags::empty()) {
                tracing::debug!(%client, %error, "cannot send a reset probe to the client of a removed task");
            }
        }
    }
    Ok(())
}

/// A packet with an empty TCP segment. The kernel fills in the length and the checksum of an IPv4 header.
fn segment(from: SocketAddr, to: SocketAddr) -> Vec<u8> {
    let octets = |addr| match addr {
        IpAddr::V4(addr) => Ipv4Addr::octets(&addr).to_vec(),
        IpAddr::V6(addr) => addr.octets().to_vec(),
    };
    // The header fields before the addresses: the version, the IPv4 header length or IPv6 payload length, the time to
    // live, and the protocol.
    let start: &[u8] = match from {
        SocketAddr::V4(_) => &[0x45, 0, 0, 0, 0, 0, 0, 0, 64, TCP, 0, 0],
        SocketAddr::V6(_) => &[0x60, 0, 0, 0, 0, 20, TCP, 64],
    };
    let mut packet = [start, &octets(from.ip()), &octets(to.ip())].concat();
    packet.extend([from.port().to_be_bytes(), to.port().to_be_bytes()].concat());
    // A header of five words; sequence numbers and window stay 0.
    packet.extend([0, 0, 0, 0, 0, 0, 0, 0, 0x50, ACK, 0, 0, 0, 0, 0, 0]);
    // The checksum covers addresses, protocol and length of the segment, too.
    let words = packet[start.len()..].as_chunks::<2>().0.iter().copied().map(u16::from_be_bytes);
    let sum = words.fold(u16::from(TCP) + 20, |sum, word| {
        let (sum, carry) = sum.overflowing_add(word);
        sum + u16::from(carry)
    });
    let at = packet.len() - 4;
    packet[at..at + 2].copy_from_slice(&(!sum).to_be_bytes());
    packet
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_segment_has_the_checksum_that_its_receiver_expects() {
        let [from, to] = ["10.0.0.11:7777", "10.0.0.8:41150"].map(|it| it.parse().unwrap());
        let packet = segment(from, to);
        assert_eq!(packet[20..24], [0x1e, 0x61, 0xa0, 0xbe]);
        // With its checksum, the sum over everything has all bits set.
        let is_whole = |packet: &[u8]| {
            let words = packet.chunks(2).map(|it| u32::from(it[0]) << 8 | u32::from(it[1]));
            let sum = words.sum::<u32>() + 6 + 20;
            (sum & 0xffff) + (sum >> 16) == 0xffff
        };
        assert!(packet.len() == 40 && is_whole(&packet[12..]));
        let [from, to] = ["[fd00:1::b]:7777", "[fd00:1::8]:41150"].map(|it| it.parse().unwrap());
        let packet = segment(from, to);
        assert!(packet.len() == 60 && is_whole(&packet[8..]));
    }
}

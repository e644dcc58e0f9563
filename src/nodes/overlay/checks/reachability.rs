//! Probes gateways and tasks through the overlay network, and lists the addresses that this node connects to.
//!
//! A probe is an ICMP request. It takes the same path as the traffic of tasks, no network policy applies to it, and the kernel
//! responds without any process or queue. A node drops the probes for those of its tasks that are not ready (`rules::base`),
//! which tells the senders so without a manager.

use std::collections::BTreeSet;
use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::fd::AsRawFd as _;
use std::time::Duration;

use nix::sys::socket::{
    AddressFamily, SockFlag, SockProtocol, SockType, SockaddrIn, bind, connect, socket,
};
use tokio::net::UdpSocket;

use crate::OverlayHandle;
use crate::rules::TABLE;

/// The ICMP identifier and sequence number of all probes. They are constant, so that nftables recognizes probes, and connection
/// tracking keeps few entries for them.
pub(crate) const PROBE_ID: u32 = 0x7377_7377;
/// The time after which a request is repeated. A probe thus has enough attempts to pass a link that loses packets.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// The ICMP types of the requests, echo and timestamp, which take turns: a hardened host may ignore one of them.
const REQUEST_TYPES: [u8; 2] = [8, 13];
const REPLY_TYPES: [u8; 2] = [0, 14];

impl OverlayHandle {
    /// Probes an address from this node's gateway in the same network until it responds. Cancel-safe.
    pub async fn ping(&self, own: Ipv4Addr, other: Ipv4Addr) -> io::Result<()> {
        let socket = open(own, other)?;
        for kind in REQUEST_TYPES.into_iter().cycle() {
            // A request that a firewall of this host refuses is lost like any other.
            drop(socket.send(&request(kind)).await);
            if self.inner.env.clock.timeout(RETRY_INTERVAL, reply(&socket)).await.is_ok() {
                break;
            }
        }
        Ok(())
    }

    /// Returns the overlay addresses on other nodes to which this node has sent a new connection in the last seconds.
    pub fn addresses_in_use(&self) -> BTreeSet<Ipv4Addr> {
        let nets = self.nets().clone();
        let mut filter = self.inner.set_reader.lock();
        let ipv4 = filter.elements(TABLE, "in_use").unwrap_or_default();
        let ipv6 = match nets.is_empty() {
            true => Vec::new(),
            false => filter.elements(TABLE, "in_use6").unwrap_or_default(),
        };
        let ipv4 = ipv4.iter().filter_map(|(key, _)| key.first_chunk::<4>().copied());
        let ipv6 = ipv6.iter().filter_map(|(key, _)| key.first_chunk::<16>().copied());
        let tasks = ipv6.filter_map(|addr| nets.iter().find_map(|net| net.ipv4_of(addr.into())));
        ipv4.map(Ipv4Addr::from).chain(tasks).collect()
    }
}

/// Opens a raw socket that receives only the ICMP packets between two addresses, so that others cannot fill its buffer.
fn open(own: Ipv4Addr, other: Ipv4Addr) -> io::Result<UdpSocket> {
    let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
    let raw = socket(AddressFamily::Inet, SockType::Raw, flags, SockProtocol::Icmp)?;
    let [own, other] = [own, other].map(|addr| SockaddrIn::from(SocketAddrV4::new(addr, 0)));
    // The address exists only while the network's bridge does, so no probe takes the host's default route.
    bind(raw.as_raw_fd(), &own)?;
    connect(raw.as_raw_fd(), &other)?;
    UdpSocket::from_std(raw.into())
}

/// Completes when a reply arrives. After an ICMP error it never does, and the caller repeats its request.
async fn reply(socket: &UdpSocket) {
    let mut packet = [0; 128];
    while let Ok(length) = socket.recv(&mut packet).await {
        if is_reply(&packet[..length]) {
            return;
        }
    }
    std::future::pending().await
}

/// Builds a request with room for three timestamps.
fn request(kind: u8) -> [u8; 20] {
    let sum = (u32::from(kind) << 8) + (PROBE_ID >> 16) + (PROBE_ID & 0xffff);
    let checksum = !(sum + (sum >> 16));
    let mut message = [0; 20];
    message[0] = kind;
    message[2..4].copy_from_slice(&checksum.to_be_bytes()[2..]);
    message[4..8].copy_from_slice(&PROBE_ID.to_be_bytes());
    message
}

/// Whether an IPv4 packet is the reply to a probe.
fn is_reply(packet: &[u8]) -> bool {
    let header = packet.first().map_or(0, |first| usize::from(first & 0xf) * 4);
    let message = packet.get(header..header + 8);
    message.is_some_and(|it| REPLY_TYPES.contains(&it[0]) && it[4..] == PROBE_ID.to_be_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_has_the_checksum_that_its_receiver_expects() {
        for message in REQUEST_TYPES.map(request) {
            let words = message.chunks(2).map(|it| u32::from(u16::from_be_bytes([it[0], it[1]])));
            assert_eq!(words.sum::<u32>() % 0xffff, 0);
        }
    }

    #[test]
    fn neither_the_probe_of_the_other_node_nor_an_error_is_a_reply() {
        let packet = |kind| [[0x45; 20], request(kind)].concat();
        let replies = (0..=u8::MAX).filter(|kind| is_reply(&packet(*kind)));
        assert_eq!(replies.collect::<Vec<_>>(), REPLY_TYPES);
        assert!(!is_reply(&packet(0)[..27]) && !is_reply(&[]));
    }
}

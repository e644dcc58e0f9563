//! NAT traversal: how nodes reach a node that accepts no inbound connections because of NAT or a firewall.
//!
//! ```text
//!   node behind NAT ── sends keepalives ──▶ each node that has a reachable address
//!          └── registers ──▶ relay: sees its endpoint ─▶ managers ─▶ all nodes: try it, else the relay
//! ```

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::node::{Description, Reachability};
use crate::{Node, NodeId};

/// The node label that selects the nodes which relay traffic for nodes behind NAT, instead of the managers.
pub const RELAY_LABEL: &str = crate::labels::RELAY;
/// The keepalive interval of nodes behind NAT, in seconds. Routers may drop an idle mapping after 30.
pub const KEEPALIVE_SECONDS: u16 = 10;
/// How long a working endpoint of a peer may send nothing before the next candidate endpoint is tried.
const PATH_IDLE_TIMEOUT: Duration = Duration::from_secs(25);
/// How long a newly selected endpoint of a peer may take to respond. WireGuard retransmits its handshake after five
/// seconds.
const PATH_CONNECT_TIMEOUT: Duration = Duration::from_secs(7);
/// The address ranges used inside tunnels. No real host can have an address in them.
pub const TUNNEL_ADDRESS_RANGES: [(IpAddr, u8); 2] = [
    (IpAddr::V4(Ipv4Addr::new(240, 0, 0, 0)), 5),
    (IpAddr::V6(Ipv6Addr::new(0xfd73, 0x7761, 0x726d, 0, 0, 0, 0, 0)), 48),
];

/// Whether traffic to an address may cross the internet.
pub const fn is_public(ip: IpAddr) -> bool {
    match ip {
        // 100.64.0.0/10 is the shared address space of RFC 6598, which VPNs use.
        IpAddr::V4(ip) => !ip.is_private() && !matches!(ip.octets(), [100, 64..=127, _, _]),
        IpAddr::V6(ip) => !ip.is_unique_local(),
    }
}

/// The addresses and relay of a node behind NAT.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NatEndpoint {
    /// The node's address in its own network.
    pub lan: IpAddr,
    /// The node's public endpoint, as the relay observes it.
    pub seen: Option<SocketAddr>,
    /// The node that relays traffic for this node behind NAT, and at which this node registers.
    pub relay: Option<NodeId>,
}

/// The tunnel address of a node behind NAT. Its LAN address may collide with that of a node in another network.
pub fn tunnel_address(node: NodeId, outer: IpAddr) -> IpAddr {
    let id = node.low_bytes();
    let mut tail = [0; 8];
    tail.copy_from_slice(&id[8..]);
    let number = u64::from_be_bytes(tail);
    if outer.is_ipv4() {
        let low = u32::try_from(number & 0x07ff_ffff).unwrap_or_default();
        return IpAddr::V4(Ipv4Addr::from(0xf000_0000 | low));
    }
    let first = u128::from(Ipv6Addr::new(0xfd73, 0x7761, 0x726d, 0, 0, 0, 0, 0));
    IpAddr::V6(Ipv6Addr::from(first | u128::from(number)))
}

pub fn is_tunnel_address(addr: IpAddr) -> bool {
    match addr {
        IpAddr::V4(addr) => addr.octets()[0] & 0xf8 == 0xf0,
        IpAddr::V6(addr) => addr.segments()[..3] == [0xfd73, 0x7761, 0x726d],
    }
}

/// Returns the source address of a node's outbound connections if the node is behind NAT or declares that it accepts no
/// inbound connections; otherwise `None`.
pub fn nat_address(from: IpAddr, addr: IpAddr, description: &Description) -> Option<IpAddr> {
    let from = from.to_canonical();
    let is_own = match from {
        IpAddr::V4(_) => {
            // A node that has just started has not reported all its addresses yet.
            addr == from
                || description.addresses.is_empty()
                || description.addresses.contains(&from)
        }
        // IPv6 addresses are not translated, but a host has many of them.
        IpAddr::V6(_) => true,
    };
    let is_behind = description.nat_addr.is_some() || !is_own && !from.is_loopback();
    is_behind.then_some(from)
}

/// Selects the relay for a node behind NAT: a node with the relay label, or else a manager. Load is spread across the
/// candidates. An unreachable node is chosen only as a last resort, since its relay process may still be running.
pub fn select_relay<'a>(node: NodeId, nodes: impl Iterator<Item = &'a Node>) -> Option<&'a Node> {
    let number = |id: NodeId| u128::from_be_bytes(id.low_bytes());
    let candidates = nodes.filter_map(|it| {
        let rank = if it.spec.labels.get(RELAY_LABEL).is_some_and(|value| value != "false") {
            0
        } else if it.manager.is_some() {
            1
        } else {
            return None;
        };
        let described = it.description.as_ref()?;
        let serves = described.nat_addr.is_none()
            && described.tunnel.as_ref().is_some_and(|tunnel| tunnel.relay.is_some());
        let is_silent = it.status.reachability != Reachability::Reachable;
        serves.then(|| ((is_silent, rank, number(it.id) ^ number(node)), it))
    });
    candidates.min_by_key(|(rank, _)| *rank).map(|(_, node)| node)
}

/// The tunnel's current endpoint and receive counter for a peer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WireGuardPeerStats {
    /// The endpoint to which packets for the peer are sent.
    pub at: Option<SocketAddr>,
    /// The tunnel's receive counter for the peer, which increases with every packet.
    pub received: u64,
}

/// Tries the candidate endpoints of a peer in turn until one responds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeerEndpointSelector {
    /// The candidate endpoints, best first. If there are several, the last is a relay.
    candidates: Vec<SocketAddr>,
    index: usize,
    since: Duration,
    received: u64,
    last_received: Option<Duration>,
    /// The endpoint to which packets were last sent.
    at: Option<SocketAddr>,
}

impl PeerEndpointSelector {
    /// Returns the endpoint to switch to, if it should change. WireGuard itself follows a peer that roams to another
    /// endpoint.
    pub fn next(
        &mut self,
        candidates: &[SocketAddr],
        stats: WireGuardPeerStats,
        now: Duration,
    ) -> Option<SocketAddr> {
        self.at = stats.at;
        if stats.received != self.received {
            self.received = stats.received;
            // The kernel resets the counter when the endpoint changes, so zero does not mean that a packet arrived.
            if stats.received > 0 {
                self.last_received = Some(now);
            }
        }
        if candidates.is_empty() {
            return None; // the peer connects to us, or will register at the relay again
        }
        if self.candidates != candidates {
            let before = std::mem::replace(&mut self.candidates, candidates.to_vec());
            let is_relay = |at| {
                [&before, &self.candidates].iter().any(|it| it.len() > 1 && it.last() == Some(at))
            };
            let is_alive = self
                .last_received
                .is_some_and(|last_received| now.saturating_sub(last_received) < PATH_IDLE_TIMEOUT);
            let known =
                stats.at.and_then(|at| candidates.iter().position(|candidate| *candidate == at));
            // Keep the endpoint after a daemon restart, and if the peer's packets arrive without a relay.
            let goes_on = match stats.at {
                Some(_) if before.is_empty() && known.is_some() => true,
                Some(at) => candidates.len() != 1 && is_alive && !is_relay(&at),
                None => false,
            };
            self.since = now;
            self.index = known.filter(|_| goes_on).unwrap_or_default();
            return self.endpoint_change(stats).filter(|_| !goes_on);
        }
        // The peer's packets may have arrived through a relay while it was unreachable.
        if let [candidate] = candidates
            && stats.at != Some(*candidate)
        {
            return Some(*candidate);
        }
        // The tunnel was recreated.
        if stats.at.is_none() {
            self.since = now;
            return candidates.get(self.index).copied();
        }
        let last =
            self.last_received.map_or(self.since, |last_received| last_received.max(self.since));
        let timeout = if self.works() { PATH_IDLE_TIMEOUT } else { PATH_CONNECT_TIMEOUT };
        if now.saturating_sub(last) < timeout {
            return None;
        }
        (self.index, self.since) = ((self.index + 1) % candidates.len(), now);
        candidates.get(self.index).copied()
    }

    /// Whether the peer has responded since the last endpoint switch.
    fn works(&self) -> bool {
        self.last_received.is_some_and(|last_received| last_received > self.since)
    }

    /// Whether the node is reached through a relay.
    pub fn is_relayed(&self) -> bool {
        self.works() && self.candidates.len() > 1 && self.candidates.last().copied() == self.at
    }

    fn endpoint_change(&self, stats: WireGuardPeerStats) -> Option<SocketAddr> {
        self.candidates.get(self.index).copied().filter(|candidate| stats.at != Some(*candidate))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(port: u16) -> SocketAddr {
        SocketAddr::from(([192, 0, 2, 1], port))
    }

    /// A path selector and the tunnel that it controls. One packet per second arrives over each working path.
    struct Search {
        search: PeerEndpointSelector,
        stats: WireGuardPeerStats,
        now: u64,
    }

    impl Search {
        fn run(&mut self, seconds: u64, candidates: &[SocketAddr], works: &[SocketAddr]) {
            for _ in 0..seconds {
                self.now += 1;
                let next = self.search.next(candidates, self.stats, Duration::from_secs(self.now));
                self.stats.at = next.or(self.stats.at);
                if self.stats.at.is_some_and(|at| works.contains(&at)) {
                    self.stats.received += 1;
                }
            }
        }
    }

    fn search() -> Search {
        Search {
            search: PeerEndpointSelector::default(),
            stats: WireGuardPeerStats::default(),
            now: 0,
        }
    }

    #[test]
    fn a_node_is_reached_directly_and_else_by_the_relay() {
        let (hole, relay, other) = (at(1), at(2), at(3));
        let mut it = search();
        it.run(60, &[hole, relay], &[hole, relay]);
        assert_eq!(it.stats.at, Some(hole));
        let mut it = search();
        it.run(5, &[hole, relay], &[relay]);
        assert_eq!(it.stats.at, Some(hole), "the first packet is repeated once");
        it.run(5, &[hole, relay], &[relay]);
        assert_eq!(it.stats.at, Some(relay));
        it.run(600, &[hole, relay], &[relay]);
        assert_eq!(it.stats.at, Some(relay), "no attempt costs packets while all is as it was");
        // The relay is gone and another replaces it.
        it.run(10, &[hole, other], &[other]);
        assert_eq!(it.stats.at, Some(other));
        // The router's address has changed.
        it.run(1, &[at(4), other], &[at(4), other]);
        assert_eq!(it.stats.at, Some(at(4)));
        // No endpoint is known yet, and the peer initiates the connection.
        let mut it = search();
        it.run(3, &[], &[]);
        it.stats = WireGuardPeerStats { at: Some(at(9)), received: 1 };
        it.run(1, &[], &[at(9)]);
        it.run(9, &[hole, relay], &[at(9)]);
        assert_eq!(it.stats.at, Some(at(9)), "its own way is the best one");
    }

    #[test]
    fn an_idle_path_is_abandoned_and_a_restart_changes_nothing() {
        let (hole, relay) = (at(1), at(2));
        let mut it = search();
        it.run(20, &[hole, relay], &[hole]);
        it.run(24, &[hole, relay], &[relay]);
        assert_eq!(it.stats.at, Some(hole));
        it.run(3, &[hole, relay], &[relay]);
        assert_eq!(it.stats.at, Some(relay));
        it.search = PeerEndpointSelector::default();
        it.run(30, &[hole, relay], &[relay]);
        assert_eq!(it.stats.at, Some(relay));
        // A node with a reachable address is always contacted there.
        let mut it = search();
        it.run(2, &[hole], &[hole]);
        it.stats.at = Some(relay);
        it.run(1, &[hole], &[hole]);
        assert_eq!(it.stats.at, Some(hole));
    }

    #[test]
    fn a_recreated_tunnel_gets_its_endpoint_again() {
        let (hole, relay) = (at(1), at(2));
        let mut it = search();
        it.run(20, &[hole, relay], &[hole]);
        it.stats = WireGuardPeerStats::default();
        it.run(1, &[hole, relay], &[]);
        assert_eq!(it.stats.at, Some(hole));
        it.run(9, &[hole, relay], &[relay]);
        assert_eq!(it.stats.at, Some(relay), "a count that begins anew is no sign of life");
    }

    #[test]
    fn nat_is_detected_by_a_foreign_source_address() {
        let [own, other, public]: [IpAddr; 3] =
            ["10.0.0.5", "10.1.0.5", "192.0.2.1"].map(|it| it.parse().unwrap());
        let mut description = Description::default();
        assert_eq!(
            nat_address(public, own, &description),
            None,
            "it has not said its addresses yet"
        );
        description.addresses = ["10.0.0.5", "10.1.0.5"].map(|it| it.parse().unwrap()).into();
        assert_eq!(nat_address(own, own, &description), None);
        assert_eq!(nat_address(other, own, &description), None);
        assert_eq!(nat_address("::ffff:10.1.0.5".parse().unwrap(), own, &description), None);
        assert_eq!(nat_address("127.0.0.1".parse().unwrap(), own, &description), None);
        assert_eq!(nat_address("2001:db8::7".parse().unwrap(), own, &description), None);
        assert_eq!(nat_address(public, own, &description), Some(public));
        description.nat_addr = Some(own);
        assert_eq!(nat_address(own, own, &description), Some(own), "as it says itself");
    }

    #[test]
    fn tunnel_addresses_are_in_reserved_ranges() {
        for outer in ["192.168.1.5", "2001:db8::5"].map(|it| it.parse::<IpAddr>().unwrap()) {
            let [one, two] =
                [1, 0xff].map(|number| tunnel_address(NodeId::from_bytes([number; 16]), outer));
            assert!(
                one != two
                    && is_tunnel_address(one)
                    && is_tunnel_address(two)
                    && !is_tunnel_address(outer)
            );
            assert_eq!(one.is_ipv4(), outer.is_ipv4());
        }
    }
}

//! The relay's forwarding table for WireGuard packets. The MAC of a handshake initiation identifies its recipient, and
//! each side assigns the session an index that the other side's packets carry.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use boringtun::noise::rate_limiter::RateLimiter;
use boringtun::noise::{Tunn, TunnResult};
use boringtun::x25519::PublicKey;
use swarm_domain::collections::CollectMap as _;
use swarm_domain::network::tunnel::TunnelKey;

use super::peers::{LocalKeyPair, is_for, mac_verifier};

/// How long a session may be idle. WireGuard renews active sessions more often than this.
const SESSION_IDLE_TIMEOUT: Duration = Duration::from_secs(300);
/// The limits on sessions and on handshake initiations per second. Each initiation is checked against every node's key.
const MAX_SESSIONS: usize = 65_536;
const MAX_HANDSHAKES_PER_SECOND: u32 = 1_000;

/// The types of WireGuard's packets.
const HANDSHAKE_INITIATION: u32 = 1;
const HANDSHAKE_RESPONSE: u32 = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RelayAction {
    Forward(SocketAddr),
    /// The packet is addressed to the NAT relay itself, which sends a reply. The value is the reply's length in bytes.
    Reply(usize),
    /// Drop the packet, which has no known recipient.
    Discard,
}

/// The forwarding table of the NAT relay: the known nodes, and the WireGuard sessions between them.
pub(super) struct RelayTable {
    own: LocalKeyPair,
    nodes: BTreeMap<TunnelKey, RelayedNode>,
    /// The last WireGuard peer index that the NAT relay assigned to a node.
    numbers: u32,
    /// The destination and the time of the last activity of each relayed WireGuard session, keyed by the packet's sender
    /// and its WireGuard receiver index.
    sessions: BTreeMap<(SocketAddr, u32), (SocketAddr, Duration)>,
    /// The state of the handshake rate limit: the current second, and the number of handshake initiations in that second.
    handshake_count: (u64, u32),
}

struct RelayedNode {
    mac_verifier: RateLimiter,
    /// The node's public endpoint; `None` behind NAT.
    fixed: Option<SocketAddr>,
    /// The node's WireGuard session with the relay itself, once the node has registered.
    registered: Option<Box<Tunn>>,
    number: u32,
    seen: Option<SocketAddr>,
}

impl RelayTable {
    pub(super) fn new(secret: [u8; 32]) -> Self {
        let own = LocalKeyPair::new(secret);
        let (nodes, sessions) = (BTreeMap::new(), BTreeMap::new());
        Self { own, nodes, numbers: 0, sessions, handshake_count: (0, 0) }
    }

    /// Replaces the set of nodes that the relay forwards packets for.
    pub(super) fn set_nodes(&mut self, nodes: &BTreeMap<TunnelKey, Option<SocketAddr>>) {
        self.nodes.retain(|key, _| nodes.contains_key(key));
        for (key, fixed) in nodes {
            let numbers = &mut self.numbers;
            let node = self.nodes.entry(*key).or_insert_with(|| {
                *numbers += 1;
                RelayedNode {
                    mac_verifier: mac_verifier(&PublicKey::from(key.0)),
                    fixed: None,
                    registered: None,
                    number: *numbers,
                    seen: None,
                }
            });
            node.fixed = *fixed;
        }
    }

    /// Returns the public endpoints from which nodes have registered at the NAT relay.
    pub(super) fn seen(&self) -> BTreeMap<TunnelKey, SocketAddr> {
        let seen = self.nodes.iter().filter_map(|(key, node)| Some((*key, node.seen?)));
        seen.collect_map()
    }

    /// Decides what to do with a packet. A reply of the relay itself is written to `response`.
    pub(super) fn route(
        &mut self,
        packet: &[u8],
        from: SocketAddr,
        now: Duration,
        response: &mut [u8],
    ) -> RelayAction {
        let word = |offset: usize| {
            let bytes = packet.get(offset..offset + 4)?;
            bytes.try_into().ok().map(u32::from_le_bytes)
        };
        let (Some(kind), Some(number)) = (word(0), word(4)) else { return RelayAction::Discard };
        if kind == HANDSHAKE_INITIATION {
            if !self.admit_handshake(now) {
                return RelayAction::Discard;
            }
            if let Some(key) = self.own.handshake_initiator(packet) {
                return self.register(key, packet, from, response);
            }
            let mut nodes = self.nodes.values();
            let node = nodes.find(|node| is_for(&node.mac_verifier, packet));
            let Some(to) = node.and_then(|node| node.fixed.or(node.seen)) else {
                return RelayAction::Discard;
            };
            self.remember((to, number), from, now);
            return RelayAction::Forward(to);
        }
        let carried = if kind == HANDSHAKE_RESPONSE { word(8) } else { Some(number) };
        let session = match carried {
            Some(carried) => self.sessions.get_mut(&(from, carried)),
            None => None,
        };
        let Some((to, last_active)) = session else {
            return self.handle_keepalive(packet, from, number, response);
        };
        *last_active = now;
        let to = *to;
        if kind == HANDSHAKE_RESPONSE {
            self.remember((to, number), from, now);
        }
        RelayAction::Forward(to)
    }

    /// Whether the rate limit allows another handshake initiation.
    fn admit_handshake(&mut self, now: Duration) -> bool {
        let (second, count) = &mut self.handshake_count;
        if *second != now.as_secs() {
            (*second, *count) = (now.as_secs(), 0);
        }
        *count += 1;
        *count <= MAX_HANDSHAKES_PER_SECOND
    }

    fn remember(&mut self, session: (SocketAddr, u32), to: SocketAddr, now: Duration) {
        if self.sessions.len() >= MAX_SESSIONS {
            self.sessions.retain(|_, (_, last_active)| {
                now.saturating_sub(*last_active) < SESSION_IDLE_TIMEOUT
            });
        }
        if self.sessions.len() < MAX_SESSIONS {
            self.sessions.insert(session, (to, now));
        }
    }

    /// Starts a WireGuard session between the NAT relay and a node that registers at it. Only the owner of the node's
    /// private key can complete the handshake.
    fn register(
        &mut self,
        key: TunnelKey,
        packet: &[u8],
        from: SocketAddr,
        response: &mut [u8],
    ) -> RelayAction {
        let Some(node) = self.nodes.get_mut(&key) else { return RelayAction::Discard };
        let number = node.number;
        let own = &self.own;
        let tunnel = node.registered.get_or_insert_with(|| Box::new(own.registration(key, number)));
        match tunnel.decapsulate(Some(from.ip()), packet, response) {
            TunnResult::WriteToNetwork(reply) => {
                if reply.first() == Some(&2) {
                    node.seen = Some(from);
                }
                RelayAction::Reply(reply.len())
            }
            _ => RelayAction::Discard,
        }
    }

    /// Processes a keepalive from a registered node and replies with one.
    fn handle_keepalive(
        &mut self,
        packet: &[u8],
        from: SocketAddr,
        number: u32,
        response: &mut [u8],
    ) -> RelayAction {
        let node = self.nodes.values_mut().find(|node| node.number == number >> 8);
        let Some(node) = node else { return RelayAction::Discard };
        let Some(tunnel) = &mut node.registered else { return RelayAction::Discard };
        if !matches!(tunnel.decapsulate(Some(from.ip()), packet, response), TunnResult::Done) {
            return RelayAction::Discard;
        }
        node.seen = Some(from);
        match tunnel.encapsulate(&[], response) {
            TunnResult::WriteToNetwork(reply) => RelayAction::Reply(reply.len()),
            _ => RelayAction::Discard,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RELAY: [u8; 32] = [9; 32];

    fn at(port: u16) -> SocketAddr {
        SocketAddr::from(([192, 0, 2, 1], port))
    }

    fn own(number: u8) -> (LocalKeyPair, TunnelKey) {
        let own = LocalKeyPair::new([number; 32]);
        let key = TunnelKey(own.public.to_bytes());
        (own, key)
    }

    /// The packet that a tunnel sends.
    fn sent(result: TunnResult<'_>) -> Vec<u8> {
        match result {
            TunnResult::WriteToNetwork(packet) => packet.to_vec(),
            other => panic!("{other:?}"),
        }
    }

    fn pass(table: &mut RelayTable, packet: &[u8], from: u16) -> RelayAction {
        table.route(packet, at(from), Duration::from_secs(1), &mut [0; 256])
    }

    #[test]
    fn packets_are_forwarded_only_to_registered_nodes() {
        let ((one, one_key), (two, two_key), (_, relay)) = (own(1), own(2), own(9));
        let mut table = RelayTable::new(RELAY);
        table.set_nodes(&[(one_key, Some(at(1))), (two_key, None)].into());
        let (mut bytes, mut more) = ([0; 512], [0; 512]);
        let mut there = one.tunnel(two_key, 7, None);
        let handshake_count = sent(there.format_handshake_initiation(&mut bytes, false));
        assert_eq!(
            pass(&mut table, &handshake_count, 1),
            RelayAction::Discard,
            "it has not registered"
        );

        let mut home = two.tunnel(relay, 5, Some(10));
        let asked = sent(home.format_handshake_initiation(&mut bytes, false));
        let RelayAction::Reply(length) = table.route(&asked, at(2), Duration::ZERO, &mut more)
        else {
            panic!("the relay says nothing");
        };
        assert_eq!(table.seen(), [(two_key, at(2))].into());
        let alive = sent(home.decapsulate(None, &more[..length], &mut bytes));
        assert!(matches!(pass(&mut table, &alive, 22), RelayAction::Reply(_)), "it has moved");
        assert_eq!(table.seen(), [(two_key, at(22))].into());

        assert_eq!(pass(&mut table, &handshake_count, 1), RelayAction::Forward(at(22)));
        let mut here = two.tunnel(one_key, 8, None);
        let second = sent(here.decapsulate(None, &handshake_count, &mut bytes));
        assert_eq!(pass(&mut table, &second, 22), RelayAction::Forward(at(1)));
        let third = sent(there.decapsulate(None, &second, &mut bytes));
        assert_eq!(pass(&mut table, &third, 1), RelayAction::Forward(at(22)));
        assert_eq!(pass(&mut table, &third, 3), RelayAction::Discard, "a stranger");
        assert!(matches!(here.decapsulate(None, &third, &mut bytes), TunnResult::Done));

        // A removed node receives no more packets, and an unknown node cannot register.
        table.set_nodes(&[(one_key, Some(at(1)))].into());
        let again = sent(there.format_handshake_initiation(&mut bytes, true));
        assert_eq!(pass(&mut table, &again, 1), RelayAction::Discard);
        let asked = sent(home.format_handshake_initiation(&mut bytes, true));
        assert_eq!(pass(&mut table, &asked, 2), RelayAction::Discard);
    }

    #[test]
    fn a_node_may_register_again_and_again() {
        let ((two, two_key), (_, relay)) = (own(2), own(9));
        let mut table = RelayTable::new(RELAY);
        table.set_nodes(&[(two_key, None)].into());
        let mut home = two.tunnel(relay, 5, Some(10));
        for port in 1..30 {
            let mut bytes = [0; 512];
            let asked = sent(home.format_handshake_initiation(&mut bytes, true));
            assert!(matches!(pass(&mut table, &asked, port), RelayAction::Reply(_)));
            assert_eq!(table.seen(), [(two_key, at(port))].into());
        }
    }
}

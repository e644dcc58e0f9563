//! Plans the WireGuard tunnel that carries encrypted networks, and all networks of nodes behind NAT. This module does no
//! I/O.
//!
//! ```text
//!   ov<VNI> ─ vx<VNI> ─ UDP to the inner VXLAN port ─ routing rule ─▶ swarm-wg ══ WireGuard ══ the other nodes
//! ```
//!
//! The VXLANs of encrypted networks have the same addresses as the others, but their own UDP port. Packets to that port
//! are routed into the tunnel, and rejected if there is none; nftables drops them on every other interface. A node behind
//! NAT has an address inside the tunnel (`domain/network/nat`), and packets to that address are routed the same way.
//!
//! One-to-one NAT translates only the outer packets. Inside the tunnel, such a node therefore uses its public address, which
//! the tunnel's interface holds.
//!
//! Translating addresses inside the tunnel with nftables would depend on how each kernel checksums offloaded VXLAN packets.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use serde::{Deserialize, Serialize};
use swarm_domain::collections::CollectMap as _;
use swarm_domain::network::nat::is_tunnel_address;
use swarm_domain::network::tunnel::TunnelKey;
use swarm_domain::node::assignment::OverlayPeer;
pub(crate) use swarm_domain::node::connectivity::WIREGUARD_INTERFACE;
use swarm_domain::node::connectivity::{
    INNER_VXLAN_PORT_OFFSET, OverlayTransport, RELAY_PORT_OFFSET,
};
use swarm_domain::{AssignmentSet, NodeId};

use super::{
    DesiredNetworkState, DesiredOverlayNetwork, KernelNetworkState, LINK_GROUP, LinkOp,
    NetworkInterfaceKind,
};

/// The offset of the WireGuard port from the VXLAN port.
const WIREGUARD_PORT_OFFSET: u16 = OverlayTransport::WireGuard.udp_port(0);

/// A routing rule that forces packets for one UDP port of other nodes through the WireGuard tunnel.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct WireGuardRoutingRule {
    pub(crate) port: u16,
    /// Whether the nodes have IPv4 addresses; IPv6 addresses otherwise.
    pub(crate) is_ipv4: bool,
    /// Whether the rule applies only to packets for nodes behind NAT.
    pub(crate) is_for_nat: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DesiredWireGuardTunnel {
    /// The address on which the node receives encrypted packets.
    pub(crate) at: SocketAddr,
    /// The node's address on its physical network.
    pub(crate) outer: IpAddr,
    /// This node's IP address inside the WireGuard tunnel, if it differs from its address on the physical network
    /// (`outer`).
    pub(crate) inside: Option<IpAddr>,
    /// The largest packet that the node sends on its physical network.
    pub(crate) max_mtu: u32,
    /// The WireGuard peers by public key. A node that is rotating its key has two entries.
    pub(crate) peers: BTreeMap<TunnelKey, DesiredWireGuardPeer>,
    /// The WireGuard public key that this node is rotating to, as the managers have announced it to the other nodes.
    pub(crate) announced: Option<TunnelKey>,
    /// The configuration of the relay that forwards WireGuard packets for nodes behind NAT, if this node acts as such a
    /// relay.
    pub(crate) relay: Option<NatRelayConfig>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DesiredWireGuardPeer {
    pub(crate) node: NodeId,
    /// The only source address that the WireGuard peer may use inside the tunnel (its allowed IP); `None` if the peer is
    /// a NAT relay.
    pub(crate) addr: Option<IpAddr>,
    /// The peer's candidate endpoints, the best first.
    pub(crate) endpoints: Vec<SocketAddr>,
    /// The ID of the node that relays traffic to this peer, if the peer's last candidate endpoint is a NAT relay.
    pub(crate) relay: Option<NodeId>,
    /// Whether this WireGuard peer entry holds the next public key of a node that is rotating its key. That node does not
    /// use the new key yet.
    pub(crate) is_next: bool,
    /// Whether keepalives are needed, because one of the two nodes accepts no inbound connections.
    pub(crate) keeps_open: bool,
}

/// The configuration of a node that relays traffic for nodes behind NAT.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NatRelayConfig {
    pub(crate) at: SocketAddr,
    /// All nodes by public key, with the endpoints of those that are not behind NAT.
    pub(crate) nodes: BTreeMap<TunnelKey, Option<SocketAddr>>,
}

/// Returns the VXLAN port of encrypted networks, given that of unencrypted ones.
pub(crate) const fn inner_port(port: u16) -> u16 {
    port.saturating_add(INNER_VXLAN_PORT_OFFSET)
}

/// Returns the bytes that encryption adds to each packet, given the node's tunnel address.
pub fn encryption_overhead(local: IpAddr) -> u32 {
    // WireGuard 32, UDP 8, and IPv4 20 or IPv6 40. Behind NAT, the uplink's MTU is often smaller than the router reports.
    (if local.is_ipv4() { 60 } else { 80 }) + if is_tunnel_address(local) { 20 } else { 0 }
}

/// Returns the WireGuard tunnel that a node needs, if one of its networks is encrypted or a node is behind NAT.
pub(crate) fn tunnel(
    set: &AssignmentSet,
    own: &OverlayPeer,
    segments: &BTreeMap<u32, DesiredOverlayNetwork>,
) -> Option<DesiredWireGuardTunnel> {
    let sealed = || segments.values().filter(|it| it.uses_wireguard);
    let members: BTreeSet<_> = sealed().flat_map(|it| it.peers.keys()).collect();
    let others = || {
        let is_other = |it: &&std::sync::Arc<OverlayPeer>| {
            it.node != own.node && it.addr.is_ipv4() == own.addr.is_ipv4()
        };
        set.peers().filter(is_other).filter_map(|it| Some((it.key?, it)))
    };
    let mut peers = BTreeMap::new();
    for (key, peer) in others() {
        let keeps_open = own.nat.is_some() || peer.nat.is_some();
        if keeps_open || members.contains(&peer.node) {
            let (node, addr, endpoints) =
                (peer.node, Some(peer.addr), candidate_endpoints(set, own, peer));
            let relay = peer.nat.as_ref().and_then(|nat| nat.relay);
            let plan =
                DesiredWireGuardPeer { node, addr, endpoints, relay, is_next: false, keeps_open };
            let next = peer
                .next_key
                .map(|key| (key, DesiredWireGuardPeer { is_next: true, ..plan.clone() }));
            peers.extend(next.into_iter().chain([(key, plan)]));
        }
    }
    if segments.is_empty() || sealed().next().is_none() && peers.is_empty() {
        return None;
    }
    let relay_node = own.nat.as_ref().and_then(|nat| set.peer(nat.relay?));
    if let Some((relay_node, key)) =
        relay_node.and_then(|relay_node| Some((relay_node, relay_node.relay?)))
    {
        let endpoints = vec![at(relay_node, RELAY_PORT_OFFSET)];
        let (node, addr, relay) = (relay_node.node, None, None);
        peers.insert(
            key,
            DesiredWireGuardPeer { node, addr, endpoints, relay, is_next: false, keeps_open: true },
        );
    }
    let serves = |(_, peer): (_, &std::sync::Arc<OverlayPeer>)| {
        peer.nat.as_ref().is_some_and(|nat| nat.relay == Some(own.node))
    };
    let relay = others().any(serves).then(|| {
        let known = others().map(|(_, it)| &**it).chain([own]);
        let known =
            known.flat_map(|it| it.key.into_iter().chain(it.next_key).map(move |key| (key, it)));
        let endpoint = |it: &OverlayPeer| it.nat.is_none().then(|| at(it, WIREGUARD_PORT_OFFSET));
        NatRelayConfig {
            at: SocketAddr::new(own.underlay_addr(), at(own, RELAY_PORT_OFFSET).port()),
            nodes: known.map(|(key, it)| (key, endpoint(it))).collect_map(),
        }
    });
    let (outer, max_mtu, announced) = (own.underlay_addr(), own.max_mtu(), own.next_key);
    let inside = Some(own.addr).filter(|addr| *addr != outer);
    let listen = if own.nat.is_some() { unspecified(outer) } else { outer };
    let at = SocketAddr::new(listen, own.port + WIREGUARD_PORT_OFFSET);
    Some(DesiredWireGuardTunnel { at, outer, inside, max_mtu, peers, announced, relay })
}

const fn unspecified(family: IpAddr) -> IpAddr {
    match family {
        IpAddr::V4(_) => IpAddr::V4(Ipv4Addr::UNSPECIFIED),
        IpAddr::V6(_) => IpAddr::V6(Ipv6Addr::UNSPECIFIED),
    }
}

fn at(peer: &OverlayPeer, port: u16) -> SocketAddr {
    SocketAddr::new(peer.addr, peer.port.saturating_add(port))
}

/// Returns a peer's candidate endpoints: its own address or, behind NAT, its LAN address, its observed public address and
/// its relay.
fn candidate_endpoints(
    set: &AssignmentSet,
    own: &OverlayPeer,
    peer: &OverlayPeer,
) -> Vec<SocketAddr> {
    let Some(nat) = &peer.nat else { return vec![at(peer, WIREGUARD_PORT_OFFSET)] };
    // A node that the relay has not seen yet has to initiate the connection itself.
    let Some(seen) = nat.seen else { return Vec::new() };
    let is_near = own.nat.as_ref().and_then(|own| own.seen).is_some_and(|it| it.ip() == seen.ip());
    let near =
        is_near.then(|| SocketAddr::new(nat.lan, peer.port.saturating_add(WIREGUARD_PORT_OFFSET)));
    let relay =
        nat.relay.and_then(|relay| set.peer(relay)).map(|relay| at(relay, RELAY_PORT_OFFSET));
    let endpoints = near.into_iter().chain([seen]).chain(relay);
    endpoints.filter(|endpoint| endpoint.is_ipv4() == own.addr.is_ipv4()).collect()
}

fn tunnel_rules(desired: &DesiredNetworkState) -> BTreeSet<WireGuardRoutingRule> {
    let mut rules = BTreeSet::new();
    for segment in desired.segments.values() {
        let (port, is_ipv4) = (segment.port, segment.local.is_ipv4());
        if segment.uses_wireguard || segment.peers.values().any(|addr| is_tunnel_address(*addr)) {
            rules.insert(WireGuardRoutingRule {
                port,
                is_ipv4,
                is_for_nat: !segment.uses_wireguard,
            });
        }
    }
    rules
}

impl DesiredOverlayNetwork {
    /// Returns the source address of the network's VXLAN packets. Behind one-to-one NAT, it is the public address inside the
    /// WireGuard tunnel, and the host's own outside. A network that needs both has none, so that each route selects it.
    pub(super) fn source(&self) -> IpAddr {
        if self.uses_wireguard || self.local == self.outer {
            self.local
        } else if self.peers.values().any(|addr| is_tunnel_address(*addr)) {
            unspecified(self.outer)
        } else {
            self.outer
        }
    }

    /// Whether the WireGuard interface exists, if the network needs it.
    pub(super) fn has_required_tunnel(&self, observed: &KernelNetworkState) -> bool {
        let is_tunnel = |name| {
            observed
                .links
                .get(name)
                .is_some_and(|link| matches!(link.kind, NetworkInterfaceKind::Tunnel(_)))
        };
        !self.uses_wireguard || is_tunnel(WIREGUARD_INTERFACE)
    }

    /// Returns the MTU that is available to VXLAN packets on an interface with the MTU `outer`.
    pub(super) fn available_mtu(&self, outer: u32) -> u32 {
        if self.uses_wireguard {
            outer.saturating_sub(encryption_overhead(self.local))
        } else {
            outer
        }
    }
}

/// Plans the settings of the tunnel interface and the routing rules into it. The interface itself must exist already.
pub(super) fn plan(
    desired: &DesiredNetworkState,
    observed: &KernelNetworkState,
    ops: &mut Vec<LinkOp>,
) {
    let rules = tunnel_rules(desired);
    for known in observed.tunnel_rules.keys().filter(|known| !rules.contains(known)) {
        ops.push(LinkOp::DeleteTunnelRule { rule: *known });
    }
    let Some(link) = observed.links.get(WIREGUARD_INTERFACE) else { return };
    let name = || WIREGUARD_INTERFACE.to_owned();
    let Some(tunnel) = &desired.tunnel else {
        if matches!(link.kind, NetworkInterfaceKind::Tunnel(_)) {
            ops.push(LinkOp::DeleteLink { name: name() });
        }
        return;
    };
    let underlay = observed.mtu_of(tunnel.outer).min(tunnel.max_mtu);
    let mtu = underlay.saturating_sub(encryption_overhead(tunnel.inside.unwrap_or(tunnel.outer)));
    if link.mtu != mtu {
        ops.push(LinkOp::SetMtu { name: name(), mtu });
    }
    if link.group != LINK_GROUP {
        ops.push(LinkOp::SetGroup { name: name() });
    }
    for addr in observed.tunnel_addresses.iter().filter(|addr| Some(**addr) != tunnel.inside) {
        ops.push(LinkOp::DeleteAddress { name: name(), addr: *addr });
    }
    if let Some(addr) = tunnel.inside.filter(|addr| !observed.tunnel_addresses.contains(addr)) {
        ops.push(LinkOp::AddAddress { name: name(), addr });
    }
    if !link.up {
        ops.push(LinkOp::Up { name: name() });
    }
    for rule in rules {
        if !link.up || observed.tunnel_rules.get(&rule) != Some(&true) {
            ops.push(LinkOp::AddTunnelRule { rule });
        }
    }
}

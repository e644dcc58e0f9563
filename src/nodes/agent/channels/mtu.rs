//! Derives the MTU of containers from how the other nodes reach this node.

use std::net::IpAddr;

use swarm_domain::{AssignmentSet, Network, NodeId};
use swarm_overlay::{encryption_overhead, inner_mtu};

/// The limits that NAT puts on this node's packets. The managers derive them from the node's description, so the first
/// assignments after a join lack them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct MtuLimits {
    /// The node's address inside the WireGuard tunnel, if it is behind NAT.
    tunnel_addr: Option<IpAddr>,
    /// The largest packet that the node sends to other nodes.
    max_mtu: Option<u32>,
}

impl MtuLimits {
    pub(crate) fn of(set: &AssignmentSet, node: NodeId) -> Self {
        let own = set.peer(node);
        Self {
            tunnel_addr: own.filter(|it| it.nat.is_some()).map(|it| it.addr),
            max_mtu: own.map(|it| it.max_mtu()),
        }
    }

    /// Returns the MTU of a network's containers on a node with the data path address `local`, whose interface leaves
    /// `vxlan_mtu` bytes inside a VXLAN tunnel.
    pub(crate) fn container_mtu(self, network: &Network, local: IpAddr, vxlan_mtu: u32) -> u32 {
        let mtu = match network.chosen_mtu() {
            None => self.max_mtu.map_or(vxlan_mtu, |max| vxlan_mtu.min(inner_mtu(max, local))),
            // As in Docker, the user's number includes the tunnel's headers.
            Some(own) => inner_mtu(own, local),
        };
        let encrypted_from = self.tunnel_addr.or_else(|| network.is_encrypted().then_some(local));
        mtu.saturating_sub(encrypted_from.map_or(0, encryption_overhead))
    }
}

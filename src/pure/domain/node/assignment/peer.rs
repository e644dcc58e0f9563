//! A node as the other nodes of the overlay network know it.

use std::net::IpAddr;

use crate::NodeId;
use crate::network::nat::NatEndpoint;
use crate::network::tunnel::TunnelKey;

/// A cluster node as a peer in the overlay network: its addresses and tunnel keys.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "one per field of the message that older agents read"
)]
pub struct OverlayPeer {
    pub node: NodeId,
    /// The node's host name.
    pub hostname: String,
    /// The address at which the node receives VXLAN packets. For a node behind NAT, this is its address inside the
    /// tunnels.
    pub addr: IpAddr,
    /// The UDP port for VXLAN packets, the same on all nodes.
    pub port: u16,
    /// The node's other addresses, at which its tasks may connect to published ports.
    pub others: Vec<IpAddr>,
    /// The public key of the node's tunnels for encrypted networks; `None` if the node does not support tunnels.
    pub key: Option<TunnelKey>,
    /// The WireGuard public key that the node will use after its next key rotation.
    pub next_key: Option<TunnelKey>,
    /// Set if the node is behind NAT and accepts no inbound connections. All its traffic then goes through tunnels.
    pub nat: Option<NatEndpoint>,
    /// The host's own address, if one-to-one NAT maps `addr` to it.
    pub local_addr: Option<IpAddr>,
    /// The public key of the relay that this node runs for nodes behind NAT; absent if it runs none.
    pub relay: Option<TunnelKey>,
    /// Whether tasks on the node need a network policy rule to reach protected host addresses
    /// (`ClusterSpec::guard_hosts`).
    pub guards: bool,
    /// Whether tasks on the node reach the programs of their own host without a network policy rule.
    pub is_open_to_tasks: bool,
    /// Whether the node serves published ports and routes.
    pub serves_ingress: bool,
    /// Whether the node gives its own API to containers that mount the engine's socket.
    pub mounts_node_socket: bool,
}

impl OverlayPeer {
    /// The node's address on its own network.
    pub fn underlay_addr(&self) -> IpAddr {
        self.nat.as_ref().map(|nat| nat.lan).or(self.local_addr).unwrap_or(self.addr)
    }

    /// The largest packet that the node sends to other nodes, whatever its interface allows. Clouds have jumbo frames only
    /// between private addresses.
    pub const fn max_mtu(&self) -> u32 {
        if self.local_addr.is_some() { 1500 } else { u32::MAX }
    }
}

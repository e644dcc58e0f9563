//! The errors of setting up a node's overlay network, with messages for users.

use std::net::IpAddr;

use swarm_domain::node::advice::LEAVE_DOCKER_SWARM;

/// The reason why the node's network cannot be set up.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("nftables is not installed: apt-get install nftables")]
    NftMissing,
    #[error("nft refused the rules of the overlay: {reason}")]
    Nft {
        /// The first line of the error message that `nft` printed.
        reason: String,
    },
    #[error("iptables cannot let overlay traffic pass the FORWARD chain: {reason}")]
    Iptables {
        /// The first line of the error message that `iptables` printed.
        reason: String,
    },
    /// The process lacks the permission to change the network.
    #[error("not permitted to change the network: run as root (CAP_NET_ADMIN)")]
    NotPermitted,
    /// The container engine has not created the Linux bridge of an overlay network.
    #[error(
        "the bridge {bridge} of network {network} does not exist: restart the container engine (`systemctl restart docker`)"
    )]
    BridgeMissing { bridge: String, network: String },
    #[error(
        "no interface of this node has its address {addr}: restore that address, or leave the \
         host exactly one other address, which the node then adopts automatically"
    )]
    AddressMissing { addr: IpAddr },
    /// Another program uses the VXLAN network identifier.
    #[error(
        "another VXLAN interface uses VNI {vni}: is the engine's own swarm mode active? If so, \
         leave it: {LEAVE_DOCKER_SWARM}"
    )]
    VniInUse { vni: u32 },
    #[error("cannot {act}: {reason}")]
    Kernel { act: String, reason: String },
}

//! The individual changes that a network plan consists of.

use std::net::{IpAddr, Ipv6Addr};

use super::wireguard::WireGuardRoutingRule;
use super::{FdbEntryTarget, LINK_GROUP, Mac, ReturnRoute, RoutingRule};

/// One change to the kernel's network configuration. Interfaces are identified by name rather than index, so that a
/// change can be planned before its interface exists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum LinkOp {
    /// Remove an interface.
    DeleteLink {
        name: String,
    },
    /// Set the hardware address of an interface.
    SetMac {
        name: String,
        mac: Mac,
    },
    SetMtu {
        name: String,
        mtu: u32,
    },
    /// Create a VXLAN interface in the overlay's interface group. It is created down and without a bridge, so that it
    /// learns no MAC addresses before learning is disabled.
    AddVxlan {
        name: String,
        vni: u32,
        local: IpAddr,
        port: u16,
        mtu: u32,
    },
    /// Put a tunnel interface into the overlay's interface group.
    SetGroup {
        name: String,
    },
    /// Make an interface a port of a bridge.
    Enslave {
        name: String,
        bridge: String,
    },
    /// Switch learning and flooding of a bridge port off.
    DisableFlooding {
        name: String,
    },
    Up {
        name: String,
    },
    /// Remove a forwarding entry.
    DeleteFdb {
        name: String,
        mac: Mac,
        target: FdbEntryTarget,
    },
    /// Add or replace a forwarding entry.
    AddFdb {
        name: String,
        mac: Mac,
        target: FdbEntryTarget,
    },
    DeleteNeighbour {
        name: String,
        addr: IpAddr,
    },
    /// Add or replace a permanent neighbour.
    AddNeighbour {
        name: String,
        addr: IpAddr,
        mac: Mac,
    },
    DeleteNdpProxy {
        name: String,
        addr: Ipv6Addr,
    },
    /// Add a proxy NDP entry, so that the host answers neighbour solicitations for an IPv6 address.
    AddNdpProxy {
        name: String,
        addr: Ipv6Addr,
    },
    SetSysctl {
        path: String,
        value: String,
    },
    /// Remove a routing rule that selects one of the overlay's tables.
    DeleteRule {
        rule: RoutingRule,
    },
    AddRule {
        rule: RoutingRule,
    },
    /// Add a routing table's default route, which sends replies back into an overlay network.
    AddReturnRoute {
        route: ReturnRoute,
    },
    /// Remove the default route of a table.
    DeleteReturnRoute {
        route: ReturnRoute,
    },
    AddAddress {
        name: String,
        addr: IpAddr,
    },
    DeleteAddress {
        name: String,
        addr: IpAddr,
    },
    /// Route the packets of encrypted networks into the WireGuard tunnel, and reject them if the tunnel is missing.
    AddTunnelRule {
        rule: WireGuardRoutingRule,
    },
    /// Remove the routing rules into the WireGuard tunnel.
    DeleteTunnelRule {
        rule: WireGuardRoutingRule,
    },
}

/// Describes this kernel network operation for error messages.
pub(crate) fn describe(op: &LinkOp) -> String {
    match op {
        LinkOp::DeleteLink { name } => format!("remove interface {name}"),
        LinkOp::SetMac { name, .. } => format!("set the hardware address of {name}"),
        LinkOp::SetMtu { name, mtu } => format!("set the MTU of {name} to {mtu}"),
        LinkOp::AddVxlan { name, vni, local, .. } => {
            format!("create VXLAN {name} with VNI {vni} from {local}")
        }
        LinkOp::SetGroup { name } => format!("put {name} into the interface group {LINK_GROUP}"),
        LinkOp::Enslave { name, bridge } => format!("make {name} a port of {bridge}"),
        LinkOp::DisableFlooding { name } => format!("disable flooding on {name}"),
        LinkOp::Up { name } => format!("bring {name} up"),
        LinkOp::DeleteFdb { name, .. } => format!("remove a forwarding entry of {name}"),
        LinkOp::AddFdb { name, .. } => format!("add a forwarding entry to {name}"),
        LinkOp::DeleteNeighbour { name, addr } => format!("remove neighbour {addr} of {name}"),
        LinkOp::AddNeighbour { name, addr, .. } => format!("add neighbour {addr} to {name}"),
        LinkOp::DeleteNdpProxy { name, addr } => {
            format!("remove the proxy NDP entry for {addr} on {name}")
        }
        LinkOp::AddNdpProxy { name, addr } => format!("add a proxy NDP entry for {addr} on {name}"),
        LinkOp::SetSysctl { path, value } => format!("set sysctl {path} to {value}"),
        LinkOp::DeleteRule { rule } => format!("remove the routing rule for table {}", rule.table),
        LinkOp::AddRule { rule } => format!("add a routing rule for table {}", rule.table),
        LinkOp::AddReturnRoute { route } => {
            format!("add a route via {} to table {}", route.bridge, route.table)
        }
        LinkOp::DeleteReturnRoute { route } => {
            format!("remove the route via {} from table {}", route.bridge, route.table)
        }
        LinkOp::AddAddress { name, addr } => format!("give {name} the address {addr}"),
        LinkOp::DeleteAddress { name, addr } => format!("remove the address {addr} of {name}"),
        LinkOp::AddTunnelRule { rule } => {
            format!("route packets for UDP port {} into the tunnel", rule.port)
        }
        LinkOp::DeleteTunnelRule { rule } => {
            format!("stop routing packets for UDP port {} into the tunnel", rule.port)
        }
    }
}

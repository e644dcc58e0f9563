//! Plans the steps from the node's current links, entries, routes and sysctls to the desired ones.
//!
//! This module does no I/O. [`plan`] compares [`DesiredNetworkState`] with [`KernelNetworkState`], a dump of the kernel, and
//! returns [`LinkOp`]s in an order in which they can be performed one by one. Nothing is flushed: a correct entry is not
//! touched. The overlay owns only VXLANs `vx<VNI>` of the group [`LINK_GROUP`], permanent neighbours on bridges
//! `ov<VNI>`, and routing tables from [`FIRST_ROUTING_TABLE`] on. The bridges belong to the engine: their hardware
//! address and MTU are set here, but they are never created or removed.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

mod ipv6;
mod op;
mod return_path;
mod wireguard;

use super::desired::{DesiredNetworkState, DesiredOverlayNetwork, ServiceChange, changed};
pub(super) use op::{LinkOp, describe};
pub(super) use return_path::{ReturnRoute, RoutingRule};
use swarm_domain::collections::CollectMap as _;
pub(super) use swarm_domain::network::mac_of;
use swarm_domain::network::tunnel::WireGuardBackend;
pub use wireguard::encryption_overhead;
pub(super) use wireguard::{
    DesiredWireGuardPeer, DesiredWireGuardTunnel, NatRelayConfig, WIREGUARD_INTERFACE,
    WireGuardRoutingRule, inner_port, tunnel,
};

/// A hardware address.
pub(super) type Mac = [u8; 6];

/// Sysctls of the node itself: forward packets between interfaces, and send no ICMP redirects, since all traffic on the
/// bridges must be routed by the host.
const NODE_SYSCTLS: [(&str, &str); 2] =
    [("net/ipv4/ip_forward", "1"), ("net/ipv4/conf/all/send_redirects", "0")];

/// The minimum size limits of the kernel's neighbour (ARP) table. They are raised but never lowered, as Docker does for
/// its overlay, because all containers of a host share one table with an entry for each of their peers.
const NEIGHBOUR_TABLE_MINIMA: [(&str, u64); 3] = [
    ("net/ipv4/neigh/default/gc_thresh1", 8192),
    ("net/ipv4/neigh/default/gc_thresh2", 49152),
    ("net/ipv4/neigh/default/gc_thresh3", 65536),
];

/// The placeholder next hop for replies to clients whose connection entered the cluster at another node. No host has this
/// IP address; nftables rewrites the destination MAC address to that of the entry node (see the module `rules::base`).
pub(super) const RETURN_NEXT_HOP: Ipv4Addr = Ipv4Addr::new(169, 254, 119, 115);
/// The IPv6 counterpart of [`RETURN_NEXT_HOP`].
pub(super) const RETURN_NEXT_HOP6: Ipv6Addr = Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0xa9fe, 0x7773);
/// The base number of the overlay's routing tables; each network's table is this number plus its VXLAN identifier. The
/// number is large to avoid the small numbers that other programs use.
pub(super) const FIRST_ROUTING_TABLE: u32 = 0x7300_0000;
/// The priority of the overlay's routing rules: before the main table.
pub(super) const RULE_PRIORITY: u32 = 7377;
/// The Linux interface group of the overlay's tunnel interfaces. Other programs may use the same interface names, so the
/// group identifies the overlay's own interfaces even if their bridge is gone.
pub(super) const LINK_GROUP: u32 = 7377;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct KernelNetworkInterface {
    pub(super) index: u32,
    /// The hardware address, if the interface has one.
    pub(super) mac: Option<Mac>,
    pub(super) mtu: u32,
    pub(super) up: bool,
    /// The index of the bridge of which the interface is a port.
    pub(super) controller: Option<u32>,
    pub(super) kind: NetworkInterfaceKind,
    /// Whether MAC address learning and all flooding are disabled on this interface; applies to bridge ports only.
    pub(super) quiet_port: bool,
    /// The interface group; 0 unless one was set.
    pub(super) group: u32,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum NetworkInterfaceKind {
    Bridge,
    Vxlan {
        /// The VXLAN network identifier.
        vni: u32,
        local: Option<IpAddr>,
        port: u16,
        /// Whether the tunnel learns remote addresses from received packets.
        learning: bool,
    },
    /// The WireGuard interface of encrypted networks, and whether WireGuard runs in the kernel or in a userspace process.
    Tunnel(WireGuardBackend),
    #[default]
    Other,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum FdbEntryTarget {
    /// The VXLAN interface sends the frames to the node with this address.
    Tunnel(IpAddr),
    /// The forwarding database entry makes the bridge forward Ethernet frames to the entry's bridge port.
    Port,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct KernelNetworkState {
    /// Interfaces by name.
    pub(super) links: BTreeMap<String, KernelNetworkInterface>,
    /// The addresses of interfaces, with the interface's MTU.
    pub(super) addresses: BTreeMap<IpAddr, u32>,
    /// The indexes of the interfaces that have an IPv4 address, other than a link-local one.
    pub(super) addressed: BTreeSet<u32>,
    /// The addresses of the host's external interfaces.
    pub(super) outer: BTreeSet<IpAddr>,
    /// The addresses of the WireGuard interface, without link-local ones.
    pub(super) tunnel_addresses: BTreeSet<IpAddr>,
    /// The forwarding database (FDB) entries of the VXLAN interfaces, as interface name, MAC address and target. The
    /// interfaces' own permanent addresses are left out.
    pub(super) fdb: BTreeSet<(String, Mac, FdbEntryTarget)>,
    /// The MAC addresses of the permanent neighbour entries on the bridges, by interface name and IP address.
    pub(super) neighbours: BTreeMap<(String, IpAddr), Mac>,
    /// The proxy NDP entries: the IPv6 addresses for which the host answers neighbour solicitations on bridges.
    pub(super) ndp_proxies: BTreeSet<(String, Ipv6Addr)>,
    /// Sysctls that exist, by path below `/proc/sys`.
    pub(super) sysctls: BTreeMap<String, String>,
    pub(super) routing_rules: BTreeSet<RoutingRule>,
    /// The default routes in the overlay's routing tables, which send replies back into an overlay network.
    pub(super) return_routes: BTreeSet<ReturnRoute>,
    /// The routing rules for encrypted traffic, and whether each currently routes into the WireGuard tunnel.
    pub(super) tunnel_rules: BTreeMap<WireGuardRoutingRule, bool>,
}

impl KernelNetworkState {
    /// Returns the MTU of the interface with an address; Ethernet's if there is none.
    fn mtu_of(&self, addr: IpAddr) -> u32 {
        self.addresses.get(&addr).copied().unwrap_or(1500)
    }
}

pub(super) fn bridge_name(vni: u32) -> String {
    format!("ov{vni}")
}

pub(super) fn vxlan_name(vni: u32) -> String {
    format!("vx{vni}")
}

/// Parses the VXLAN identifier from an interface name that consists of `prefix` and a number.
pub(super) fn vni_of(name: &str, prefix: &str) -> Option<u32> {
    let digits = name.strip_prefix(prefix)?;
    digits.bytes().all(|byte| byte.is_ascii_digit()).then(|| digits.parse().ok())?
}

/// Returns the MTU inside a VXLAN tunnel, given the MTU `underlay` of the network that carries it.
pub const fn inner_mtu(underlay: u32, local: IpAddr) -> u32 {
    // Ethernet 14, VXLAN 8, UDP 8, and IPv4 20 or IPv6 40.
    underlay.saturating_sub(if local.is_ipv4() { 50 } else { 70 })
}

/// The usual text form of a hardware address.
pub(super) fn hex(mac: Mac) -> String {
    mac.map(|byte| format!("{byte:02x}")).join(":")
}

/// Returns the paths of all sysctls that the overlay may set, so that their current values can be read first.
pub(super) fn sysctl_paths(desired: &DesiredNetworkState) -> Vec<String> {
    let bridges = desired.segments.values();
    let bridges = bridges.flat_map(|it| bridge_sysctls(&bridge_name(it.vni), it));
    let minima = NEIGHBOUR_TABLE_MINIMA.iter().map(|(path, _)| (*path).to_owned());
    node_sysctls(desired).chain(bridges).map(|(path, _)| path).chain(minima).collect()
}

fn node_sysctls(desired: &DesiredNetworkState) -> impl Iterator<Item = (String, &'static str)> {
    let wanted = !desired.segments.is_empty();
    let is_dual = desired.segments.values().any(|segment| segment.dual.is_some());
    let all = NODE_SYSCTLS.into_iter().filter(move |_| wanted);
    let all = all.chain(is_dual.then_some(("net/ipv6/conf/all/forwarding", "1")));
    all.map(|(path, value)| (path.to_owned(), value))
}

/// The sysctls of a bridge. The host answers every ARP request at once and without redirects, so
/// that each packet of a task passes the host's IP layer. Clients' packets may arrive and leave by
/// different interfaces (`rp_filter`), and published ports also work on the loopback address
/// (`route_localnet`).
fn bridge_sysctls(
    bridge: &str,
    segment: &DesiredOverlayNetwork,
) -> impl Iterator<Item = (String, &'static str)> + use<> {
    let ipv4 = [
        (format!("net/ipv4/conf/{bridge}/proxy_arp_pvlan"), "1"),
        (format!("net/ipv4/conf/{bridge}/send_redirects"), "0"),
        (format!("net/ipv4/conf/{bridge}/rp_filter"), "2"),
        (format!("net/ipv4/conf/{bridge}/route_localnet"), "1"),
        (format!("net/ipv4/neigh/{bridge}/proxy_delay"), "0"),
    ];
    ipv4.into_iter().chain(ipv6::sysctls(bridge, segment))
}

/// Returns the operations that change the kernel's network state to the desired one. The list is empty if the two already
/// match.
pub(super) fn plan(desired: &DesiredNetworkState, observed: &KernelNetworkState) -> Vec<LinkOp> {
    let mut ops = Vec::new();
    let mut present: BTreeMap<&str, &DesiredOverlayNetwork> = BTreeMap::new();
    let names: BTreeMap<u32, String> =
        desired.segments.keys().map(|vni| (*vni, bridge_name(*vni))).collect_map();
    for (vni, name) in &names {
        let segment = &desired.segments[vni];
        if observed.links.get(name).is_some_and(|link| link.kind == NetworkInterfaceKind::Bridge)
            && segment.has_required_tunnel(observed)
        {
            present.insert(name, segment);
        }
    }
    plan_sysctls(desired, &present, observed, &mut ops);
    plan_removed_links(&present, observed, &mut ops);
    wireguard::plan(desired, observed, &mut ops);
    for segment in present.values() {
        plan_links(segment, observed, &mut ops);
    }
    plan_fdb(&present, observed, &mut ops);
    plan_neighbours(desired, &present, observed, &mut ops);
    ipv6::plan(desired, &present, observed, &mut ops);
    return_path::plan(&present, observed, &mut ops);
    ops
}

/// Returns the kernel operations that turn the applied network state into the next one, if only tasks have changed.
/// Returns `None` if the kernel's state must be read for a full plan.
pub(super) fn plan_incremental(
    before: &DesiredNetworkState,
    next: &DesiredNetworkState,
) -> Option<Vec<LinkOp>> {
    // The exceptions in the host's firewall depend on these ports.
    let ports =
        |it: &DesiredNetworkState| (it.published.reverse_proxy, it.published.redirects_ipv6());
    if (&before.segments, &before.tunnel, ports(before))
        != (&next.segments, &next.tunnel, ports(next))
    {
        return None;
    }
    let (mut ops, mut added) = (Vec::new(), Vec::new());
    for ServiceChange { before: known, after: next, .. } in
        changed(&before.services, &next.services)
    {
        let [gone, additions] = ipv6::plan_incremental(known.map(|it| &**it), next.map(|it| &**it));
        ops.extend(gone);
        added.extend(additions);
        if let Some(next) = next {
            let name = bridge_name(next.vni);
            for (addr, mac) in &next.neighbours {
                if known.and_then(|known| known.neighbours.get(addr)) != Some(mac) {
                    added.push(LinkOp::AddNeighbour { name: name.clone(), addr: *addr, mac: *mac });
                }
            }
        }
        if let Some(known) = known {
            let name = bridge_name(known.vni);
            for addr in known.neighbours.keys() {
                if !next.is_some_and(|next| next.neighbours.contains_key(addr)) {
                    ops.push(LinkOp::DeleteNeighbour { name: name.clone(), addr: *addr });
                }
            }
        }
    }
    ops.extend(added);
    Some(ops)
}

fn plan_sysctls(
    desired: &DesiredNetworkState,
    present: &BTreeMap<&str, &DesiredOverlayNetwork>,
    observed: &KernelNetworkState,
    ops: &mut Vec<LinkOp>,
) {
    let bridges = present.iter();
    let bridges = bridges.flat_map(|(name, it)| bridge_sysctls(name, it));
    for (path, value) in node_sysctls(desired).chain(bridges) {
        // A missing path means that the kernel lacks the feature, so there is nothing to set.
        if observed.sysctls.get(&path).is_some_and(|now| now != value) {
            ops.push(LinkOp::SetSysctl { path, value: value.to_owned() });
        }
    }
    // The largest limit comes first, so that the three always stay in ascending order.
    for (path, least) in
        NEIGHBOUR_TABLE_MINIMA.iter().rev().filter(|_| !desired.segments.is_empty())
    {
        let now = observed.sysctls.get(*path).and_then(|now| now.parse::<u64>().ok());
        if now.is_some_and(|now| now < *least) {
            ops.push(LinkOp::SetSysctl { path: (*path).to_owned(), value: least.to_string() });
        }
    }
}

/// Whether an existing VXLAN interface has the settings that an overlay network needs, ignoring settings that can be
/// changed without recreating it.
fn is_tunnel_of(link: &KernelNetworkInterface, segment: &DesiredOverlayNetwork) -> bool {
    link.kind
        == NetworkInterfaceKind::Vxlan {
            vni: segment.vni,
            local: Some(segment.source()).filter(|addr| !addr.is_unspecified()),
            port: segment.port,
            learning: false,
        }
}

fn plan_removed_links(
    present: &BTreeMap<&str, &DesiredOverlayNetwork>,
    observed: &KernelNetworkState,
    ops: &mut Vec<LinkOp>,
) {
    for (name, link) in &observed.links {
        let Some(vni) = vni_of(name, "vx") else { continue };
        // Tunnels of earlier releases have no group, but are ports of the overlay's bridges.
        let bridge = bridge_name(vni);
        let is_port = link.controller.is_some()
            && link.controller == observed.links.get(&bridge).map(|bridge| bridge.index);
        let ours = match link.kind {
            NetworkInterfaceKind::Vxlan { vni: id, .. } => {
                id == vni && (is_port || link.group == LINK_GROUP)
            }
            _ => false,
        };
        let wanted = present.get(bridge.as_str());
        if ours && !wanted.is_some_and(|segment| is_tunnel_of(link, segment)) {
            ops.push(LinkOp::DeleteLink { name: name.clone() });
        }
    }
}

fn plan_links(
    segment: &DesiredOverlayNetwork,
    observed: &KernelNetworkState,
    ops: &mut Vec<LinkOp>,
) {
    let (bridge, name) = (bridge_name(segment.vni), vxlan_name(segment.vni));
    let Some(bridge_link) = observed.links.get(&bridge) else { return };
    let underlay = observed.mtu_of(segment.outer).min(segment.max_mtu);
    let outer = segment.mtu.unwrap_or(underlay);
    let mtu = inner_mtu(segment.available_mtu(outer), segment.local);
    let mac = mac_of(IpAddr::V4(segment.gateway));
    if bridge_link.mac != Some(mac) {
        ops.push(LinkOp::SetMac { name: bridge.clone(), mac });
    }
    if bridge_link.mtu != mtu {
        ops.push(LinkOp::SetMtu { name: bridge.clone(), mtu });
    }
    if !bridge_link.up {
        ops.push(LinkOp::Up { name: bridge.clone() });
    }
    let link = observed.links.get(&name).filter(|link| is_tunnel_of(link, segment));
    if link.is_none() {
        ops.push(LinkOp::AddVxlan {
            name: name.clone(),
            vni: segment.vni,
            local: segment.source(),
            port: segment.port,
            mtu,
        });
    }
    if link.is_some_and(|link| link.mtu != mtu) {
        ops.push(LinkOp::SetMtu { name: name.clone(), mtu });
    }
    if link.is_some_and(|link| link.group != LINK_GROUP) {
        ops.push(LinkOp::SetGroup { name: name.clone() });
    }
    let enslaved = link.is_some_and(|link| link.controller == Some(bridge_link.index));
    if !enslaved {
        ops.push(LinkOp::Enslave { name: name.clone(), bridge });
    }
    if !enslaved || !link.is_some_and(|link| link.quiet_port) {
        ops.push(LinkOp::DisableFlooding { name: name.clone() });
    }
    if !link.is_some_and(|link| link.up) {
        ops.push(LinkOp::Up { name });
    }
}

fn plan_fdb(
    present: &BTreeMap<&str, &DesiredOverlayNetwork>,
    observed: &KernelNetworkState,
    ops: &mut Vec<LinkOp>,
) {
    let mut wanted = BTreeSet::new();
    for segment in present.values() {
        let name = vxlan_name(segment.vni);
        for (node, addr) in &segment.peers {
            let mac = mac_of(segment.gateways[node].into());
            wanted.insert((name.clone(), mac, FdbEntryTarget::Tunnel(*addr)));
            wanted.insert((name.clone(), mac, FdbEntryTarget::Port));
        }
        wanted.insert((name, mac_of(RETURN_NEXT_HOP.into()), FdbEntryTarget::Port));
    }
    // The entries of a tunnel that is removed or created again disappear with it.
    let stays: BTreeSet<&str> = observed
        .links
        .iter()
        .filter(|(name, link)| {
            vni_of(name, "vx")
                .and_then(|vni| present.get(bridge_name(vni).as_str()))
                .is_some_and(|segment| is_tunnel_of(link, segment))
        })
        .map(|(name, _)| name.as_str())
        .collect();
    let known = |entry: &&(String, Mac, FdbEntryTarget)| stays.contains(entry.0.as_str());
    for (name, mac, target) in observed.fdb.iter().filter(known) {
        if !wanted.contains(&(name.clone(), *mac, *target)) {
            ops.push(LinkOp::DeleteFdb { name: name.clone(), mac: *mac, target: *target });
        }
    }
    for entry in wanted {
        if !(known(&&entry) && observed.fdb.contains(&entry)) {
            let (name, mac, target) = entry;
            ops.push(LinkOp::AddFdb { name, mac, target });
        }
    }
}

fn plan_neighbours(
    desired: &DesiredNetworkState,
    present: &BTreeMap<&str, &DesiredOverlayNetwork>,
    observed: &KernelNetworkState,
    ops: &mut Vec<LinkOp>,
) {
    let mut wanted = BTreeMap::new();
    for (name, segment) in present {
        let gateways = segment.gateways.values().copied();
        for addr in gateways.chain([RETURN_NEXT_HOP]) {
            let mac = mac_of(IpAddr::V4(addr));
            let both = segment.ipv6_of(addr).map(IpAddr::V6).into_iter();
            let both = both.chain([IpAddr::V4(addr)]);
            wanted.extend(both.map(|addr| (((*name).to_owned(), addr), mac)));
        }
        if segment.dual.is_some() {
            wanted.insert(
                ((*name).to_owned(), IpAddr::V6(RETURN_NEXT_HOP6)),
                mac_of(IpAddr::V4(RETURN_NEXT_HOP)),
            );
        }
    }
    for local_service in desired.services.values() {
        let name = bridge_name(local_service.vni);
        if present.contains_key(name.as_str()) {
            let tasks = local_service.neighbours.iter();
            wanted.extend(tasks.map(|(addr, mac)| ((name.clone(), *addr), *mac)));
        }
    }
    for (name, addr) in observed.neighbours.keys() {
        let is_wanted = wanted.contains_key(&(name.clone(), *addr));
        if vni_of(name, "ov").is_some() && !is_wanted {
            ops.push(LinkOp::DeleteNeighbour { name: name.clone(), addr: *addr });
        }
    }
    for (key, mac) in wanted {
        if observed.neighbours.get(&key) != Some(&mac) {
            let (name, addr) = key;
            ops.push(LinkOp::AddNeighbour { name, addr, mac });
        }
    }
}

#[cfg(test)]
mod tests;

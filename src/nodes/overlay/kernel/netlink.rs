//! Executes a network plan with rtnetlink: reads the kernel's current state and performs the steps.
//!
//! Works in the network namespace of the calling thread, which must be that of the thread that
//! opened the socket. Decides nothing, except that removing a missing object succeeds.

use std::collections::BTreeMap;
use std::net::IpAddr;

use nix::errno::Errno;
use nix::net::if_::if_nametoindex;
use rtnetlink::packet_route::address::AddressAttribute;
use rtnetlink::packet_route::link::{
    InfoBridgePort, InfoData, InfoKind, InfoPortData, InfoVxlan, LinkAttribute, LinkFlags,
    LinkInfo, LinkMessage,
};
use rtnetlink::packet_route::neighbour::{
    NeighbourAddress, NeighbourAttribute, NeighbourFlags, NeighbourMessage, NeighbourState,
};
use rtnetlink::packet_route::{AddressFamily, RouteNetlinkMessage};
use rtnetlink::proto::Connection;
use rtnetlink::{LinkBridgePort, LinkUnspec, LinkVxlan, NeighbourMessageBuilder};
use swarm_domain::network::tunnel::WireGuardBackend;
use swarm_env::AsyncTaskScope;

use super::dump::DumpSocket;
use super::veth::is_external_interface;
use crate::Error;
use crate::plan::{
    FdbEntryTarget, KernelNetworkInterface, KernelNetworkState, LINK_GROUP, LinkOp, Mac,
    NetworkInterfaceKind, WIREGUARD_INTERFACE, describe,
};
use crate::return_path::{return_route_message, rule_message};

const ENOENT: i32 = 2;
const ESRCH: i32 = 3;
const EEXIST: i32 = 17;
const ENODEV: i32 = 19;
const EPERM: i32 = 1;

/// A netlink (rtnetlink) socket for reading and changing the kernel's interfaces, neighbours and routes.
#[derive(Clone, Debug)]
pub(crate) struct RouteSocket {
    pub(crate) handle: rtnetlink::Handle,
    pub(crate) dumps: DumpSocket,
}

impl RouteSocket {
    /// Opens the rtnetlink connection to the kernel, and spawns the async task that drives it in the given cancellation
    /// scope.
    pub(crate) fn open(scope: &AsyncTaskScope) -> Result<Self, Error> {
        let (connection, handle, _) =
            rtnetlink::new_connection().map_err(|error| cannot_open(&error))?;
        spawn_connection(scope, connection);
        Ok(Self { handle, dumps: DumpSocket::open(scope)? })
    }

    /// Reads the kernel's network state and the given sysctls.
    pub(crate) async fn observe(&self, sysctls: &[String]) -> Result<KernelNetworkState, Error> {
        let mut observed = KernelNetworkState::default();
        let mut names = BTreeMap::new();
        for message in self.dumps.links().await? {
            if let Some((name, link)) = read_link(&message) {
                names.insert(link.index, name.clone());
                observed.links.insert(name, link);
            }
        }
        for message in self.dumps.addresses().await? {
            let link = names.get(&message.header.index).and_then(|name| observed.links.get(name));
            let Some(mtu) = link.map(|link| link.mtu) else { continue };
            // An address on `lo` can be reached through any interface, so the MTU of `lo` does not
            // count.
            let is_own = names.get(&message.header.index).is_some_and(|name| name == "lo");
            let mtu = if is_own { mtu.min(1500) } else { mtu };
            let name = names.get(&message.header.index).map_or("", String::as_str);
            let (is_outer, is_tunnel) = (is_external_interface(name), name == WIREGUARD_INTERFACE);
            for attribute in &message.attributes {
                let (AddressAttribute::Local(addr) | AddressAttribute::Address(addr)) = attribute
                else {
                    continue;
                };
                observed.addresses.insert(*addr, mtu);
                if matches!(addr, IpAddr::V4(addr) if !addr.is_link_local()) {
                    observed.addressed.insert(message.header.index);
                }
                let is_own = match addr {
                    IpAddr::V4(_) => matches!(attribute, AddressAttribute::Local(_)),
                    IpAddr::V6(addr) => !addr.is_unicast_link_local(),
                };
                observed.outer.extend((is_outer && is_own).then_some(*addr));
                observed.tunnel_addresses.extend((is_tunnel && is_own).then_some(*addr));
            }
        }
        self.observe_entries(&names, &mut observed).await?;
        self.observe_ndp_proxies(&names, &mut observed).await?;
        self.observe_return_paths(&names, &mut observed).await?;
        self.observe_tunnel_rules(&mut observed).await?;
        for path in sysctls {
            if let Ok(value) = std::fs::read_to_string(format!("/proc/sys/{path}")) {
                observed.sysctls.insert(path.clone(), value.trim().to_owned());
            }
        }
        Ok(observed)
    }

    async fn observe_entries(
        &self,
        names: &BTreeMap<u32, String>,
        observed: &mut KernelNetworkState,
    ) -> Result<(), Error> {
        let get = |family| self.dumps.neighbours(family, NeighbourFlags::empty());
        for family in [AddressFamily::Inet, AddressFamily::Inet6] {
            for message in get(family).await? {
                let Some(name) = names.get(&message.header.ifindex) else { continue };
                let permanent = message.header.state == NeighbourState::Permanent;
                if let (true, Some(addr), Some(mac)) =
                    (permanent && name.starts_with("ov"), address(&message), mac(&message))
                {
                    observed.neighbours.insert((name.clone(), addr), mac);
                }
            }
        }
        for message in get(AddressFamily::Bridge).await? {
            let Some(name) = names.get(&message.header.ifindex) else { continue };
            let (true, Some(mac)) = (name.starts_with("vx"), mac(&message)) else { continue };
            let target = match address(&message) {
                Some(addr) => FdbEntryTarget::Tunnel(addr),
                // The permanent entry is the port's own address; entries of the overlay are static.
                None if message.header.state == NeighbourState::Permanent => continue,
                None => FdbEntryTarget::Port,
            };
            observed.fdb.insert((name.clone(), mac, target));
        }
        Ok(())
    }

    /// Applies one planned change to the kernel's network configuration through netlink.
    pub(crate) async fn perform(&self, op: &LinkOp) -> Result<(), Error> {
        let done = match op {
            LinkOp::SetSysctl { path, value } => {
                return std::fs::write(format!("/proc/sys/{path}"), value).map_err(|error| {
                    let reason = error.to_string();
                    Error::Kernel { act: format!("set sysctl {path} to {value}"), reason }
                });
            }
            LinkOp::DeleteLink { name } => {
                let Some(index) = index_of(name)? else { return Ok(()) };
                self.handle.link().del_ifindex(index).execute().await
            }
            LinkOp::AddVxlan { name, vni, local, port, mtu } => {
                let link = LinkVxlan::new(name, *vni).port(*port).learning(false);
                let link = link.mtu(*mtu).link_group(LINK_GROUP);
                let link = match local {
                    IpAddr::V4(addr) => link.local(*addr),
                    IpAddr::V6(addr) => link.local6(*addr),
                };
                self.handle.link().add(link.build()).execute().await
            }
            LinkOp::SetMac { name, .. }
            | LinkOp::SetMtu { name, .. }
            | LinkOp::SetGroup { name }
            | LinkOp::Enslave { name, .. }
            | LinkOp::DisableFlooding { name }
            | LinkOp::Up { name } => {
                let index = existing(name, op)?;
                self.change_link(index, op).await?
            }
            LinkOp::DeleteFdb { name, .. }
            | LinkOp::AddFdb { name, .. }
            | LinkOp::DeleteNeighbour { name, .. }
            | LinkOp::AddNeighbour { name, .. } => {
                let index = existing(name, op)?;
                self.change_entry(index, op).await
            }
            LinkOp::DeleteNdpProxy { name, .. } | LinkOp::AddNdpProxy { name, .. } => {
                self.change_ndp_proxy(existing(name, op)?, op).await
            }
            LinkOp::AddRule { rule } => self.handle.rule().add(rule_message(*rule)).execute().await,
            LinkOp::DeleteRule { rule } => {
                self.handle.rule().del(rule_message(*rule)).execute().await
            }
            LinkOp::AddReturnRoute { route: back } | LinkOp::DeleteReturnRoute { route: back } => {
                let route = return_route_message(back, existing(&back.bridge, op)?);
                match op {
                    LinkOp::AddReturnRoute { .. } => {
                        self.handle.route().replace(route).execute().await
                    }
                    _ => self.handle.route().del(route).execute().await,
                }
            }
            LinkOp::AddAddress { name, addr } | LinkOp::DeleteAddress { name, addr } => {
                self.change_address(existing(name, op)?, *addr, op).await
            }
            LinkOp::AddTunnelRule { rule } => {
                self.add_tunnel_rule(*rule, existing(WIREGUARD_INTERFACE, op)?).await
            }
            LinkOp::DeleteTunnelRule { rule } => self.delete_tunnel_rule(*rule).await,
        };
        done.or_else(|error| map_op_error(op, &error))
    }

    async fn change_address(
        &self,
        index: u32,
        addr: IpAddr,
        op: &LinkOp,
    ) -> Result<(), rtnetlink::Error> {
        let prefix = if addr.is_ipv4() { 32 } else { 128 };
        if matches!(op, LinkOp::DeleteAddress { .. }) {
            return self.handle.address().del_ip(index, addr, prefix).execute().await;
        }
        self.handle.address().replace_ip(index, addr, prefix).execute().await
    }

    async fn change_link(
        &self,
        index: u32,
        op: &LinkOp,
    ) -> Result<Result<(), rtnetlink::Error>, Error> {
        let link = LinkUnspec::new_with_ifindex(index);
        let link = match op {
            LinkOp::SetMac { mac, .. } => link.address(mac.to_vec()),
            LinkOp::SetMtu { mtu, .. } => link.mtu(*mtu),
            LinkOp::SetGroup { .. } => link.link_group(LINK_GROUP),
            LinkOp::Enslave { bridge, .. } => link.controller(existing(bridge, op)?),
            LinkOp::DisableFlooding { .. } => {
                let port = LinkBridgePort::new(index)
                    .learning(false)
                    .flood(false)
                    .mcast_flood(false)
                    .bcast_flood(false);
                return Ok(self.handle.link().set_port(port.build()).execute().await);
            }
            _ => link.up(),
        };
        Ok(self.handle.link().set(link.build()).execute().await)
    }

    async fn change_entry(&self, index: u32, op: &LinkOp) -> Result<(), rtnetlink::Error> {
        let entry = NeighbourMessageBuilder::new().ifindex(index);
        let neighbours = self.handle.neighbour();
        match op {
            LinkOp::AddNeighbour { addr, mac, .. } => {
                neighbours
                    .replace(entry.destination(*addr).link_layer_address(mac).build())
                    .execute()
                    .await
            }
            LinkOp::DeleteNeighbour { addr, .. } => {
                neighbours.del_neigh(index, *addr).execute().await
            }
            LinkOp::AddFdb { mac, target, .. } | LinkOp::DeleteFdb { mac, target, .. } => {
                let entry = entry.family(AddressFamily::Bridge).link_layer_address(mac);
                let entry = match target {
                    FdbEntryTarget::Tunnel(addr) => {
                        entry.destination(*addr).flags(NeighbourFlags::Own)
                    }
                    FdbEntryTarget::Port => {
                        entry.flags(NeighbourFlags::Controller).state(NeighbourState::NoArp)
                    }
                };
                match op {
                    LinkOp::AddFdb { .. } => neighbours.replace(entry.build()).execute().await,
                    _ => neighbours.del(entry.build()).execute().await,
                }
            }
            _ => Ok(()),
        }
    }
}

fn index_of(name: &str) -> Result<Option<u32>, Error> {
    match if_nametoindex(name) {
        Ok(index) => Ok(Some(index)),
        Err(Errno::ENODEV) => Ok(None),
        Err(error) => Err(Error::Kernel {
            act: format!("look up interface {name}"),
            reason: error.to_string(),
        }),
    }
}

fn existing(name: &str, op: &LinkOp) -> Result<u32, Error> {
    index_of(name)?.ok_or_else(|| Error::Kernel {
        act: describe(op),
        reason: format!("there is no interface {name}"),
    })
}

pub(crate) fn cannot_open(error: &impl ToString) -> Error {
    Error::Kernel { act: "open a netlink socket".to_owned(), reason: error.to_string() }
}

pub(crate) fn spawn_connection(
    scope: &AsyncTaskScope,
    connection: Connection<RouteNetlinkMessage>,
) {
    scope.spawn("netlink", async {
        if let Err(error) = connection.await {
            tracing::error!(%error, "the netlink socket has failed");
        }
    });
}

pub(crate) fn read_link(message: &LinkMessage) -> Option<(String, KernelNetworkInterface)> {
    let mut name = None;
    let mut link = KernelNetworkInterface {
        index: message.header.index,
        up: message.header.flags.contains(LinkFlags::Up),
        ..KernelNetworkInterface::default()
    };
    for attribute in &message.attributes {
        match attribute {
            LinkAttribute::IfName(text) => name = Some(text.clone()),
            LinkAttribute::Address(bytes) => link.mac = bytes.as_slice().try_into().ok(),
            LinkAttribute::Mtu(mtu) => link.mtu = *mtu,
            LinkAttribute::Controller(index) => link.controller = Some(*index),
            LinkAttribute::Group(group) => link.group = *group,
            LinkAttribute::LinkInfo(infos) => read_info(infos, &mut link),
            _ => {}
        }
    }
    name.map(|name| (name, link))
}

fn read_info(infos: &[LinkInfo], link: &mut KernelNetworkInterface) {
    for info in infos {
        match info {
            LinkInfo::Kind(InfoKind::Bridge) => link.kind = NetworkInterfaceKind::Bridge,
            LinkInfo::Kind(InfoKind::Wireguard) => {
                link.kind = NetworkInterfaceKind::Tunnel(WireGuardBackend::Kernel)
            }
            LinkInfo::Kind(InfoKind::Tun) => {
                link.kind = NetworkInterfaceKind::Tunnel(WireGuardBackend::Process)
            }
            LinkInfo::Data(InfoData::Vxlan(data)) => link.kind = read_vxlan(data),
            LinkInfo::PortData(InfoPortData::BridgePort(data)) => {
                let off = |info: &&InfoBridgePort| {
                    matches!(
                        info,
                        InfoBridgePort::Learning(false)
                            | InfoBridgePort::UnicastFlood(false)
                            | InfoBridgePort::MulticastFlood(false)
                            | InfoBridgePort::BroadcastFlood(false)
                    )
                };
                link.quiet_port = data.iter().filter(off).count() == 4;
            }
            _ => {}
        }
    }
}

fn read_vxlan(data: &[InfoVxlan]) -> NetworkInterfaceKind {
    let (mut id, mut source, mut udp_port, mut learns) = (0, None, 0, false);
    for info in data {
        match info {
            InfoVxlan::Id(value) => id = *value,
            InfoVxlan::Local(addr) => source = Some(IpAddr::V4(*addr)),
            InfoVxlan::Local6(addr) => source = Some(IpAddr::V6(*addr)),
            InfoVxlan::Port(value) => udp_port = *value,
            InfoVxlan::Learning(value) => learns = *value,
            _ => {}
        }
    }
    NetworkInterfaceKind::Vxlan { vni: id, local: source, port: udp_port, learning: learns }
}

fn mac(message: &NeighbourMessage) -> Option<Mac> {
    message.attributes.iter().find_map(|attribute| match attribute {
        NeighbourAttribute::LinkLayerAddress(bytes) => bytes.as_slice().try_into().ok(),
        _ => None,
    })
}

pub(crate) fn address(message: &NeighbourMessage) -> Option<IpAddr> {
    message.attributes.iter().find_map(|attribute| match attribute {
        NeighbourAttribute::Destination(NeighbourAddress::Inet(addr)) => Some(IpAddr::V4(*addr)),
        NeighbourAttribute::Destination(NeighbourAddress::Inet6(addr)) => Some(IpAddr::V6(*addr)),
        // In the forwarding database, only the length of an address indicates its family.
        NeighbourAttribute::Destination(NeighbourAddress::Other(bytes)) => {
            let four = <[u8; 4]>::try_from(bytes.as_slice()).map(IpAddr::from);
            four.or_else(|_| <[u8; 16]>::try_from(bytes.as_slice()).map(IpAddr::from)).ok()
        }
        _ => None,
    })
}

/// The kernel's error number; 0 for errors of other origin.
pub(crate) fn code(error: &rtnetlink::Error) -> i32 {
    match error {
        rtnetlink::Error::NetlinkError(message) => message.code.abs(),
        _ => 0,
    }
}

/// Converts a netlink error. Removing an object that is already gone counts as success.
fn map_op_error(op: &LinkOp, error: &rtnetlink::Error) -> Result<(), Error> {
    let removal = matches!(
        op,
        LinkOp::DeleteLink { .. }
            | LinkOp::DeleteFdb { .. }
            | LinkOp::DeleteNeighbour { .. }
            | LinkOp::DeleteNdpProxy { .. }
            | LinkOp::DeleteRule { .. }
            | LinkOp::DeleteReturnRoute { .. }
            | LinkOp::DeleteTunnelRule { .. }
    );
    if removal && [ENOENT, ESRCH, ENODEV].contains(&code(error)) {
        return Ok(());
    }
    if let (LinkOp::AddVxlan { vni, .. }, EEXIST) = (op, code(error)) {
        return Err(Error::VniInUse { vni: *vni });
    }
    Err(failed(describe(op), error))
}

pub(crate) fn failed(act: String, error: &rtnetlink::Error) -> Error {
    match error {
        _ if code(error) == EPERM => Error::NotPermitted,
        rtnetlink::Error::NetlinkError(message) => {
            Error::Kernel { act, reason: message.to_io().to_string() }
        }
        other => Error::Kernel { act, reason: other.to_string() },
    }
}

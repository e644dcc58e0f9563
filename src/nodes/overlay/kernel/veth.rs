//! The host side of the containers' veth pairs on the overlay's bridges: finds each container's address, and configures
//! the bridge port.
//!
//! The kernel reports the MAC address of the peer inside the container. For a task's first network, the node chose that
//! address itself (`runtime::spec`); for all other networks, the engine supplies the mapping.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};

use futures::TryStreamExt as _;
use rtnetlink::LinkBridgePort;
use rtnetlink::packet_route::link::{
    InfoBridgePort, InfoKind, InfoPortData, LinkAttribute, LinkInfo, LinkMessage,
};
use swarm_domain::TaskId;

use super::netlink::{RouteSocket, failed};
use crate::Error;
use crate::desired::DesiredNetworkState;
use crate::plan::{Mac, WIREGUARD_INTERFACE, mac_of, vni_of};

/// The IP addresses of containers by VNI and MAC address, as reported by the engine.
pub(crate) type MacTable = BTreeMap<(u32, Mac), Ipv4Addr>;

/// The host-side veth interfaces on the overlay's bridges.
#[derive(Debug, Default)]
pub(crate) struct VethPorts {
    /// The containers' addresses, by the name of the host-side interface.
    pub(crate) tasks: BTreeMap<String, ContainerAddress>,
    /// The VXLAN network identifier (VNI) of each host-side veth interface's network, by interface name. It includes
    /// interfaces whose container has not been identified.
    pub(crate) ports: BTreeMap<String, u32>,
    /// The VNIs of the networks that have containers with unknown addresses.
    pub(crate) unresolved_vnis: BTreeSet<u32>,
    /// The addresses of tasks whose interface has disappeared.
    pub(crate) vanished: BTreeSet<Ipv4Addr>,
}

/// The IP and MAC address of a container in one network.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ContainerAddress {
    pub(crate) addr: Ipv4Addr,
    pub(crate) mac: Mac,
}

/// A host interface whose veth peer may be inside a container.
#[derive(Debug, Default)]
struct HostInterface {
    index: u32,
    name: String,
    is_veth: bool,
    controller: Option<u32>,
    /// The interface index of the other end of the veth pair, and the ID of the network namespace that this other end is
    /// in.
    peer: Option<(u32, i32)>,
    /// Whether the bridge may send a frame back through the port on which it arrived (hairpin
    /// mode), which a task needs to reach itself through its service.
    is_hairpin: bool,
}

impl RouteSocket {
    /// Lists the veth interfaces of the overlay's containers. Addresses of known interfaces are not queried again.
    pub(crate) async fn veth_ports(
        &self,
        known: &VethPorts,
        desired: &DesiredNetworkState,
        mac_table: &MacTable,
    ) -> Result<VethPorts, Error> {
        let (mut bridges, mut interfaces) = (BTreeMap::new(), Vec::new());
        for message in self.dumps.links().await? {
            let interface = read(&message);
            if let Some(vni) = vni_of(&interface.name, "ov") {
                bridges.insert(interface.index, vni);
            } else if interface.is_veth {
                interfaces.push(interface);
            }
        }
        let mut found = VethPorts::default();
        for interface in interfaces {
            let vni = match interface.controller {
                Some(index) => bridges.get(&index).copied(),
                None => self.network_of_detached(&interface, known, desired).await?,
            };
            let Some(vni) = &vni else { continue };
            found.ports.insert(interface.name.clone(), *vni);
            if !interface.is_hairpin && interface.controller.is_some() {
                let port = LinkBridgePort::new(interface.index).hairpin(true).build();
                let set = self.handle.link().set_port(port).execute().await;
                // The container may have ended in the meantime.
                drop(
                    set.inspect_err(
                        |error| tracing::debug!(%error, interface.name, "cannot enable hairpin mode on a bridge port"),
                    ),
                );
            }
            if let Some(container) = known.tasks.get(&interface.name) {
                found.tasks.insert(interface.name, *container);
                continue;
            }
            let Some(mac) = self.peer_mac(&interface).await? else { continue };
            match mac_table.get(&(*vni, mac)).copied().or_else(|| desired.task_with(*vni, mac)) {
                Some(addr) => {
                    found.tasks.insert(interface.name, ContainerAddress { addr, mac });
                }
                None => drop(found.unresolved_vnis.insert(*vni)),
            }
        }
        let present: BTreeSet<_> = found.tasks.values().map(|it| it.addr).collect();
        let earlier = known.tasks.values().map(|it| it.addr).chain(known.vanished.iter().copied());
        found.vanished =
            earlier.filter(|it| !present.contains(it) && desired.task_at(*it).is_some()).collect();
        Ok(found)
    }

    /// Returns the network of a container's interface that is on no bridge; `None` for the interfaces of other programs.
    async fn network_of_detached(
        &self,
        interface: &HostInterface,
        known: &VethPorts,
        desired: &DesiredNetworkState,
    ) -> Result<Option<u32>, Error> {
        if let Some(vni) = known.ports.get(&interface.name) {
            return Ok(Some(*vni));
        }
        let mac = self.peer_mac(interface).await?;
        let mut addresses = desired.tasks.iter().flatten();
        Ok(addresses.find(|(_, addr)| Some(mac_of((*addr).into())) == mac).map(|(vni, _)| *vni))
    }

    /// Returns the MAC address of the veth peer; `None` if the container has exited.
    async fn peer_mac(&self, interface: &HostInterface) -> Result<Option<Mac>, Error> {
        let Some((index, netns_id)) = interface.peer else { return Ok(None) };
        let mut request = self.handle.link().dump().match_ifindex(index);
        request.message_mut().attributes.push(LinkAttribute::IfNetNsId(netns_id));
        let message = match request.execute().try_next().await {
            Ok(message) => message,
            Err(rtnetlink::Error::NetlinkError(_)) => return Ok(None),
            Err(error) => {
                return Err(failed(format!("read the veth peer of {}", interface.name), &error));
            }
        };
        let attributes = message.into_iter().flat_map(|message| message.attributes);
        Ok(attributes.into_iter().find_map(|attribute| match attribute {
            LinkAttribute::Address(bytes) => bytes.as_slice().try_into().ok(),
            _ => None,
        }))
    }
}

impl DesiredNetworkState {
    pub(crate) fn task_at(&self, addr: Ipv4Addr) -> Option<&Vec<(u32, Ipv4Addr)>> {
        self.tasks.iter().find(|task| task.iter().any(|(_, own)| *own == addr))
    }

    /// Returns the local task with an address, if it receives requests.
    pub(crate) fn ready_task_at(&self, addr: Ipv4Addr) -> Option<TaskId> {
        let mut ready = self
            .source
            .tasks()
            .filter(|it| it.is_live() && !self.locally_unhealthy.contains(&it.id));
        ready.find(|task| task.addresses.iter().any(|it| it.addr == addr)).map(|task| task.id)
    }

    /// Returns the IP address of the local task to which this node assigned the given MAC address.
    fn task_with(&self, vni: u32, mac: Mac) -> Option<Ipv4Addr> {
        let mut all = self.tasks.iter().flatten().filter(|(of, _)| *of == vni);
        all.find(|(_, addr)| mac_of(IpAddr::V4(*addr)) == mac).map(|(_, addr)| *addr)
    }
}

/// Whether an interface, judged by its name, connects to the outside: it is not loopback, and does not belong to the
/// overlay or the engine.
pub(crate) fn is_external_interface(name: &str) -> bool {
    let id = name.strip_prefix("br-").filter(|id| id.len() == 12);
    let is_engines = id.is_some_and(|id| id.bytes().all(|byte| byte.is_ascii_hexdigit()));
    let is_inner = name.starts_with("docker") || name == "lo" || name == WIREGUARD_INTERFACE;
    !is_engines && !is_inner && vni_of(name, "ov").is_none()
}

fn read(message: &LinkMessage) -> HostInterface {
    let mut interface = HostInterface { index: message.header.index, ..HostInterface::default() };
    let (mut peer, mut netns_id) = (None, None);
    for attribute in &message.attributes {
        match attribute {
            LinkAttribute::IfName(name) => interface.name.clone_from(name),
            LinkAttribute::Controller(index) => interface.controller = Some(*index),
            LinkAttribute::Link(index) => peer = Some(*index),
            LinkAttribute::LinkNetNsId(id) => netns_id = Some(*id),
            LinkAttribute::LinkInfo(infos) => {
                interface.is_veth |= infos.contains(&LinkInfo::Kind(InfoKind::Veth));
                interface.is_hairpin |= infos.iter().any(is_hairpin);
            }
            _ => {}
        }
    }
    interface.peer = peer.zip(netns_id);
    interface
}

fn is_hairpin(info: &LinkInfo) -> bool {
    let LinkInfo::PortData(InfoPortData::BridgePort(data)) = info else { return false };
    data.contains(&InfoBridgePort::HairpinMode(true))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn container_bridges_are_not_external_interfaces() {
        for name in ["eth0", "br0", "br-lan", "wg0", "overlay", "bond0.7"] {
            assert!(is_external_interface(name), "{name}");
        }
        for name in ["lo", "docker0", "docker_gwbridge", "br-0123456789ab", "ov4097"] {
            assert!(!is_external_interface(name), "{name}");
        }
    }
}

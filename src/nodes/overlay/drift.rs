//! Decides which notifications of the kernel show that the network differs from the desired one. This module does no I/O.
//!
//! The overlay's own changes are announced too. Those of tasks match the desired state, and the others cause one more
//! reconciliation, which changes nothing.
//!
//! Announced changes are repaired within 2 s. The kernel announces neither the rules of `iptables-legacy` nor most sysctls, so
//! those take up to 30 s. A task whose network interface was removed is replaced.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use rtnetlink::packet_core::{NetlinkMessage, NetlinkPayload};
use rtnetlink::packet_route::link::LinkMessage;
use rtnetlink::packet_route::neighbour::{NeighbourMessage, NeighbourState};
use rtnetlink::packet_route::route::{RouteAttribute, RouteType};
use rtnetlink::packet_route::{AddressFamily, RouteNetlinkMessage};

use super::NetworkReconcileScope;
use super::desired::DesiredNetworkState;
use super::kernel::netlink::{address, read_link};
use super::kernel::veth::VethPorts;
use super::plan::{KernelNetworkInterface, RETURN_NEXT_HOP, WIREGUARD_INTERFACE, vni_of};

/// The groups of rtnetlink for links, neighbours, and the addresses, routes, rules and settings of both families.
pub(super) const GROUPS: [u32; 10] = [1, 3, 5, 7, 8, 9, 11, 19, 24, 25];
/// `RTM_NEWNETCONF`, which announces a changed sysctl, and the type of its attribute with the interface's index.
const NEW_SETTING: u16 = 80;
const SETTING_INTERFACE: u16 = 1;
/// The index in such a message that stands for all interfaces.
const ALL_INTERFACES: i32 = -1;

/// The state against which notifications are judged.
#[derive(Clone, Copy, Debug)]
pub(super) struct ExpectedNetwork<'a> {
    pub(super) desired: &'a DesiredNetworkState,
    /// The overlay's interfaces as they were last read.
    pub(super) links: &'a BTreeMap<String, KernelNetworkInterface>,
    pub(super) veth_ports: &'a VethPorts,
}

/// Whether an interface is a bridge or a tunnel of the overlay, judged by its name.
pub(super) fn is_overlay_interface(name: &str) -> bool {
    name == WIREGUARD_INTERFACE || vni_of(name, "ov").or_else(|| vni_of(name, "vx")).is_some()
}

impl ExpectedNetwork<'_> {
    /// Returns the reconciliation that a message of rtnetlink calls for, if any.
    pub(super) fn judge(&self, message: &[u8]) -> Option<NetworkReconcileScope> {
        let has_drifted = match NetlinkMessage::deserialize(message).map(|it| it.payload) {
            Ok(NetlinkPayload::InnerMessage(message)) => match message {
                RouteNetlinkMessage::NewLink(link) => self.is_changed_link(&link),
                RouteNetlinkMessage::DelLink(link) => return self.judge_removed_link(&link),
                RouteNetlinkMessage::DelAddress(it) => self.name_of(it.header.index).is_some(),
                RouteNetlinkMessage::NewNeighbour(it) => self.is_overwritten_neighbour(&it),
                RouteNetlinkMessage::DelNeighbour(it) => self.is_needed_neighbour(&it),
                RouteNetlinkMessage::DelRoute(route) => {
                    let is_own = |it: &_| matches!(it, RouteAttribute::Oif(index) if self.name_of(*index).is_some());
                    route.header.kind == RouteType::Unicast && route.attributes.iter().any(is_own)
                }
                RouteNetlinkMessage::DelRule(_) => true,
                _ => false,
            },
            _ => false,
        };
        (has_drifted || self.is_changed_sysctl(message)).then_some(NetworkReconcileScope::Kernel)
    }

    fn name_of(&self, index: u32) -> Option<&str> {
        self.links.iter().find(|(_, link)| link.index == index).map(|(name, _)| name.as_str())
    }

    fn is_changed_link(&self, message: &LinkMessage) -> bool {
        // Messages of the family `bridge` repeat others, with fewer attributes.
        let link =
            read_link(message).filter(|_| message.header.interface_family == AddressFamily::Unspec);
        link.is_some_and(|(name, link)| match self.links.get(&name) {
            Some(known) => *known != link,
            // It was created after the last reading, and its next change would go unnoticed.
            None if is_overlay_interface(&name) => true,
            None => {
                self.veth_ports.tasks.contains_key(&name) && link.controller.is_none() && link.up
            }
        })
    }

    fn judge_removed_link(&self, message: &LinkMessage) -> Option<NetworkReconcileScope> {
        let (name, _) = read_link(message)?;
        if self.links.contains_key(&name) {
            return Some(NetworkReconcileScope::Kernel);
        }
        let container = self.veth_ports.tasks.get(&name)?;
        self.desired.ready_task_at(container.addr).map(|_| NetworkReconcileScope::Containers)
    }

    fn is_overwritten_neighbour(&self, message: &NeighbourMessage) -> bool {
        message.header.state != NeighbourState::Permanent && self.is_static_neighbour(message)
    }

    fn is_needed_neighbour(&self, message: &NeighbourMessage) -> bool {
        let name = self.name_of(message.header.ifindex).unwrap_or_default();
        vni_of(name, "vx").is_some() && message.header.family == AddressFamily::Bridge
            || self.is_static_neighbour(message)
    }

    fn is_static_neighbour(&self, message: &NeighbourMessage) -> bool {
        let vni = self.name_of(message.header.ifindex).and_then(|name| vni_of(name, "ov"));
        let segment = vni.and_then(|vni| self.desired.segments.get(&vni));
        let (Some(segment), Some(addr)) = (segment, address(message)) else { return false };
        let is_it =
            |it: &Ipv4Addr| addr == *it || segment.ipv6_of(*it).is_some_and(|it| addr == it);
        let mut services = self.desired.services.values().filter(|it| it.vni == segment.vni);
        segment.gateways.values().chain([&RETURN_NEXT_HOP]).any(is_it)
            || services.any(|it| it.neighbours.contains_key(&addr))
    }

    fn is_changed_sysctl(&self, message: &[u8]) -> bool {
        let number =
            |at: usize| message.get(at..at + 2).map(|it| u16::from_ne_bytes([it[0], it[1]]));
        // The first attribute follows the netlink header and the family.
        let index =
            message.get(24..).and_then(<[u8]>::first_chunk::<4>).map(|it| i32::from_ne_bytes(*it));
        let is_own = |index: i32| {
            index == ALL_INTERFACES
                || u32::try_from(index).is_ok_and(|it| self.name_of(it).is_some())
        };
        (number(4), number(22)) == (Some(NEW_SETTING), Some(SETTING_INTERFACE))
            && index.is_some_and(is_own)
    }
}

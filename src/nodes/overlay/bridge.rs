//! Repairs what the engine has set up for a network and never checks again: the bridge, its addresses and routes, and the
//! containers' ports on it. A restart of the host's network manager may remove any of them.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use nix::errno::Errno;
use nix::net::if_::if_nametoindex;
use rtnetlink::packet_route::address::{AddressAttribute, AddressFlags};
use rtnetlink::packet_route::route::{RouteProtocol, RouteScope};
use rtnetlink::{LinkBridge, LinkBridgePort, LinkUnspec, RouteMessageBuilder};

use super::Error;
use super::desired::DesiredOverlayNetwork;
use super::kernel::netlink::{RouteSocket, code, failed};
use super::kernel::veth::VethPorts;
use super::plan::{KernelNetworkState, bridge_name};

/// The metric of the kernel's own route to the IPv6 subnet of an interface.
const IPV6_SUBNET_METRIC: u32 = 256;

impl RouteSocket {
    /// Repairs the bridge of a network, and returns the number of changes. A bridge without containers is left to the engine
    /// while it is down or has an earlier gateway: the engine is then creating, removing or replacing it.
    pub(super) async fn repair_bridge(
        &self,
        segment: &DesiredOverlayNetwork,
        observed: &KernelNetworkState,
        veth_ports: &VethPorts,
    ) -> Result<usize, Error> {
        let name = bridge_name(segment.vni);
        let ports = veth_ports.ports.iter().filter(|(_, vni)| **vni == segment.vni);
        let ports = ports.filter_map(|(port, _)| observed.links.get(port));
        let (detached, attached): (Vec<_>, Vec<_>) =
            ports.partition(|link| link.controller.is_none());
        let bridge = observed.links.get(&name);
        let has_gateway = observed.addresses.contains_key(&segment.gateway.into());
        let is_outdated =
            |index| attached.is_empty() && !has_gateway && observed.addressed.contains(&index);
        if detached.is_empty() && bridge.is_none_or(|it| !it.up || is_outdated(it.index)) {
            return Ok(0);
        }
        let mut changes = 0;
        let mut count = |done: Result<(), rtnetlink::Error>| match done {
            Ok(()) => {
                changes += 1;
                Ok(())
            }
            // The object is in place, or its container or network has just been removed.
            Err(error)
                if matches!(
                    Errno::from_raw(code(&error)),
                    Errno::EEXIST | Errno::ENODEV | Errno::ENETDOWN
                ) =>
            {
                Ok(())
            }
            Err(error) => Err(failed(format!("repair the bridge {name}"), &error)),
        };
        if bridge.is_none() {
            count(self.handle.link().add(LinkBridge::new(&name).up().build()).execute().await)?;
        }
        let Some(index) = bridge.map(|it| it.index).or_else(|| if_nametoindex(name.as_str()).ok())
        else {
            return Ok(0);
        };
        for port in detached {
            let attached = LinkUnspec::new_with_ifindex(port.index).controller(index).build();
            count(self.handle.link().set(attached).execute().await)?;
            let hairpin = LinkBridgePort::new(port.index).hairpin(true).build();
            count(self.handle.link().set_port(hairpin).execute().await)?;
        }
        let (base, prefix) = segment.subnet;
        if !has_gateway {
            count(self.add_gateway(index, segment.gateway.into(), prefix).await)?;
        }
        let route = RouteMessageBuilder::<Ipv4Addr>::new_static()
            .destination_prefix(base, prefix)
            .pref_source(segment.gateway)
            .scope(RouteScope::Link);
        let route = route.output_interface(index).protocol(RouteProtocol::Kernel).build();
        count(self.handle.route().add(route).execute().await)?;
        if let (Some(net), Some(gateway)) = (segment.dual, segment.ipv6_of(segment.gateway)) {
            if !observed.addresses.contains_key(&gateway.into()) {
                count(self.add_gateway(index, gateway.into(), net.ipv6.prefix).await)?;
            }
            let route = RouteMessageBuilder::<Ipv6Addr>::new_static()
                .destination_prefix(net.ipv6.base, net.ipv6.prefix)
                .priority(IPV6_SUBNET_METRIC);
            let route = route.output_interface(index).protocol(RouteProtocol::Kernel).build();
            count(self.handle.route().add(route).execute().await)?;
        }
        Ok(changes)
    }

    async fn add_gateway(
        &self,
        index: u32,
        addr: IpAddr,
        prefix: u8,
    ) -> Result<(), rtnetlink::Error> {
        let mut request = self.handle.address().add_ip(index, addr, prefix);
        let at_once = addr.is_ipv6().then_some(AddressAttribute::Flags(AddressFlags::NoDad));
        request.message_mut().attributes.extend(at_once);
        request.execute().await
    }
}

//! The addresses for which the kernel answers neighbour solicitations on a bridge (proxy NDP).

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};

use rtnetlink::NeighbourMessageBuilder;
use rtnetlink::packet_route::AddressFamily;
use rtnetlink::packet_route::neighbour::NeighbourFlags;

use super::netlink::{RouteSocket, address};
use crate::Error;
use crate::plan::{KernelNetworkState, LinkOp};

impl RouteSocket {
    pub(crate) async fn observe_ndp_proxies(
        &self,
        names: &BTreeMap<u32, String>,
        observed: &mut KernelNetworkState,
    ) -> Result<(), Error> {
        for message in self.dumps.neighbours(AddressFamily::Inet6, NeighbourFlags::Proxy).await? {
            let name = names.get(&message.header.ifindex).filter(|name| name.starts_with("ov"));
            if let Some((name, IpAddr::V6(addr))) = name.zip(address(&message)) {
                observed.ndp_proxies.insert((name.clone(), addr));
            }
        }
        Ok(())
    }

    pub(crate) async fn change_ndp_proxy(
        &self,
        index: u32,
        op: &LinkOp,
    ) -> Result<(), rtnetlink::Error> {
        let entry = |addr: &Ipv6Addr| {
            let entry = NeighbourMessageBuilder::new().ifindex(index).flags(NeighbourFlags::Proxy);
            entry.destination(IpAddr::V6(*addr)).build()
        };
        let neighbours = self.handle.neighbour();
        match op {
            LinkOp::AddNdpProxy { addr, .. } => neighbours.replace(entry(addr)).execute().await,
            LinkOp::DeleteNdpProxy { addr, .. } => neighbours.del(entry(addr)).execute().await,
            _ => Ok(()),
        }
    }
}

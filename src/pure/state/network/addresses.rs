//! The addresses that are in use on each network, and their owners.

use std::net::{IpAddr, Ipv4Addr};
use std::ops::Range;

use swarm_domain::{NetworkId, NodeId, ServiceId, TaskId};

use crate::State;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IpAddressOwner {
    /// The IP address belongs to a task that has not ended.
    Task(TaskId),
    /// The IP address is a node's gateway address, which is assigned to the node's bridge for the network.
    Gateway(NodeId),
    Service(ServiceId),
}

impl State {
    pub fn address_owner(&self, network: NetworkId, addr: IpAddr) -> Option<IpAddressOwner> {
        self.addresses.get(&(network, addr)).map(|owner| **owner)
    }

    /// The range of free addresses that starts at `first`; empty if `first` is in use.
    pub fn free_range_from(&self, network: NetworkId, first: Ipv4Addr) -> Range<u32> {
        let all = (network, IpAddr::V4(first))..=(network, IpAddr::V4(Ipv4Addr::BROADCAST));
        let end = self.addresses.range(all).next().map_or(u32::MAX, |((_, addr), _)| match addr {
            IpAddr::V4(addr) => u32::from(*addr),
            IpAddr::V6(_) => u32::MAX,
        });
        u32::from(first)..end
    }

    /// The addresses in use on a network with their owners, in order.
    pub fn addresses_taken(
        &self,
        network: NetworkId,
    ) -> impl Iterator<Item = (IpAddr, IpAddressOwner)> + '_ {
        let first = (network, IpAddr::V4(Ipv4Addr::UNSPECIFIED));
        let last = (network, IpAddr::V6([0xffff; 8].into()));
        self.addresses.range(first..=last).map(|((_, addr), owner)| (*addr, **owner))
    }
}

//! Finds a free subnet in the cluster's pools and a free VXLAN identifier for a new network.
//!
//! The start of the search advances with the log index, so that a released subnet is not reused at
//! once: a node that lags behind could otherwise mistake a new network for a removed one. Two
//! concurrent searches may find the same subnet; `apply` accepts the first network.

use std::net::{IpAddr, Ipv4Addr};

use swarm_domain::cluster::AddressPool;
use swarm_domain::network::Subnet;

use crate::State;

/// The VXLAN identifiers that are given to networks; Docker starts at the same number.
pub const VNIS: std::ops::Range<u32> = 4097..1 << 24;

impl State {
    /// A subnet of the cluster's pools that overlaps no network and no node's address; `None` if
    /// none is left.
    pub fn free_subnet(&self) -> Option<Subnet> {
        let cluster = self.cluster.as_ref()?;
        let pools: Vec<_> = cluster.pools().collect();
        let nodes = self.node_addresses();
        let taken: Vec<_> =
            self.networks.values().map(|network| network.subnet).chain(nodes).collect();
        // The search starts after the default network, which is the first of its pool.
        let first = self.networks.get(&cluster.default_network).map_or(0, |network| {
            let slot = 1 << (32 - u64::from(cluster.pool.subnet_size));
            network.subnet.size().div_ceil(slot)
        });
        free_subnet(&pools, first + self.position.index, &taken)
    }

    /// The IPv4 addresses of all interfaces of the nodes, each as a subnet of one address.
    pub(crate) fn node_addresses(&self) -> impl Iterator<Item = Subnet> {
        let addresses = self.nodes.values().flat_map(|node| {
            let described = node.description.iter().flat_map(|it| &it.addresses);
            described.copied().chain(node.status.addr)
        });
        addresses.filter_map(host)
    }

    /// A VXLAN identifier that no network has, from that of the default network on.
    pub fn free_vni(&self) -> u32 {
        let default = self.cluster.as_ref().and_then(|it| self.networks.get(&it.default_network));
        let first = default.map(|it| it.vni).filter(|it| VNIS.contains(it)).unwrap_or(VNIS.start);
        let count = u64::from(VNIS.end - VNIS.start);
        let at = |step: u64| {
            let offset = (u64::from(first - VNIS.start) + self.position.index + step) % count;
            VNIS.start + u32::try_from(offset).unwrap_or_default()
        };
        let is_taken = |vni: &u32| self.networks.values().any(|network| network.vni == *vni);
        (0..count).map(at).find(|vni| !is_taken(vni)).unwrap_or(VNIS.start)
    }
}

pub fn host(addr: IpAddr) -> Option<Subnet> {
    match addr {
        IpAddr::V4(base) => Some(Subnet { base, prefix: 32 }),
        IpAddr::V6(_) => None,
    }
}

/// The first subnet, counted from `start` through all pools in turn, that overlaps none of `taken`.
/// The search wraps around at the end of the last pool.
pub fn free_subnet(pools: &[AddressPool], start: u64, taken: &[Subnet]) -> Option<Subnet> {
    let counts = pools.iter().map(|pool| 1u64 << pool.subnet_size.saturating_sub(pool.prefix));
    let total: u64 = counts.clone().sum();
    let (mut index, mut walked) = (start.checked_rem(total)?, 0);
    while walked < total {
        let mut rest = index;
        let (pool, count) = pools.iter().zip(counts.clone()).find(|(_, count)| {
            let is_here = rest < *count;
            rest -= if is_here { 0 } else { *count };
            is_here
        })?;
        let size = 1u64 << (32 - pool.subnet_size);
        let base = u64::from(u32::from(pool.base)) + rest * size;
        let base = Ipv4Addr::from(u32::try_from(base).ok()?);
        let subnet = Subnet { base, prefix: pool.subnet_size };
        let Some(other) = taken.iter().find(|other| other.overlaps(subnet)) else {
            return Some(subnet);
        };
        // The search continues after the subnet that overlaps, however large that subnet is.
        let end = u64::from(u32::from(other.base)) + other.size();
        let behind = (end - u64::from(u32::from(pool.base))).div_ceil(size);
        let steps = behind.clamp(rest + 1, count) - rest;
        walked += steps;
        index = (index + steps) % total;
    }
    None
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn subnet(text: &str) -> Subnet {
        text.parse().unwrap()
    }

    fn pool(text: &str, subnet_size: u8) -> AddressPool {
        let Subnet { base, prefix } = subnet(text);
        AddressPool { base, prefix, subnet_size }
    }

    #[test]
    fn pools_are_used_in_order_and_wrap_around() {
        let pools = [pool("10.1.0.0/23", 24), pool("172.16.0.0/24", 26)];
        let find = |start, taken: &[&str]| {
            let taken: Vec<_> = taken.iter().map(|text| subnet(text)).collect();
            free_subnet(&pools, start, &taken).map(|it| it.to_string())
        };
        assert_eq!(find(1, &[]).unwrap(), "10.1.1.0/24");
        assert_eq!(find(3, &[]).unwrap(), "172.16.0.64/26");
        assert_eq!(find(0, &["10.0.0.0/8"]).unwrap(), "172.16.0.0/26");
        assert_eq!(find(5, &["172.16.0.192/32"]).unwrap(), "10.1.0.0/24");
        assert_eq!(find(2, &["10.1.0.0/23", "172.16.0.0/12"]), None);
        assert_eq!(free_subnet(&[], 0, &[]), None);
    }

    proptest! {
        #[test]
        fn every_free_subnet_is_found_and_none_that_is_taken(
            start in 0..100u64,
            taken in proptest::collection::vec((0..64u32, 24..=32u8), 0..40),
        ) {
            let pools = [pool("10.0.0.0/20", 24), pool("10.0.32.0/19", 25)];
            let taken: Vec<_> = taken
                .into_iter()
                .map(|(third, prefix)| Subnet { base: (0x0a00_0000 + third * 256).into(), prefix })
                .collect();
            let is_free = |it: &Subnet| !taken.iter().any(|other| other.overlaps(*it));
            let all = pools.iter().flat_map(|pool| {
                let size = 1u32 << (32 - pool.subnet_size);
                let count = 1u32 << (pool.subnet_size - pool.prefix);
                let base = u32::from(pool.base);
                (0..count).map(move |n| Subnet { base: (base + n * size).into(), prefix: pool.subnet_size })
            });
            let free: Vec<_> = all.filter(is_free).collect();
            match free_subnet(&pools, start, &taken) {
                Some(found) => prop_assert!(free.contains(&found)),
                None => prop_assert!(free.is_empty()),
            }
        }
    }
}

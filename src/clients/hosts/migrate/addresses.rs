//! Decides which subnets and addresses the new cluster uses, and finds those that collide with the hosts' other networks.
//!
//! Docker Swarm keeps an overlay network in a namespace of its own. Here it is a bridge, and so a route, on the host.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use serde_json::Value;
use swarm_domain::collections::DynSort as _;
use swarm_domain::network::VNI_OPTION;

use super::docker_swarm::DockerSwarm;
use super::host_state::HostState;

/// The address pool of a Docker Swarm that reports none.
const DEFAULT_POOL: &str = "10.0.0.0/8";
/// The prefix length of the smallest pool whose default network has its full size.
const LARGE_POOL_PREFIX: u8 = 14;
/// The prefix length of the smallest pool that a cluster accepts.
const SMALLEST_POOL_PREFIX: u8 = 24;
/// The maximum number of address pools of the new cluster.
const MAX_POOLS: usize = 4;
/// The prefix length of a typical cloud network, all of which a host reaches through its gateway.
const CLOUD_NETWORK_PREFIX: u8 = 16;
/// The number of VXLAN identifiers above the highest of Docker Swarm that stay unused, for networks that it has had before.
const VNI_MARGIN: u32 = 1000;

/// Returns the parts of Docker Swarm's address pools that are not in use, or the default network would take these.
pub(super) fn pools(docker: &DockerSwarm) -> Vec<Ipv4Net> {
    let local = docker.hosts.iter().flat_map(|it| &it.networks);
    let addresses = docker.hosts.iter().flat_map(|it| it.addresses.iter().copied());
    let used: Vec<_> =
        docker.networks.iter().chain(local).flat_map(subnets).chain(addresses).collect();
    let reached = docker.hosts.iter().flat_map(reached_networks).chain(used.iter().copied());
    let longest = u8::try_from(docker.info.subnet_size)
        .ok()
        .filter(|it| (1..SMALLEST_POOL_PREFIX).contains(it));
    let pools = docker.info.default_addr_pool.clone().filter(|it| !it.is_empty());
    let pools = pools.unwrap_or_else(|| vec![DEFAULT_POOL.to_owned()]);
    let without = |used: &[Ipv4Net]| -> Vec<_> {
        let pools = pools.iter().filter_map(|it| it.parse::<Ipv4Net>().ok());
        pools
            .flat_map(|it| free_ranges(it.trunc(), used, longest.unwrap_or(SMALLEST_POOL_PREFIX)))
            .collect()
    };
    // A route may cover all pools.
    let mut free = Some(without(&reached.collect::<Vec<_>>()))
        .filter(|it| !it.is_empty())
        .unwrap_or_else(|| without(&used));
    free.dyn_sort_by_key(|it| (it.prefix_len().max(LARGE_POOL_PREFIX), it.network()));
    free.truncate(MAX_POOLS);
    free
}

/// Returns the networks in which a host may reach other machines: those of its routes and servers, and around its addresses.
fn reached_networks(host: &HostState) -> impl Iterator<Item = Ipv4Net> {
    let is_own = |it: &&Ipv4Net| {
        !host.networks.iter().flat_map(subnets).any(|local| local.contains(&it.addr()))
    };
    let around =
        |it: &Ipv4Net| Ipv4Net::new(it.addr(), it.prefix_len().min(CLOUD_NETWORK_PREFIX)).ok();
    let around = host.addresses.iter().filter(is_own).filter_map(around).map(|it| it.trunc());
    host.routes.iter().copied().chain(around).chain(host.servers.iter().copied().map(Ipv4Net::from))
}

/// Returns a network of a host in which a subnet may hide other machines.
pub(super) fn hidden_network(docker: &DockerSwarm, subnet: Ipv4Net) -> Option<Ipv4Net> {
    docker.hosts.iter().flat_map(reached_networks).find(|it| overlaps(*it, subnet))
}

/// Returns why a host cannot have a bridge with a subnet.
pub(super) fn collision(host: &HostState, subnet: Ipv4Net) -> Option<String> {
    let name = &host.name;
    if let Some(network) = overlapping_network(&host.networks, subnet) {
        return Some(format!("its subnet overlaps that of the network {network} on {name}"));
    }
    let own = host.addresses.iter().map(|it| (it.addr(), "an address"));
    let mut all = own.chain(host.servers.iter().map(|it| (*it, "a gateway or name server")));
    let (address, role) = all.find(|(it, _)| subnet.contains(it))?;
    Some(format!("its subnet contains {address}, {role} of {name}"))
}

/// Returns the name of a network whose subnet overlaps another.
pub(super) fn overlapping_network<'a>(
    networks: impl IntoIterator<Item = &'a Value>,
    subnet: Ipv4Net,
) -> Option<&'a str> {
    networks.into_iter().find(|network| subnets(network).any(|it| overlaps(it, subnet)))?["Name"]
        .as_str()
}

/// Returns the first VXLAN identifier of the new cluster. What Docker Swarm leaves in the kernel applies only to lower ones.
pub(super) fn first_vni(docker: &DockerSwarm) -> u32 {
    let lists = docker.networks.iter().filter_map(|it| it["Options"][VNI_OPTION].as_str());
    let highest = lists.flat_map(|it| it.split(',')).filter_map(|it| it.parse::<u32>().ok()).max();
    highest.map_or(0, |it| it.saturating_add(VNI_MARGIN))
}

/// Returns the position in a range at which the longest run of addresses begins that has none of the `kept` ones. New addresses
/// come from there, so that they take none that a later request claims.
pub(super) fn first_offset(range: Ipv4Net, kept: &BTreeSet<Ipv4Addr>) -> u32 {
    let offset = |addr: Ipv4Addr| u32::from(addr) - u32::from(range.network());
    let kept: Vec<_> =
        kept.range(range.network()..=range.broadcast()).map(|it| offset(*it)).collect();
    let starts = [0].into_iter().chain(kept.iter().map(|it| it + 1));
    let ends = kept.iter().copied().chain([offset(range.broadcast())]);
    starts
        .zip(ends)
        .max_by_key(|(start, end)| end.saturating_sub(*start))
        .map_or(0, |(start, _)| start)
}

pub(super) fn subnets(network: &Value) -> impl Iterator<Item = Ipv4Net> {
    network["IPAM"]["Config"]
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(|it| it["Subnet"].as_str()?.parse().ok())
}

pub(super) fn overlaps(one: Ipv4Net, other: Ipv4Net) -> bool {
    one.contains(&other) || other.contains(&one)
}

/// Returns the largest ranges of a pool that overlap no used network, down to the prefix length `longest`.
fn free_ranges(pool: Ipv4Net, used: &[Ipv4Net], longest: u8) -> Vec<Ipv4Net> {
    let inside: Vec<_> = used.iter().copied().filter(|it| overlaps(*it, pool)).collect();
    if inside.is_empty() {
        return vec![pool];
    }
    if pool.prefix_len() >= longest || inside.iter().any(|it| it.contains(&pool)) {
        return Vec::new();
    }
    let halves = pool.subnets(pool.prefix_len() + 1).into_iter().flatten();
    halves.flat_map(|half| free_ranges(half, &inside, longest)).collect()
}

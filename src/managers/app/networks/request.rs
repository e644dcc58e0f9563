//! Validates a request to create a network and builds the network from it.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

pub use swarm_domain::network::VNI_OPTION as VNI;
use swarm_domain::network::{DualStackSubnets, Subnet, Subnet6};
use swarm_domain::{Labels, Network, NetworkId};
use swarm_state::State;
use swarm_state::network::subnets::{VNIS, host};

use crate::error::{Error, GrpcStatusCode};

const PREDEFINED: [&str; 3] = ["bridge", "host", "none"];
/// The option of Docker's overlay driver that sets the packet size (MTU).
const MTU: &str = "com.docker.network.driver.mtu";
/// The maximum number of auxiliary addresses that a network may reserve.
const MAX_AUX_ADDRESSES: usize = 100;
/// The smallest MTU that IPv4 hosts must support (RFC 791).
const MTU_MIN: u16 = 576;
/// The longest prefix length that a network's subnet may have. A node, a service and a task need one address each, and a
/// /29 subnet has six usable addresses.
const MAX_PREFIX: u8 = 29;

#[derive(Clone, Debug, Default)]
pub struct CreateNetworkRequest {
    pub name: String,
    pub internal: bool,
    pub attachable: bool,
    /// Whether the new network gives tasks IPv6 addresses in addition to IPv4 addresses.
    pub has_ipv6: bool,
    pub ranges: Vec<IpamRequest>,
    /// The position in the network's range at which the allocation of addresses begins.
    pub first_offset: u32,
    pub options: Labels,
    pub labels: Labels,
}

/// An IPAM configuration of a new network, as the user wrote it. The cluster chooses the values that are empty.
#[derive(Clone, Debug, Default)]
pub struct IpamRequest {
    pub subnet: String,
    /// The part of the subnet from which the cluster allocates addresses.
    pub ip_range: String,
    pub gateway: String,
    /// Auxiliary addresses, reserved for hosts outside the cluster's control, by name.
    pub reserved: Labels,
}

/// A validated network that still lacks the values allocated from the cluster state, such as its subnet and VXLAN ID.
#[derive(Clone, Debug)]
pub(crate) struct NetworkCreateInput {
    network: Network,
    subnet: Option<Subnet>,
    vni: Option<u32>,
    has_ipv6: bool,
}

fn refuse<T>(text: impl std::fmt::Display) -> Result<T, Error> {
    Err(Error::control(GrpcStatusCode::InvalidArgument, text))
}

impl CreateNetworkRequest {
    /// Validates the parts of a network creation request that do not depend on the cluster state.
    pub(crate) fn draft(self, id: NetworkId) -> Result<NetworkCreateInput, Error> {
        check_name(&self.name)?;
        let is_ipv6 = |range: &IpamRequest| range.subnet.contains(':');
        let (ipv6, ipv4): (Vec<_>, Vec<_>) = self.ranges.into_iter().partition(is_ipv6);
        if ipv4.len() > 1 || ipv6.len() > 1 {
            return refuse(
                "a network can have only one subnet per IP family: give --subnet once for each",
            );
        }
        if let Some(IpamRequest { subnet, .. }) = ipv6.first().filter(|_| !self.has_ipv6) {
            return refuse(format!(
                "the subnet {subnet} requires IPv6 to be enabled on the network: give --ipv6, \
                 too (in stack files `enable_ipv6: true`)"
            ));
        }
        let (subnet6, gateway6) = range6(ipv6.into_iter().next())?;
        let config = ipv4.into_iter().next().unwrap_or_default();
        let subnet = parsed("subnet", &config.subnet)?;
        let ip_range = parsed("ip-range", &config.ip_range)?;
        let gateway = match config.gateway.as_str() {
            "" => None,
            text => match text.parse::<Ipv4Addr>() {
                Ok(addr) => Some(addr),
                Err(_) => {
                    return refuse(format!(
                        "invalid gateway {text:?}: an IPv4 address is expected"
                    ));
                }
            },
        };
        check_range(subnet, ip_range, gateway)?;
        let reserved = reserved(subnet, &config.reserved)?;
        let mut network =
            Network::new(id, &self.name, 0, Subnet { base: [0; 4].into(), prefix: 32 });
        network.internal = self.internal;
        network.attachable = self.attachable;
        network.labels = self.labels;
        network.mtu = mtu(&self.options)?;
        network.ip_range = ip_range;
        network.cursor = self.first_offset.into();
        network.gateway = gateway;
        network.reserved = reserved;
        network.ipv6 = subnet6;
        network.gateway6 = gateway6;
        let vni = vni(&self.options)?;
        network.options = self.options;
        network.options.remove(VNI);
        Ok(NetworkCreateInput { network, subnet, vni, has_ipv6: self.has_ipv6 })
    }
}

fn check_name(name: &str) -> Result<(), Error> {
    if PREDEFINED.contains(&name) {
        let text = format!("operation is not permitted on predefined {name} network");
        return Err(Error::forbidden(text));
    }
    let is_plain = |it: char| it.is_ascii_alphanumeric();
    let begins = name.chars().next().is_some_and(is_plain);
    if !begins || name.len() > 128 || !name.chars().all(|it| is_plain(it) || "-_.".contains(it)) {
        return refuse(format!(
            "invalid network name {name:?}: the name must start with a letter or digit, contain \
             only letters, digits, - _ and ., and be at most 128 characters"
        ));
    }
    Ok(())
}

/// Parses the IPv6 subnet and gateway of a network, if the user gave them.
fn range6(range: Option<IpamRequest>) -> Result<(Option<Subnet6>, Option<Ipv6Addr>), Error> {
    let Some(IpamRequest { subnet, ip_range, gateway, reserved }) = range else {
        return Ok((None, None));
    };
    let net: Subnet6 =
        subnet.parse().or_else(|error| refuse(format!("invalid subnet: {error}")))?;
    if !ip_range.is_empty() || !reserved.is_empty() {
        return refuse(format!(
            "IPv6 addresses are derived from the IPv4 addresses: omit --ip-range and \
             --aux-address for {net}, or give them for the IPv4 subnet"
        ));
    }
    if gateway.is_empty() {
        return Ok((Some(net), None));
    }
    match gateway.parse::<Ipv6Addr>().ok().filter(|addr| net.contains(*addr)) {
        Some(addr) => Ok((Some(net), Some(addr))),
        None => refuse(format!(
            "invalid gateway {gateway:?}: an IPv6 address in the subnet {net} is expected"
        )),
    }
}

fn parsed(what: &str, text: &str) -> Result<Option<Subnet>, Error> {
    if text.is_empty() {
        return Ok(None);
    }
    text.parse().map(Some).or_else(|error| refuse(format!("invalid {what}: {error}")))
}

fn check_range(
    subnet: Option<Subnet>,
    range: Option<Subnet>,
    gateway: Option<Ipv4Addr>,
) -> Result<(), Error> {
    let Some(subnet) = subnet else {
        if range.is_some() || gateway.is_some() {
            return refuse("--ip-range and --gateway require a subnet: give --subnet, too");
        }
        return Ok(());
    };
    if subnet.prefix > MAX_PREFIX || subnet.prefix < 8 {
        return refuse(format!(
            "invalid subnet {subnet}: its prefix must be between 8 and {MAX_PREFIX}"
        ));
    }
    if let Some(range) = range.filter(|it| it.prefix < subnet.prefix || !it.overlaps(subnet)) {
        return refuse(format!("invalid ip-range {range}: it is not in the subnet {subnet}"));
    }
    if let Some(range) = range.filter(|it| it.prefix > MAX_PREFIX) {
        return refuse(format!(
            "invalid ip-range {range}: at least 8 addresses are needed (/{MAX_PREFIX})"
        ));
    }
    if let Some(gateway) = gateway.filter(|it| subnet.offset(*it).is_none()) {
        return refuse(format!("invalid gateway {gateway}: it is not in the subnet {subnet}"));
    }
    Ok(())
}

/// Parses the auxiliary addresses that the user reserves for hosts outside the cluster's control.
fn reserved(subnet: Option<Subnet>, given: &Labels) -> Result<BTreeMap<String, Ipv4Addr>, Error> {
    let read = |(name, text): (&String, &String)| {
        let addr = text.parse::<Ipv4Addr>().ok();
        match addr.filter(|addr| subnet.is_some_and(|subnet| subnet.offset(*addr).is_some())) {
            Some(addr) => Ok((name.clone(), addr)),
            None => refuse(format!(
                "invalid aux-address {name}={text}: an IPv4 address of the network's --subnet is expected"
            )),
        }
    };
    if given.len() > MAX_AUX_ADDRESSES {
        return refuse(format!(
            "at most {MAX_AUX_ADDRESSES} aux-addresses are allowed: use --ip-range to reserve more"
        ));
    }
    given.iter().map(read).collect()
}

fn mtu(options: &Labels) -> Result<u16, Error> {
    let Some(text) = options.get(MTU) else { return Ok(0) };
    let mtu = text.parse().ok().filter(|mtu| *mtu == 0 || *mtu >= MTU_MIN);
    mtu.map_or_else(
        || refuse(format!("invalid {MTU} {text:?}: a number from {MTU_MIN} to 65535 is expected")),
        Ok,
    )
}

fn vni(options: &Labels) -> Result<Option<u32>, Error> {
    let Some(text) = options.get(VNI) else { return Ok(None) };
    let vni = text.parse().ok().filter(|vni| VNIS.contains(vni));
    let range = format!("{} to {}", VNIS.start, VNIS.end - 1);
    vni.map_or_else(
        || refuse(format!("invalid {VNI} {text:?}: one number from {range} is expected")),
        |it| Ok(Some(it)),
    )
}

impl NetworkCreateInput {
    /// Whether a network in `state` has a subnet or VXLAN identifier that [`Self::allocate`] chose for `allocated`. Those that
    /// the user chose do not count, because another allocation would keep them.
    pub(crate) fn is_allocation_taken(&self, allocated: &Network, state: &State) -> bool {
        state.networks.values().any(|other| {
            self.subnet.is_none() && other.subnet.overlaps(allocated.subnet)
                || self.vni.is_none() && other.vni == allocated.vni
        })
    }

    /// Whether the user chose the VXLAN identifier.
    pub(crate) const fn has_chosen_vni(&self) -> bool {
        self.vni.is_some()
    }

    /// Whether the requested subnet overlaps the subnet of a network that is still being removed.
    pub(crate) fn overlaps_network_in_removal(&self, state: &State) -> bool {
        let overlaps = |subnet: Subnet| {
            state.networks.values().any(|it| it.removing && it.subnet.overlaps(subnet))
        };
        let overlaps6 = |subnet: Subnet6| {
            let there = state.networks.values().filter(|it| it.removing);
            there.filter_map(|it| it.ipv6).any(|it| it.overlaps(subnet))
        };
        self.subnet.is_some_and(overlaps) || self.network.ipv6.is_some_and(overlaps6)
    }

    /// Completes the validated network with a subnet and a VXLAN identifier that no other network in the cluster uses.
    pub(crate) fn allocate(&self, state: &State) -> Result<Network, Error> {
        let subnet = match self.subnet {
            Some(subnet) => {
                check_subnet(state, subnet)?;
                subnet
            }
            None => state.free_subnet().map_or_else(|| no_subnet(state), Ok)?,
        };
        let vni = self.vni.unwrap_or_else(|| state.free_vni());
        let ipv6 = if self.has_ipv6 { Some(self.allocate_ipv6(state, subnet, vni)?) } else { None };
        Ok(Network { subnet, vni, ipv6, ..self.network.clone() })
    }

    /// Returns the IPv6 subnet of a network: the requested one, or a unique local subnet derived from the cluster ID.
    fn allocate_ipv6(&self, state: &State, ipv4: Subnet, vni: u32) -> Result<Subnet6, Error> {
        let cluster = state.cluster.as_ref().map(|cluster| cluster.id).unwrap_or_default();
        let ipv6 = self.network.ipv6.unwrap_or_else(|| Subnet6::unique_local(cluster, vni));
        DualStackSubnets { ipv4, ipv6 }.check().or_else(refuse)?;
        let mut others = state.networks.values().filter_map(|it| Some((it, it.ipv6?)));
        if let Some((other, theirs)) = others.find(|(_, theirs)| theirs.overlaps(ipv6)) {
            return refuse(format!(
                "Pool overlaps with other one on this address space: {ipv6} with {theirs} of network {}",
                other.name
            ));
        }
        let mut nodes = state.nodes.values().filter_map(|node| Some((node.id, node.status.addr?)));
        let covers = |addr| matches!(addr, IpAddr::V6(addr) if ipv6.contains(addr));
        match nodes.find(|(_, addr)| covers(*addr)) {
            Some((node, addr)) => {
                refuse(format!("subnet {ipv6} covers {addr}, the address of node {node}"))
            }
            None => Ok(ipv6),
        }
    }
}

fn no_subnet<T>(state: &State) -> Result<T, Error> {
    let pools = state.cluster.iter().flat_map(|cluster| cluster.pools());
    let pools: Vec<_> = pools.map(|pool| pool.to_string()).collect();
    refuse(format!(
        "no subnet is left in the address pool {}: choose one with --subnet, or remove a network that is not needed",
        pools.join(", ")
    ))
}

/// Rejects a network's subnet if it overlaps another network, or if it contains a node's address, which would make that
/// node unreachable.
fn check_subnet(state: &State, subnet: Subnet) -> Result<(), Error> {
    if let Some(other) = state.networks.values().find(|it| it.subnet.overlaps(subnet)) {
        return refuse(format!(
            "Pool overlaps with other one on this address space: {subnet} with {} of network {}",
            other.subnet, other.name
        ));
    }
    let covers = |addr| host(addr).is_some_and(|host| host.overlaps(subnet));
    let mut nodes = state.nodes.values().filter_map(|node| Some((node, node.status.addr?)));
    if let Some((node, addr)) = nodes.find(|(_, addr)| covers(*addr)) {
        return refuse(format!("subnet {subnet} covers {addr}, the address of node {}", node.id));
    }
    Ok(())
}

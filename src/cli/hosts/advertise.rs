//! Chooses the address at which the other nodes reach a host.

use std::fmt;
use std::net::{IpAddr, SocketAddr};

use ipnet::IpNet;

use super::facts::NetworkFacts;

/// The name prefixes of interfaces that belong to containers and virtual machines on the host.
const VIRTUAL_INTERFACE_PREFIXES: [&str; 8] =
    ["docker", "br-", "veth", "virbr", "lxdbr", "cni", "ov", "swarm-"];

/// The address that a host advertises, and the reason for the choice.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct AdvertisedAddress {
    pub(super) ip: IpAddr,
    reason: String,
}

impl fmt::Display for AdvertisedAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.ip, self.reason)
    }
}

/// Whether traffic to an address may cross the internet.
pub(super) fn is_public(ip: IpAddr) -> bool {
    match ip {
        // 100.64.0.0/10 is the shared address space of RFC 6598, which VPNs use.
        IpAddr::V4(ip) => !ip.is_private() && !matches!(ip.octets(), [100, 64..=127, _, _]),
        IpAddr::V6(ip) => !ip.is_unique_local(),
    }
}

/// Returns the port in a flag's value of the form `<ip|interface>[:port]`.
pub(super) fn port_of(flag: &str) -> Option<u16> {
    flag.rsplit_once(':').filter(|_| flag.parse::<IpAddr>().is_err())?.1.parse().ok()
}

/// Resolves a flag's value of the form `<ip|interface>[:port]` on a host.
pub(super) fn resolve(network: &NetworkFacts, flag: &str) -> Result<IpAddr, String> {
    let literal = flag.parse().ok().or_else(|| flag.parse::<SocketAddr>().ok().map(|it| it.ip()));
    let name = flag.split(':').next().unwrap_or(flag);
    let of_interface = || network.addresses.iter().find(|it| it.0 == name).map(|it| it.1.addr());
    literal.or_else(of_interface).ok_or_else(|| {
        format!("{flag:?} is neither an IP address nor an interface of the host that has one")
    })
}

/// Chooses a host's address. `flag` is the value of `--advertise-addr`, and `manager` the address of a manager of the
/// cluster that the host joins.
pub(super) fn choose(
    network: &NetworkFacts,
    flag: &str,
    manager: Option<IpAddr>,
) -> Result<AdvertisedAddress, String> {
    if !flag.is_empty() {
        let reason = "from --advertise-addr".to_owned();
        return Ok(AdvertisedAddress { ip: resolve(network, flag)?, reason });
    }
    let is_virtual = |name: &str| VIRTUAL_INTERFACE_PREFIXES.iter().any(|it| name.starts_with(it));
    let candidates: Vec<&(String, IpNet)> =
        network.addresses.iter().filter(|it| !is_virtual(&it.0)).collect();
    let find = |reason: &str, accepts: &dyn Fn(&str, IpNet) -> bool| {
        let (interface, subnet) = candidates.iter().find(|it| accepts(&it.0, it.1))?;
        Some(AdvertisedAddress { ip: subnet.addr(), reason: format!("{interface}, {reason}") })
    };
    let is_routed = |_: &str, it: IpNet| Some(it.addr()) == network.route_source;
    let is_ssh = |_: &str, it: IpNet| Some(it.addr()) == network.ssh_address;
    // A private address beside a public one on the same interface is usually a cloud's anchor for floating addresses.
    let is_private = |name: &str, it: IpNet| {
        let has_public = |other: &&(String, IpNet)| {
            other.0 == name && other.1.addr().is_ipv4() && is_public(other.1.addr())
        };
        it.addr().is_ipv4() && !candidates.iter().any(has_public)
    };
    let chosen = match manager {
        Some(manager) => {
            find("in a network shared with the managers", &|_, it| it.contains(&manager))
                .or_else(|| find("on the route to the managers", &is_routed))
        }
        None => find("the private address that ssh uses", &|name, it| {
            is_ssh(name, it) && !is_public(it.addr())
        })
        .or_else(|| find("a private network", &is_private))
        .or_else(|| find("on the default route", &is_routed)),
    };
    let of_ssh = network.ssh_address.filter(|ip| !ip.is_loopback());
    let of_ssh =
        of_ssh.map(|ip| AdvertisedAddress { ip, reason: "the address that ssh uses".to_owned() });
    chosen.or(of_ssh).ok_or_else(|| {
        "no address was found at which other nodes can reach the host: pass --advertise-addr"
            .to_owned()
    })
}

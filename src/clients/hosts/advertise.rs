//! Chooses the address at which the other nodes reach a host.

use std::fmt;
use std::net::{IpAddr, SocketAddr};

use ipnet::IpNet;
use swarm_domain::network::nat::is_public;

use super::facts::NetworkFacts;
use crate::node_address::NODE_PORT;

/// The name prefixes of interfaces that belong to containers and virtual machines on the host.
const VIRTUAL_INTERFACE_PREFIXES: [&str; 8] =
    ["docker", "br-", "veth", "virbr", "lxdbr", "cni", "ov", "swarm-"];

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct AdvertisedAddress {
    pub(crate) ip: IpAddr,
    /// The host's own address, if one-to-one NAT maps `ip` to it.
    pub(crate) local: Option<IpAddr>,
    reason: String,
}

/// The values of `--advertise-addr` and `--listen-addr`; an empty one selects the default.
#[derive(Clone, Copy, Debug)]
pub struct AddressRequest<'a> {
    /// The value of `--advertise-addr`.
    pub advertise: &'a str,
    /// The value of `--listen-addr`.
    pub listen: &'a str,
}

/// How a host that joins a cluster connects to a manager.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ManagerRoute {
    pub(crate) manager: IpAddr,
    pub(crate) source: Option<IpAddr>,
}

impl fmt::Display for AdvertisedAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.local {
            None => write!(f, "{} ({})", self.ip, self.reason),
            Some(local) => write!(f, "{} ({}; one-to-one NAT to {local})", self.ip, self.reason),
        }
    }
}

impl AddressRequest<'_> {
    pub(crate) fn listen_port(self) -> u16 {
        port_of(self.listen).unwrap_or(NODE_PORT)
    }

    /// Returns the advertise and the listen address for the daemon: the user's, completed by the chosen address.
    pub(crate) fn complete(self, chosen: Option<&AdvertisedAddress>) -> [String; 2] {
        let advertise = chosen.filter(|_| self.advertise.is_empty()).map(|it| it.ip.to_string());
        // The listen address tells the daemon to which of the host's addresses the advertised one is translated.
        let listen = chosen
            .and_then(|it| it.local)
            .map(|ip| SocketAddr::new(ip, self.listen_port()).to_string());
        [
            advertise.unwrap_or_else(|| self.advertise.to_owned()),
            listen.unwrap_or_else(|| self.listen.to_owned()),
        ]
    }
}

/// Returns the port in a flag's value of the form `<ip|interface>[:port]`.
pub(crate) fn port_of(flag: &str) -> Option<u16> {
    flag.rsplit_once(':').filter(|_| flag.parse::<IpAddr>().is_err())?.1.parse().ok()
}

/// Resolves a flag's value of the form `<ip|interface>[:port]` on a host.
pub(crate) fn resolve(network: &NetworkFacts, flag: &str) -> Result<IpAddr, String> {
    let literal = flag.parse().ok().or_else(|| flag.parse::<SocketAddr>().ok().map(|it| it.ip()));
    let name = flag.split(':').next().unwrap_or(flag);
    let of_interface = || network.addresses.iter().find(|it| it.0 == name).map(|it| it.1.addr());
    literal.or_else(of_interface).ok_or_else(|| {
        format!("{flag:?} is neither an IP address nor an interface of the host that has one")
    })
}

/// Whether a host has an address, as far as its survey can tell.
pub(crate) fn is_own(network: &NetworkFacts, ip: IpAddr) -> bool {
    ip.is_loopback() || network.addresses.is_empty() || network.has_address(ip)
}

/// Returns the address at which hosts outside its private networks may reach a host.
pub(crate) fn outside_address(network: &NetworkFacts) -> Option<IpAddr> {
    network.route_source.filter(|ip| is_public(*ip)).or(network.translated_address)
}

/// Returns the address that the user gave for a host.
fn requested(
    network: &NetworkFacts,
    request: AddressRequest<'_>,
) -> Result<AdvertisedAddress, String> {
    let (ip, reason) = (resolve(network, request.advertise)?, "from --advertise-addr".to_owned());
    if is_own(network, ip) {
        return Ok(AdvertisedAddress { ip, local: None, reason });
    }
    let named = resolve(network, request.listen).ok().filter(|it| network.has_address(*it));
    let of_ssh = network.ssh_address.filter(|_| network.translated_address == Some(ip));
    // If ssh goes through NAT, it shows the host's public address, and any other is a mistake.
    let may_be_translated = is_public(ip) && !network.translated_address.is_some_and(is_public);
    let routed = network.route_source.filter(|own| may_be_translated && !is_public(*own));
    match named.or(of_ssh).or(routed).filter(|own| own.is_ipv4() && ip.is_ipv4()) {
        Some(local) => Ok(AdvertisedAddress { ip, local: Some(local), reason }),
        None => Err(format!(
            "--advertise-addr {ip} is neither an address of the host nor the one that ssh uses: if one-to-one NAT maps it to an \
             address of the host, name that with --listen-addr"
        )),
    }
}

/// Returns the address at which `ssh` reaches a host through NAT, if a manager is more likely to reach that than the host's own.
/// As in RFC 6724, the address of the manager's scope wins, and then the one with the longer common prefix.
fn translated(network: &NetworkFacts, route: ManagerRoute) -> Option<AdvertisedAddress> {
    let (ip, local) = (network.translated_address?, route.source.filter(|own| !is_public(*own))?);
    let closeness = |candidate: IpAddr| match (candidate, route.manager) {
        (IpAddr::V4(one), IpAddr::V4(other)) => Some((
            is_public(candidate) == is_public(route.manager),
            (one.to_bits() ^ other.to_bits()).leading_zeros(),
        )),
        _ => None,
    };
    let reason = "the address that ssh uses".to_owned();
    (closeness(ip)? > closeness(local)?).then_some(AdvertisedAddress {
        ip,
        local: Some(local),
        reason,
    })
}

/// Chooses a host's address. `route` leads to a manager of the cluster that the host joins.
pub(crate) fn choose(
    network: &NetworkFacts,
    request: AddressRequest<'_>,
    route: Option<ManagerRoute>,
) -> Result<AdvertisedAddress, String> {
    if !request.advertise.is_empty() {
        return requested(network, request);
    }
    let is_virtual = |name: &str| VIRTUAL_INTERFACE_PREFIXES.iter().any(|it| name.starts_with(it));
    let candidates: Vec<&(String, IpNet)> =
        network.addresses.iter().filter(|it| !is_virtual(&it.0)).collect();
    let find = |reason: &str, accepts: &dyn Fn(&str, IpNet) -> bool| {
        let (interface, subnet) = candidates.iter().find(|it| accepts(&it.0, it.1))?;
        Some(AdvertisedAddress {
            ip: subnet.addr(),
            local: None,
            reason: format!("{interface}, {reason}"),
        })
    };
    let is_ssh = |it: IpNet| Some(it.addr()) == network.ssh_address;
    // A private address beside a public one on the same interface is usually a cloud's anchor for floating addresses.
    let is_private = |name: &str, it: IpNet| {
        let has_public = |other: &&(String, IpNet)| {
            other.0 == name && other.1.addr().is_ipv4() && is_public(other.1.addr())
        };
        it.addr().is_ipv4() && !candidates.iter().any(has_public)
    };
    let chosen = match route {
        Some(route) => {
            find("in a network shared with the managers", &|_, it| it.contains(&route.manager))
                .or_else(|| translated(network, route))
                .or_else(|| {
                    find("on the route to the managers", &|_, it| Some(it.addr()) == route.source)
                })
        }
        None => {
            find("the private address that ssh uses", &|_, it| is_ssh(it) && !is_public(it.addr()))
                .or_else(|| find("a private network", &is_private))
                .or_else(|| {
                    find("on the default route", &|_, it| Some(it.addr()) == network.route_source)
                })
        }
    };
    let of_ssh = network.ssh_address.filter(|ip| !ip.is_loopback());
    let of_ssh = of_ssh.map(|ip| AdvertisedAddress {
        ip,
        local: None,
        reason: "the address that ssh uses".to_owned(),
    });
    chosen.or(of_ssh).ok_or_else(|| {
        "no address was found at which other nodes can reach the host: pass --advertise-addr"
            .to_owned()
    })
}

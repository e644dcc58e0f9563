//! Parses address options as users write them: empty, an IP address or an interface name, with or without a port.

mod address_change;

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use nix::ifaddrs::getifaddrs;
use nix::net::if_::InterfaceFlags;
use swarm_domain::network::nat::is_public;
use swarm_domain::node::connectivity::WIREGUARD_INTERFACE;

use super::settings::NODE_PORT;

/// An error for an address that cannot be used. The message tells the user what to specify instead.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub(super) struct AddressError(String);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct HostAddress {
    pub interface: String,
    pub addr: IpAddr,
}

/// The addresses of this host's interfaces that are up, without loopback and link-local ones and those inside the tunnel.
pub(super) fn host_addresses() -> Result<Vec<HostAddress>, AddressError> {
    let all = getifaddrs().map_err(|error| {
        AddressError(format!("cannot read the addresses of this host: {error}"))
    })?;
    let usable = all.filter_map(|interface| {
        let up = interface.flags.contains(InterfaceFlags::IFF_UP);
        let storage = interface.address?;
        let v4 = storage.as_sockaddr_in().map(|addr| IpAddr::V4(addr.ip()));
        let addr = v4.or_else(|| storage.as_sockaddr_in6().map(|addr| IpAddr::V6(addr.ip())))?;
        let local = match addr {
            IpAddr::V4(addr) => addr.is_loopback() || addr.is_link_local(),
            IpAddr::V6(addr) => addr.is_loopback() || addr.is_unicast_link_local(),
        };
        let is_tunnel = interface.interface_name == WIREGUARD_INTERFACE;
        (up && !local && !is_tunnel)
            .then_some(HostAddress { interface: interface.interface_name, addr })
    });
    Ok(usable.collect())
}

/// The destinations of this host's IPv4 routes, without the default route.
pub(super) fn routes() -> Vec<IpAddr> {
    routes_in(&std::fs::read_to_string("/proc/net/route").unwrap_or_default())
}

/// The destinations in the text of `/proc/net/route`: one route per line, addresses in native byte
/// order.
fn routes_in(table: &str) -> Vec<IpAddr> {
    let destination = |line: &str| u32::from_str_radix(line.split_whitespace().nth(1)?, 16).ok();
    let known = table.lines().skip(1).filter_map(destination).filter(|addr| *addr != 0);
    known.map(|addr| Ipv4Addr::from(addr.to_ne_bytes()).into()).collect()
}

/// Whether a container engine created the interface: its address is never advertised by default.
fn is_engine_interface(interface: &str) -> bool {
    ["docker", "br-", "veth", "ov", "vx"].iter().any(|prefix| interface.starts_with(prefix))
}

/// How long a new address must be stable before the node adopts it. The delay is needed because a network restart removes
/// addresses and adds them again.
const NEW_ADDRESS_DELAY: Duration = Duration::from_secs(2);
const EXISTING_ADDRESS_DELAY: Duration = Duration::from_secs(60);

/// The network interface of this node's advertised address, and the other addresses that the host had when the advertised
/// address was last seen.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct AdvertisedInterface {
    /// The interface that held the advertised address; empty if unknown.
    pub(super) interface: String,
    /// The host's other IP addresses at the time when it last had its advertised address. If the advertised address is
    /// lost, newly added addresses are preferred to these as its replacement, because these already served another
    /// purpose.
    others: Vec<IpAddr>,
}

impl AdvertisedInterface {
    pub(super) fn of(addr: IpAddr, host: &[HostAddress]) -> Option<Self> {
        let held = host.iter().find(|it| it.addr == addr)?;
        let others = host.iter().map(|it| it.addr).filter(|it| *it != addr).collect();
        Some(Self { interface: held.interface.clone(), others })
    }

    /// Creates an `AdvertisedInterface` from only the interface name. After a daemon start, that name, which is stored in
    /// `node.json`, is all that is known about the advertised address's interface.
    pub(super) fn on(interface: &str) -> Self {
        Self { interface: interface.to_owned(), others: Vec::new() }
    }

    /// When the host has lost its advertised IP address, returns the address that should replace it, and how long that
    /// address must be stable first. The replacement is the only newly added address of the same IP version on the same
    /// interface, or on the whole host if the interface is gone. If the only remaining address already existed before the
    /// loss, it must be stable for longer, because it may serve another purpose and the lost address may return.
    pub(super) fn replacement_address(
        &self,
        lost: IpAddr,
        host: &[HostAddress],
    ) -> Option<(IpAddr, Duration)> {
        let interface_exists =
            std::path::Path::new("/sys/class/net").join(&self.interface).exists();
        let is_candidate = |it: &&HostAddress| {
            let is_on_interface =
                !interface_exists || self.interface.is_empty() || it.interface == self.interface;
            is_on_interface
                && it.addr.is_ipv4() == lost.is_ipv4()
                && !is_engine_interface(&it.interface)
        };
        let all: Vec<IpAddr> = host.iter().filter(is_candidate).map(|it| it.addr).collect();
        let new: Vec<IpAddr> =
            all.iter().filter(|addr| !self.others.contains(addr)).copied().collect();
        match (new.as_slice(), all.as_slice()) {
            ([only], _) => Some((*only, NEW_ADDRESS_DELAY)),
            ([], [only]) => Some((*only, EXISTING_ADDRESS_DELAY)),
            _ => None,
        }
    }
}

/// The listen address that the Docker CLI sends if its user gives none.
pub(super) const LISTEN_DEFAULT: &str = "0.0.0.0:2377";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct AdvertisedAddress {
    pub(super) addr: SocketAddr,
    /// The host's own address, if one-to-one NAT maps `addr` to it.
    pub(super) local: Option<IpAddr>,
}

impl AdvertisedAddress {
    /// Returns the address that an interface of the host must have.
    pub(super) fn own_ip(self) -> IpAddr {
        self.local.unwrap_or_else(|| self.addr.ip())
    }
}

/// Returns the address to advertise to other nodes: the one that the user gave or, if that is empty, the host's only
/// address. The port is the listening port, unless the user gave another.
pub(super) fn advertise(
    text: &str,
    host: &[HostAddress],
    listen: SocketAddr,
) -> Result<AdvertisedAddress, AddressError> {
    let addr = parse_advertised(text, host, listen)?;
    let is_own = addr.ip().is_loopback() || host.iter().any(|it| it.addr == addr.ip());
    let local = (!is_own).then(|| translated(addr.ip(), host, listen.ip())).transpose()?;
    Ok(AdvertisedAddress { addr, local })
}

/// Returns the host's address to which one-to-one NAT maps an address that is on none of its interfaces. Unless the user names
/// it as the listen address, only a public address on a host with one private address is taken for NAT, and not for a mistake.
fn translated(
    foreign: IpAddr,
    host: &[HostAddress],
    listen: IpAddr,
) -> Result<IpAddr, AddressError> {
    let named = host.iter().map(|it| it.addr).find(|addr| *addr == listen);
    let only = || choose(host).ok().filter(|own| is_usual_translation(foreign, *own));
    let is_unicast = matches!(foreign, IpAddr::V4(it) if !it.is_multicast() && !it.is_link_local() && it.octets()[0] < 240);
    named.or_else(only).filter(|own| own.is_ipv4() && is_unicast).ok_or_else(|| {
        let remedy = if is_unicast {
            "; if one-to-one NAT maps it to one of these, name that with --listen-addr"
        } else {
            ""
        };
        AddressError(format!(
            "advertise address {foreign} is not an address of this host ({}){remedy}",
            format_addresses(host)
        ))
    })
}

/// Whether one-to-one NAT between two addresses is what clouds have: from a public address to a private one.
pub(super) const fn is_usual_translation(foreign: IpAddr, own: IpAddr) -> bool {
    is_public(foreign) && !is_public(own)
}

fn parse_advertised(
    text: &str,
    host: &[HostAddress],
    listen: SocketAddr,
) -> Result<SocketAddr, AddressError> {
    if text.is_empty() {
        return choose(host).map(|addr| SocketAddr::new(addr, listen.port()));
    }
    let (host_part, port) = split(text)?;
    let port = port.unwrap_or_else(|| listen.port());
    if let Ok(addr) = host_part.parse::<IpAddr>() {
        if addr.is_unspecified() {
            return Err(AddressError(format!(
                "advertise address {addr} is not one that other nodes can reach; give an address of this host, such as --advertise-addr 192.0.2.1"
            )));
        }
        return Ok(SocketAddr::new(addr, port));
    }
    of_interface(host_part, host).map(|addr| SocketAddr::new(addr, port))
}

/// Parses the data path address, which is the endpoint of this node's VXLAN tunnels. Returns `None` if the text is empty,
/// which means that the advertised address is used.
pub(super) fn data_path(text: &str, host: &[HostAddress]) -> Result<Option<IpAddr>, AddressError> {
    if text.is_empty() {
        return Ok(None);
    }
    let Ok(addr) = text.parse::<IpAddr>() else { return of_interface(text, host).map(Some) };
    if host.iter().any(|mine| mine.addr == addr) {
        return Ok(Some(addr));
    }
    Err(AddressError(format!(
        "data path address {addr} is not an address of this host ({}); omit --data-path-addr to \
         use the advertise address",
        format_addresses(host)
    )))
}

/// Parses the listen address. An empty text means all addresses and port 2377.
pub(super) fn listen(text: &str, host: &[HostAddress]) -> Result<SocketAddr, AddressError> {
    if text.is_empty() {
        return Ok(SocketAddr::new(Ipv4Addr::UNSPECIFIED.into(), NODE_PORT));
    }
    let (host_part, port) = split(text)?;
    let port = port.unwrap_or(NODE_PORT);
    match host_part.parse::<IpAddr>() {
        Ok(addr) => Ok(SocketAddr::new(addr, port)),
        Err(_) => of_interface(host_part, host).map(|addr| SocketAddr::new(addr, port)),
    }
}

/// The address of this host that connections to `remote` come from.
pub(super) async fn source_address_for(remote: SocketAddr) -> Result<IpAddr, AddressError> {
    // Connecting a UDP socket sends nothing; the kernel only chooses the source address.
    let any: IpAddr = match remote {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let chosen = async {
        let socket = tokio::net::UdpSocket::bind((any, 0)).await?;
        socket.connect(remote).await?;
        socket.local_addr()
    };
    chosen.await.map(|addr| addr.ip()).map_err(|error| {
        AddressError(format!(
            "there is no route from this host to {remote} ({error}); check the address, or \
             specify this host's address with --advertise-addr"
        ))
    })
}

fn split(text: &str) -> Result<(&str, Option<u16>), AddressError> {
    let invalid = |why: &str| AddressError(format!("invalid address {text:?}: {why}"));
    let bare = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(text);
    if bare.parse::<IpAddr>().is_ok() {
        return Ok((bare, None));
    }
    let Some((host_part, port)) = text.rsplit_once(':') else { return Ok((text, None)) };
    if host_part.contains(':') && !(host_part.starts_with('[') && host_part.ends_with(']')) {
        return Err(invalid(
            "write an IPv6 address as 2001:db8::1, or [2001:db8::1]:2377 with a port",
        ));
    }
    let port = port.parse().map_err(|_| invalid("the port must be a number from 1 to 65535"))?;
    if port == 0 {
        return Err(invalid("the port must be a number from 1 to 65535"));
    }
    Ok((host_part.trim_start_matches('[').trim_end_matches(']'), Some(port)))
}

fn of_interface(name: &str, host: &[HostAddress]) -> Result<IpAddr, AddressError> {
    let mine: Vec<_> = host.iter().filter(|address| address.interface == name).collect();
    let first = mine.iter().find(|address| address.addr.is_ipv4()).or_else(|| mine.first());
    first.map(|address| address.addr).ok_or_else(|| {
        AddressError(format!(
            "{name:?} is neither an IP address nor a local interface with an address; `ip \
             address` lists them"
        ))
    })
}

/// Chooses the default advertise address: the host's only IPv4 address or, if it has none, its only IPv6 address. If
/// there are several, the user must choose, as with Docker.
fn choose(host: &[HostAddress]) -> Result<IpAddr, AddressError> {
    let own = host.iter().filter(|address| !is_engine_interface(&address.interface));
    let (four, six): (Vec<_>, Vec<_>) = own.partition(|address| address.addr.is_ipv4());
    let candidates = if four.is_empty() { six } else { four };
    match candidates.as_slice() {
        [only] => Ok(only.addr),
        [] => Err(AddressError(
            "could not find an address of this host to advertise; specify one with --advertise-addr"
                .to_owned(),
        )),
        several => Err(AddressError(format!(
            "could not choose an IP address to advertise since this system has multiple addresses ({}) - specify one with --advertise-addr",
            format_addresses(several.iter().copied())
        ))),
    }
}

fn format_addresses<'a>(addresses: impl IntoIterator<Item = &'a HostAddress>) -> String {
    let each: Vec<_> = addresses
        .into_iter()
        .map(|address| format!("{} on {}", address.addr, address.interface))
        .collect();
    each.join(" and ")
}

#[cfg(test)]
mod tests {
    use super::*;

    const LISTEN: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), NODE_PORT);

    fn host(addresses: &[(&str, &str)]) -> Vec<HostAddress> {
        let address = |(interface, addr): &(&str, &str)| HostAddress {
            interface: (*interface).to_owned(),
            addr: addr.parse().unwrap(),
        };
        addresses.iter().map(address).collect()
    }

    #[test]
    fn the_only_address_is_chosen_and_engine_bridges_do_not_count() {
        let one = host(&[("eth0", "10.0.0.5"), ("docker0", "172.17.0.1"), ("eth0", "fd00::1")]);
        assert_eq!(advertise("", &one, LISTEN).unwrap().addr.to_string(), "10.0.0.5:2377");
        let six = host(&[("eth0", "fd00::1"), ("docker0", "172.17.0.1")]);
        assert_eq!(advertise("", &six, LISTEN).unwrap().addr.to_string(), "[fd00::1]:2377");
        let two = host(&[("eth0", "10.0.0.5"), ("eth1", "10.1.0.5")]);
        let error = advertise("", &two, LISTEN).unwrap_err().to_string();
        assert!(error.contains("10.0.0.5 on eth0 and 10.1.0.5 on eth1"), "{error}");
        assert!(error.contains("--advertise-addr"), "{error}");
    }

    #[test]
    fn addresses_interfaces_and_ports_are_parsed() {
        let host = host(&[("eth0", "10.0.0.5"), ("eth0", "fd00::1"), ("eth1", "10.9.9.9")]);
        for (text, expected) in [
            ("10.9.9.9", "10.9.9.9:2377"),
            ("10.9.9.9:2400", "10.9.9.9:2400"),
            ("127.0.0.1", "127.0.0.1:2377"),
            ("eth0", "10.0.0.5:2377"),
            ("eth0:2400", "10.0.0.5:2400"),
            ("[fd00::1]:2400", "[fd00::1]:2400"),
            ("fd00::1", "[fd00::1]:2377"),
            ("[fd00::1]", "[fd00::1]:2377"),
        ] {
            assert_eq!(
                advertise(text, &host, LISTEN).unwrap().addr.to_string(),
                expected,
                "{text}"
            );
        }
        let other = SocketAddr::from(([0, 0, 0, 0], 2400));
        for (text, expected) in [("fd00::1", "[fd00::1]:2400"), ("eth0:2377", "10.0.0.5:2377")] {
            assert_eq!(advertise(text, &host, other).unwrap().addr.to_string(), expected, "{text}");
        }
        for text in ["eth7", "10.0.0.1:0", "10.0.0.1:x", "0.0.0.0"] {
            assert!(advertise(text, &host, LISTEN).is_err(), "{text}");
        }
        for text in ["fd00::zz", "[fd00::1", "fd00::1]:2377"] {
            let error = advertise(text, &host, LISTEN).unwrap_err().to_string();
            assert!(error.contains("[2001:db8::1]:2377"), "{text}: {error}");
        }
        let error = advertise("10.0.0.6", &host, LISTEN).unwrap_err().to_string();
        assert!(error.contains("10.0.0.5 on eth0 and fd00::1 on eth0 and 10.9.9.9"), "{error}");
        assert_eq!(listen("", &host).unwrap().to_string(), "0.0.0.0:2377");
        assert_eq!(listen("0.0.0.0:2378", &host).unwrap().to_string(), "0.0.0.0:2378");
    }

    #[test]
    fn foreign_address_is_taken_for_one_to_one_nat_only_if_it_is_public_or_the_user_says_so() {
        let local = |text, addresses: &[(&str, &str)], listen_addr| {
            let host = host(addresses);
            let advertised = advertise(text, &host, listen(listen_addr, &host).unwrap());
            advertised.ok().map(|it| it.own_ip().to_string())
        };
        let cloud = [("eth0", "172.31.0.5"), ("docker0", "172.17.0.1")];
        let own = Some("172.31.0.5".to_owned());
        assert_eq!(local("203.0.113.5", &cloud, ""), own);
        assert_eq!(local("10.1.1.1", &cloud, "eth0"), own);
        for text in ["172.31.0.6", "2001:db8::1", "224.0.0.1", "240.0.0.1"] {
            assert_eq!(local(text, &cloud, ""), None, "{text}");
        }
        assert_eq!(local("203.0.113.5", &[("eth0", "203.0.113.6")], ""), None);
        let two = [("eth0", "172.31.0.5"), ("eth1", "10.1.0.5")];
        assert_eq!(
            [local("203.0.113.5", &two, ""), local("203.0.113.5", &two, "eth0")],
            [None, own]
        );
    }

    #[test]
    fn lost_address_is_replaced_by_the_only_new_one_on_its_interface() {
        let lost: IpAddr = "10.0.0.5".parse().unwrap();
        let next = |home: &AdvertisedInterface, now: &[(&str, &str)]| {
            let next = home.replacement_address(lost, &host(now));
            next.map(|(addr, hold)| (addr.to_string(), hold))
        };
        let found = |addr: &str, hold| Some((addr.to_owned(), hold));
        // The test uses "lo", as every machine has that interface.
        let before = host(&[("lo", "10.0.0.5"), ("lo", "10.0.0.100"), ("eth1", "10.9.0.1")]);
        let home = AdvertisedInterface::of(lost, &before).unwrap();
        let now = [("lo", "10.0.0.100"), ("lo", "10.0.7.7"), ("lo", "fd00::7")];
        assert_eq!(next(&home, &now), found("10.0.7.7", NEW_ADDRESS_DELAY));
        let left = [("lo", "10.0.0.100"), ("eth1", "10.9.0.2")];
        assert_eq!(next(&home, &left), found("10.0.0.100", EXISTING_ADDRESS_DELAY));
        assert_eq!(next(&home, &[("eth1", "10.9.0.2")]), None, "another network");
        assert_eq!(next(&home, &[("lo", "10.0.7.7"), ("lo", "10.0.7.8")]), None, "nobody can tell");
        // After a start, the recorded interface may be gone, or the record may have none.
        for known in ["gone0", ""] {
            let now = [("ens3", "10.0.7.7"), ("docker0", "172.17.0.1")];
            assert_eq!(
                next(&AdvertisedInterface::on(known), &now),
                found("10.0.7.7", NEW_ADDRESS_DELAY)
            );
            assert_eq!(
                next(&AdvertisedInterface::on(known), &[("a", "10.0.7.7"), ("b", "10.0.8.8")]),
                None
            );
        }
        assert_eq!(AdvertisedInterface::of(lost, &host(&now)), None);
    }

    #[test]
    fn routes_are_read_from_the_kernels_table() {
        let bytes = |addr: [u8; 4]| format!("{:08X}", u32::from_ne_bytes(addr));
        let table = format!(
            "Iface\tDestination\tGateway\neth0\t00000000\t0102000A\neth0\t{}\t00000000\n",
            bytes([10, 8, 0, 0])
        );
        assert_eq!(routes_in(&table), [IpAddr::from([10, 8, 0, 0])]);
    }
}

//! The host's DNS settings (resolv.conf(5)): name servers and search domains.

use std::net::{Ipv4Addr, SocketAddr, SocketAddrV6};

/// The file with the host's DNS settings.
const RESOLV_CONF: &str = "/etc/resolv.conf";
/// The file in which systemd-resolved lists the upstream DNS servers of its local stub resolver.
const SYSTEMD_UPSTREAM_CONF: &str = "/run/systemd/resolve/resolv.conf";
/// Number of name servers that resolver libraries use; further ones are ignored.
const MAX_SERVERS: usize = 3;
const PORT: u16 = 53;

/// The host's DNS settings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ResolverConfig {
    /// Name servers, in the order in which they are queried.
    pub servers: Vec<SocketAddr>,
    /// Search domains, which are appended to names without dots.
    pub search: Vec<String>,
}

impl ResolverConfig {
    /// The settings of this host. Without a configured name server, localhost is queried.
    pub fn of_host() -> Self {
        let mut found = Self::read(RESOLV_CONF);
        if found.servers.is_empty() {
            found.servers.push((Ipv4Addr::LOCALHOST, PORT).into());
        }
        found
    }

    /// The upstream DNS settings of systemd-resolved's local stub resolver; empty on hosts without one.
    pub fn behind_stub() -> Self {
        Self::read(SYSTEMD_UPSTREAM_CONF)
    }

    fn read(path: &str) -> Self {
        Self::parse(&std::fs::read_to_string(path).unwrap_or_default())
    }

    fn parse(text: &str) -> Self {
        let mut found = Self::default();
        for line in text.lines() {
            let mut words = line.split_whitespace();
            match words.next() {
                Some("nameserver") if found.servers.len() < MAX_SERVERS => {
                    found.servers.extend(words.next().and_then(server));
                }
                // The last of these lines counts. The root domain (`.`) is searched anyway.
                Some("search" | "domain") => {
                    let domains = words.take_while(|word| !word.starts_with(['#', ';']));
                    found.search = domains.filter(|it| *it != ".").map(str::to_owned).collect();
                }
                _ => {}
            }
        }
        found
    }
}

/// Reads the address of a name server, with its interface if given by number or name
/// (`fe80::1%eth0`).
fn server(text: &str) -> Option<SocketAddr> {
    let Some((addr, interface)) = text.split_once('%') else {
        return Some(SocketAddr::new(text.parse().ok()?, PORT));
    };
    let index = || std::fs::read_to_string(format!("/sys/class/net/{interface}/ifindex")).ok();
    let scope = interface.parse().ok().or_else(|| index()?.trim().parse().ok())?;
    Some(SocketAddrV6::new(addr.parse().ok()?, PORT, 0, scope).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_servers_are_read_in_order_and_the_last_search_counts() {
        let text = "# comment\ndomain x.y\nnameserver 10.0.0.2\nnameserver\tfd00::1 # two\n\
                    nameserver fe80::1%no-such\nnameservers 1.1.1.1\n nameserver fe80::1%7\n\
                    nameserver 10.0.0.3\nsearch corp.example . lab.example # here\n";
        let ResolverConfig { servers, search } = ResolverConfig::parse(text);
        let servers: Vec<String> = servers.iter().map(SocketAddr::to_string).collect();
        assert_eq!(servers, ["10.0.0.2:53", "[fd00::1]:53", "[fe80::1%7]:53"]);
        assert_eq!(search, ["corp.example", "lab.example"]);
    }
}

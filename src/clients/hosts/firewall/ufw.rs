//! The rules of ufw, read from `ufw status verbose`. The daemon opens its own interfaces in the iptables chains that ufw uses.

use std::net::IpAddr;

use ipnet::IpNet;

use super::ports::{ProtocolPort, RulePorts};
use crate::facts::{FactLines, parse_network};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Ufw {
    refuses_by_default: bool,
    /// The rules that admit inbound connections, in their order.
    rules: Vec<UfwRule>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct UfwRule {
    is_ipv6: bool,
    source: Option<IpNet>,
    destination: Option<IpNet>,
    interface: Option<String>,
    ports: RulePorts,
    limits_rate: bool,
}

impl UfwRule {
    /// Parses a line such as `10.0.0.1 22/tcp (OpenSSH) on eth1  LIMIT IN  10.0.0.0/8 # comment`.
    fn parse(line: &str) -> Option<Self> {
        let line = line.split(" # ").next()?;
        let limited = line.split_once(" LIMIT IN ");
        let (to, from) = limited.or_else(|| line.split_once(" ALLOW IN "))?;
        let (to, interface) = to.rsplit_once(" on ").map_or((to, None), |it| (it.0, Some(it.1)));
        let mut words = to.split_whitespace();
        let first = words.next()?;
        // The protocol follows the address in a rule without ports.
        let without_protocol =
            |it: &str| parse_network(it.trim_end_matches("/tcp").trim_end_matches("/udp"));
        let destination = without_protocol(first);
        let mut ports = RulePorts::default();
        let listed = if destination.is_some() { words.next() } else { Some(first) };
        match listed.filter(|it| !it.starts_with("Anywhere")) {
            Some(listed) => ports.add(listed),
            None => {
                let protocol = ["/tcp", "/udp"].into_iter().find(|it| line.contains(it));
                ports.add(&format!("{}{}", RulePorts::ALL, protocol.unwrap_or_default()));
            }
        }
        let source = from.split_whitespace().next().and_then(without_protocol);
        Some(Self {
            is_ipv6: line.contains("(v6)")
                || source.or(destination).is_some_and(|it| it.addr().is_ipv6()),
            source,
            destination,
            interface: interface.map(|it| it.trim().to_owned()),
            ports,
            limits_rate: limited.is_some(),
        })
    }

    fn applies_to(&self, interface: &str, address: IpAddr, port: ProtocolPort) -> bool {
        self.is_ipv6 == address.is_ipv6()
            && self.destination.is_none_or(|it| it.contains(&address))
            && self.interface.as_deref().is_none_or(|it| super::names_interface(it, interface))
            && self.ports.contains(port)
    }
}

impl Ufw {
    pub(super) fn parse(lines: FactLines<'_>) -> Option<Self> {
        let default = lines.all("ufw").find_map(|line| line.strip_prefix("Default: "))?;
        Some(Self {
            refuses_by_default: !default.starts_with("allow (incoming)"),
            rules: lines.all("ufw").filter_map(UfwRule::parse).collect(),
        })
    }

    pub(super) const fn refuses_by_default(&self) -> bool {
        self.refuses_by_default
    }

    /// Whether a rule opens a port of an address, to all sources or to some.
    pub(super) fn opens(&self, interface: &str, address: IpAddr, port: ProtocolPort) -> bool {
        self.rules.iter().any(|it| it.applies_to(interface, address, port))
    }

    /// Whether the rule that admits a client to a port limits the rate of its connections.
    pub(super) fn limits(
        &self,
        client: IpAddr,
        interface: &str,
        address: IpAddr,
        port: ProtocolPort,
    ) -> bool {
        let mut rules = self.rules.iter().filter(|it| it.applies_to(interface, address, port));
        let first = rules.find(|it| it.source.is_none_or(|it| it.contains(&client)));
        first.is_some_and(|it| it.limits_rate)
    }
}

//! The zones of firewalld, read from `firewall-cmd --list-all-zones`. A connection belongs to the zone of its source, or else to
//! that of its interface.

use ipnet::IpNet;
use swarm_domain::node::connectivity::WIREGUARD_INTERFACE;

use super::ports::{ProtocolPort, RulePorts};
use crate::facts::{FactLines, parse_network};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Firewalld {
    default_zone: String,
    zones: Vec<FirewalldZone>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct FirewalldZone {
    name: String,
    interfaces: Vec<String>,
    /// Networks, MAC addresses and IP sets.
    sources: Vec<String>,
    accepts_all: bool,
    /// The ports of the zone's services, ports and accepting rich rules.
    ports: RulePorts,
}

impl FirewalldZone {
    fn read_line(&mut self, line: &str, facts: FactLines<'_>) {
        let ports_of = |service: &str| {
            let mut services = facts.all("firewalld_service").filter_map(|it| it.split_once(' '));
            services.find(|it| it.0 == service).map_or("", |it| it.1).split_whitespace()
        };
        let mut words = line.split_whitespace();
        match words.next() {
            Some("target:") => self.accepts_all = words.eq(["ACCEPT"]),
            Some("interfaces:") => self.interfaces = words.map(str::to_owned).collect(),
            Some("sources:") => self.sources = words.map(str::to_owned).collect(),
            Some("services:") => words.flat_map(ports_of).for_each(|it| self.ports.add(it)),
            Some("ports:") => words.for_each(|it| self.ports.add(it)),
            Some("rule") if words.any(|it| it == "accept") => {
                let value = |key| line.split_once(key)?.1.split('"').next();
                let has_other_element = [" protocol value=", " icmp-type ", " source-port "]
                    .iter()
                    .any(|it| line.contains(it));
                match (value(" service name=\""), value(" port port=\"").zip(value(" protocol=\"")))
                {
                    (Some(service), _) => ports_of(service).for_each(|it| self.ports.add(it)),
                    (_, Some((ports, protocol))) => self.ports.add(&format!("{ports}/{protocol}")),
                    _ if has_other_element => {}
                    _ => self.ports.add(RulePorts::ALL),
                }
            }
            _ => {}
        }
    }

    fn opens(&self, port: ProtocolPort) -> bool {
        self.accepts_all || self.ports.contains(port)
    }
}

impl Firewalld {
    pub(super) fn parse(lines: FactLines<'_>) -> Option<Self> {
        let default_zone = lines.all("firewalld_default_zone").next()?.to_owned();
        let mut zones = Vec::<FirewalldZone>::new();
        for line in lines.all("firewalld").filter(|it| !it.is_empty()) {
            match (line.split([' ', '\t']).next().unwrap_or_default(), zones.last_mut()) {
                ("", Some(zone)) => zone.read_line(line, lines),
                (name, _) => {
                    zones.push(FirewalldZone { name: name.to_owned(), ..Default::default() })
                }
            }
        }
        Some(Self { default_zone, zones })
    }

    pub(super) fn zone_of(&self, interface: &str) -> &str {
        let has_it = |zone: &&FirewalldZone| {
            zone.interfaces.iter().any(|it| super::names_interface(it, interface))
        };
        self.zones.iter().find(has_it).map_or(&self.default_zone, |zone| &zone.name)
    }

    /// Whether a zone opens a port on an interface, to all sources or to some.
    pub(super) fn opens(&self, interface: &str, port: ProtocolPort) -> bool {
        let own = self.zone_of(interface);
        self.zones.iter().any(|it| (it.name == own || !it.sources.is_empty()) && it.opens(port))
    }

    pub(super) fn zone_opens(&self, zone: &str, port: ProtocolPort) -> bool {
        self.zones.iter().any(|it| it.name == zone && it.opens(port))
    }

    /// Returns the zone of sources that the other nodes belong to, if there is one: it lists one of their ports, or has the
    /// whole subnet.
    pub(super) fn zone_of_nodes(&self, subnet: IpNet, ports: &[ProtocolPort]) -> Option<&str> {
        let is_for_nodes = |zone: &&FirewalldZone| {
            let mut networks = zone.sources.iter().filter_map(|it| parse_network(it));
            !zone.sources.is_empty() && ports.iter().any(|it| zone.ports.contains(*it))
                || networks.any(|it| it.contains(&subnet))
        };
        self.zones.iter().find(is_for_nodes).map(|zone| zone.name.as_str())
    }

    /// Whether decrypted packets are accepted. firewalld has a table of its own, in which the daemon cannot do that.
    pub(super) fn trusts_tunnel(&self) -> bool {
        let own = self.zone_of(WIREGUARD_INTERFACE);
        self.zones.iter().any(|it| it.name == own && it.accepts_all)
    }
}

//! The firewall of a host, ufw or firewalld, and the commands that open it for a node.
//!
//! The ports are opened to all sources, so that a new node needs no change on the others, and workers behind NAT can connect.
//! TLS and WireGuard authenticate their peers, and the daemon's own rules drop VXLAN packets that come from no node.
//! A port that is open to certain sources already, by a rule, a service or a zone, is left as it is.

mod firewalld;
mod ports;
mod ufw;

use std::fmt;
use std::net::IpAddr;

use anyhow::Context as _;
use ipnet::IpNet;
use swarm_domain::node::connectivity::{
    INNER_VXLAN_PORT_OFFSET, OverlayTransport, RELAY_PORT_OFFSET, WIREGUARD_INTERFACE,
};

use self::firewalld::Firewalld;
use self::ports::ProtocolPort;
use self::ufw::Ufw;
use super::facts::{FactLines, NetworkFacts};
use super::plan::NodeGoal;
use super::session::HostSession;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum HostFirewall {
    Ufw(Ufw),
    Firewalld(Firewalld),
}

/// The commands that open a firewall for a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FirewallChange {
    program: &'static str,
    commands: Vec<Vec<String>>,
}

impl HostFirewall {
    /// Parses the output of `observe_firewall`; `None` if the host has no such firewall.
    pub(crate) fn parse(lines: FactLines<'_>) -> Option<Self> {
        Firewalld::parse(lines).map(Self::Firewalld).or_else(|| Ufw::parse(lines).map(Self::Ufw))
    }

    /// Returns the commands for what no rule opens yet. A rule for some sources only is the user's choice, and is kept.
    pub(crate) fn missing(&self, network: &NetworkFacts, goal: NodeGoal) -> Option<FirewallChange> {
        let (interface, address) = network.node_interface();
        let all = node_ports(goal);
        let closed = |opens: &dyn Fn(ProtocolPort) -> bool| -> Vec<_> {
            all.iter().copied().filter(|port| !opens(*port)).collect()
        };
        match self {
            Self::Ufw(ufw) => {
                ufw_change(ufw, &closed(&|port| ufw.opens(interface, address.addr(), port)))
            }
            Self::Firewalld(firewalld) => {
                let mut ports = closed(&|port| firewalld.opens(interface, port));
                let of_nodes = firewalld.zone_of_nodes(IpNet::trunc(&address), &all);
                // Decrypted packets have the nodes' addresses, so they get into that zone, and not into the tunnel's.
                let inner = (goal.data_path_port.saturating_add(INNER_VXLAN_PORT_OFFSET), "udp");
                ports.extend(of_nodes.filter(|it| !firewalld.zone_opens(it, inner)).map(|_| inner));
                let zone = of_nodes.unwrap_or_else(|| firewalld.zone_of(interface));
                firewalld_change(firewalld, zone, &ports)
            }
        }
    }

    /// Returns the commands that open all ports of a node to all sources.
    pub(crate) fn complete(
        &self,
        network: &NetworkFacts,
        goal: NodeGoal,
    ) -> Option<FirewallChange> {
        match self {
            Self::Ufw(ufw) => ufw_change(ufw, &node_ports(goal)),
            Self::Firewalld(it) => {
                firewalld_change(it, it.zone_of(network.node_interface().0), &node_ports(goal))
            }
        }
    }

    /// Returns the command that exempts this machine from the firewall's limit on SSH logins, if it has one.
    pub(crate) fn login_limit_remedy(&self, network: &NetworkFacts) -> Option<String> {
        let Self::Ufw(ufw) = self else { return None };
        let (client, address, port): (IpAddr, _, _) =
            (network.ssh_client?, network.ssh_address?, network.ssh_port?);
        let interface = network.interface_of(address).map_or("", |it| it.0);
        ufw.limits(client, interface, address, (port, "tcp"))
            .then(|| format!("ufw prepend allow from {client} to any port {port} proto tcp"))
    }
}

/// Whether a rule's interface, which may end with the wildcard `+`, stands for an interface.
fn names_interface(pattern: &str, interface: &str) -> bool {
    pattern.strip_suffix('+').map_or(pattern == interface, |it| interface.starts_with(it))
}

fn ufw_change(ufw: &Ufw, ports: &[ProtocolPort]) -> Option<FirewallChange> {
    let allow = |(port, protocol): &ProtocolPort| {
        vec!["ufw".to_owned(), "allow".to_owned(), format!("{port}/{protocol}")]
    };
    (ufw.refuses_by_default() && !ports.is_empty())
        .then(|| FirewallChange { program: "ufw", commands: ports.iter().map(allow).collect() })
}

fn firewalld_change(
    firewalld: &Firewalld,
    zone: &str,
    ports: &[ProtocolPort],
) -> Option<FirewallChange> {
    let mut changes: Vec<Vec<String>> = Vec::new();
    if !ports.is_empty() {
        let added = ports.iter().map(|(port, protocol)| format!("--add-port={port}/{protocol}"));
        changes.push([format!("--zone={zone}")].into_iter().chain(added).collect());
    }
    if !firewalld.trusts_tunnel() {
        let interface = format!("--add-interface={WIREGUARD_INTERFACE}");
        changes.push(vec!["--zone=trusted".to_owned(), interface]);
    }
    // Each change is made twice, since a reload would discard the user's other runtime rules.
    let starts = [&["firewall-cmd", "--permanent"][..], &["firewall-cmd"]];
    let commands = starts.into_iter().flat_map(|start| {
        let start = start.iter().map(|it| (*it).to_owned());
        changes.iter().map(move |it| start.clone().chain(it.iter().cloned()).collect())
    });
    (!changes.is_empty())
        .then(|| FirewallChange { program: "firewalld", commands: commands.collect() })
}

impl FirewallChange {
    pub(crate) const fn program(&self) -> &'static str {
        self.program
    }

    /// Runs the commands on a host.
    pub(crate) async fn apply(&self, session: &HostSession) -> anyhow::Result<()> {
        for command in &self.commands {
            let words: Vec<_> =
                ["change_firewall"].into_iter().chain(command.iter().map(String::as_str)).collect();
            session.call(&words).await.with_context(|| {
                format!("{}: `{}` failed", session.target.host(), command.join(" "))
            })?;
        }
        Ok(())
    }
}

/// Shows each command on a new, indented line.
impl fmt::Display for FirewallChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.commands.iter().try_for_each(|command| write!(f, "\n      {}", command.join(" ")))
    }
}

/// Returns the ports on which a node may receive packets from other nodes, whatever its later role.
fn node_ports(goal: NodeGoal) -> Vec<ProtocolPort> {
    let ports = [
        (goal.listen_port, "tcp"),
        (OverlayTransport::Vxlan.udp_port(goal.data_path_port), "udp"),
        (OverlayTransport::WireGuard.udp_port(goal.data_path_port), "udp"),
        (goal.data_path_port.saturating_add(RELAY_PORT_OFFSET), "udp"),
    ];
    if goal.is_behind_nat { Vec::new() } else { ports.to_vec() }
}

#[cfg(test)]
mod tests;

//! The firewall of a host, ufw or firewalld, and the commands that open it for a node.
//!
//! The ports are opened to all sources, so that a new node needs no change on the others, and workers behind NAT can connect.
//! TLS and WireGuard authenticate their peers, and the daemon's own rules drop VXLAN packets that come from no node.

use std::fmt;
use std::ops::RangeInclusive;

use anyhow::Context as _;
use swarm_domain::node::connectivity::{OverlayTransport, RELAY_PORT_OFFSET, WIREGUARD_INTERFACE};

use super::facts::FactLines;
use super::plan::NodeGoal;
use super::session::HostSession;

/// A firewall that refuses inbound connections unless a rule allows them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct HostFirewall {
    program: FirewallProgram,
    open: Vec<OpenPorts>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum FirewallProgram {
    /// The daemon opens its own interfaces in the iptables chains that ufw uses.
    Ufw,
    /// firewalld has a table of its own, in which only firewalld can accept the WireGuard interface.
    Firewalld { zone: String, trusts_tunnel: bool },
}

/// The ports that a rule opens, to all sources or to some.
#[derive(Clone, Debug, PartialEq, Eq)]
struct OpenPorts {
    ports: RangeInclusive<u16>,
    /// `tcp` or `udp`; `None` for both.
    protocol: Option<String>,
}

/// The commands that open a firewall for a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct FirewallChange {
    program: &'static str,
    commands: Vec<Vec<String>>,
}

impl HostFirewall {
    /// Parses the output of `observe_firewall`; `None` if the host has no such firewall.
    pub(super) fn parse(lines: FactLines<'_>) -> Option<Self> {
        let program = match lines.text("firewall") {
            "ufw" => FirewallProgram::Ufw,
            "firewalld" => FirewallProgram::Firewalld {
                zone: lines.text("firewall_zone").to_owned(),
                trusts_tunnel: lines.has("firewall_trusts_tunnel"),
            },
            _ => return None,
        };
        Some(Self { program, open: lines.all("firewall_ports").flat_map(parse_ports).collect() })
    }

    /// Returns the commands for what no rule opens yet. A rule for some sources only is the user's choice, and is kept.
    pub(super) fn missing(&self, goal: NodeGoal) -> Option<FirewallChange> {
        let is_open = |port: u16, protocol: &str| {
            self.open.iter().any(|it| {
                it.ports.contains(&port) && it.protocol.as_deref().is_none_or(|it| it == protocol)
            })
        };
        self.change(node_ports(goal).filter(|(port, protocol)| !is_open(*port, protocol)))
    }

    /// Returns the commands that open all ports of a node to all sources.
    pub(super) fn complete(&self, goal: NodeGoal) -> Option<FirewallChange> {
        self.change(node_ports(goal))
    }

    fn change(&self, ports: impl Iterator<Item = (u16, &'static str)>) -> Option<FirewallChange> {
        let ports: Vec<_> = ports.map(|(port, protocol)| format!("{port}/{protocol}")).collect();
        let (program, commands): (_, Vec<Vec<String>>) = match &self.program {
            FirewallProgram::Ufw => (
                "ufw",
                ports
                    .into_iter()
                    .map(|port| vec!["ufw".to_owned(), "allow".to_owned(), port])
                    .collect(),
            ),
            FirewallProgram::Firewalld { zone, trusts_tunnel } => {
                let mut changes: Vec<Vec<String>> = Vec::new();
                if !ports.is_empty() {
                    let added = ports.iter().map(|port| format!("--add-port={port}"));
                    changes.push([format!("--zone={zone}")].into_iter().chain(added).collect());
                }
                if !trusts_tunnel {
                    changes.push(vec![
                        "--zone=trusted".to_owned(),
                        format!("--add-interface={WIREGUARD_INTERFACE}"),
                    ]);
                }
                // Each change is made twice, since a reload would discard the user's other runtime rules.
                let starts = [
                    vec!["firewall-cmd".to_owned(), "--permanent".to_owned()],
                    vec!["firewall-cmd".to_owned()],
                ];
                (
                    "firewalld",
                    starts
                        .iter()
                        .flat_map(|start| {
                            changes.iter().map(|it| [start.clone(), it.clone()].concat())
                        })
                        .collect(),
                )
            }
        };
        (!commands.is_empty()).then_some(FirewallChange { program, commands })
    }
}

impl FirewallChange {
    /// Returns the name of the firewall.
    pub(super) const fn program(&self) -> &'static str {
        self.program
    }

    /// Runs the commands on a host.
    pub(super) async fn apply(&self, session: &HostSession) -> anyhow::Result<()> {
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
fn node_ports(goal: NodeGoal) -> impl Iterator<Item = (u16, &'static str)> {
    let ports = [
        (goal.listen_port, "tcp"),
        (OverlayTransport::Vxlan.udp_port(goal.data_path_port), "udp"),
        (OverlayTransport::WireGuard.udp_port(goal.data_path_port), "udp"),
        (goal.data_path_port.saturating_add(RELAY_PORT_OFFSET), "udp"),
    ];
    ports.into_iter().filter(move |_| !goal.is_behind_nat)
}

/// Parses ports as the firewalls list them, such as `2377`, `80,443/tcp`, `4789:4790/udp` and `4789-4790/udp`.
fn parse_ports(text: &str) -> impl Iterator<Item = OpenPorts> {
    let (list, protocol) = text.split_once('/').map_or((text, None), |(list, it)| (list, Some(it)));
    list.split(',').filter_map(move |range| {
        let (first, last) = range.split_once([':', '-']).unwrap_or((range, range));
        Some(OpenPorts {
            ports: first.parse().ok()?..=last.parse().ok()?,
            protocol: protocol.map(str::to_owned),
        })
    })
}

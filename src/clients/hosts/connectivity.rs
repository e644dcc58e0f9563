//! The network checks of `swarm node add`: the ports between the hosts, and after the join the network between their tasks.
//!
//! The network between tasks is tested between the new hosts and up to ten other nodes.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::bail;
use futures::future::join_all;
use swarm_client::is_not_found;
use swarm_client::reply::ApiNode;
use swarm_domain::node::connectivity::abbreviated_list;

use super::existing::{ExistingCluster, manager_address};
use super::install::PlannedHost;
use super::plan::NodeGoal;
use super::port_check::{
    PortCheck, PortCheckFindings, PortCheckHost, PortCheckStage, PortCheckStanding,
};
use super::program::NodePrograms;
use super::survey::SurveyedHost;
use super::{advertise, retry_until};
use crate::node_address::{NODE_PORT, NodeAddressOptions};

/// How long a new node may take to reach the others through the overlay network. Two nodes behind NAT try two endpoints before
/// their relay.
const TASK_NETWORK_TIMEOUT: Duration = Duration::from_secs(40);

/// The hosts of one `swarm node add`, and the nodes that they must reach.
#[derive(Clone, Copy)]
pub(crate) struct ConnectivityCheck<'a> {
    pub(crate) hosts: &'a [PlannedHost],
    /// The other nodes to which the command is logged in.
    pub(crate) peers: &'a [SurveyedHost],
    pub(crate) existing: &'a ExistingCluster,
    pub(crate) address: &'a NodeAddressOptions,
}

/// Returns what a node that exists needs of its firewall.
pub(crate) fn goal_of(node: &ApiNode, existing: &ExistingCluster) -> NodeGoal {
    NodeGoal {
        role: node.spec.role,
        listen_port: manager_address(node).map_or(NODE_PORT, |it| it.port()),
        data_path_port: existing.data_path_port,
        is_behind_nat: node.description.machine.nat_addr.is_some(),
    }
}

pub(crate) fn describe_node(node: &ApiNode, standing: PortCheckStanding) -> Option<PortCheckHost> {
    let machine = &node.description.machine;
    let control = manager_address(node)
        .or_else(|| Some(SocketAddr::new(node.status.addr.parse().ok()?, NODE_PORT)))?;
    Some(PortCheckHost {
        name: machine.hostname.clone(),
        role: node.spec.role,
        control,
        data_path: machine.data_path_addr.unwrap_or_else(|| control.ip()),
        standing,
        is_behind_nat: machine.nat_addr.is_some(),
        remedy: String::new(),
    })
}

impl<'a> ConnectivityCheck<'a> {
    /// Returns the tested nodes that the command does not name, each with its host if the command is logged in to it.
    fn other_nodes(self) -> impl Iterator<Item = (&'a ApiNode, Option<&'a SurveyedHost>)> {
        let is_named = move |node: &ApiNode| {
            self.hosts.iter().any(|it| self.existing.node_of(it).is_some_and(|it| it.id == node.id))
        };
        let others = self.existing.tested_nodes().filter(move |node| !is_named(node));
        others.map(move |node| (node, self.peers.iter().find(|it| it.node_id() == Some(&node.id))))
    }

    pub(crate) async fn check_ports(
        self,
        stage: PortCheckStage,
        programs: &NodePrograms,
    ) -> anyhow::Result<PortCheckFindings> {
        let (mut hosts, mut runners) = (Vec::new(), Vec::new());
        for planned in self.hosts {
            let described = match self.existing.node_of(planned) {
                Some(node) => describe_node(node, PortCheckStanding::NamedNode)
                    .map(|it| PortCheckHost { role: it.role.max(planned.goal.role), ..it }),
                None => self.describe_new_host(planned),
            };
            let Some(mut described) = described else { continue };
            described.remedy += &planned.host.firewall_remedy(planned.goal);
            let program = match stage {
                PortCheckStage::BeforeJoin => planned.staged_program(programs),
                PortCheckStage::AfterJoin => planned.host.facts.installation.program.clone(),
            };
            hosts.push(described);
            runners.push(Some((&planned.host.session, program)));
        }
        for (node, peer) in self.other_nodes() {
            let Some(described) = describe_node(node, PortCheckStanding::OtherNode) else {
                continue;
            };
            let remedy =
                peer.map(|it| it.firewall_remedy(goal_of(node, self.existing))).unwrap_or_default();
            hosts.push(PortCheckHost { remedy, ..described });
            runners.push(peer.map(|peer| (&peer.session, peer.facts.installation.program.clone())));
        }
        let check = PortCheck {
            hosts,
            data_path_port: self.existing.data_path_port,
            is_encrypted: self.existing.is_encrypted(),
        };
        check.run(stage, &runners).await
    }

    fn describe_new_host(self, planned: &PlannedHost) -> Option<PortCheckHost> {
        let (chosen, goal) = (planned.address.as_ref()?, planned.goal);
        let port = advertise::port_of(&self.address.advertise_addr).unwrap_or(goal.listen_port);
        let may_be_behind_nat =
            chosen.local.is_some() && goal.role == swarm_domain::node::Role::Worker;
        Some(PortCheckHost {
            name: planned.host.name().to_owned(),
            role: goal.role,
            control: SocketAddr::new(chosen.ip, port),
            data_path: advertise::resolve(
                &planned.host.facts.network,
                &self.address.data_path_addr,
            )
            .unwrap_or(chosen.ip),
            standing: PortCheckStanding::Joining,
            is_behind_nat: goal.is_behind_nat,
            remedy: if may_be_behind_nat {
                "; if only ssh is forwarded to the host, pass --behind-nat"
            } else {
                ""
            }
            .to_owned(),
        })
    }

    /// Makes each host, which is the node with the ID at its index, connect from its task network to that of every other host
    /// and of the tested nodes.
    pub(crate) async fn check_task_network(self, ids: &[String]) -> PortCheckFindings {
        let named = self.hosts.iter().zip(ids).map(|(it, id)| ProbedNode {
            id,
            name: it.host.name(),
            host: Some((&it.host, it.goal)),
        });
        let others = self.other_nodes().map(|(node, host)| ProbedNode {
            id: &node.id,
            name: &node.description.machine.hostname,
            host: host.map(|host| (host, goal_of(node, self.existing))),
        });
        let nodes: Vec<_> = named.chain(others).collect();
        // A connection proves both directions, so each pair is probed once.
        let probes = self
            .hosts
            .iter()
            .enumerate()
            .map(|(index, it)| unreachable_nodes(&it.host, &nodes[index + 1..]));
        let (mut findings, mut involved) = (PortCheckFindings::default(), Vec::new());
        for (node, outcome) in nodes.iter().zip(join_all(probes).await) {
            match outcome {
                Ok(silent) if silent.is_empty() => {}
                Ok(silent) => {
                    let names: Vec<_> = silent.iter().map(|it| it.name.to_owned()).collect();
                    findings.obstacles.push(format!(
                        "{}: no packet passes between its tasks and those of {}",
                        node.name,
                        abbreviated_list(&names)
                    ));
                    involved.extend(silent.iter().map(|it| it.id).chain([node.id]));
                }
                Err(error) if is_not_found(&error) => {
                    findings.warnings.push(format!("{}: the network of its tasks was not tested, which needs this release there", node.name));
                }
                Err(error) => findings.obstacles.push(format!(
                    "{}: cannot test the network of its tasks: {error:#}",
                    node.name
                )),
            }
        }
        let hosts = nodes.iter().filter(|it| involved.contains(&it.id)).filter_map(|it| it.host);
        let closed = hosts.filter(|(host, goal)| host.missing_firewall_rules(*goal).is_some());
        let remedies: Vec<_> = closed
            .map(|(host, goal)| host.firewall_remedy(goal).trim_start_matches("; ").to_owned())
            .collect();
        if remedies.is_empty() && !involved.is_empty() {
            findings.obstacles.push("the firewalls of the hosts must accept the interfaces ov* and swarm-wg (docs/getting-started/install.md#firewalls)".to_owned());
        }
        findings.obstacles.extend(remedies);
        findings
    }
}

/// A node at one end of a probe of the task network.
#[derive(Clone, Copy)]
struct ProbedNode<'a> {
    id: &'a str,
    name: &'a str,
    host: Option<(&'a SurveyedHost, NodeGoal)>,
}

/// Returns the nodes that a host cannot reach through the overlay network in time.
async fn unreachable_nodes<'a>(
    host: &SurveyedHost,
    nodes: &[ProbedNode<'a>],
) -> anyhow::Result<Vec<ProbedNode<'a>>> {
    let ids: Vec<_> = nodes.iter().map(|it| it.id).collect();
    let silent = async || -> anyhow::Result<Vec<ProbedNode<'a>>> {
        let responding =
            if ids.is_empty() { Vec::new() } else { host.client.probe_nodes(&ids).await? };
        Ok(nodes.iter().filter(|it| !responding.iter().any(|id| id == it.id)).copied().collect())
    };
    if silent().await?.is_empty() {
        return Ok(Vec::new());
    }
    let all_respond =
        async || if silent().await?.is_empty() { Ok(()) } else { bail!("not all nodes respond") };
    match retry_until(TASK_NETWORK_TIMEOUT, all_respond).await {
        Ok(()) => Ok(Vec::new()),
        Err(_) => silent().await,
    }
}

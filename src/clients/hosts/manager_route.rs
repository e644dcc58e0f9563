//! Finds the address at which new hosts reach the managers, before anything is installed on them.
//!
//! A first manager advertises its private address, which suits hosts in the same network. Addresses alone cannot show whether a
//! host is in it, since the default networks of two accounts are the same, so the hosts try to connect.

use std::net::{IpAddr, SocketAddr};

use futures::future::join_all;
use swarm_domain::network::nat::is_public;

use super::advertise::{self, ManagerRoute};
use super::existing::{ExistingCluster, manager_address};
use super::facts::FactLines;
use super::not_ready_reason;
use super::survey::SurveyedHost;

#[derive(Clone, Copy, Debug)]
pub(crate) struct ManagerProbe {
    pub(crate) route: ManagerRoute,
    /// Whether the connection failed. A host without a program for the attempt counts as connected.
    pub(crate) has_failed: bool,
}

/// The change of the only node's advertised address to one that the new hosts can reach.
pub(crate) struct ManagerMove {
    /// The ID of the manager's node.
    pub(crate) node: String,
    pub(crate) from: SocketAddr,
    pub(crate) to: SocketAddr,
    /// Whether all networks are encrypted first, because the address is public and the user has not decided that.
    pub(crate) encrypts: bool,
}

/// How new hosts reach the cluster.
pub(crate) struct ManagerRoutes {
    /// The probe of each host, at the address that the manager will advertise.
    pub(crate) probes: Vec<ManagerProbe>,
    pub(crate) manager_move: Option<ManagerMove>,
    pub(crate) obstacle: String,
}

async fn probe(host: &SurveyedHost, manager: SocketAddr) -> ManagerProbe {
    let (ip, port) = (manager.ip().to_string(), manager.port().to_string());
    let output = host.session.call(&["observe_connection", &ip, &port]).await.unwrap_or_default();
    let lines = FactLines(&output);
    let route =
        ManagerRoute { manager: manager.ip(), source: lines.text("route_source").parse().ok() };
    ManagerProbe { route, has_failed: lines.text("connects") == "no" }
}

/// Makes each host connect to the first manager. `nodes` are the nodes to which the command is logged in, and `firewall` gives
/// the remedy for the firewall of one of them.
pub(crate) async fn find(
    hosts: &[&SurveyedHost],
    existing: &ExistingCluster,
    nodes: &[&SurveyedHost],
    firewall: impl Fn(&SurveyedHost) -> String,
) -> ManagerRoutes {
    let from = existing.managers[0];
    let probe_all = |at| join_all(hosts.iter().map(move |host| probe(host, at)));
    let probes = probe_all(from).await;
    let node = existing.nodes.iter().find(|it| manager_address(it) == Some(from));
    let Some(node) = node.filter(|_| probes.iter().any(|it| it.has_failed)) else {
        return ManagerRoutes { probes, manager_move: None, obstacle: String::new() };
    };
    let (name, port) = (&node.description.machine.hostname, from.port());
    let host = nodes.iter().find(|it| it.node_id() == Some(&node.id));
    let outside = host
        .and_then(|it| advertise::outside_address(&it.facts.network))
        .filter(|ip| *ip != from.ip());
    let closed = |addresses: &str| {
        format!(
            "cannot connect to the manager {name} at {addresses}: open TCP port {port} in the firewalls of that host and of its \
             network{}",
            host.map(|it| firewall(it)).unwrap_or_default()
        )
    };
    let Some(to) = outside.map(|ip| SocketAddr::new(ip, port)) else {
        let private = "; the address is private, so for hosts in other networks the managers must advertise their public \
                       addresses (docs/operating/nodes.md#hosts-in-several-clouds)";
        let obstacle = closed(&from.to_string()) + if is_public(from.ip()) { "" } else { private };
        return ManagerRoutes { probes, manager_move: None, obstacle };
    };
    let outside_probes = probe_all(to).await;
    let is_alone = existing.nodes.iter().all(|it| {
        it.id == node.id || it.manager_status.is_none() && not_ready_reason(it).is_some()
    });
    let obstacle = if outside_probes.iter().any(|it| it.has_failed) {
        closed(&format!("{from}, and not all hosts can at {to}"))
    } else if is_alone {
        let encrypts = is_public(to.ip()) && existing.cluster.spec.encrypt_networks.is_none();
        let manager_move = Some(ManagerMove { node: node.id.clone(), from, to, encrypts });
        return ManagerRoutes { probes: outside_probes, manager_move, obstacle: String::new() };
    } else {
        format!(
            "the manager {name} advertises {}, which the host cannot reach: make the nodes advertise their public addresses, one \
             at a time, and repeat the command:{}",
            from.ip(),
            move_commands(existing, nodes)
        )
    };
    ManagerRoutes { probes, manager_move: None, obstacle }
}

/// Returns the commands that make the managers advertise their public addresses, and the workers whose address is known.
fn move_commands(existing: &ExistingCluster, hosts: &[&SurveyedHost]) -> String {
    let command = |node: &swarm_client::reply::ApiNode| {
        let host = hosts.iter().find(|it| it.node_id() == Some(&node.id));
        let outside: Option<IpAddr> =
            host.and_then(|it| advertise::outside_address(&it.facts.network));
        let address = outside
            .map(|ip| ip.to_string())
            .or_else(|| node.manager_status.as_ref().map(|_| "ADDRESS".to_owned()))?;
        let target = host.map_or_else(
            || format!("ssh://root@{}", node.description.machine.hostname),
            |it| it.session.target.to_string(),
        );
        (address != node.status.addr)
            .then(|| format!("\n      swarm -H {target} node advertise {address}"))
    };
    existing.nodes.iter().filter_map(command).collect()
}

//! Finds the nodes that cannot reach each other on the UDP ports of the overlay network.

use std::collections::{BTreeMap, BTreeSet};

use swarm_domain::collections::DynSort as _;
use swarm_domain::node::Reachability;
use swarm_domain::node::connectivity::{
    OverlayTransport, TunnelPortReport, WIREGUARD_INTERFACE, abbreviated_list,
};
use swarm_domain::{Node, NodeId};
use swarm_state::State;

use crate::alarm::{Alarm, AlarmName};
use crate::facts::name_of;

/// Returns one alarm for each UDP port on which nodes get no response from each other. Nodes that are down or cannot set
/// up their network have their own alarms.
pub(crate) fn alarms(state: &State) -> Vec<Alarm> {
    let mut pairs: BTreeMap<OverlayTransport, BTreeSet<[String; 2]>> = BTreeMap::new();
    let mut has_nat = false;
    for node in state.nodes.values() {
        for path in node.description.iter().flat_map(|it| &it.connectivity.peers) {
            let Some(other) = state.node(path.node) else { continue };
            if is_operational(node, path.transport) && is_operational(other, path.transport) {
                let mut names = [name_of(node), name_of(other)];
                names.dyn_sort();
                pairs.entry(path.transport).or_default().insert(names);
                has_nat |= is_behind_nat(node) || is_behind_nat(other);
            }
        }
    }
    let alarm = |(transport, pairs): (OverlayTransport, BTreeSet<[String; 2]>)| {
        let port = udp_port(state, transport);
        let pairs: Vec<_> = pairs.iter().map(|[one, other]| format!("{one} <-> {other}")).collect();
        let (traffic, more) = match transport {
            OverlayTransport::Vxlan => ("traffic", ""),
            OverlayTransport::WireGuard if has_nat => (
                "encrypted traffic",
                "; nodes behind NAT must also reach the UDP port of their relay",
            ),
            OverlayTransport::WireGuard => ("encrypted traffic", ""),
        };
        let interface = match transport {
            OverlayTransport::Vxlan => String::new(),
            OverlayTransport::WireGuard => {
                format!(", and let the hosts' firewalls accept the interface {WIREGUARD_INTERFACE}")
            }
        };
        let text = format!(
            "no {traffic} of tasks passes between these nodes: {}; open UDP port {port} between them \
             in the firewalls of the hosts and of the network{interface}{more}",
            abbreviated_list(&pairs)
        );
        Alarm { name: AlarmName::OverlayBlocked, subject: format!("UDP {port}"), text }
    };
    pairs.into_iter().map(alarm).collect()
}

/// Whether a node is up and has set up its end of an overlay network transport.
fn is_operational(node: &Node, transport: OverlayTransport) -> bool {
    let Some(description) = &node.description else { return false };
    let can_encrypt = description.tunnel.as_ref().is_none_or(|it| it.problem.is_empty());
    node.status.reachability == Reachability::Reachable
        && description.can_start_tasks()
        && (transport == OverlayTransport::Vxlan || can_encrypt)
}

fn is_behind_nat(node: &Node) -> bool {
    node.description.as_ref().is_some_and(|it| it.nat_addr.is_some())
}

fn udp_port(state: &State, transport: OverlayTransport) -> u16 {
    transport.udp_port(state.cluster.as_ref().map_or(0, |cluster| cluster.data_path_port))
}

/// Returns the nodes that must test whether the WireGuard port is reachable before encryption is enabled for all
/// networks. Nodes behind NAT are left out: they accept no inbound packets, and all their traffic is already encrypted.
pub fn tunnel_port_check_nodes(state: &State) -> Vec<NodeId> {
    let up = state.nodes.values().filter(|it| it.status.reachability == Reachability::Reachable);
    up.filter(|node| !is_behind_nat(node)).map(|node| node.id).collect()
}

/// Returns why the networks cannot be encrypted, given the reports of the nodes that have checked the WireGuard port.
pub fn tunnel_port_obstacle(
    state: &State,
    reports: &BTreeMap<NodeId, TunnelPortReport>,
) -> Option<String> {
    let name = |id: &NodeId| state.node(*id).map_or_else(|| id.to_string(), |it| name_of(it));
    let has_sent = |id: &&NodeId| matches!(reports.get(id), Some(TunnelPortReport::Missing(_)));
    let (mut pairs, mut in_use) = (Vec::new(), Vec::new());
    for (node, report) in reports {
        match report {
            TunnelPortReport::Missing(senders) => {
                let senders = senders.iter().filter(has_sent);
                pairs.extend(senders.map(|from| format!("{} -> {}", name(from), name(node))));
            }
            TunnelPortReport::InUse => in_use.push(name(node)),
        }
    }
    pairs.dyn_sort();
    let port = udp_port(state, OverlayTransport::WireGuard);
    let mut reasons = Vec::new();
    if !pairs.is_empty() {
        reasons.push(format!(
            "packets to UDP port {port} do not arrive ({}): open that port between all nodes",
            abbreviated_list(&pairs)
        ));
    }
    if !in_use.is_empty() {
        let nodes = abbreviated_list(&in_use);
        reasons.push(format!("another program uses UDP port {port} on {nodes}: stop it"));
    }
    (!reasons.is_empty()).then(|| {
        format!(
            "the networks were not encrypted, because that would cut the traffic between nodes: {}",
            reasons.join("; ")
        )
    })
}

#[cfg(test)]
mod tests {
    use swarm_domain::node::connectivity::OverlayPath;
    use swarm_state::Precondition;
    use swarm_state::fixtures::{commit, node, node_id, put, small};

    use super::*;

    /// Returns the alarms of a cluster in which `n1` and a changed `n2` get no response from each other.
    fn alarms_with(change: impl Fn(&mut Node)) -> Vec<Alarm> {
        let mut nodes = [(1, 2), (2, 1)].map(|(own, other)| {
            let path = OverlayPath { node: node_id(other), transport: OverlayTransport::WireGuard };
            let mut node = node(own);
            node.description.as_mut().unwrap().connectivity.peers.push(path);
            node
        });
        change(&mut nodes[1]);
        let mut state = small();
        commit(&mut state, nodes.map(|it| put(it, Precondition::Any)).into()).0.unwrap();
        alarms(&state)
    }

    #[test]
    fn closed_port_is_one_alarm_unless_a_node_has_its_own() {
        let found = alarms_with(|_| ());
        assert_eq!(found.len(), 1);
        assert!(found[0].text.contains(": n1 <-> n2; open UDP port 4790"), "{found:?}");
        assert_eq!(alarms_with(|it| it.status.reachability = Reachability::Unreachable), []);
        let degrade = |it: &mut Node| it.description.as_mut().unwrap().degraded.push_str("no nft");
        assert_eq!(alarms_with(degrade), []);
    }

    #[test]
    fn only_nodes_that_took_part_in_the_check_can_prevent_encryption() {
        let missing =
            |from: &[u8]| TunnelPortReport::Missing(from.iter().map(|it| node_id(*it)).collect());
        let obstacle = |first, second| {
            tunnel_port_obstacle(&small(), &[(node_id(1), first), (node_id(2), second)].into())
        };
        assert_eq!(obstacle(missing(&[3]), missing(&[3])), None);
        let closed = obstacle(missing(&[3]), missing(&[1, 3])).unwrap();
        assert!(closed.contains("UDP port 4790 do not arrive (n1 -> n2)"), "{closed}");
        let taken = obstacle(missing(&[2]), TunnelPortReport::InUse).unwrap();
        assert!(
            taken.ends_with("nodes: another program uses UDP port 4790 on n2: stop it"),
            "{taken}"
        );
    }
}

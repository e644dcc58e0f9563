//! Describes how the other nodes reach a node that may be behind NAT.

use std::collections::BTreeSet;

use swarm_client::reply::ApiNode;

/// Describes how tasks on other nodes reach a node: directly, by NAT hole punching, or through relays.
pub(super) fn reached(node: &ApiNode, nodes: &[ApiNode]) -> String {
    let machine = &node.description.machine;
    if machine.nat_addr.is_none() {
        return "directly".to_owned();
    }
    let name = |id: &str| {
        let known = nodes.iter().find(|node| node.id == id);
        known.map_or(id, |node| &node.description.machine.hostname).to_owned()
    };
    let relayed = machine.tunnel.iter().flat_map(|tunnel| tunnel.relayed.values());
    let relays: BTreeSet<String> = relayed.map(|id| name(&id.to_string())).collect();
    if relays.is_empty() {
        return "punched hole".to_owned();
    }
    let relays: Vec<String> = relays.into_iter().collect();
    format!("relay {}", relays.join(", "))
}

/// Returns the lines of `swarm node inspect --pretty` that describe how other nodes reach this node.
pub(super) fn lines(node: &ApiNode, nodes: &[ApiNode]) -> Vec<String> {
    let machine = &node.description.machine;
    let mut lines = vec![format!(" Reached:\t\t{}", reached(node, nodes))];
    if let Some(addr) = machine.nat_addr {
        lines.push(format!(" Behind NAT at:\t\t{addr}"));
    }
    let relayed = machine.tunnel.iter().flat_map(|tunnel| tunnel.relayed.keys());
    for id in relayed {
        let id = id.to_string();
        let known = nodes.iter().find(|node| node.id == id);
        let name = known.map_or(id.as_str(), |node| &node.description.machine.hostname);
        lines.push(format!("  through a relay from {name}"));
    }
    lines
}

#[cfg(test)]
mod tests {
    use swarm_domain::NodeId;
    use swarm_domain::network::tunnel::{TunnelEndpoint, TunnelKey};

    use super::*;

    fn node(number: u8) -> ApiNode {
        let mut node =
            ApiNode { id: NodeId::from_bytes([number; 16]).to_string(), ..ApiNode::default() };
        node.description.machine.hostname = format!("host-{number}");
        node
    }

    #[test]
    fn node_behind_nat_lists_its_relays() {
        let mut home = node(3);
        assert_eq!(reached(&home, &[]), "directly");
        home.description.machine.nat_addr = "192.0.2.1".parse().ok();
        assert_eq!(reached(&home, &[]), "punched hole");
        let mut end = TunnelEndpoint::of(TunnelKey([1; 32]));
        end.relayed.insert(NodeId::from_bytes([2; 16]), NodeId::from_bytes([1; 16]));
        home.description.machine.tunnel = Some(end);
        assert_eq!(reached(&home, &[node(1), node(2)]), "relay host-1");
        assert!(lines(&home, &[node(1), node(2)])[2].ends_with("from host-2"));
    }
}

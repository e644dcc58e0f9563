//! Finds the nodes whose reverse proxies cannot serve the published dashboard.

use swarm_domain::Node;
use swarm_domain::node::Reachability;
use swarm_domain::route::RouteDiagnostic;
use swarm_domain::route::dashboard::DASHBOARD_SERVICE;
use swarm_state::State;

use crate::name_of;

/// Returns a note, shown with the list of routes, for each node that is up but does not serve the published dashboard.
/// The notes disable the route if no node serves it.
pub(crate) fn notes(state: &State) -> Vec<RouteDiagnostic> {
    if state.dashboard_host().is_none() {
        return Vec::new();
    }
    let up = state.nodes.values().filter(|it| it.status.reachability != Reachability::Unreachable);
    let obstacles: Vec<_> = up.map(|node| (node, obstacle(node))).collect();
    let drops_route = obstacles.iter().all(|(_, obstacle)| obstacle.is_some());
    let notes = obstacles.into_iter().filter_map(|(node, obstacle)| {
        Some(RouteDiagnostic {
            service: DASHBOARD_SERVICE.to_owned(),
            label: format!("node {}", name_of(node)),
            text: obstacle?.to_owned(),
            drops_route,
        })
    });
    notes.collect()
}

fn obstacle(node: &Node) -> Option<&'static str> {
    let mut taken = node.description.as_ref()?.taken_ports.values();
    if taken.any(|ports| ports.contains("443/tcp")) {
        Some("another program listens on the node's port 443: stop that program")
    } else {
        None
    }
}

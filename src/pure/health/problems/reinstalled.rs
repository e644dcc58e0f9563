//! The remedies for a node that is down because its host was reinstalled, and has joined again under the same name.

use swarm_domain::Node;
use swarm_domain::node::Reachability;
use swarm_state::State;
use swarm_state::references::removal_command;

use super::{Cause, NodeFault, Problem, Remedy, Risk, wording};

/// Makes the removal of a lost node an ordinary remedy if a new node has taken its place.
pub(super) fn advise_removal(state: &State, problem: &mut Problem) {
    let Cause::Node(NodeFault::Down, name) = &problem.cause else { return };
    let Some(old) = problem.node.and_then(|id| state.node(id)) else { return };
    // Two live nodes never share an address, but they may share a name.
    let has_address = |new: &Node| new.status.addr.is_some() && new.status.addr == old.status.addr;
    let successors = ready_nodes_named(state, hostname(old))
        .filter(|it| it.meta.created_at > old.meta.created_at);
    let successors =
        successors.filter(|it| has_address(it) || it.meta.created_at > old.status.since);
    let Some(is_same_host) = successors.map(has_address).max() else { return };
    let command = removal_command(old, &old.id.to_string());
    let start = wording::first_remedy(&problem.cause, None).filter(|_| is_same_host);
    problem.remedies.retain(|it| it.risk != Risk::RemovesNode && Some(it) != start.as_ref());
    problem.remedies.push(Remedy::safe(match is_same_host {
        true => {
            format!("{name} has joined again as a new node, so remove the old one: `{command}`")
        }
        false => format!("if the new node {name} replaces it, remove the old one: `{command}`"),
    }));
}

/// Returns the reachable nodes with a host name.
pub(crate) fn ready_nodes_named<'a>(
    state: &'a State,
    name: &'a str,
) -> impl Iterator<Item = &'a Node> {
    let nodes = state.nodes.values().map(AsRef::as_ref);
    nodes.filter(move |it: &&Node| {
        it.status.reachability == Reachability::Reachable
            && !name.is_empty()
            && hostname(it) == name
    })
}

fn hostname(node: &Node) -> &str {
    node.description.as_ref().map_or("", |it| &it.hostname)
}

//! The words by which the commands in messages select a node or a volume. Host names need not be unique: a host that joins
//! again has two nodes.

use swarm_domain::node::{Membership, Role};
use swarm_domain::text::shell;
use swarm_domain::{Node, NodeId};

use crate::State;

impl State {
    /// Returns the name of a node if it selects that node in a command line, and otherwise the node's ID.
    pub fn node_reference(&self, node: &Node) -> String {
        self.name_or_id(node.id, node.title())
    }

    /// Returns the `NODE/VOLUME` that selects a copy of a volume in a command line. The node may have been removed.
    pub fn volume_reference(&self, node: NodeId, volume: &str) -> String {
        let claims = || self.claim_table.on_volume(volume);
        let recorded = || claims().find(|it| it.node == node).map(|it| it.host.clone());
        let name = self.node(node).map(|it| it.title()).or_else(recorded);
        let name = name.filter(|name| claims().all(|it| it.node == node || it.host != *name));
        let host = name.map_or_else(|| node.to_string(), |name| self.name_or_id(node, name));
        format!("{host}/{volume}")
    }

    fn name_or_id(&self, id: NodeId, name: String) -> String {
        let has_name = |node: &Node| {
            node.spec.name == name
                || node.description.as_ref().is_some_and(|it| it.hostname == name)
        };
        let is_shared = self.nodes.values().any(|it| it.id != id && has_name(it));
        if is_shared || name == "self" || shell::quote(&name) != name {
            id.to_string()
        } else {
            name
        }
    }

    pub fn node_removal_command(&self, node: &Node) -> String {
        removal_command(node, &self.node_reference(node))
    }
}

/// Returns the command that removes a lost node, which `reference` selects. `node rm` refuses a manager.
pub fn removal_command(node: &Node, reference: &str) -> String {
    let is_member = node.manager.is_some_and(|it| it.membership != Membership::Removed);
    if is_member || node.spec.role == Role::Manager {
        format!("swarm node replace {reference}")
    } else {
        format!("swarm node rm --force {reference}")
    }
}

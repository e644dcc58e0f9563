//! Chooses the node that builds an image for a followed git repository, and the limits of that build.

use swarm_domain::labels::BUILDER;
use swarm_domain::node::Reachability;
use swarm_domain::node::builder::BuildNetwork;
use swarm_domain::service::placement::normal_arch;
use swarm_domain::{Node, NodeId};

use super::State;

/// A node that builds an image, with the resources that each step of the build may use: half of the node's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BuilderNode {
    /// The ID of the node.
    pub id: NodeId,
    /// The name of the node, for messages.
    pub name: String,
    /// The memory limit of a build step, without additional swap.
    pub memory_bytes: i64,
    /// The CPU limit of a build step, in billionths of a CPU.
    pub nano_cpus: i64,
    /// The network access of a build step.
    pub network: BuildNetwork,
}

impl State {
    /// Returns the node that builds images for a processor architecture, such as `amd64`.
    ///
    /// # Errors
    /// Says why no node can build, and what to do.
    pub fn builder_node(&self, architecture: &str) -> Result<BuilderNode, String> {
        let builder = |node: &Node| {
            let (network, description) = (node.build_network()?, node.description.as_ref()?);
            (normal_arch(&description.platform.architecture) == architecture).then(|| BuilderNode {
                id: node.id,
                name: node.title(),
                memory_bytes: description.resources.memory_bytes / 2,
                nano_cpus: description.resources.nano_cpus / 2,
                network,
            })
        };
        let nodes = || self.nodes.values().map(|node| &**node);
        let mut reachable =
            nodes().filter(|node| node.status.reachability == Reachability::Reachable);
        match (reachable.find_map(builder), nodes().find_map(builder)) {
            (Some(node), _) => Ok(node),
            (None, Some(node)) => Err(format!(
                "the build node {} is down: start it, or choose another with `swarm node update --label-add {BUILDER}=true NODE`",
                node.name
            )),
            (None, None) => Err(format!(
                "no node may build images for {architecture}: an admin can choose one with `swarm node update --label-add {BUILDER}=true NODE`"
            )),
        }
    }
}

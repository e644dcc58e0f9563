//! Chooses the node that builds an image for a followed git repository, and the limits of that build.

use swarm_domain::labels::BUILDER;
use swarm_domain::node::Reachability;
use swarm_domain::node::builder::{BuildNetwork, DEFAULT_BUILD_CACHE_BYTES, build_cache_bytes};
use swarm_domain::service::placement::normal_arch;
use swarm_domain::{Node, NodeId};

use crate::State;

/// A node that builds an image, with the resources that each step of the build may use: half of the node's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BuilderNode {
    pub id: NodeId,
    pub name: String,
    /// The memory limit of a build step, without additional swap.
    pub memory_bytes: i64,
    /// The CPU limit of a build step, in billionths of a CPU.
    pub nano_cpus: i64,
    pub network: BuildNetwork,
    /// The size to which BuildKit's cache is pruned after a build.
    pub cache_bytes: u64,
}

impl State {
    /// Returns the node that builds images for a processor architecture, such as `amd64`. The nodes in `failed` are left
    /// out, and a node whose engine is known not to work comes last.
    pub fn builder_node(
        &self,
        architecture: &str,
        failed: &[NodeId],
    ) -> Result<BuilderNode, String> {
        let builder = |node: &Node| {
            let (network, description) = (node.build_network()?, node.description.as_ref()?);
            (normal_arch(&description.platform.architecture) == architecture).then(|| BuilderNode {
                id: node.id,
                name: node.title(),
                memory_bytes: description.resources.memory_bytes / 2,
                nano_cpus: description.resources.nano_cpus / 2,
                network,
                cache_bytes: build_cache_bytes(&node.spec.labels)
                    .unwrap_or(DEFAULT_BUILD_CACHE_BYTES),
            })
        };
        let nodes =
            || self.nodes.values().map(|node| &**node).filter(|node| !failed.contains(&node.id));
        let reachable = nodes().filter(|node| node.status.reachability == Reachability::Reachable);
        let is_degraded =
            |node: &Node| node.description.as_ref().is_some_and(|it| !it.degraded.is_empty());
        let candidates = reachable.filter_map(|node| Some((is_degraded(node), builder(node)?)));
        let best = candidates.min_by_key(|(is_degraded, _)| *is_degraded).map(|(_, node)| node);
        match (best, nodes().find_map(builder)) {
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

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::fixtures::{node, node_id};

    #[test]
    fn a_build_node_that_has_failed_or_is_degraded_gives_way_to_another() {
        let mut state = State::default();
        for (number, degraded) in [(1, "the engine does not respond"), (2, ""), (3, "")] {
            let mut node = node(number);
            node.spec.labels.insert(BUILDER.to_owned(), "true".to_owned());
            let description = node.description.as_mut().unwrap();
            description.platform.architecture = "x86_64".to_owned();
            description.degraded = degraded.to_owned();
            state.nodes.insert(node.id, Arc::new(node));
        }
        let mut tried = Vec::new();
        while let Ok(node) = state.builder_node("amd64", &tried) {
            tried.push(node.id);
        }
        assert_eq!(tried, [2, 3, 1].map(node_id));
    }
}

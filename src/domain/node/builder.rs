//! The nodes that an admin has chosen to build images.

use super::Node;
use crate::labels::BUILDER;

/// The network access that an admin has given the builds on a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BuildNetwork {
    /// Build steps use the engine's default bridge.
    Bridge,
    /// Build steps have no network.
    Offline,
}

impl Node {
    /// Returns the network of this node's builds; `None` unless an admin has chosen the node to build images.
    #[must_use]
    pub fn build_network(&self) -> Option<BuildNetwork> {
        match self.spec.labels.get(BUILDER)?.as_str() {
            "true" => Some(BuildNetwork::Bridge),
            "offline" => Some(BuildNetwork::Offline),
            _ => None,
        }
    }
}

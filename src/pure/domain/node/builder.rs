//! The nodes that an admin has chosen to build images.

use super::Node;
use crate::Labels;
use crate::labels::{BUILDER, BUILDER_CACHE_MB};

/// The size of a node's build cache, unless its label sets another.
pub const DEFAULT_BUILD_CACHE_BYTES: u64 = 5_000_000_000;

/// Returns the size to which the build cache of a node with these labels is pruned.
pub fn build_cache_bytes(labels: &Labels) -> Result<u64, String> {
    let Some(text) = labels.get(BUILDER_CACHE_MB) else { return Ok(DEFAULT_BUILD_CACHE_BYTES) };
    let megabytes = text.parse::<u32>().map_err(|_| {
        format!("{BUILDER_CACHE_MB}: expected a number of megabytes, such as 2000, not {text:?}")
    })?;
    Ok(u64::from(megabytes) * 1_000_000)
}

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
    pub fn build_network(&self) -> Option<BuildNetwork> {
        match self.spec.labels.get(BUILDER)?.as_str() {
            "true" => Some(BuildNetwork::Bridge),
            "offline" => Some(BuildNetwork::Offline),
            _ => None,
        }
    }
}

//! What the managers know about a node that is down: why, and whether the replacement of its tasks is held back.

use serde::{Deserialize, Serialize};

use super::{Availability, Node, Reachability, UnreachableReason};
use crate::{NetworkId, NodeId, Timestamp};

/// Delays the replacement of a lost node's tasks. If many nodes fall silent at once, the fault is more likely that of the
/// managers or their network.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplacementHold {
    /// The time from which the node's tasks are replaced.
    pub until: Timestamp,
    /// Whether most nodes or all workers are lost. The node's tasks are then not stopped even once their replacements serve.
    pub is_widespread: bool,
}

/// The result of a node's probes of another node, which the managers do not hear, through one overlay network.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct SilentNodeProbe {
    pub node: NodeId,
    pub network: NetworkId,
    pub responds: bool,
}

impl SilentNodeProbe {
    pub const MAX_REPORTED: usize = 512;
}

impl Node {
    /// The results of this node's probes of silent nodes, according to its latest report.
    pub fn silent_node_probes(&self) -> &[SilentNodeProbe] {
        self.description.as_ref().map_or(&[], |it| it.connectivity.silent_nodes.as_slice())
    }

    /// Whether the node is down without having said that its containers stop, so that they may well be running.
    pub fn is_silent(&self) -> bool {
        self.status.reachability == Reachability::Unreachable
            && self.status.reason() != Some(UnreachableReason::Left)
    }

    /// The node's hold, unless an admin has overridden it by draining the node. It may have expired.
    pub fn replacement_hold(&self) -> Option<ReplacementHold> {
        self.status
            .hold
            .filter(|_| self.is_silent() && self.spec.availability != Availability::Drain)
    }
}

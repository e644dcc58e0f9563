//! Decides which nodes hold the blobs of each cluster image. The leader and the managers that serve pushes carry it out.
//!
//! A push succeeds once two nodes have the image, or one if no other is reachable.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use swarm_domain::cluster_image::{BlobDescriptor, ClusterImage};
use swarm_domain::labels::IMAGE_STORE;
use swarm_domain::node::{Reachability, Role};
use swarm_domain::{Node, NodeId, Timestamp};

use crate::State;

/// The number of nodes that hold each cluster image, if the cluster has as many.
pub const IMAGE_COPIES: usize = 3;
/// How long a holder may be down before another node replaces it. A reboot takes less.
pub const HOLDER_GRACE_PERIOD: Duration = Duration::from_secs(10 * 60);

/// The blobs that nodes have just reported to hold.
pub type BlobInventories = BTreeMap<NodeId, BTreeSet<BlobDescriptor>>;

/// A node's suitability for holding cluster images, from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum ImageHolderRank {
    Labelled,
    Manager,
    Worker,
}

impl ImageHolderRank {
    /// Returns a node's rank; `None` if the node must not hold images.
    fn of(node: &Node) -> Option<Self> {
        let rank = match node.spec.labels.get(IMAGE_STORE).map(String::as_str) {
            Some("false") => return None,
            Some("true") => Self::Labelled,
            _ if node.spec.role == Role::Manager => Self::Manager,
            _ => Self::Worker,
        };
        node.description.is_some().then_some(rank)
    }
}

/// The next step that brings a cluster image to its intended holders.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ImageReplicationStep {
    /// Removes these nodes from the image's holders, because they lack a blob, have left the cluster or are surplus.
    DropHolders(BTreeSet<NodeId>),
    /// Copies the image's blobs to further nodes.
    Copy {
        /// The nodes that are to become holders.
        targets: Vec<NodeId>,
        /// The nodes that together have all blobs.
        sources: BTreeSet<NodeId>,
    },
}

/// The policy for the holders of cluster images, for one state of the cluster's nodes.
#[derive(Debug)]
pub struct ImageHolderPolicy<'a> {
    state: &'a State,
    /// The nodes that may hold images, whether or not they are reachable.
    eligible: Vec<(ImageHolderRank, &'a Node)>,
}

impl<'a> ImageHolderPolicy<'a> {
    /// Ranks the nodes of a cluster.
    pub fn new(state: &'a State) -> Self {
        let nodes = state.nodes.values().map(Arc::as_ref);
        Self {
            state,
            eligible: nodes.filter_map(|it| Some((ImageHolderRank::of(it)?, it))).collect(),
        }
    }

    /// Leaves out nodes that are reachable, but whose blob stores have not worked for the grace period.
    #[must_use]
    pub fn without(mut self, unfit: &BTreeSet<NodeId>) -> Self {
        self.eligible.retain(|(_, node)| !unfit.contains(&node.id));
        self
    }

    /// Returns the number of holders that each image should have.
    pub fn wanted_copies(&self) -> usize {
        self.eligible.len().clamp(1, IMAGE_COPIES)
    }

    pub fn reachable_holders(
        &self,
        image: &'a ClusterImage,
    ) -> impl Iterator<Item = NodeId> + use<'a> {
        let state = self.state;
        image
            .holders
            .iter()
            .copied()
            .filter(move |id| state.node(*id).is_some_and(|it| is_reachable(it)))
    }

    /// Returns the reachable nodes on which a push may be stored, best first. Among nodes of one rank, those that have
    /// the blobs come first.
    pub fn push_targets(&self, have_blobs: &BTreeSet<NodeId>) -> Vec<NodeId> {
        self.ranked(have_blobs, is_reachable)
    }

    /// Returns the nodes that should hold an image. A holder that is down keeps its place for the grace period. `failed`
    /// has the nodes to which a copy has just failed.
    pub fn intended_holders(
        &self,
        image: &ClusterImage,
        failed: &BTreeSet<NodeId>,
        now: Timestamp,
    ) -> Vec<NodeId> {
        let mut nodes = self.ranked(&image.holders, |node| {
            if image.holders.contains(&node.id) {
                is_reachable(node) || now.since(node.status.since) < HOLDER_GRACE_PERIOD
            } else {
                is_reachable(node) && !failed.contains(&node.id)
            }
        });
        nodes.truncate(IMAGE_COPIES);
        nodes
    }

    fn ranked(
        &self,
        preferred: &BTreeSet<NodeId>,
        is_available: impl Fn(&Node) -> bool,
    ) -> Vec<NodeId> {
        let available = self.eligible.iter().filter(|(_, node)| is_available(node));
        let mut nodes: Vec<_> =
            available.map(|(rank, node)| (*rank, !preferred.contains(&node.id), node.id)).collect();
        nodes.sort_unstable();
        nodes.into_iter().map(|(_, _, id)| id).collect()
    }

    /// Returns the nodes whose inventories are needed to decide about an image. If no holder is reachable, any node may
    /// still have its blobs, for example after a restore.
    pub fn nodes_to_inspect(
        &self,
        image: &'a ClusterImage,
        intended: &[NodeId],
    ) -> BTreeSet<NodeId> {
        let is_lost = self.reachable_holders(image).next().is_none();
        let is_relevant =
            |id: NodeId| is_lost || image.holders.contains(&id) || intended.contains(&id);
        blob_store_nodes(self.state).filter(|id| is_relevant(*id)).collect()
    }

    /// Returns the next step for an image; `None` if there is nothing to do, or nothing can be done now. The inventories
    /// must be newer than the image's record.
    pub fn next_step(
        &self,
        image: &ClusterImage,
        intended: &[NodeId],
        inventories: &BlobInventories,
    ) -> Option<ImageReplicationStep> {
        let blobs = image.content.blobs();
        let is_complete = |id: &NodeId| inventories.get(id).map(|held| held.is_superset(&blobs));
        let holders = || image.holders.iter().copied();
        let invalid: BTreeSet<_> = holders()
            .filter(|id| self.state.node(*id).is_none() || is_complete(id) == Some(false))
            .collect();
        if !invalid.is_empty() {
            return Some(ImageReplicationStep::DropHolders(invalid));
        }
        let targets: Vec<_> =
            intended.iter().copied().filter(|id| !image.holders.contains(id)).collect();
        if !targets.is_empty() {
            let sources = inventories.iter().filter(|(_, held)| !held.is_disjoint(&blobs));
            let is_available =
                blobs.iter().all(|blob| inventories.values().any(|held| held.contains(blob)));
            let sources = sources.map(|(id, _)| *id).collect();
            return is_available.then_some(ImageReplicationStep::Copy { targets, sources });
        }
        let confirmed = intended.iter().filter(|id| is_complete(id) == Some(true)).count();
        let surplus: BTreeSet<_> = holders().filter(|id| !intended.contains(id)).collect();
        (confirmed >= self.wanted_copies() && !surplus.is_empty())
            .then_some(ImageReplicationStep::DropHolders(surplus))
    }
}

pub fn blob_store_nodes(state: &State) -> impl Iterator<Item = NodeId> {
    let nodes = state.nodes.values();
    nodes.filter(|it| is_reachable(it) && it.description.is_some()).map(|it| it.id)
}

fn is_reachable(node: &Node) -> bool {
    node.status.reachability == Reachability::Reachable
}

#[cfg(test)]
mod tests;

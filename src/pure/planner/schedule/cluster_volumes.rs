//! Applies the rules for cluster volumes (`state/cluster_volumes/placement`) to a pending task.
//!
//! An update stops the old task first, unless both tasks can use the volume on different nodes. The free capacity that
//! `service explain` reports does not take cluster volumes into account.

use std::collections::BTreeMap;

use swarm_domain::cluster_volume::ClusterVolume;
use swarm_domain::{NodeId, Task};
use swarm_state::cluster_volumes::placement::ClusterVolumeObstacle;

use crate::pass::PlanningPass;
use crate::service_plan::ServicePlan;
use crate::volumes::cluster_volumes::ClusterVolumeNeeds;

/// The nodes on which a pending task can get its cluster volumes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ClusterVolumeAffinity {
    /// The nodes on which it cannot, each with the reason.
    pub(super) obstacles: BTreeMap<NodeId, ClusterVolumeObstacle>,
    /// The nodes on which it gets the same volumes as its predecessor, if it would get others elsewhere.
    pub(super) preferred: Vec<NodeId>,
}

impl ClusterVolumeAffinity {
    /// Returns `None` if the task mounts no cluster volume.
    pub(super) fn of(pass: &PlanningPass<'_>, plan: &mut ServicePlan, task: &Task) -> Option<Self> {
        let needs = ClusterVolumeNeeds::of(pass, plan, task)?;
        let (candidates, mut affinity) = (needs.candidates(pass), Self::default());
        let is_previous = |it: &&ClusterVolume| needs.previous.contains(&it.id);
        for node in pass.nodes.iter() {
            match candidates.choose(node) {
                Ok(volumes) if volumes.iter().all(is_previous) => affinity.preferred.push(node.id),
                Ok(_) => {}
                Err(obstacle) => drop(affinity.obstacles.insert(node.id, obstacle)),
            }
        }
        if affinity.preferred.len() + affinity.obstacles.len() == pass.nodes.len() {
            affinity.preferred.clear();
        }
        Some(affinity)
    }
}

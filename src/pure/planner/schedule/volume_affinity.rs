//! Applies volume affinity (`state/volumes/placer`) to a waiting task.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use swarm_domain::access::stack_of;
use swarm_domain::task::Slot;
use swarm_domain::volume::VolumeNodeUnavailableReason;
use swarm_domain::{NodeId, Task};
use swarm_state::cluster_volumes::placement::ClusterVolumeObstacle;
use swarm_state::scheduling::filter::NodeRejectionCategory;
use swarm_state::volumes::placement::{
    SlotPlacementRequest, VolumePlacement, VolumePlacementError,
};

use super::cluster_volumes::ClusterVolumeAffinity;
use crate::nodes::fence;
use crate::pass::PlanningPass;
use crate::service_plan::ServicePlan;
use crate::volumes::data::tied_volumes;

/// How long the scheduler waits after a change to a stack before it chooses nodes for the stack's new volumes. Clients
/// create and update one service after the other, and the node must suit all services that share the volume.
const STACK_SETTLE_DELAY: Duration = Duration::from_secs(1);

/// The nodes on which a waiting task may run, given its volumes and its predecessors.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct TaskVolumeAffinity {
    placement: VolumePlacement,
    /// The reason why the task cannot be placed yet, if it is unrelated to the location of its volumes.
    delay: Option<String>,
    /// `None` if the task mounts no cluster volume.
    cluster_volumes: Option<ClusterVolumeAffinity>,
}

impl TaskVolumeAffinity {
    pub(super) fn of(pass: &mut PlanningPass<'_>, plan: &mut ServicePlan, task: &Task) -> Self {
        let volumes = tied_volumes(pass, plan, task);
        let request = SlotPlacementRequest { spec: &plan.spec, slot: task.slot, volumes: &volumes };
        let placement = pass.placer.place(pass.data(), request);
        let is_pinned =
            matches!(task.slot, Slot::Node(_)) || plan.service.moves_to(task.slot).is_some();
        let mut delay = fence::explain(pass, plan, task).filter(|_| !is_pinned);
        let stack = stack_of(&plan.spec.labels);
        if placement.begins_volume && !stack.is_empty() {
            let newest = pass.last_deploy_of(stack);
            if !pass.elapsed(newest, STACK_SETTLE_DELAY, plan.key()) {
                delay = Some("waiting for a node to be chosen for its new volume".to_owned());
            }
        }
        Self { placement, delay, cluster_volumes: ClusterVolumeAffinity::of(pass, plan, task) }
    }

    pub(super) const fn has_cluster_volumes(&self) -> bool {
        self.cluster_volumes.is_some()
    }

    /// Returns why the task cannot get its cluster volumes on a node.
    pub(super) fn cluster_volume_obstacle(&self, node: NodeId) -> Option<&ClusterVolumeObstacle> {
        self.cluster_volumes.as_ref()?.obstacles.get(&node)
    }

    /// Whether tasks with this volume affinity can be scheduled together, because the node chosen for one does not
    /// restrict the next.
    pub(super) fn is_independent(&self) -> bool {
        let VolumePlacement { only, preferred, obstacle, begins_shared_volume, .. } =
            &self.placement;
        only.is_none()
            && preferred.is_empty()
            && obstacle.is_none()
            && !begins_shared_volume
            && self.delay.is_none()
            && !self.has_cluster_volumes()
    }

    /// Returns the node to which the task's volumes restrict it, if they allow only one.
    pub(super) fn only(&self) -> Option<NodeId> {
        self.placement.only.as_ref().filter(|nodes| nodes.len() == 1)?.first().copied()
    }

    /// The indexes of the nodes that the task prefers if they have room.
    pub(super) fn preferred(&self, pass: &PlanningPass<'_>) -> Vec<usize> {
        let for_cluster_volumes = self.cluster_volumes.iter().flat_map(|it| &it.preferred);
        self.placement
            .preferred
            .iter()
            .chain(for_cluster_volumes)
            .filter_map(|id| pass.nodes.index_of(*id))
            .collect()
    }

    /// Returns the indexes of the nodes that the task may not use because of its volumes. If the task is pinned to a node
    /// (`pinned`), only that node is checked.
    pub(super) fn barred(
        &self,
        pass: &PlanningPass<'_>,
        pinned: Option<NodeId>,
    ) -> BTreeSet<usize> {
        let is_barred = |id: &NodeId| {
            self.delay.is_some()
                || !self.placement.allows(*id)
                || self.cluster_volume_obstacle(*id).is_some()
        };
        let is_open = self.delay.is_none()
            && !self.has_cluster_volumes()
            && self.placement.only.is_none()
            && self.placement.obstacle.is_none();
        let nodes: Vec<NodeId> = match pinned {
            Some(id) => vec![id],
            None if is_open => self.placement.barred.iter().copied().collect(),
            None => pass.nodes.ids().collect(),
        };
        nodes.into_iter().filter(is_barred).filter_map(|id| pass.nodes.index_of(id)).collect()
    }

    /// Returns why the task cannot run where its data is; `None` if its data is not the reason.
    pub(super) fn explain(
        &self,
        pass: &PlanningPass<'_>,
        cause: Option<NodeRejectionCategory>,
    ) -> Option<String> {
        if self.delay.is_some() {
            return self.delay.clone();
        }
        let data = pass.data();
        let host = match (self.placement.copies.first(), self.only()) {
            (Some(copy), _) => Some(data.host(copy)),
            (None, only) => only.and_then(|id| pass.nodes.get(id)).map(|node| node.title()),
        };
        // Use the planning pass's node table, which includes nodes that this pass has just found to be down.
        let away = self
            .only()
            .and_then(|id| VolumeNodeUnavailableReason::of(pass.nodes.get(id).map(Arc::as_ref)));
        match (away, &self.placement.obstacle, host) {
            (_, Some(VolumePlacementError::Uncertain(it)), _) if !it.newer.is_empty() => {
                Some(it.text(data.state))
            }
            (Some(away), _, Some(host)) => Some(away.text(&host, None)),
            (_, Some(obstacle), _) => Some(obstacle.text(data)),
            (_, None, None) => None,
            (_, None, Some(host)) if self.only().is_some_and(|id| !self.placement.allows(id)) => {
                Some(format!(
                    "no suitable node (data on {host}, where the task cannot get a new volume)"
                ))
            }
            (_, None, Some(host)) => Some(match cause.filter(|_| self.only().is_some()) {
                Some(NodeRejectionCategory::Resources) => {
                    format!("no room on {host}, where its data is")
                }
                Some(NodeRejectionCategory::Constraints) => {
                    format!("data on {host}, which its constraints exclude")
                }
                Some(NodeRejectionCategory::Data) | None => format!("data on {host}"),
                Some(cause) => format!("data on {host}: {}", cause.text(1)),
            }),
        }
    }
}

//! The nodes on which a task may run given its volumes, and the reasons why it cannot run. [`placer`](super::placer)
//! computes them.

use std::collections::BTreeSet;
use std::sync::Arc;

use swarm_domain::task::Slot;
use swarm_domain::volume::VolumeNodeUnavailableReason;
use swarm_domain::volume::fault::VolumeFault;
use swarm_domain::volume::mount::{NodeBoundVolume, VolumeAffinity};
use swarm_domain::{Node, NodeId, ServiceSpec};

use super::copies::{CurrentVolumeCopy, InactiveVolumeCopy, VolumeOwnershipLookup};
use super::lineage::ClaimUncertainty;
use crate::State;

/// A request to place the task of one slot of a service.
#[derive(Clone, Copy, Debug)]
pub struct SlotPlacementRequest<'a> {
    pub spec: &'a ServiceSpec,
    /// The service replica (slot) whose task is to be placed.
    pub slot: Slot,
    /// The node-local volumes of the task to place. They may come from an earlier version of the service's spec.
    pub volumes: &'a [NodeBoundVolume],
}

/// The nodes on which a slot's task may run, given the location of its volumes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VolumePlacement {
    /// The nodes that have the task's data, to which it is restricted; `None` if there is no data yet.
    pub only: Option<BTreeSet<NodeId>>,
    /// The current volume copies that restrict the task to their nodes.
    pub copies: Vec<CurrentVolumeCopy>,
    /// A volume whose claim was lost in a restore, and which restricts the task to its node.
    pub lost_claim: Option<(String, NodeId)>,
    /// The nodes on which the task must not start, because their copy of one of its volumes is not usable, for example
    /// outdated or being moved.
    pub barred: BTreeSet<NodeId>,
    /// Nodes that are preferred if they have free capacity.
    pub preferred: BTreeSet<NodeId>,
    /// The reason why the task's volumes currently allow no node, if any.
    pub obstacle: Option<VolumePlacementError>,
    /// Whether the task will create a new shared volume, so that later tasks which use the volume must run on the same
    /// node.
    pub begins_shared_volume: bool,
    /// Whether the task will create a new volume with persistent data, as opposed to replaceable data such as a cache.
    pub begins_volume: bool,
}

/// The reason why a task's volumes prevent it from running on any node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum VolumePlacementError {
    /// The volume is being moved or restored.
    Maintenance(CurrentVolumeCopy),
    /// The node that should hold the task's volume no longer has that volume.
    Missing(CurrentVolumeCopy),
    /// The node has the volume, but reports a fault of it.
    Fault(CurrentVolumeCopy, VolumeFault),
    /// The standby copy of the named volume may be newer than the volume, which the managers are about to check.
    UnrecordedStandby(String),
    /// The cluster was restored, and a newer copy of a volume exists or may exist.
    Uncertain(ClaimUncertainty),
    /// Two volumes of the task are on different nodes.
    Split(CurrentVolumeCopy, CurrentVolumeCopy),
    /// The slot has data whose claim was lost in a restore, but its other volumes are on another node.
    ApartFromLostClaim {
        /// The volume's name.
        volume: String,
        holder: NodeId,
        other: NodeId,
    },
    /// The task needs a new volume with this name, but the only node where it may run already has a standby, incomplete
    /// or outdated copy of that volume.
    OtherCopy(String, InactiveVolumeCopy),
    /// The named service was removed, but one of its tasks is still stopping and may write to the volume.
    Stopping(String),
}

/// Whether the constraints of a spec allow a node.
pub fn allows(spec: &ServiceSpec, node: &Node) -> bool {
    spec.task_template.placement.as_ref().is_none_or(|it| it.allows(node))
}

/// Returns why a task cannot start on a copy of a volume now, regardless of the state of the node that holds the copy.
fn obstacle_of(
    data: VolumeOwnershipLookup<'_>,
    request: SlotPlacementRequest<'_>,
    volume: &NodeBoundVolume,
    copy: &CurrentVolumeCopy,
) -> Option<VolumePlacementError> {
    if copy.is_in_maintenance() {
        return Some(VolumePlacementError::Maintenance(copy.clone()));
    }
    if let Some(fault) = data.fault(copy) {
        return Some(VolumePlacementError::Fault(copy.clone(), fault));
    }
    if data.is_missing(copy) {
        return Some(VolumePlacementError::Missing(copy.clone()));
    }
    if data.has_unrecorded_standby(copy) {
        return Some(VolumePlacementError::UnrecordedStandby(copy.volume().to_owned()));
    }
    let others = copy
        .claims()
        .iter()
        .filter(|it| volume.tie == VolumeAffinity::Binds && it.service != request.spec.name);
    let mut removed =
        others.filter_map(|it| data.state.service_named(&it.service)).filter(|it| it.removing);
    let stopping = removed.find(|service| {
        data.state.tasks_of(service.id).any(|it| it.may_run() && it.node == Some(copy.node()))
    });
    stopping.map(|service| VolumePlacementError::Stopping(service.name.clone()))
}

impl VolumePlacement {
    /// Whether the location of a task's volumes allows the task to run on a node.
    pub fn allows(&self, node: NodeId) -> bool {
        self.obstacle.is_none() && self.has_data_on(node) && !self.barred.contains(&node)
    }

    pub fn has_data_on(&self, node: NodeId) -> bool {
        self.only.as_ref().is_none_or(|only| only.contains(&node))
    }

    /// Detects that all nodes with a task's volume data are unavailable. Returns one volume copy that the task needs, and
    /// the reason why its node accepts no tasks; `None` if any node with the data accepts tasks.
    pub fn away(
        &self,
        data: VolumeOwnershipLookup<'_>,
    ) -> Option<(&CurrentVolumeCopy, VolumeNodeUnavailableReason)> {
        let takes_tasks = |id: &NodeId| {
            VolumeNodeUnavailableReason::of(data.state.node(*id).map(Arc::as_ref)).is_none()
        };
        if self.only.iter().flatten().any(takes_tasks) {
            return None;
        }
        let away = self.copies.iter().filter_map(|copy| Some((copy, data.unavailability(copy)?)));
        // A lost node is reported in preference to one that a user has drained or paused.
        away.min_by_key(|(_, away)| {
            matches!(
                away,
                VolumeNodeUnavailableReason::Drained | VolumeNodeUnavailableReason::Paused
            )
        })
    }

    /// Adds the requirement that the task runs on the node of one of `copies`.
    pub(super) fn require(
        &mut self,
        data: VolumeOwnershipLookup<'_>,
        request: SlotPlacementRequest<'_>,
        volume: &NodeBoundVolume,
        mut copies: Vec<CurrentVolumeCopy>,
    ) {
        let known = self.only.take().filter(|_| !self.copies.is_empty());
        let is_beside =
            |copy: &CurrentVolumeCopy| known.as_ref().is_none_or(|it| it.contains(&copy.node()));
        if copies.iter().any(is_beside) {
            copies.retain(is_beside);
        } else if let (Some(first), Some(second)) = (self.copies.last(), copies.first()) {
            self.obstacle
                .get_or_insert_with(|| VolumePlacementError::Split(first.clone(), second.clone()));
        }
        let obstacles: Vec<_> =
            copies.iter().map(|copy| obstacle_of(data, request, volume, copy)).collect();
        if obstacles.iter().all(Option::is_some) {
            let own = obstacles.into_iter().flatten().next();
            // Other errors take precedence, because volumes on different nodes can only be brought together once each is
            // available.
            self.obstacle = match self.obstacle.take() {
                None | Some(VolumePlacementError::Split(..)) => own,
                earlier => earlier,
            };
        } else {
            let blocked = copies.iter().zip(obstacles).filter(|(_, obstacle)| obstacle.is_some());
            self.barred.extend(blocked.map(|(copy, _)| copy.node()));
        }
        self.only =
            Some(copies.iter().filter(|it| is_beside(it)).map(CurrentVolumeCopy::node).collect());
        self.copies.extend(copies);
    }

    /// Makes the task prefer the node where its slot has last had a volume with replaceable data.
    pub(super) fn prefer_last_node(
        &mut self,
        data: VolumeOwnershipLookup<'_>,
        request: SlotPlacementRequest<'_>,
        volume: &NodeBoundVolume,
    ) {
        let last = data.claims.find(&request.spec.name, request.slot, &volume.name);
        self.preferred.extend(last.filter(|it| !it.detached).map(|it| it.node));
        let copy = last.and_then(|it| data.claimed_copy(it.node, &it.volume));
        if let Some(copy) = copy.filter(CurrentVolumeCopy::is_in_maintenance) {
            self.obstacle = Some(VolumePlacementError::Maintenance(copy));
        }
    }

    /// Adds the requirement that the task runs on the node with a volume whose claim was lost in a restore. It comes after the
    /// requirements of all claims.
    pub(super) fn require_lost_claim(&mut self, volume: &str, holder: NodeId) {
        match self.only.iter().flatten().next().filter(|_| !self.has_data_on(holder)) {
            Some(&other) => {
                let volume = volume.to_owned();
                self.obstacle.get_or_insert(VolumePlacementError::ApartFromLostClaim {
                    volume,
                    holder,
                    other,
                });
            }
            None => {
                self.only = Some([holder].into());
                self.lost_claim.get_or_insert_with(|| (volume.to_owned(), holder));
            }
        }
    }

    /// An outdated, standby or incomplete copy of a volume that blocks the task, if every candidate node is blocked.
    pub(super) fn blocking_copy(
        &self,
        state: &State,
        request: SlotPlacementRequest<'_>,
        copies: Vec<(String, InactiveVolumeCopy)>,
    ) -> Option<VolumePlacementError> {
        let is_candidate = |node: &Node| match (request.slot, &self.only) {
            (Slot::Node(own), _) => node.id == own,
            (Slot::Number(_), Some(only)) => only.contains(&node.id),
            (Slot::Number(_), None) => {
                allows(request.spec, node) && VolumeNodeUnavailableReason::of(Some(node)).is_none()
            }
        };
        let has_candidate = |(_, copy): &(String, InactiveVolumeCopy)| {
            state.node(copy.node).is_some_and(|it| is_candidate(it))
        };
        let (volume, copy) =
            copies.into_iter().filter(has_candidate).max_by_key(|(_, it)| it.as_of)?;
        let is_open =
            state.nodes.values().any(|it| is_candidate(it) && !self.barred.contains(&it.id));
        (!is_open).then_some(VolumePlacementError::OtherCopy(volume, copy))
    }
}

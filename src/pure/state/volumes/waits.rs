//! Explains why a task does not run because of its volumes, for everything that reports this to users.

use std::collections::BTreeSet;
use std::sync::Arc;

use swarm_domain::node::Reachability;
use swarm_domain::volume::VolumeNodeUnavailableReason;
use swarm_domain::volume::claim::MaintenanceOperation;
use swarm_domain::volume::copy::InactiveVolumeCopyKind;
use swarm_domain::{NodeId, ServiceSpec, Task, VolumeClaim};

use super::copies::{CurrentVolumeCopy, VolumeOwnershipLookup};
use super::placement::{SlotPlacementRequest, VolumePlacement, VolumePlacementError};
use super::placer::VolumePlacementResolver;
use crate::State;

impl VolumePlacementError {
    /// Describes why a task's volumes keep it from running, briefly enough for the error column of a table.
    pub fn text(&self, data: VolumeOwnershipLookup<'_>) -> String {
        let host = |node| data.state.node(node).map(|it| it.title()).unwrap_or_default();
        match self {
            Self::Maintenance(copy) => {
                let restores = |it: &Arc<VolumeClaim>| {
                    it.maintenance.is_some_and(|it| it.work == MaintenanceOperation::Restore)
                };
                let work = if copy.claims().iter().any(restores) { "restored" } else { "moved" };
                format!("volume {} is being {work}", copy.volume())
            }
            Self::Missing(copy) => format!("{} gone from {}", copy.volume(), data.host(copy)),
            Self::Fault(copy, fault) => format!("{} {fault}", data.title(copy)),
            Self::Uncertain(uncertainty) => uncertainty.text(data.state),
            Self::Split(one, other) => {
                format!("data on both {} and {}", data.host(one), data.host(other))
            }
            Self::ApartFromLostClaim { holder, other, .. } => {
                format!("data on both {} and {}", host(*holder), host(*other))
            }
            Self::OtherCopy(volume, copy) => {
                format!("{} copy of volume {volume} on {}", copy.kind.as_str(), host(copy.node))
            }
            Self::UnrecordedStandby(volume) => {
                format!("{volume} is being compared with its standby copy")
            }
            Self::Stopping(service) => format!("{service} still uses its volume"),
        }
    }
}

impl State {
    /// The nodes on which a task may run, given its volumes; `None` if it has no volumes.
    pub fn data_placement(
        &self,
        placer: &VolumePlacementResolver,
        task: &Task,
    ) -> Option<VolumePlacement> {
        let spec = self.current_spec(self.service(task.service)?)?;
        let sources = self.spec(task.service, task.spec)?.spec.tied_sources(&spec.labels);
        let volumes: Vec<_> =
            sources.iter().filter_map(|it| it.of_slot(&spec.name, task.slot)).collect();
        let request = SlotPlacementRequest { spec, slot: task.slot, volumes: &volumes };
        (!volumes.is_empty()).then(|| placer.place(self.data(), request))
    }

    /// The nodes to which a global service is restricted by the volumes that it reads; `None` if it is not restricted.
    pub fn data_nodes(&self, spec: &ServiceSpec) -> Option<BTreeSet<NodeId>> {
        let sources = spec.mode.is_per_node().then(|| spec.tied_sources(&spec.labels));
        let sources = sources.filter(|it| !it.is_empty())?;
        let nodes = self.nodes.values().map(|node| node.id);
        let nodes: BTreeSet<_> =
            nodes.filter(|it| !self.data().excludes(&spec.name, &sources, *it)).collect();
        (nodes.len() < self.nodes.len()).then_some(nodes)
    }

    /// If a task cannot run because the node that holds its volume is unavailable, returns the record of that volume's
    /// location (volume claim) and the reason why the node is unavailable. Returns `None` if the task is running or waits
    /// for something else.
    pub fn data_away(
        &self,
        task: &Task,
    ) -> Option<(Arc<VolumeClaim>, VolumeNodeUnavailableReason)> {
        if !task.is_live() || task.node.is_some() && !self.is_on_unreachable_node(task) {
            return None;
        }
        let placement = self.data_placement(&VolumePlacementResolver::default(), task)?;
        let (copy, away) = placement.away(self.data())?;
        Some((Arc::clone(copy.claims().first()?), away))
    }
}

impl VolumeOwnershipLookup<'_> {
    /// Whether a copy of a volume is usable as far as is known: its node is reachable, the volume is not missing, and the
    /// node has no status file for the volume that keeps containers from using it.
    pub fn is_usable(self, copy: &CurrentVolumeCopy) -> bool {
        let node = self.state.node(copy.node());
        node.is_some_and(|it| it.status.reachability != Reachability::Unreachable)
            && !self.is_missing(copy)
            && self.contradicting_marker(copy).is_none()
    }

    /// Detects a copy of a volume that is up to date according to the cluster state, while the status file that its node
    /// keeps for it forbids starting containers on it. Returns the kind of copy, such as standby or outdated, that the
    /// file declares.
    pub fn contradicting_marker(self, copy: &CurrentVolumeCopy) -> Option<InactiveVolumeCopyKind> {
        let marker = self.reported(copy.node(), copy.volume())?.marker;
        marker.map(|it| it.kind).filter(|_| !copy.is_in_maintenance())
    }
}

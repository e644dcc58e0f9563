//! Decides which slot of a service continues with data that other services have written.
//!
//! Slots may have a copy of a volume each. The data of other services then goes to the first slot, which scaling down
//! removes last, in whichever order the slots' tasks are placed.

use std::sync::Arc;

use swarm_domain::task::Slot;
use swarm_domain::volume::claim::VolumeClaimRole;
use swarm_domain::volume::mount::NodeBoundVolume;
use swarm_domain::volume::volume_name;
use swarm_domain::{NodeId, VolumeClaim};

use super::copies::{CurrentVolumeCopy, VolumeOwnershipLookup};
use super::placement::SlotPlacementRequest;
use super::placer::highest_ranked;

const FIRST: Slot = Slot::Number(1);

/// The claims of the replicas that have their data in a copy. Those of global services do not count.
fn replica_claims<'a>(
    data: VolumeOwnershipLookup<'a>,
    copy: &'a CurrentVolumeCopy,
) -> impl Iterator<Item = &'a Arc<VolumeClaim>> {
    copy.claims().iter().filter(move |it| {
        matches!(it.slot, Slot::Number(_)) && data.role(it) > VolumeClaimRole::Replaceable
    })
}

/// Whether a slot may join a copy, given that the slots of its service have a copy each. Another slot's copy is open only
/// to the first slot, if it has another service's data and the slots may share it.
pub(super) fn is_open_to(
    data: VolumeOwnershipLookup<'_>,
    request: SlotPlacementRequest<'_>,
    copy: &CurrentVolumeCopy,
) -> bool {
    let SlotPlacementRequest { spec, slot, .. } = request;
    replica_claims(data, copy).all(|it| it.service != spec.name || it.slot == slot)
        || slot == FIRST
            && !spec.separates_slots()
            && replica_claims(data, copy).any(|it| it.service != spec.name)
}

/// Returns the node whose copy of a volume a further slot leaves to the first one, because the slots may not share it and
/// the first has no copy yet.
pub(super) fn node_kept_for_first_slot(
    data: VolumeOwnershipLookup<'_>,
    request: SlotPlacementRequest<'_>,
    volume: &NodeBoundVolume,
) -> Option<NodeId> {
    let SlotPlacementRequest { spec, slot, .. } = request;
    let is_awaited = matches!(slot, Slot::Number(2..))
        && spec.separates_slots()
        && volume_name(&volume.source, &spec.name, FIRST).is_some_and(|it| it == volume.name)
        && data.claims.find(&spec.name, FIRST, &volume.name).is_none();
    let mut copies = is_awaited.then(|| data.current_copies(&volume.name))?;
    copies.retain(|copy| {
        replica_claims(data, copy).next().is_some()
            && replica_claims(data, copy).all(|it| it.service != spec.name)
    });
    highest_ranked(data.state, copies).first().map(CurrentVolumeCopy::node)
}

impl VolumeOwnershipLookup<'_> {
    /// Whether only global services write to a node's copy of a volume, while replicas have their data in another copy. A
    /// replica that reads the volume is placed with the latter.
    pub fn yields_to_replicas(self, node: NodeId, volume: &str) -> bool {
        let mut copies = self.copies_in_role(volume, VolumeClaimRole::Writer);
        copies.retain(|copy| replica_claims(self, copy).next().is_some());
        !copies.is_empty() && copies.iter().all(|it| it.node() != node)
    }
}

//! Determines which copies of a volume are current, and the kind of each other copy.

use std::sync::Arc;

use swarm_domain::task::Slot;
use swarm_domain::volume::claim::{
    StandbyCopy, SupersededCopy, VolumeClaimRole, VolumeExistenceCertainty,
};
use swarm_domain::volume::copy::InactiveVolumeCopyKind;
use swarm_domain::volume::data_set::VolumeDataSetId;
use swarm_domain::volume::mount::{NodeBoundVolumeTemplate, VolumeAffinity};
use swarm_domain::volume::{MAX_VOLUMES, ReportedVolume, VolumeNodeUnavailableReason};
use swarm_domain::{NodeId, Task, TaskState, Timestamp, VolumeClaim};

use super::VolumeClaimTable;
use crate::State;

/// The up-to-date copy of a volume, which tasks use, with the records of the service replicas that have their data in it
/// (volume claims).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CurrentVolumeCopy {
    /// The records of the service replicas that have their data in this copy of the volume (volume claims); there is at
    /// least one.
    claims: Vec<Arc<VolumeClaim>>,
}

impl CurrentVolumeCopy {
    /// Builds the description of a volume's up-to-date copy from the records of the replicas that use the volume on one
    /// node (volume claims). Returns `None` if there are no such records, or if users have detached the volume from all
    /// those replicas.
    pub fn of<'a>(claims: impl Iterator<Item = &'a Arc<VolumeClaim>>) -> Option<Self> {
        let claims: Vec<_> = claims.filter(|it| !it.detached).cloned().collect();
        (!claims.is_empty()).then_some(Self { claims })
    }

    /// Returns the records of the service replicas that have their data in this copy of the volume (volume claims).
    pub fn claims(&self) -> &[Arc<VolumeClaim>] {
        &self.claims
    }

    pub fn node(&self) -> NodeId {
        self.claims[0].node
    }

    pub fn volume(&self) -> &str {
        &self.claims[0].volume
    }

    /// Returns the data set ID of this copy of the volume. The ID identifies one unbroken history of writes to the
    /// volume, and stays the same when the volume is moved.
    pub fn data_set(&self) -> Option<VolumeDataSetId> {
        self.claims.iter().find_map(|it| it.data_set)
    }

    /// How certain it is that this copy of the volume exists on its node.
    pub fn presence(&self) -> VolumeExistenceCertainty {
        self.claims.iter().map(|it| it.presence).max().unwrap_or_default()
    }

    /// The standby copy of this volume, which is kept up to date on another node.
    pub fn standby(&self) -> Option<&StandbyCopy> {
        self.claims.iter().find_map(|it| it.standby.as_ref())
    }

    /// The time up to which the managers know the versions of a standby copy. It is never before this node got the volume:
    /// earlier versions have the serials of another node.
    pub fn standby_recorded_as_of(&self, standby: &StandbyCopy) -> Timestamp {
        self.claims().iter().map(|it| it.since).fold(standby.copied, Timestamp::max)
    }

    /// The serial that this copy must have reached, because its standby copy has; 0 if none is known.
    pub fn serial(&self) -> u64 {
        self.standby().map_or(0, |it| it.serial)
    }

    /// Whether this copy of the volume is being moved or restored, so that tasks may not use it now.
    pub fn is_in_maintenance(&self) -> bool {
        self.claims.iter().any(|it| it.is_in_maintenance())
    }
}

/// A standby, incomplete or outdated copy of a volume, on which no task may start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InactiveVolumeCopy {
    /// The node that holds this inactive (standby, incomplete or outdated) copy of the volume.
    pub node: NodeId,
    /// Why tasks may not use this copy of the volume, for example because it is a standby, incomplete or outdated copy.
    pub kind: InactiveVolumeCopyKind,
    /// The time at which the data in this copy of the volume was up to date, if known.
    pub as_of: Option<Timestamp>,
    /// The data set ID of this copy of the volume, if known. The ID identifies one unbroken history of writes to the
    /// volume, and stays the same when the volume is moved.
    pub data_set: Option<VolumeDataSetId>,
}

/// The cluster state together with a table of volume claims, for queries about volumes and their copies. The table holds
/// either the stored claims, or those that a plan or a command is about to write.
#[derive(Clone, Copy, Debug)]
pub struct VolumeOwnershipLookup<'a> {
    /// The cluster state in which nodes, services and tasks are looked up.
    pub state: &'a State,
    /// The volume claims, which record the node that holds each service replica's volume.
    pub claims: &'a VolumeClaimTable,
}

impl State {
    /// Returns a view for queries about volumes and their copies. It uses the stored volume claims, which record the node
    /// that holds each replica's volume.
    pub const fn data(&self) -> VolumeOwnershipLookup<'_> {
        VolumeOwnershipLookup { state: self, claims: &self.claim_table }
    }
}

impl<'a> VolumeOwnershipLookup<'a> {
    /// Returns how a service replica uses a volume, for example as a writer or a reader, given the record of that use
    /// (volume claim). Records stored in data format version 4 lack this information, so it is derived from the service's
    /// spec; without a spec, the replica counts as a writer.
    pub fn role(self, claim: &VolumeClaim) -> VolumeClaimRole {
        claim.role.unwrap_or_else(|| {
            let service = self.state.service_named(&claim.service);
            let spec = service.and_then(|it| self.state.current_spec(it));
            let volumes = spec.map(|spec| spec.tied_volumes(claim.slot)).unwrap_or_default();
            match volumes.iter().find(|it| it.name == claim.volume).map(|it| it.tie) {
                Some(VolumeAffinity::Free | VolumeAffinity::Prefers | VolumeAffinity::Guessed) => {
                    VolumeClaimRole::Replaceable
                }
                Some(VolumeAffinity::Reads) if self.has_data(claim.node, &claim.volume) => {
                    VolumeClaimRole::Reader
                }
                Some(VolumeAffinity::Reads) => VolumeClaimRole::Replaceable,
                Some(VolumeAffinity::Shared | VolumeAffinity::Binds) | None => {
                    VolumeClaimRole::Writer
                }
            }
        })
    }

    /// Returns the copies of a volume that some service replica uses in the given role, such as writer or reader.
    pub fn copies_in_role(self, volume: &str, role: VolumeClaimRole) -> Vec<CurrentVolumeCopy> {
        let claims: Vec<_> = self.claims.on_volume(volume).collect();
        let copies = claims.chunk_by(|a, b| a.node == b.node);
        let copies = copies.filter_map(|claims| CurrentVolumeCopy::of(claims.iter().copied()));
        copies.filter(|copy| copy.claims.iter().any(|it| self.role(it) == role)).collect()
    }

    fn is_writer(self, claim: &VolumeClaim) -> bool {
        !claim.detached && self.role(claim) == VolumeClaimRole::Writer
    }

    /// Whether any service replica is recorded as a writer of a volume with this name, on any node.
    pub fn is_written(self, volume: &str) -> bool {
        self.claims.on_volume(volume).any(|it| self.is_writer(it))
    }

    /// Whether any service replica is recorded as a writer of the given node's copy of a volume.
    pub fn is_written_on(self, node: NodeId, volume: &str) -> bool {
        self.claims.on_copy(node, volume).any(|it| self.is_writer(it))
    }

    /// Whether a global service must skip a node, because the service reads a volume whose up-to-date copy is on another
    /// node.
    pub fn excludes(
        self,
        service: &str,
        sources: &[NodeBoundVolumeTemplate],
        node: NodeId,
    ) -> bool {
        let followed = sources
            .iter()
            .filter(|it| matches!(it.tie, VolumeAffinity::Guessed | VolumeAffinity::Reads));
        let mut followed = followed.filter_map(|it| it.of_slot(service, Slot::Node(node)));
        followed.any(|it| self.is_written(&it.name) && !self.is_written_on(node, &it.name))
    }

    /// The current copies of a volume. There is only one, unless replicas have separate copies.
    pub fn current_copies(self, volume: &str) -> Vec<CurrentVolumeCopy> {
        let written = self.copies_in_role(volume, VolumeClaimRole::Writer);
        if written.is_empty() {
            self.copies_in_role(volume, VolumeClaimRole::Reader)
        } else {
            written
        }
    }

    /// Returns a node's copy of a volume if any service replica is recorded as using it, whether as a writer, as a reader
    /// or otherwise.
    pub fn claimed_copy(self, node: NodeId, volume: &str) -> Option<CurrentVolumeCopy> {
        CurrentVolumeCopy::of(self.claims.on_copy(node, volume))
    }

    /// Returns a node's copy of a volume if it is the current one. If the volume has no current copy, a copy with
    /// replaceable data, such as a cache, is returned too.
    pub fn current_copy(self, node: NodeId, volume: &str) -> Option<CurrentVolumeCopy> {
        let copy = self.claimed_copy(node, volume)?;
        let is_current = || {
            let all = self.current_copies(volume);
            all.is_empty() || all.iter().any(|it| it.node() == node)
        };
        let is_written = copy.claims.iter().any(|it| self.role(it) == VolumeClaimRole::Writer);
        (is_written || is_current()).then_some(copy)
    }

    pub fn reported(self, node: NodeId, volume: &str) -> Option<&'a ReportedVolume> {
        self.state.node(node)?.volumes().iter().find(|it| it.name == volume && !it.missing)
    }

    fn has_data(self, node: NodeId, volume: &str) -> bool {
        self.reported(node, volume).is_some_and(|it| !it.empty && !it.share)
    }

    /// The name of the node that holds a copy of a volume, even if the node was removed.
    pub fn host(self, copy: &CurrentVolumeCopy) -> String {
        let node = self.state.node(copy.node());
        node.map_or_else(|| copy.claims[0].host.clone(), |node| node.title())
    }

    /// Returns the name of a node's copy of a volume as users write it: `NODE/VOLUME`.
    pub fn title(self, copy: &CurrentVolumeCopy) -> String {
        self.state.volume_reference(copy.node(), copy.volume())
    }

    /// Returns the word that selects the node of a copy in a command line.
    pub fn node_reference(self, copy: &CurrentVolumeCopy) -> String {
        self.state
            .node(copy.node())
            .map_or_else(|| self.host(copy), |it| self.state.node_reference(it))
    }

    /// The reason why the node that holds a copy of a volume accepts no tasks, if any.
    pub fn unavailability(self, copy: &CurrentVolumeCopy) -> Option<VolumeNodeUnavailableReason> {
        VolumeNodeUnavailableReason::of(self.state.node(copy.node()).map(Arc::as_ref))
    }

    /// Whether the node that should hold this copy of a volume once had the volume, and now reports that it is missing.
    pub fn is_missing(self, copy: &CurrentVolumeCopy) -> bool {
        let Some(node) = self.state.node(copy.node()) else { return false };
        // A task that is waiting on its node shows that the node has checked for the volume.
        let waits = |task: &Arc<Task>| {
            let is_needed = task.volumes.iter().any(|it| it.name == copy.volume() && it.must_exist);
            is_needed
                && task.is_live()
                && task.status.state < TaskState::Ready
                && !task.status.error.is_empty()
        };
        match (node.volumes().iter().find(|it| it.name == copy.volume()), copy.presence()) {
            (_, VolumeExistenceCertainty::Reserved) => false,
            (Some(held), _) => held.missing,
            (None, _) if node.volumes().len() >= MAX_VOLUMES => false,
            (None, VolumeExistenceCertainty::Reported) => true,
            (None, VolumeExistenceCertainty::Used) => self.state.tasks_on(node.id).any(waits),
        }
    }

    /// Whether a volume was never moved to another node or detached from its service. In that case, an untracked volume
    /// of the same name on another node is not known to be an outdated copy.
    pub fn is_unmoved(self, volume: &str) -> bool {
        let mut claims = self.claims.on_volume(volume);
        claims.all(|it| {
            it.generation == 1 && !it.detached || self.role(it) == VolumeClaimRole::Replaceable
        })
    }

    /// The newest record that a node's copy of a volume became outdated, if any.
    pub fn superseded(self, node: NodeId, volume: &str) -> Option<SupersededCopy> {
        let all = self.claims.on_volume(volume).flat_map(|it| &it.superseded);
        all.filter(|it| it.node == node).max_by_key(|it| it.until).copied()
    }

    /// Returns a node's copy of a volume if it is a standby, incomplete or outdated copy, which no task may use. Returns
    /// `None` if the copy is up to date, is empty, or holds no service's data.
    pub fn other_copy(self, node: NodeId, volume: &str) -> Option<InactiveVolumeCopy> {
        let held = self.reported(node, volume).filter(|it| !it.share)?;
        let known = |at: Timestamp| (at.0 > 0).then_some(at);
        if let Some(marker) = held.marker {
            let (kind, data_set) = (marker.kind, marker.data_set);
            return Some(InactiveVolumeCopy { node, kind, as_of: known(marker.as_of), data_set });
        }
        if self.current_copy(node, volume).is_some() || self.has_lost_claims(node, volume) {
            return None;
        }
        let kind = InactiveVolumeCopyKind::Superseded;
        // A report of an empty volume may be a minute old.
        if let Some(SupersededCopy { data_set, until, .. }) = self.superseded(node, volume) {
            return Some(InactiveVolumeCopy { node, kind, as_of: Some(until), data_set });
        }
        let is_given_up = self
            .claims
            .on_copy(node, volume)
            .any(|it| it.detached && it.presence != VolumeExistenceCertainty::Reserved);
        let is_other = is_given_up || !held.empty && !self.is_unmoved(volume);
        is_other.then(|| InactiveVolumeCopy {
            node,
            kind,
            as_of: self.state.node(node).and_then(|it| held.last_use_on(it, it.meta.updated_at)),
            data_set: None,
        })
    }

    /// The copies of a volume that are not current, the newest first.
    pub fn other_copies(self, volume: &str) -> Vec<InactiveVolumeCopy> {
        let nodes = self.state.nodes.values();
        let mut all: Vec<_> = nodes.filter_map(|node| self.other_copy(node.id, volume)).collect();
        all.sort_by_key(|it| std::cmp::Reverse(it.as_of));
        all
    }
}

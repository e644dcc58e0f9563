//! Compares the volume claims of a restored cluster with the lineage that nodes report for their copies.
//!
//! A backup lacks the failovers, moves and choices that came after it. So a claim from before a restore is uncertain until every
//! host has reported its volumes, and any claim is while another copy has a later lineage. Nothing starts on, is copied from or
//! is removed because of an uncertain claim. A user's choice gives the claim a later time, and thereby ends the uncertainty.
//!
//! A running task is not stopped merely because a host has not reported. If a newer copy turns up, a task that was created before
//! that copy became current works on outdated data, and is stopped. A later task keeps running, because both copies may then have
//! writes that the other lacks.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;

use swarm_domain::cluster::ClusterRestore;
use swarm_domain::task::Slot;
use swarm_domain::volume::ReportedVolume;
use swarm_domain::volume::claim::VolumeClaimRole;
use swarm_domain::volume::copy::InactiveVolumeCopyKind;
use swarm_domain::volume::lineage::VolumeLineage;
use swarm_domain::volume::mount::{NodeBoundVolume, VolumeAffinity};
use swarm_domain::{Node, NodeId, Timestamp, VolumeClaim};

use super::copies::{CurrentVolumeCopy, VolumeOwnershipLookup};
use super::placement::{SlotPlacementRequest, VolumePlacementError};
use super::placer::VolumePlacementResolver;
use crate::State;

/// The reasons why the claims of a volume may not name its newest copy; there is at least one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClaimUncertainty {
    /// The volume's name.
    pub volume: String,
    /// The copy that the claims name; `None` if the slot would start with a new volume.
    pub claimed: Option<CurrentVolumeCopy>,
    /// The complete copies that succeeded the claimed one, the newest first.
    pub newer: Vec<NewerCopy>,
    /// The names of the hosts that may have a newer copy, because they have not reported since the restore.
    pub awaited: Vec<String>,
}

/// A copy of a volume whose lineage is ahead of the claims.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NewerCopy {
    pub node: NodeId,
    /// When the copy, or its original, became the current one.
    pub since: Timestamp,
}

impl ClaimUncertainty {
    /// Describes the uncertainty briefly enough for the error column of a table.
    pub fn text(&self, state: &State) -> String {
        match self.newer.first().and_then(|it| state.node(it.node)) {
            Some(node) => format!("newer data on {}", node.title()),
            None => format!("newer data may be on {}", self.awaited_names()),
        }
    }

    /// Lists the first of the awaited hosts.
    pub fn awaited_names(&self) -> String {
        match self.awaited.split_at_checked(3) {
            Some((first, rest @ [_, ..])) => {
                format!("{} and {} more", first.join(", "), rest.len())
            }
            _ => self.awaited.join(", "),
        }
    }
}

fn hostname(node: &Node) -> Option<&String> {
    node.description.as_ref().map(|it| &it.hostname)
}

fn has_reported(node: &Node, restore: &ClusterRestore) -> bool {
    node.description.as_ref().is_some_and(|it| it.volumes_after_restore == Some(restore.at))
}

impl State {
    pub fn last_restore(&self) -> Option<&ClusterRestore> {
        self.cluster.as_ref()?.spec.last_restore.as_ref()
    }

    pub fn restore_record<'a>(
        &self,
        now: Timestamp,
        removed: impl Iterator<Item = &'a Arc<Node>>,
    ) -> ClusterRestore {
        let mut awaited_managers = self.awaited_managers();
        awaited_managers.extend(removed.filter_map(|it| hostname(it)).cloned());
        let at = now.max(Timestamp(self.clock.0.saturating_add(1)));
        ClusterRestore { at, awaited_managers }
    }

    /// The host names of the managers that the last restore removed, and that have not reported as new nodes.
    pub fn awaited_managers(&self) -> BTreeSet<String> {
        let Some(restore) = self.last_restore() else { return BTreeSet::new() };
        let is_back = |name: &String| {
            self.nodes.values().any(|it| hostname(it) == Some(name) && has_reported(it, restore))
        };
        restore.awaited_managers.iter().filter(|name| !is_back(name)).cloned().collect()
    }

    /// The names of the hosts of the restored state that have not reported their volumes since the restore.
    pub fn awaited_hosts(&self) -> Vec<String> {
        let Some(restore) = self.last_restore() else { return Vec::new() };
        let is_awaited = |node: &&Arc<Node>| {
            node.meta.created_at < restore.at
                && node.description.is_some()
                && !has_reported(node, restore)
        };
        let mut hosts = self.awaited_managers();
        hosts.extend(self.nodes.values().filter(is_awaited).map(|it| self.node_reference(it)));
        hosts.into_iter().collect()
    }

    /// The time for the claims of a volume whose data a user chooses now. It is behind no lineage, even if the clock of the
    /// restored cluster is.
    pub fn time_of_choice(&self, volume: &str) -> Timestamp {
        let Some(restore) = self.last_restore() else { return self.clock };
        let reported = self.nodes.values().filter_map(|it| self.data().reported(it.id, volume));
        reported.filter_map(|it| it.lineage.latest()).fold(self.clock.max(restore.at), Ord::max)
    }
}

impl VolumeOwnershipLookup<'_> {
    /// The lineage of a current copy, which its node records and its transfers pass on.
    pub fn lineage(self, copy: &CurrentVolumeCopy) -> VolumeLineage {
        let claimed = self.claimed_lineage(copy.claims());
        // The data may have left the node and come back after the backup.
        let own = self.state.last_restore().and_then(|_| self.reported(copy.node(), copy.volume()));
        match own.filter(|it| it.marker.is_none() && it.lineage.succeeded(&claimed).is_some()) {
            Some(own) => claimed.merged(&own.lineage),
            None => claimed,
        }
    }

    /// The lineage that a transfer from a node passes on. A volume whose claims were lost in a restore has only its own.
    pub fn lineage_on(self, node: NodeId, volume: &str) -> VolumeLineage {
        let own = || self.reported(node, volume).filter(|_| self.has_lost_claims(node, volume));
        let claimed = self.claimed_copy(node, volume).map(|it| self.lineage(&it));
        claimed.or_else(|| Some(own()?.lineage.clone())).unwrap_or_default()
    }

    /// Whether a node's copy was superseded before the last restore of the cluster. It may have writes that the current copy
    /// lacks, although the restored claims name its data set: they know of no failover after the backup.
    pub fn is_superseded_before_restore(self, node: NodeId, volume: &str) -> bool {
        let marker = self.reported(node, volume).and_then(|it| it.marker);
        marker.zip(self.state.last_restore()).is_some_and(|(marker, restore)| {
            marker.kind == InactiveVolumeCopyKind::Superseded && marker.as_of < restore.at
        })
    }

    fn claimed_lineage(self, claims: &[Arc<VolumeClaim>]) -> VolumeLineage {
        let writers = claims.iter().filter(|it| self.role(it) == VolumeClaimRole::Writer);
        writers.filter_map(|it| Some((it.owner()?, it.since))).collect()
    }

    /// Returns why a current copy may not be the newest one.
    pub fn uncertainty(self, copy: &CurrentVolumeCopy) -> Option<ClaimUncertainty> {
        VolumePlacementResolver::default().uncertainty(self, copy)
    }

    /// The uncertainties of all claims of a volume, including detached ones.
    pub fn uncertainties(self, volume: &str) -> Vec<ClaimUncertainty> {
        if self.state.last_restore().is_none() {
            return Vec::new();
        }
        let placer = VolumePlacementResolver::default();
        let copies = self.current_copies(volume);
        let detached = self.claims.on_volume(volume).filter(|it| it.detached);
        let of_detached =
            detached.filter_map(|it| placer.uncertainty_of_new(self, volume, Some(it)));
        copies.iter().filter_map(|it| placer.uncertainty(self, it)).chain(of_detached).collect()
    }

    /// Replaces the error about a blocking copy, whose remedy is to remove it, if that copy may be another slot's newest one.
    pub(super) fn unless_uncertain(self, error: VolumePlacementError) -> VolumePlacementError {
        let VolumePlacementError::OtherCopy(volume, _) = &error else { return error };
        self.uncertainties(volume).into_iter().next().map_or(error, VolumePlacementError::Uncertain)
    }

    /// Whether a node's copy of a volume is newer than the one that the claims name.
    pub fn is_newer(self, node: NodeId, volume: &str) -> bool {
        self.uncertainties(volume).iter().flat_map(|it| &it.newer).any(|it| it.node == node)
    }

    /// Whether the slot of a claim went on with a node's copy after the backup from which the claim was restored.
    pub fn is_succeeded_on(self, claim: &VolumeClaim, node: NodeId) -> bool {
        let held = self.state.last_restore().and_then(|_| self.reported(node, &claim.volume));
        held.zip(claim.owner()).and_then(|(it, slot)| it.lineage.since(&slot)) > Some(claim.since)
    }

    /// Whether a node's copy, marked or not, is from before a restore that has left its volume without any claim.
    pub fn is_copy_of_lost_volume(self, node: NodeId, volume: &str) -> bool {
        let since = || self.reported(node, volume)?.lineage.latest();
        self.state.last_restore().is_some_and(|restore| since().is_some_and(|it| it < restore.at))
            && self.claims.on_volume(volume).next().is_none()
    }

    /// Whether a node's volume has the data of slots whose claims were made after the backup, and are therefore lost.
    pub fn has_lost_claims(self, node: NodeId, volume: &str) -> bool {
        let is_lost = |held: &ReportedVolume| {
            let mut known = self.claims.on_volume(volume).filter_map(|it| it.owner());
            held.marker.is_none()
                && !held.lineage.is_empty()
                && known.all(|slot| held.lineage.since(&slot).is_none())
        };
        self.state.last_restore().is_some()
            && self.reported(node, volume).is_some_and(is_lost)
            && !self.is_written_on(node, volume)
    }
}

impl VolumePlacementResolver {
    /// Returns why a current copy may not be the newest one.
    pub fn uncertainty(
        &self,
        data: VolumeOwnershipLookup<'_>,
        copy: &CurrentVolumeCopy,
    ) -> Option<ClaimUncertainty> {
        let restore = data.state.last_restore()?;
        // The data of a global service never leaves its node.
        let movable = copy.claims().iter().filter(|it| matches!(it.slot, Slot::Number(_)));
        let writers = movable.filter(|it| data.role(it) == VolumeClaimRole::Writer);
        let since = writers.map(|it| it.since).max()?;
        let mut newer = self.newer_copies(data, copy.volume(), &data.lineage(copy));
        // The claimed copy itself may have been current again, and have a marker by now.
        newer.truncate(newer.iter().take_while(|it| it.node != copy.node()).count());
        let awaited = if since < restore.at { self.awaited(data.state) } else { Vec::new() };
        let (volume, claimed) = (copy.volume().to_owned(), Some(copy.clone()));
        (!newer.is_empty() || !awaited.is_empty()).then_some(ClaimUncertainty {
            volume,
            claimed,
            newer,
            awaited,
        })
    }

    /// Returns why a slot without a current copy may have data nevertheless. It has a detached claim, or none.
    fn uncertainty_of_new(
        &self,
        data: VolumeOwnershipLookup<'_>,
        volume: &str,
        detached: Option<&Arc<VolumeClaim>>,
    ) -> Option<ClaimUncertainty> {
        let restore = data.state.last_restore()?;
        let lineage = data.claimed_lineage(detached.map(std::slice::from_ref).unwrap_or_default());
        let newer = self.newer_copies(data, volume, &lineage);
        let is_chosen = detached.is_some_and(|it| it.since >= restore.at);
        let awaited = if is_chosen { Vec::new() } else { self.awaited(data.state) };
        let volume = volume.to_owned();
        (!newer.is_empty() || !awaited.is_empty()).then_some(ClaimUncertainty {
            volume,
            claimed: None,
            newer,
            awaited,
        })
    }

    /// Returns why a slot may not start on the given current copies of one of its volumes, or without any.
    pub(super) fn uncertainty_of_slot(
        &self,
        data: VolumeOwnershipLookup<'_>,
        request: SlotPlacementRequest<'_>,
        volume: &NodeBoundVolume,
        copies: &[CurrentVolumeCopy],
    ) -> Option<ClaimUncertainty> {
        data.state.last_restore()?;
        let own = data.claims.find(&request.spec.name, request.slot, &volume.name);
        let is_new = (volume.tie.is_writer() || volume.tie == VolumeAffinity::Reads)
            && matches!(request.slot, Slot::Number(_))
            && own.is_none_or(|it| it.detached || copies.is_empty());
        let detached = own.filter(|it| it.detached);
        let of_new = is_new.then(|| self.uncertainty_of_new(data, &volume.name, detached));
        let of_new = of_new.flatten().filter(|it| copies.is_empty() || !it.newer.is_empty());
        let of_new = of_new.or_else(|| {
            let is_unclaimed = is_new && data.claims.on_volume(&volume.name).next().is_none();
            is_unclaimed.then(|| self.uncertainty_of_lost_claim(data, request, &volume.name))?
        });
        of_new.or_else(|| copies.iter().find_map(|copy| self.uncertainty(data, copy)))
    }

    /// Returns why a slot whose claim was lost in a restore must wait: only standby or superseded copies have its newest data.
    fn uncertainty_of_lost_claim(
        &self,
        data: VolumeOwnershipLookup<'_>,
        request: SlotPlacementRequest<'_>,
        volume: &str,
    ) -> Option<ClaimUncertainty> {
        let restore = data.state.last_restore()?;
        let slot = VolumeLineage::key(&request.spec.name, request.slot);
        let holders = self.holders(data.state, volume);
        let held = holders.iter().filter_map(|node| data.reported(*node, volume));
        let since =
            held.filter(|it| it.marker.is_none()).filter_map(|it| it.lineage.since(&slot)).max();
        let lineage = [(slot, since.unwrap_or_default())].into_iter().collect();
        let mut newer = self.newer_copies(data, volume, &lineage);
        newer.retain(|it| it.since < restore.at);
        let volume = volume.to_owned();
        (!newer.is_empty()).then_some(ClaimUncertainty {
            volume,
            claimed: None,
            newer,
            awaited: Vec::new(),
        })
    }

    /// Returns the node with the newest data of a slot whose claim was lost in a restore.
    pub(super) fn node_of_lost_claim(
        &self,
        data: VolumeOwnershipLookup<'_>,
        request: SlotPlacementRequest<'_>,
        volume: &str,
    ) -> Option<NodeId> {
        data.state.last_restore()?;
        let slot = VolumeLineage::key(&request.spec.name, request.slot);
        let holders = self.holders(data.state, volume);
        let dated = holders.iter().filter_map(|node| {
            let since = data.reported(*node, volume)?.lineage.since(&slot)?;
            // Another slot that shared the copy may have claimed it again.
            let is_usable =
                data.has_lost_claims(*node, volume) || data.is_written_on(*node, volume);
            is_usable.then_some((since, *node))
        });
        dated.max().map(|(_, node)| node)
    }

    /// Returns the nodes with the newest data of all slots whose claims were lost in a restore.
    pub(super) fn nodes_of_lost_claims(
        &self,
        data: VolumeOwnershipLookup<'_>,
        volume: &str,
    ) -> BTreeSet<NodeId> {
        if data.state.last_restore().is_none() {
            return BTreeSet::new();
        }
        let is_newest = |node: &NodeId| {
            let held = data.reported(*node, volume).filter(|_| data.has_lost_claims(*node, volume));
            held.is_some_and(|it| self.newer_copies(data, volume, &it.lineage).is_empty())
        };
        self.holders(data.state, volume).iter().copied().filter(is_newest).collect()
    }

    fn newer_copies(
        &self,
        data: VolumeOwnershipLookup<'_>,
        volume: &str,
        lineage: &VolumeLineage,
    ) -> Vec<NewerCopy> {
        let ranked = |node: &NodeId| {
            let held = data.reported(*node, volume)?;
            let since = held.lineage.succeeded(lineage)?;
            // Among copies of one lineage, the original has the latest writes.
            let as_of = match held.marker {
                Some(marker) if marker.kind == InactiveVolumeCopyKind::Incomplete => return None,
                Some(marker) => marker.as_of,
                None => Timestamp(u64::MAX),
            };
            Some((Reverse((since, as_of)), *node))
        };
        let mut all: Vec<_> = self.holders(data.state, volume).iter().filter_map(ranked).collect();
        all.sort_unstable();
        all.into_iter().map(|(Reverse((since, _)), node)| NewerCopy { node, since }).collect()
    }

    fn awaited(&self, state: &State) -> Vec<String> {
        self.awaited_hosts.get_or_init(|| state.awaited_hosts()).clone()
    }
}

#[cfg(test)]
mod tests;

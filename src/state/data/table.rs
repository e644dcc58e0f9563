//! The indexes of volume claims.

use std::sync::Arc;

use crate::domain::task::Slot;
use crate::domain::{ClaimId, NodeId, Table, VolumeClaim};

/// All volume claims, indexed by slot and by volume. Cloning is O(1), so a plan or a check can try changes on its own copy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VolumeClaimTable {
    /// The volume claims, keyed by service name, slot and volume name as written in the spec.
    by_slot: Table<(String, Slot, String), VolumeClaim>,
    by_volume: Table<(String, NodeId, ClaimId), VolumeClaim>,
}

impl VolumeClaimTable {
    /// Adds a volume claim, or replaces the one with the same service, slot and source.
    pub fn insert(&mut self, claim: Arc<VolumeClaim>) {
        let key = (claim.service.clone(), claim.slot, claim.source.clone());
        if let Some(old) = self.by_slot.insert(key, Arc::clone(&claim)) {
            self.by_volume.remove(&(old.volume.clone(), old.node, old.id));
        }
        self.by_volume.insert((claim.volume.clone(), claim.node, claim.id), claim);
    }

    /// Removes a volume claim.
    pub fn remove(&mut self, claim: &VolumeClaim) {
        let key = (claim.service.clone(), claim.slot, claim.source.clone());
        if let Some(old) = self.by_slot.remove(&key) {
            self.by_volume.remove(&(old.volume.clone(), old.node, old.id));
        }
    }

    /// The volume claims of the service with this name.
    pub fn of_service<'a>(
        &'a self,
        service: &'a str,
    ) -> impl Iterator<Item = &'a Arc<VolumeClaim>> {
        let rows = self.by_slot.range((service.to_owned(), Slot::Number(0), String::new())..);
        rows.take_while(move |((name, ..), _)| name == service).map(|(_, claim)| claim)
    }

    /// The volume claims of one slot (replica) of a service.
    pub fn of_slot<'a>(
        &'a self,
        service: &str,
        slot: Slot,
    ) -> impl Iterator<Item = &'a Arc<VolumeClaim>> + use<'a> {
        let service = service.to_owned();
        let rows = self.by_slot.range((service.clone(), slot, String::new())..);
        rows.take_while(move |((name, at, _), _)| *name == service && *at == slot)
            .map(|(_, claim)| claim)
    }

    /// The volume claim of one slot (replica) of a service on the named volume.
    #[must_use]
    pub fn find(&self, (service, slot): (&str, Slot), volume: &str) -> Option<&Arc<VolumeClaim>> {
        self.of_slot(service, slot).find(|claim| claim.volume == volume)
    }

    /// The volume claims on all volumes with this name, ordered by node.
    pub fn on_volume<'a>(
        &'a self,
        volume: &str,
    ) -> impl Iterator<Item = &'a Arc<VolumeClaim>> + use<'a> {
        self.between(volume, NodeId::from_bytes([0; 16]), NodeId::from_bytes([u8::MAX; 16]))
    }

    /// The volume claims on one node's copy of a volume.
    pub fn on_copy<'a>(
        &'a self,
        node: NodeId,
        volume: &str,
    ) -> impl Iterator<Item = &'a Arc<VolumeClaim>> + use<'a> {
        self.between(volume, node, node)
    }

    fn between<'a>(
        &'a self,
        volume: &str,
        first: NodeId,
        last: NodeId,
    ) -> impl Iterator<Item = &'a Arc<VolumeClaim>> + use<'a> {
        let key = |node, byte| (volume.to_owned(), node, ClaimId::from_bytes([byte; 16]));
        self.by_volume.range(key(first, 0)..=key(last, u8::MAX)).map(|(_, claim)| claim)
    }
}

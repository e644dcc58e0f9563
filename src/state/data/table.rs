//! The indexes of volume claims.

use std::sync::Arc;

use swarm_domain::task::Slot;
use swarm_domain::{ClaimId, NodeId, Table, VolumeClaim};

/// All volume claims (records of which node holds a service replica's volume), indexed by replica and by volume. Cloning
/// is O(1), so the planner or a validation can try changes on its own clone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VolumeClaimTable {
    /// The volume claims (records of which node holds a replica's volume), keyed by service name, replica (slot) and
    /// volume name as written in the spec.
    by_slot: Table<(String, Slot, String), VolumeClaim>,
    by_volume: Table<(String, NodeId, ClaimId), VolumeClaim>,
}

impl VolumeClaimTable {
    /// Adds a volume claim (the record of which node holds a replica's volume), or replaces the one with the same
    /// service, replica (slot) and mount source.
    pub fn insert(&mut self, claim: Arc<VolumeClaim>) {
        let key = (claim.service.clone(), claim.slot, claim.source.clone());
        if let Some(old) = self.by_slot.insert(key, Arc::clone(&claim)) {
            self.by_volume.remove(&(old.volume.clone(), old.node, old.id));
        }
        self.by_volume.insert((claim.volume.clone(), claim.node, claim.id), claim);
    }

    /// Removes a volume claim (the record of which node holds a replica's volume) from the table.
    pub fn remove(&mut self, claim: &VolumeClaim) {
        let key = (claim.service.clone(), claim.slot, claim.source.clone());
        if let Some(old) = self.by_slot.remove(&key) {
            self.by_volume.remove(&(old.volume.clone(), old.node, old.id));
        }
    }

    /// Returns the named service's volume claims, which record the nodes that hold its replicas' volumes.
    pub fn of_service<'a>(
        &'a self,
        service: &'a str,
    ) -> impl Iterator<Item = &'a Arc<VolumeClaim>> {
        let rows = self.by_slot.range((service.to_owned(), Slot::Number(0), String::new())..);
        rows.take_while(move |((name, ..), _)| name == service).map(|(_, claim)| claim)
    }

    /// Returns the volume claims of one service replica (slot), which record the nodes that hold its volumes.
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

    /// Returns the record (volume claim) of which node holds the named volume of one service replica (slot).
    #[must_use]
    pub fn find(&self, (service, slot): (&str, Slot), volume: &str) -> Option<&Arc<VolumeClaim>> {
        self.of_slot(service, slot).find(|claim| claim.volume == volume)
    }

    /// Returns the records (volume claims) of all service replicas that use a volume with this name, ordered by node.
    pub fn on_volume<'a>(
        &'a self,
        volume: &str,
    ) -> impl Iterator<Item = &'a Arc<VolumeClaim>> + use<'a> {
        self.between(volume, NodeId::from_bytes([0; 16]), NodeId::from_bytes([u8::MAX; 16]))
    }

    /// Returns the records (volume claims) of the service replicas that use one node's copy of a volume.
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

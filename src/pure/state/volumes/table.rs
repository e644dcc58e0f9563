//! The indexes of volume claims.

use std::sync::Arc;

use swarm_domain::task::Slot;
use swarm_domain::{ClaimId, NodeId, Table, VolumeClaim};

/// All volume claims (records of which node holds a service replica's volume), indexed by replica and by volume. Cloning
/// is O(1), so the planner or a validation can try changes on its own clone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VolumeClaimTable {
    by_slot: Table<SlotKey, VolumeClaim>,
    by_volume: Table<VolumeKey, VolumeClaim>,
}

/// The hash of a claim's service name, its slot, and its mount source and service name. No claim has `None`, which only
/// starts a range.
type SlotKey = (NameHash, Slot, Option<Arc<(String, String)>>);

type VolumeKey = (NameHash, NodeId, ClaimId);

/// The FNV-1a hash of a name, which is cheaper to compare and to copy than the name. Different names may have the same
/// hash, so queries check the names of the rows that they find.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct NameHash(u32);

impl NameHash {
    fn of(name: &str) -> Self {
        let step = |hash: u32, byte: u8| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
        Self(name.bytes().fold(0x811c_9dc5, step))
    }
}

fn slot_key(claim: &VolumeClaim) -> SlotKey {
    let names = Arc::new((claim.source.clone(), claim.service.clone()));
    (NameHash::of(&claim.service), claim.slot, Some(names))
}

fn volume_key(claim: &VolumeClaim) -> VolumeKey {
    (NameHash::of(&claim.volume), claim.node, claim.id)
}

impl VolumeClaimTable {
    /// Adds a volume claim (the record of which node holds a replica's volume), or replaces the one with the same
    /// service, replica (slot) and mount source.
    pub fn insert(&mut self, claim: Arc<VolumeClaim>) {
        if let Some(old) = self.by_slot.insert(slot_key(&claim), Arc::clone(&claim)) {
            self.by_volume.remove(&volume_key(&old));
        }
        self.by_volume.insert(volume_key(&claim), claim);
    }

    /// Removes a volume claim (the record of which node holds a replica's volume) from the table.
    pub fn remove(&mut self, claim: &VolumeClaim) {
        if let Some(old) = self.by_slot.remove(&slot_key(claim)) {
            self.by_volume.remove(&volume_key(&old));
        }
    }

    /// Returns the named service's volume claims, which record the nodes that hold its replicas' volumes.
    pub fn of_service<'a>(
        &'a self,
        service: &'a str,
    ) -> impl Iterator<Item = &'a Arc<VolumeClaim>> {
        let hash = NameHash::of(service);
        let rows = self.by_slot.range((hash, Slot::Number(0), None)..);
        let claims = rows.take_while(move |(key, _)| key.0 == hash).map(|(_, claim)| claim);
        claims.filter(move |claim| claim.service == service)
    }

    /// Returns the volume claims of one service replica (slot), which record the nodes that hold its volumes.
    pub fn of_slot<'a>(
        &'a self,
        service: &str,
        slot: Slot,
    ) -> impl Iterator<Item = &'a Arc<VolumeClaim>> + use<'a> {
        let (hash, service) = (NameHash::of(service), service.to_owned());
        let rows = self.by_slot.range((hash, slot, None)..);
        let rows = rows.take_while(move |(key, _)| (key.0, key.1) == (hash, slot));
        rows.map(|(_, claim)| claim).filter(move |claim| claim.service == service)
    }

    /// Returns the record (volume claim) of which node holds the named volume of one service replica (slot).
    pub fn find(&self, service: &str, slot: Slot, volume: &str) -> Option<&Arc<VolumeClaim>> {
        self.of_slot(service, slot).find(|claim| claim.volume == volume)
    }

    /// Returns the records (volume claims) of all service replicas that use a volume with this name, ordered by node.
    pub fn on_volume<'a>(
        &'a self,
        volume: &str,
    ) -> impl Iterator<Item = &'a Arc<VolumeClaim>> + use<'a> {
        self.between(volume, NodeId::MIN, NodeId::MAX)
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
        let (hash, volume) = (NameHash::of(volume), volume.to_owned());
        let key = |node, byte| (hash, node, ClaimId::from_bytes([byte; 16]));
        let rows = self.by_volume.range(key(first, 0)..=key(last, u8::MAX));
        rows.map(|(_, claim)| claim).filter(move |claim| claim.volume == volume)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::node;

    #[test]
    fn names_with_the_same_hash_are_kept_apart() {
        let (names, slot, host) = (["costarring", "liquid"], Slot::Number(1), node(1));
        assert_eq!(NameHash::of(names[0]), NameHash::of(names[1]));
        let claim = |number: u8| {
            let (id, name) = (ClaimId::from_bytes([number; 16]), names[usize::from(number)]);
            let claim = VolumeClaim::new(id, (name, slot), name, &host);
            Arc::new(VolumeClaim { source: "data".to_owned(), ..claim })
        };
        let mut table = VolumeClaimTable::default();
        table.insert(claim(0));
        table.insert(claim(1));
        for (name, own) in names.into_iter().zip([claim(0), claim(1)]) {
            assert!(table.of_service(name).eq([&own]) && table.of_slot(name, slot).eq([&own]));
            assert!(table.on_volume(name).eq([&own]) && table.on_copy(host.id, name).eq([&own]));
        }
        table.remove(&claim(0));
        assert_eq!(names.map(|name| table.on_volume(name).count()), [0, 1]);
    }
}

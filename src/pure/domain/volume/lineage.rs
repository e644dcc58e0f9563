//! The lineage of a volume's copy, which its node keeps on disk and reports.
//!
//! It repeats what the volume claims said when the copy last became current, got a task, or was written by a transfer.
//! The time of a claim only advances, so no lineage is ahead of the claims, unless the cluster state was restored from a backup.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::Timestamp;
use crate::collections::{CollectMap as _, DynSort as _};
use crate::task::Slot;

/// The maximum number of slots in a lineage, which limits the size of a node's report. The slots of a copy move together, so
/// that any of them tells its age.
const MAX_SLOTS: usize = 8;

/// For each slot that writes to a copy, such as `db.1`: when the copy, or its original, became that slot's current one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "BTreeMap<String, u64>", into = "BTreeMap<String, u64>")]
pub struct VolumeLineage(BTreeMap<String, Timestamp>);

impl VolumeLineage {
    /// The name under which a lineage records a slot, such as `db.1`.
    pub fn key(service: &str, slot: Slot) -> String {
        format!("{service}.{slot}")
    }

    /// Whether nothing is known of the copy.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn slots(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    /// When the copy became the current one of a slot.
    pub fn since(&self, slot: &str) -> Option<Timestamp> {
        self.0.get(slot).copied()
    }

    /// When the copy last became the current one of any slot.
    pub fn latest(&self) -> Option<Timestamp> {
        self.0.values().max().copied()
    }

    /// If a slot went on with this copy after it had the other one, returns when that was.
    pub fn succeeded(&self, other: &Self) -> Option<Timestamp> {
        let is_later = |(slot, since): &(&String, &Timestamp)| {
            other.since(slot).is_some_and(|earlier| earlier < **since)
        };
        self.0.iter().filter(is_later).map(|(_, since)| *since).max()
    }

    /// Combines two lineages of one copy, keeping the later time of each slot.
    #[must_use]
    pub fn merged(&self, other: &Self) -> Self {
        self.0.iter().chain(&other.0).map(|(slot, since)| (slot.clone(), *since)).collect()
    }
}

impl FromIterator<(String, Timestamp)> for VolumeLineage {
    fn from_iter<I: IntoIterator<Item = (String, Timestamp)>>(entries: I) -> Self {
        let mut entries: Vec<_> =
            entries.into_iter().map(|(slot, since)| (Reverse(since), slot)).collect();
        entries.dyn_sort();
        let mut slots = BTreeMap::new();
        for (Reverse(since), slot) in entries {
            if slots.len() < MAX_SLOTS {
                slots.entry(slot).or_insert(since);
            }
        }
        Self(slots)
    }
}

impl From<BTreeMap<String, u64>> for VolumeLineage {
    fn from(nanos: BTreeMap<String, u64>) -> Self {
        nanos.into_iter().map(|(slot, since)| (slot, Timestamp(since))).collect()
    }
}

impl From<VolumeLineage> for BTreeMap<String, u64> {
    fn from(lineage: VolumeLineage) -> Self {
        lineage.0.into_iter().map(|(slot, since)| (slot, since.0)).collect_map()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lineage(entries: &[(&str, u64)]) -> VolumeLineage {
        entries.iter().map(|(slot, since)| ((*slot).to_owned(), Timestamp(*since))).collect()
    }

    #[test]
    fn only_copies_of_the_same_slot_succeed_each_other() {
        let old = lineage(&[("db.1", 1), ("web.1", 5)]);
        assert_eq!(lineage(&[("db.1", 3)]).succeeded(&old), Some(Timestamp(3)));
        assert_eq!(lineage(&[("db.2", 9)]).succeeded(&old), None);
        assert_eq!(old.succeeded(&old), None);
        assert_eq!(old.succeeded(&VolumeLineage::default()), None);
    }

    #[test]
    fn merging_never_goes_back_and_keeps_the_latest_slots() {
        let merged = lineage(&[("db.1", 3)]).merged(&lineage(&[("db.1", 1), ("web.1", 2)]));
        assert_eq!(merged, lineage(&[("db.1", 3), ("web.1", 2)]));
        let many: VolumeLineage = (1..=20).map(|it| (format!("db.{it}"), Timestamp(it))).collect();
        assert_eq!((many.slots().count(), many.latest()), (MAX_SLOTS, Some(Timestamp(20))));
        assert_eq!(many.merged(&lineage(&[("db.1", 1)])), many);
    }
}

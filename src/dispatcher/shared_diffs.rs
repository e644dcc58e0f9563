//! Encodes the assignment items that nodes share, and their changes, once for all agent sessions that need them.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use swarm_state::assignment::{NetworkWideAssignments, SectionDiffCache, SharedItems};
use swarm_wire::assignment::shards::EncodedShard;

/// The encoded shards of one section, or of its changes.
pub(super) type EncodedSection = Arc<[EncodedShard]>;

/// The encoded diffs that lead to one version of the shared assignment items.
#[derive(Debug, Default)]
pub(super) struct EncodedSharedDiffs(Mutex<SectionDiffCache<EncodedSection>>);

impl EncodedSharedDiffs {
    /// Returns the diff between the shared items that a session has already sent and the current ones; empty if they are equal.
    pub(super) fn between(
        &self,
        earlier: Option<&NetworkWideAssignments>,
        now: &NetworkWideAssignments,
    ) -> Vec<EncodedSection> {
        if earlier == Some(now) {
            return Vec::new();
        }
        // Sessions that need a diff during its computation wait for the lock instead of computing it again.
        self.cache().diffs(now, earlier, |diff| EncodedShard::all_of(diff).into())
    }

    /// Returns the cache for the next version of the shared items, which takes over the sections that have not changed.
    pub(super) fn next(&self, before: &SharedItems, now: &SharedItems) -> Self {
        Self(Mutex::new(self.cache().take_unchanged(before, now)))
    }

    fn cache(&self) -> MutexGuard<'_, SectionDiffCache<EncodedSection>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

//! Encodes the assignment items that nodes share, and their changes, once for all agent sessions that need them.

use std::sync::Arc;

use swarm_state::assignment::{NetworkWideAssignments, SectionDiffCache, SharedItems};
use swarm_wire::assignment::shards::EncodedShard;

/// The encoded shards of one section, or of its changes.
pub(super) type EncodedSection = Arc<[EncodedShard]>;

/// The encoded diffs that lead to one version of the shared assignment items.
#[derive(Debug, Default)]
pub(super) struct EncodedSharedDiffs(SectionDiffCache<EncodedSection>);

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
        self.0.diffs(now, earlier, |diff| EncodedShard::all_of(diff).into())
    }

    /// Returns the cache for the next version of the shared items, which takes over the sections that have not changed.
    pub(super) fn next(&self, now: &SharedItems) -> Self {
        Self(self.0.next(now))
    }
}

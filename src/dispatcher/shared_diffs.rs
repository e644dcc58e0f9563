//! Encodes the changes of the assignment items that nodes share, once for all agent sessions that need them.

use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};

use bytes::Bytes;
use swarm_state::assignment::{NetworkWideAssignments, SectionDiffCache};
use swarm_wire::assignment::encode_shared;

/// The number of joined diffs that are kept, so that nodes in the same networks are sent the same buffer. More than one is
/// kept, because new and lagging sessions need diffs from other starting points.
const MAX_JOINED_DIFFS: usize = 8;

/// The encoded diffs that lead to one version of the shared assignment items.
#[derive(Debug, Default)]
pub(super) struct EncodedSharedDiffs(Mutex<EncodedDiffCaches>);

#[derive(Debug, Default)]
struct EncodedDiffCaches {
    sections: SectionDiffCache<Bytes>,
    joined: VecDeque<JoinedDiff>,
}

/// The concatenated diffs of all sections that a node gets.
#[derive(Debug)]
struct JoinedDiff {
    earlier: Option<NetworkWideAssignments>,
    now: NetworkWideAssignments,
    encoded: Bytes,
}

impl EncodedSharedDiffs {
    /// Returns the diff between the shared items that a session has already sent and the current ones; empty if they are equal.
    pub(super) fn between(
        &self,
        earlier: Option<&NetworkWideAssignments>,
        now: &NetworkWideAssignments,
    ) -> Bytes {
        if earlier == Some(now) {
            return Bytes::new();
        }
        // Sessions that need a diff during its computation wait for the lock instead of computing it again.
        let mut caches = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let is_same = |it: &&JoinedDiff| it.now == *now && it.earlier.as_ref() == earlier;
        if let Some(known) = caches.joined.iter().find(is_same) {
            return known.encoded.clone();
        }
        // Protobuf decodes concatenated messages as one, with the elements of all their repeated fields.
        let parts = caches.sections.diffs(now, earlier, |diff| encode_shared(&diff));
        let encoded = Bytes::from(parts.concat());
        let joined =
            JoinedDiff { earlier: earlier.cloned(), now: now.clone(), encoded: encoded.clone() };
        caches.joined.truncate(MAX_JOINED_DIFFS - 1);
        caches.joined.push_front(joined);
        encoded
    }
}

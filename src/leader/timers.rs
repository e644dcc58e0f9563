//! The times at which the leader must plan again.

use std::collections::{BTreeMap, BTreeSet};

use swarm_domain::Timestamp;
use swarm_planner::ObjectsToReplan;
use swarm_state::ObjectKey;

/// The times at which the planner must examine objects again. They are kept only in the leader's memory: at the start of
/// a leadership term, the planner examines all objects and derives every timer from the state.
#[derive(Debug, Default)]
pub(super) struct ReplanTimers {
    by_object: BTreeMap<ObjectKey, BTreeSet<Timestamp>>,
}

impl ReplanTimers {
    /// Replaces the timers of each object for which the planner has returned new ones.
    pub(super) fn renew(&mut self, timers: &[(Timestamp, ObjectKey)]) {
        for (_, object) in timers {
            self.by_object.remove(object);
        }
        for (at, object) in timers {
            self.by_object.entry(*object).or_default().insert(*at);
        }
    }

    /// Returns the earliest time at which the planner must examine an object again.
    pub(super) fn first(&self) -> Option<Timestamp> {
        self.by_object.values().filter_map(BTreeSet::first).min().copied()
    }

    /// Removes the expired timers, and returns the objects that the planner must now examine again.
    pub(super) fn due(&mut self, now: Timestamp) -> ObjectsToReplan {
        let mut dirty = ObjectsToReplan::none();
        self.by_object.retain(|object, times| {
            if times.first().is_some_and(|at| *at <= now) {
                dirty.mark(*object);
                *times = times.split_off(&Timestamp(now.0.saturating_add(1)));
            }
            !times.is_empty()
        });
        dirty
    }
}

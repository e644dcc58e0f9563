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
    /// The time by which the last plan wants another pass, even if no object is due.
    wake_at: Option<Timestamp>,
}

impl ReplanTimers {
    /// Replaces the timers of each object for which the planner has returned new ones.
    pub(super) fn renew(&mut self, timers: &[(Timestamp, ObjectKey)], wake_at: Option<Timestamp>) {
        self.wake_at = wake_at;
        for (_, object) in timers {
            self.by_object.remove(object);
        }
        for (at, object) in timers {
            self.by_object.entry(*object).or_default().insert(*at);
        }
    }

    /// Returns the earliest time at which the planner must examine an object again.
    pub(super) fn first(&self) -> Option<Timestamp> {
        self.by_object.values().filter_map(BTreeSet::first).chain(&self.wake_at).min().copied()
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

#[cfg(test)]
mod tests {
    use swarm_domain::{NodeId, ServiceId};

    use super::*;

    #[test]
    fn a_timer_is_due_once_and_a_new_pass_replaces_it() {
        let service = ObjectKey::Service(ServiceId::from_bytes([1; 16]));
        let node = ObjectKey::Node(NodeId::from_bytes([2; 16]));
        let mut timers = ReplanTimers::default();
        timers
            .renew(&[(Timestamp(5), service), (Timestamp(9), service), (Timestamp(7), node)], None);
        assert_eq!(timers.first(), Some(Timestamp(5)));
        let mut expected = ObjectsToReplan::none();
        expected.mark(service);
        assert_eq!(timers.due(Timestamp(6)), expected);
        assert_eq!(timers.first(), Some(Timestamp(7)));
        timers.renew(&[(Timestamp(20), node)], None);
        assert_eq!(timers.first(), Some(Timestamp(9)));
        assert_eq!(timers.due(Timestamp(30)), {
            expected.mark(node);
            expected
        });
        assert_eq!(timers.first(), None);
    }
}

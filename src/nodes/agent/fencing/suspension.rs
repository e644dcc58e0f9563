//! Suspends the fencing of the tasks that depend on the leader: before the daemon stops, and on the only manager, without which
//! no successor can start. This module does no I/O.
//!
//! The managers start no successor while a node reports a suspension. So it takes effect only after they have committed that
//! report, and is reported until it has ended.
//!
//! If no leader records the stop of the daemon within 15 s, the tasks are fenced as if the daemon had been killed.

use std::time::Duration;

use swarm_domain::Timestamp;

/// How often a request is repeated until it takes effect, since the cluster's format may have been raised.
const REPEAT_INTERVAL: Duration = Duration::from_secs(20);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Suspension {
    /// The time that identifies the latest request.
    pub(super) requested: Option<Timestamp>,
    /// The request that is in force.
    pub(super) active: Option<Timestamp>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SuspensionNeed {
    Needed,
    /// It needs none, but the leader has not heard it lately, and would take its tasks for fenced at once.
    UntilHeard,
    Needless,
}

impl Suspension {
    pub(super) fn advance(
        &mut self,
        need: SuspensionNeed,
        committed: Option<Timestamp>,
        now: Timestamp,
    ) {
        match need {
            SuspensionNeed::Needed => {
                let at = *self.requested.get_or_insert(now);
                if committed == Some(at) {
                    self.active = Some(at);
                } else if now.since(at) >= REPEAT_INTERVAL {
                    self.requested = Some(now);
                }
            }
            SuspensionNeed::UntilHeard => {}
            SuspensionNeed::Needless => *self = Self::default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::SuspensionNeed::{Needed, Needless, UntilHeard};
    use super::*;

    #[test]
    fn a_suspension_lasts_from_its_own_commit_until_the_leader_hears_the_node() {
        let mut suspension = Suspension::default();
        let mut is_active = |need, at| {
            suspension.advance(need, Some(Timestamp(at)), Timestamp(5));
            suspension.active.is_some()
        };
        assert!(!is_active(Needed, 4), "an earlier request");
        assert!(is_active(Needed, 5));
        assert!(is_active(UntilHeard, 5));
        assert!(!is_active(Needless, 5));
    }

    #[test]
    fn a_request_that_was_not_stored_is_repeated() {
        let at = Timestamp(5);
        let mut suspension = Suspension { requested: Some(at), active: None };
        let later = at.after(REPEAT_INTERVAL);
        suspension.advance(Needed, None, later);
        assert_eq!(suspension, Suspension { requested: Some(later), active: None });
    }
}

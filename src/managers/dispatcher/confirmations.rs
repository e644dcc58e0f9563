//! Computes up to which log index a node has applied the changes that concern it. Pure functions.
//!
//! An agent confirms the Raft log position of the assignments that it has applied. It gets no message for changes that do
//! not concern it, and the endpoints that nodes share may come from an older state snapshot than the node's own tasks. So
//! a session records up to which revision each message covers the shared endpoints.

use std::collections::VecDeque;

use swarm_domain::{Position, Revision};
use swarm_env::Instant;

/// Maximum number of assignment messages that are tracked until the agent confirms them; beyond that, a new message
/// replaces the newest tracked one.
const MAX_UNCONFIRMED: usize = 32;

/// Tracks the assignment messages that were sent to an agent, and the state revision up to which the agent has confirmed
/// that it applied them.
#[derive(Debug, Default)]
pub(super) struct AppliedAssignmentsTracker {
    /// For each assignment message that the agent has not confirmed: the Raft log position of its assignments, and the
    /// cluster state revision of the service endpoints that it contains.
    sent: VecDeque<(Position, Revision)>,
    /// The latest cluster state revision for which the last assignment message is still up to date, because later changes
    /// did not concern the node.
    seen: Revision,
    confirmed: Revision,
    /// The agent's heartbeats that this manager may not have reported to the leader yet. Each entry has the time at which
    /// the agent sent the heartbeat, by the agent's clock, and the time at which it arrived at this manager.
    heartbeats: VecDeque<(u64, Instant)>,
}

impl AppliedAssignmentsTracker {
    /// Records that an assignment message was sent to the agent. The message has the assignments as of the Raft log
    /// position `to`, and the service endpoints as of the cluster state revision `revision`.
    pub(super) fn record_sent(&mut self, to: Position, revision: Revision) {
        if self.sent.len() == MAX_UNCONFIRMED {
            self.sent.pop_back();
        }
        self.sent.push_back((to, revision));
        self.seen = revision;
    }

    /// Records that no change to the cluster state up to the given revision affected this agent's node.
    pub(super) fn record_no_change(&mut self, revision: Revision) {
        self.seen = self.seen.max(revision);
    }

    /// Records a heartbeat for which the agent requests an acknowledgement.
    pub(super) fn record_heartbeat(&mut self, sent_ms: u64, received_at: Instant) {
        if self.heartbeats.len() == MAX_UNCONFIRMED {
            self.heartbeats.pop_front();
        }
        self.heartbeats.push_back((sent_ms, received_at));
    }

    /// Removes the agent's heartbeats that this manager has reported to the leader, which are those that arrived by the
    /// time `until`. Returns the send time of the latest of them, or `None` if there are none.
    pub(super) fn take_acked_heartbeat(&mut self, until: Instant) -> Option<u64> {
        let mut told = None;
        while let Some((sent_ms, _)) = self.heartbeats.pop_front_if(|(_, at)| *at <= until) {
            told = Some(sent_ms);
        }
        told
    }

    /// Records that the agent has applied its assignments up to a Raft log position. Returns the state revision up to
    /// which the agent has applied all changes that concern it.
    pub(super) fn record_applied(&mut self, applied: Position) -> Revision {
        while let Some((_, revision)) = self.sent.pop_front_if(|(to, _)| *to <= applied) {
            self.confirmed = self.confirmed.max(revision);
        }
        if self.sent.is_empty() {
            self.confirmed = self.confirmed.max(self.seen);
        }
        self.confirmed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(index: u64) -> Position {
        Position { term: 1, index }
    }

    #[test]
    fn confirmation_covers_applied_messages_and_irrelevant_changes() {
        let mut session = AppliedAssignmentsTracker::default();
        session.record_sent(at(10), Revision(10));
        assert_eq!(session.record_applied(at(0)), Revision(0));
        assert_eq!(session.record_applied(at(10)), Revision(10));
        session.record_no_change(Revision(14));
        assert_eq!(session.record_applied(at(10)), Revision(14), "nothing was for it");
        // The node's own tasks come from the newest view, the shared endpoints from the view
        // before.
        session.record_sent(at(20), Revision(17));
        session.record_sent(at(22), Revision(22));
        session.record_no_change(Revision(25));
        assert_eq!(session.record_applied(at(10)), Revision(14), "it has yet to do it");
        assert_eq!(session.record_applied(at(20)), Revision(17));
        assert_eq!(session.record_applied(at(22)), Revision(25));
    }

    #[test]
    fn heartbeat_is_acknowledged_once_it_reached_the_leader() {
        let second = |it| Instant(std::time::Duration::from_secs(it));
        let mut session = AppliedAssignmentsTracker::default();
        session.record_heartbeat(1_000, second(50));
        session.record_heartbeat(2_000, second(51));
        assert_eq!(session.take_acked_heartbeat(second(49)), None);
        assert_eq!(session.take_acked_heartbeat(second(50)), Some(1_000));
        (3..99).for_each(|it| session.record_heartbeat(it * 1_000, second(49 + it)));
        assert_eq!(
            session.take_acked_heartbeat(second(52)),
            None,
            "a leader that is away for long costs little"
        );
        assert_eq!(session.take_acked_heartbeat(second(500)), Some(98_000));
    }

    #[test]
    fn unconfirmed_messages_are_bounded() {
        let mut session = AppliedAssignmentsTracker::default();
        for index in 1..1_000 {
            session.record_sent(at(index), Revision(index));
        }
        assert_eq!(session.sent.len(), MAX_UNCONFIRMED);
        assert_eq!(session.record_applied(at(998)), Revision(31), "the last one counts as a whole");
        assert_eq!(session.record_applied(at(999)), Revision(999));
    }
}

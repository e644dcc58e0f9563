//! Corrects cluster time, and keeps the time of the last entry recent.

use swarm_raft::{ProposalOrigin, ProposeError};
use swarm_state::Change;
use swarm_state::clock::MAX_IDLE_TIME;

use super::LeaderLoop;
use super::clock_check::{ClockCheck, LeaderClocks};
use super::observations::PlannerInputBuilder;

impl LeaderLoop {
    /// Compares cluster time with the wall clock. Returns whether it may have been set.
    pub(super) async fn correct_clock(
        &self,
        check: &mut ClockCheck,
        observations: &mut PlannerInputBuilder,
        term: u64,
    ) -> bool {
        let (view, wall, instant) =
            (self.store.view(), self.env.clock.now(), self.env.clock.instant());
        observations.advance_to(instant, view.clock);
        let planned = ProposalOrigin { term, at: observations.time_of(instant) };
        let now = LeaderClocks { cluster: planned.at, wall, instant };
        if !check.is_correction_due(&view, now, &self.loads.clock_offsets()) {
            if wall.since(view.clock) > MAX_IDLE_TIME {
                // The next check repeats a proposal that fails.
                self.propose(planned, Vec::new()).await.ok();
            }
            return false;
        }
        let outcome = if wall > planned.at {
            self.propose(ProposalOrigin { at: wall, ..planned }, Vec::new()).await
        } else {
            let correction = view.clock_correction(planned.at, wall);
            self.propose(planned, vec![Change::SetClockBack(correction)]).await
        };
        let (from, to) = (planned.at.brief(), wall.brief());
        match &outcome {
            Ok(()) => tracing::warn!(from, to, "set cluster time to that of most nodes' clocks"),
            Err(error) => tracing::warn!(from, to, %error, "cannot correct cluster time"),
        }
        matches!(outcome, Ok(()) | Err(ProposeError::Unknown))
    }
}

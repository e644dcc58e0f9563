//! Corrects cluster time, and keeps the time of the last entry recent.

use std::time::Duration;

use swarm_env::Instant;
use swarm_raft::{ProposalOrigin, ProposeError};
use swarm_state::Change;

use super::LeaderLoop;
use super::clock_check::{ClockCheck, LeaderClocks};
use super::observations::PlannerInputBuilder;

/// The pause before an empty entry that has failed is proposed again.
const RETRY_DELAY: Duration = Duration::from_secs(5);

impl LeaderLoop {
    /// Writes an empty entry if the last one is too old. Returns when the next one is due.
    pub(super) async fn keep_log_recent(
        &self,
        observations: &PlannerInputBuilder,
        term: u64,
    ) -> Instant {
        let due = || observations.instant_of(self.store.view().next_entry_due());
        let now = self.env.clock.instant();
        if now >= due() {
            let origin = ProposalOrigin { term, at: observations.time_of(now) };
            self.propose(origin, Vec::new()).await.ok();
            return due().max(now.after(RETRY_DELAY));
        }
        due()
    }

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

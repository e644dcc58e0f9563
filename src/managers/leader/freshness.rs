//! Keeps the leader from planning with a state that is, or may be, older than that of its nodes. Leases are renewed meanwhile.

use super::observations::TermOrigin;
use super::{LeaderLoop, TermEndReason};

impl LeaderLoop {
    /// Runs the control loop for that part of a leadership term in which the state is current.
    pub(super) async fn run_term_while_current(
        &self,
        term: u64,
        origin: TermOrigin,
    ) -> TermEndReason {
        let planning = || self.run_term(term, self.env.clock.instant(), origin);
        if let Some(ended) = self.store.freshness().while_current(planning).await {
            return ended;
        }
        // A cancelled pass must not count as one that hangs.
        self.raft.pass_finished();
        self.raft.plan_applied();
        let mut leadership = self.store.leadership();
        let is_open = leadership.wait_for(|now| !now.is_self || now.term != term).await.is_ok();
        if is_open { TermEndReason::Deposed } else { TermEndReason::Stopped }
    }
}

//! Withdraws a standby node from the lease while its copies could not take over. Otherwise an absence of the managers would pause
//! the writers for nothing.
//!
//! That is so if the standby node is shutting down, has been down for 10 s while the volume's node was up, or has a copy that
//! is too old.

use swarm_domain::cluster::timing::Timing;
use swarm_domain::volume::failover::FailoverPolicy;
use swarm_domain::volume::lease::FencingMode;
use swarm_domain::{Node, Timestamp};

use super::{FailoverGroup, FailoverStep, down_since};

impl FailoverGroup<'_> {
    /// Whether a standby node has had the time to return. That counts from the source's own return at the earliest: while both
    /// were down, the fault may have been the managers'.
    pub(super) fn stays_down(&self, standby: &Node, now: Timestamp) -> bool {
        let source_since = self.state.node(self.node).map(|it| it.status.since).unwrap_or_default();
        down_since(standby)
            .is_some_and(|at| now.since(at.max(source_since)) >= Timing::DEFAULT.return_grace)
    }

    pub(super) fn withdrawal_step(
        &self,
        standby: &Node,
        policy: FailoverPolicy,
        now: Timestamp,
    ) -> Option<FailoverStep> {
        let source = self.state.node(self.node)?;
        let is_too_old = self.copied().is_some_and(|at| self.copy_age(at, now) > policy.max_age);
        let copies = || self.claims().filter_map(|it| it.standby.as_ref());
        // A host that shuts down may take the quorum with it.
        let is_away = standby.is_shutting_down() || self.stays_down(standby, now);
        // An old copy whose updates have not failed is about to be updated.
        if is_away || is_too_old && copies().any(|it| !it.error.is_empty()) {
            let is_due = copies().any(|it| !it.is_withdrawn);
            return is_due.then_some(FailoverStep::WithdrawStandby);
        }
        // Once the source has confirmed the withdrawal, its next report of a lease cannot be an outdated one.
        let is_leased = |volume| matches!(source.fencing_of(volume), Some(FencingMode::Standby(_)));
        let mut withdrawn = self
            .claims()
            .filter(|it| it.standby.as_ref().is_some_and(|it| it.is_withdrawn))
            .peekable();
        let is_due = withdrawn.peek().is_some() && !withdrawn.any(|it| is_leased(&it.volume));
        (is_due && !is_too_old && down_since(standby).is_none())
            .then_some(FailoverStep::ReinstateStandby)
    }
}

//! The state of one lease that this node holds. This module does no I/O.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use swarm_env::Instant;

use crate::fencing::status::VolumeLeaseState;

/// How long the standby node gets to renew an expired lease once the leader is back.
const RESUME_TIMEOUT: Duration = Duration::from_secs(5);

/// The lease of a volume that has a standby node.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct HeldLease {
    pub(super) state: VolumeLeaseState,
    /// When the lease expires, or has expired.
    pub(super) valid_until: Instant,
    /// The end of the standby node's last renewal.
    granted_until: Instant,
    /// Since when the leader has been renewing the lease again, although it had expired.
    leader_back_since: Option<Instant>,
}

impl HeldLease {
    pub(super) fn new(state: VolumeLeaseState) -> Self {
        Self { state, ..Self::default() }
    }

    /// Records a renewal by the standby node. Its promise makes it safe to resume.
    pub(super) fn grant(&mut self, until: Instant, now: Instant) {
        self.granted_until = self.granted_until.max(until);
        if now < until && self.state == VolumeLeaseState::Expired {
            self.state = VolumeLeaseState::Valid;
            self.leader_back_since = None;
        }
    }

    /// Advances the lease, given the end of the leader's last renewal and the number of writers that have started.
    ///
    /// The leader's renewal alone resumes no writer: it may arrive before the news of a failover.
    pub(super) fn advance(&mut self, now: Instant, leader_until: Instant, writers: usize) {
        let has_leader = now < leader_until;
        self.state = match self.state {
            VolumeLeaseState::Valid if has_leader || now < self.granted_until => {
                VolumeLeaseState::Valid
            }
            // Nothing is left to resume, and the leader decides whether a new writer starts.
            VolumeLeaseState::Expired | VolumeLeaseState::Revoked if has_leader && writers == 0 => {
                VolumeLeaseState::Valid
            }
            // The standby node has not renewed in time, so the paused writers are stopped for good.
            VolumeLeaseState::Expired
                if has_leader
                    && now >= self.leader_back_since.get_or_insert(now).after(RESUME_TIMEOUT) =>
            {
                VolumeLeaseState::Revoked
            }
            VolumeLeaseState::Valid | VolumeLeaseState::Released | VolumeLeaseState::Expired => {
                VolumeLeaseState::Expired
            }
            VolumeLeaseState::Revoked => VolumeLeaseState::Revoked,
        };
        if self.state == VolumeLeaseState::Valid {
            self.valid_until = leader_until.max(self.granted_until);
        }
        if !has_leader || self.state != VolumeLeaseState::Expired {
            self.leader_back_since = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::VolumeLeaseState::{Expired, Revoked, Valid};
    use super::*;

    fn at(second: u64) -> Instant {
        Instant(Duration::from_secs(second))
    }

    fn advanced(
        lease: &mut HeldLease,
        now: u64,
        leader_until: u64,
        writers: usize,
    ) -> VolumeLeaseState {
        lease.advance(at(now), at(leader_until), writers);
        lease.state
    }

    #[test]
    fn the_leader_or_the_standby_keeps_the_lease_valid() {
        let lease = &mut HeldLease::default();
        assert_eq!(advanced(lease, 9, 10, 1), Valid);
        lease.grant(at(19), at(9));
        assert_eq!([advanced(lease, 18, 10, 1), advanced(lease, 19, 10, 1)], [Valid, Expired]);
    }

    #[test]
    fn only_the_standby_resumes_a_paused_writer() {
        let lease = &mut HeldLease::new(Expired);
        assert_eq!([advanced(lease, 50, 60, 1), advanced(lease, 54, 64, 1)], [Expired, Expired]);
        lease.grant(at(54), at(54));
        assert_eq!(lease.state, Expired, "the renewal has arrived too late");
        lease.grant(at(64), at(54));
        assert_eq!(advanced(lease, 60, 0, 1), Valid);
    }

    #[test]
    fn without_the_standby_a_paused_writer_is_replaced_once_the_leader_is_back() {
        let lease = &mut HeldLease::new(Expired);
        assert_eq!(advanced(lease, 500, 10, 1), Expired);
        assert_eq!(
            [advanced(lease, 600, 610, 1), advanced(lease, 605, 615, 1)],
            [Expired, Revoked]
        );
        lease.grant(at(616), at(606));
        assert_eq!([advanced(lease, 606, 616, 1), advanced(lease, 607, 617, 0)], [Revoked, Valid]);
    }
}

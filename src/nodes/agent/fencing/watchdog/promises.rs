//! The promises of a standby node. This module does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use swarm_domain::volume::lease::ExpiredLease;
use swarm_domain::{Nanos, Timestamp};
use swarm_env::Instant;

use super::config::{GrantedLease, SourceStatus};

/// How long a source waits after this node has retracted the report that its lease has expired: the leader may be failing over
/// right now.
const RETRACTION_DELAY: Duration = Duration::from_secs(2);
/// How long a source's release of its lease counts.
const RELEASE_VALIDITY: Duration = Duration::from_secs(5);

/// What this node has promised about each of its standby copies.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Promises {
    by_volume: BTreeMap<String, Promise>,
    /// The latest time at which an earlier process can have renewed any lease.
    inherited: Option<Timestamp>,
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
struct Promise {
    /// No task may start on the copy before this time.
    until: Instant,
    renewed_at: Timestamp,
    /// The time from which renewals are granted again.
    refused_until: Instant,
    /// Until when the source counts as having given up its lease.
    released_until: Instant,
    is_reported_expired: bool,
    /// While the promise is reported as expired: since when.
    #[serde(default)]
    expired_at: Timestamp,
}

impl Promises {
    pub(super) fn after_renewal(inherited: Option<Timestamp>) -> Self {
        Self { inherited, ..Self::default() }
    }

    /// Returns the time of the last renewal by an earlier process, which is the present `time` unless it has left a record.
    pub(super) fn inherit(&mut self, time: Timestamp) -> Timestamp {
        *self.inherited.get_or_insert(time)
    }

    /// Promises to start no task on a copy for the time `expiry`. Returns `false` to refuse the renewal.
    pub(super) fn grant(
        &mut self,
        volume: &str,
        now: Instant,
        expiry: Duration,
        time: Timestamp,
    ) -> bool {
        let promise = self.by_volume.entry(volume.to_owned()).or_default();
        promise.until = now.after(expiry);
        promise.renewed_at = time;
        promise.released_until = Instant::default();
        !promise.is_reported_expired && now >= promise.refused_until
    }

    /// Records that a source has paused its writers for good.
    pub(super) fn release(&mut self, volume: &str, now: Instant) {
        self.by_volume.entry(volume.to_owned()).or_default().released_until =
            now.after(RELEASE_VALIDITY);
    }

    /// The copies on which no task may start.
    pub(super) fn outstanding(&self, now: Instant) -> BTreeSet<String> {
        self.by_volume
            .iter()
            .filter(|(_, it)| now < it.until)
            .map(|(volume, _)| volume.clone())
            .collect()
    }

    /// Returns the leases whose copies may take over, for the daemon to report. They are not renewed before its next call.
    pub(super) fn report(
        &mut self,
        leases: &BTreeMap<String, GrantedLease>,
        now: Instant,
        time: Timestamp,
    ) -> BTreeMap<String, ExpiredLease> {
        self.by_volume.retain(|volume, it| now < it.until || leases.contains_key(volume));
        let mut expired = BTreeMap::new();
        for (volume, lease) in leases {
            let promise = self.by_volume.entry(volume.clone()).or_default();
            let is_gone = match lease.status {
                SourceStatus::Up => false,
                SourceStatus::Down => now < promise.released_until,
                SourceStatus::Lost => true,
            };
            // The leader may still act on the last report, so no renewal is granted until a retraction has reached it.
            if promise.is_reported_expired {
                promise.refused_until = now.after(RETRACTION_DELAY);
            } else {
                promise.expired_at = time;
            }
            promise.is_reported_expired = is_gone && now >= promise.until;
            if promise.is_reported_expired {
                let renewed_at = promise.renewed_at.max(self.inherited.unwrap_or_default());
                let age = Some(Nanos(promise.expired_at.0.saturating_sub(renewed_at.0)));
                let source = lease.source.node;
                expired.insert(volume.clone(), ExpiredLease { source, renewed_at, age });
            }
        }
        expired
    }
}

#[cfg(test)]
mod tests {
    use swarm_domain::NodeId;

    use super::super::config::LeasePeer;
    use super::SourceStatus::{Down, Lost};
    use super::*;

    fn at(second: u64) -> Instant {
        Instant(Duration::from_secs(second))
    }

    fn grant(promises: &mut Promises, now: u64) -> bool {
        promises.grant("db", at(now), Duration::from_secs(15), Timestamp(7))
    }

    fn may_take_over(promises: &mut Promises, status: SourceStatus, now: u64) -> bool {
        let lease =
            GrantedLease { source: LeasePeer { node: NodeId::default(), addr: None }, status };
        !promises.report(&[("db".to_owned(), lease)].into(), at(now), Timestamp(now)).is_empty()
    }

    #[test]
    fn a_copy_takes_over_only_after_the_promise_and_from_a_host_that_is_gone() {
        let promises = &mut Promises::default();
        assert!(grant(promises, 100));
        assert!(!may_take_over(promises, Lost, 114));
        assert!(!may_take_over(promises, Down, 115));
        assert!(may_take_over(promises, Lost, 115));
        promises.release("db", at(120));
        assert!(may_take_over(promises, Down, 121));
    }

    #[test]
    fn a_renewal_before_a_reboot_counts_from_its_record_or_else_from_the_reboot() {
        let source = LeasePeer { node: NodeId::default(), addr: None };
        let leases = [("db".to_owned(), GrantedLease { source, status: Lost })].into();
        for (recorded, age) in [(Some(Timestamp(10)), 110), (None, 20)] {
            let mut promises = Promises::after_renewal(recorded);
            promises.inherit(Timestamp(100));
            let ages =
                [120, 130].map(|it| promises.report(&leases, at(it), Timestamp(it))["db"].age);
            assert_eq!(ages, [Some(Nanos(age)); 2]);
        }
    }

    #[test]
    fn a_promise_outlives_the_lease_and_an_expiry_is_retracted_before_the_next_one() {
        let promises = &mut Promises::default();
        assert!(may_take_over(promises, Lost, 50));
        assert!(!grant(promises, 100) && !may_take_over(promises, Lost, 101));
        assert_eq!([102, 103].map(|it| grant(promises, it)), [false, true]);
        promises.report(&BTreeMap::new(), at(104), Timestamp(104));
        assert_eq!([117, 118].map(|it| promises.outstanding(at(it)).len()), [1, 0]);
    }
}

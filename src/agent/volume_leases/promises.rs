//! The promises of a standby node. This module does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swarm_domain::volume::lease::{ExpiredLease, VolumeLease};
use swarm_domain::{NodeId, Timestamp};
use swarm_env::Instant;

/// How long a source waits after this node has reported its lease as expired: the leader may be failing over right now.
const WITHDRAWAL_DELAY: Duration = Duration::from_secs(2);
/// How long a source's release of its lease counts.
const RELEASE_VALIDITY: Duration = Duration::from_secs(5);

/// What this node has promised about each of its standby copies.
#[derive(Debug)]
pub(super) struct Promises {
    /// The time after a renewal by which the source has certainly paused its writers.
    expiry: Duration,
    by_volume: BTreeMap<String, Promise>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Promise {
    /// No task may start on the copy before this time.
    until: Instant,
    renewed_at: Timestamp,
    /// The time from which renewals are granted again.
    refused_until: Instant,
    /// Until when the source counts as having given up its lease.
    released_until: Instant,
    is_reported_expired: bool,
}

impl Promises {
    pub(super) const fn new(expiry: Duration) -> Self {
        Self { expiry, by_volume: BTreeMap::new() }
    }

    /// Promises to start no task on a copy until its source's lease has expired. Returns `false` to refuse the renewal.
    pub(super) fn grant(&mut self, volume: &str, now: Instant, time: Timestamp) -> bool {
        let promise = self.by_volume.entry(volume.to_owned()).or_default();
        if std::mem::take(&mut promise.is_reported_expired) {
            promise.refused_until = now.after(WITHDRAWAL_DELAY);
        }
        promise.until = now.after(self.expiry);
        promise.renewed_at = time;
        promise.released_until = Instant::default();
        now >= promise.refused_until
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

    /// Returns the leases whose copies may take over, given the sources whose hosts do not respond. A host that responds
    /// without asking for renewals has a daemon that hangs, and so fences nothing.
    pub(super) fn report(
        &mut self,
        leases: &[&VolumeLease],
        dead: &BTreeSet<NodeId>,
        now: Instant,
    ) -> BTreeMap<String, ExpiredLease> {
        self.by_volume.retain(|volume, it| {
            now < it.until || leases.iter().any(|lease| lease.volume == *volume)
        });
        let mut expired = BTreeMap::new();
        for lease in leases {
            let promise = self.by_volume.entry(lease.volume.clone()).or_default();
            let is_gone = dead.contains(&lease.source) || now < promise.released_until;
            promise.is_reported_expired = lease.is_source_down && is_gone && now >= promise.until;
            if promise.is_reported_expired {
                expired.insert(
                    lease.volume.clone(),
                    ExpiredLease { source: lease.source, renewed_at: promise.renewed_at },
                );
            }
        }
        expired
    }
}

#[cfg(test)]
mod tests {
    use swarm_domain::{ClaimId, NetworkId};

    use super::*;

    const SOURCE: NodeId = NodeId::from_bytes([1; 16]);

    fn at(second: u64) -> Instant {
        Instant(Duration::from_secs(second))
    }

    fn may_take_over(promises: &mut Promises, dead: &[NodeId], now: u64) -> bool {
        let lease = VolumeLease {
            claim: ClaimId::default(),
            volume: "db".to_owned(),
            source: SOURCE,
            standby: Some(NodeId::default()),
            network: NetworkId::default(),
            is_source_down: true,
            has_last_writes: false,
        };
        !promises.report(&[&lease], &dead.iter().copied().collect(), at(now)).is_empty()
    }

    #[test]
    fn a_copy_takes_over_only_after_the_promise_and_from_a_host_that_is_gone() {
        let promises = &mut Promises::new(Duration::from_secs(15));
        assert!(promises.grant("db", at(100), Timestamp(7)));
        assert!(!may_take_over(promises, &[SOURCE], 114));
        assert!(!may_take_over(promises, &[], 115), "its daemon may hang");
        assert!(may_take_over(promises, &[SOURCE], 115));
        promises.release("db", at(120));
        assert!(may_take_over(promises, &[], 121));
    }

    #[test]
    fn a_promise_outlives_the_lease_and_an_expiry_is_withdrawn_before_the_next_one() {
        let promises = &mut Promises::new(Duration::from_secs(15));
        assert!(may_take_over(promises, &[SOURCE], 100));
        assert_eq!(
            [101, 102, 103].map(|it| promises.grant("db", at(it), Timestamp(7))),
            [false, false, true]
        );
        promises.report(&[], &BTreeSet::new(), at(104));
        assert_eq!([117, 118].map(|it| promises.outstanding(at(it)).len()), [1, 0]);
    }
}

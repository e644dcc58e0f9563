//! The leader's non-replicated observations, converted to cluster time.
//!
//! In each leadership term, cluster time starts at `State::time_of_new_term`,
//! and advances with the monotonic clock, so that it neither goes back nor jumps. Raft entries carry the wall-clock time
//! as long as that is plausible (`raft/proposer/entry_clock`). If the wall clock has advanced more than the monotonic clock, all
//! times of the term are shifted forward by the difference, including those of leases.

use std::collections::BTreeMap;
use std::net::IpAddr;

use swarm_domain::cluster::timing::Timing;
use swarm_domain::collections::CollectMap as _;
use swarm_domain::{ServiceId, Timestamp};
use swarm_env::Instant;
use swarm_planner::{LeaderObservations, NodeLivenessLease, ServiceResourceLoad, TermStart};

use super::address::LeaderAddress;
use super::leases::{LeaseEntry, TermLeases};
use super::loads::ServiceLoadEntry;
use super::stalls::MAX_REPORT_GAP;

/// What came before a leadership term.
#[derive(Clone, Copy, Debug)]
pub(super) struct TermOrigin {
    start: TermStart,
    outage_start: Option<Timestamp>,
}

impl TermOrigin {
    /// `state` must have no entry of the new term yet.
    pub(super) fn new(start: TermStart, state: &swarm_state::State, wall: Timestamp) -> Self {
        Self { start, outage_start: state.outage_start(state.time_of_new_term(wall)) }
    }
}

/// Builds the planner's inputs during one leadership term. It converts between this host's monotonic clock and cluster
/// time, the leader-assigned timestamps of the replicated state.
#[derive(Clone, Copy, Debug)]
pub(super) struct PlannerInputBuilder {
    base: Timestamp,
    started: Instant,
    pub(super) origin: TermOrigin,
    /// The time since which other hosts can reach this leader: the start of its Raft term, or the end of the last period
    /// in which it was unreachable.
    reachable_since: Instant,
    is_reachable: bool,
    addr: Option<IpAddr>,
    moved_at: Option<Instant>,
}

impl PlannerInputBuilder {
    /// Creates the builder for a leadership term that began at the instant `started`, when the replicated state's clock
    /// showed `base`.
    pub(super) const fn new(base: Timestamp, started: Instant) -> Self {
        Self {
            base,
            started,
            origin: TermOrigin { start: TermStart::Succession, outage_start: None },
            reachable_since: started,
            is_reachable: true,
            addr: None,
            moved_at: None,
        }
    }

    /// Records whether, and where, other hosts can reach this leader.
    pub(super) fn record_address(&mut self, now: Instant, address: LeaderAddress) {
        if !self.is_reachable || !address.is_held {
            self.reachable_since = now;
        }
        self.is_reachable = address.is_held;
        if self.addr.is_some() && address.addr != self.addr {
            self.moved_at = Some(now);
        }
        self.addr = address.addr;
    }

    /// Moves the leader's clock for state timestamps forward to `proposed`, the time of the last proposed Raft entry, if
    /// that is later.
    pub(super) fn advance_to(&mut self, now: Instant, proposed: Timestamp) {
        self.base = self.base.after(proposed.since(self.time_of(now)));
    }

    /// Converts an instant of the local monotonic clock to a timestamp of the replicated state (cluster time).
    pub(super) fn time_of(&self, instant: Instant) -> Timestamp {
        if instant >= self.started {
            self.base.after(instant.since(self.started))
        } else {
            let before = u64::try_from(self.started.since(instant).as_nanos()).unwrap_or(u64::MAX);
            Timestamp(self.base.0.saturating_sub(before))
        }
    }

    /// Converts a timestamp of the replicated state (cluster time) to an instant of the local monotonic clock. Any time
    /// before the leadership term gives the term's start.
    pub(super) fn instant_of(&self, time: Timestamp) -> Instant {
        self.started.after(time.since(self.base))
    }

    /// Builds the inputs for one run of the planner.
    pub(super) fn observed(
        &self,
        now: Instant,
        timing: Timing,
        TermLeases { entries, stalls }: &TermLeases,
        members: swarm_raft::RaftMembershipStatus,
    ) -> LeaderObservations {
        let leases =
            entries.iter().map(|(node, it)| (*node, self.lease(it, now, &timing))).collect_map();
        LeaderObservations {
            now: self.time_of(now),
            leader_since: self.base,
            start: self.origin.start,
            outage_start: self.origin.outage_start,
            reachable_since: self
                .time_of(self.reachable_since.max(self.started.after(stalls.missed))),
            stalls: stalls.recent(now),
            moved_at: self.moved_at.map_or_else(Timestamp::default, |at| self.time_of(at)),
            leases,
            raft: swarm_planner::RaftMembers {
                voters: members.voters,
                learners: members.learners,
                addrs: members.addrs.into_iter().map(|(id, (_, addr))| (id, addr)).collect_map(),
                me: members.me,
                silent: members.silent,
                is_joint: members.is_joint,
            },
            timing,
            ..LeaderObservations::default()
        }
    }

    fn lease(&self, entry: &LeaseEntry, now: Instant, timing: &Timing) -> NodeLivenessLease {
        // A manager reports a silent session until its lease has run out.
        let reports_ended_early = entry.reported_at.after(MAX_REPORT_GAP)
            < now.min(entry.silent_since.after(timing.lease));
        NodeLivenessLease {
            renewed_at: self.time_of(entry.renewed_at),
            unobserved: entry.silent_since.since(entry.closed_at.unwrap_or(entry.renewed_at)),
            unreported_since: reports_ended_early.then(|| self.time_of(entry.reported_at)),
            applied: entry.applied,
            closed_at: entry.closed_at.map(|at| self.time_of(at)),
            left: entry.left,
            format: entry.format,
            since: self.time_of(entry.since),
        }
    }

    /// Returns the measured loads of autoscaled services, with their instants converted to timestamps of the replicated
    /// state.
    pub(super) fn loads(
        &self,
        loads: &BTreeMap<ServiceId, ServiceLoadEntry>,
    ) -> BTreeMap<ServiceId, ServiceResourceLoad> {
        let measured = |entry: &ServiceLoadEntry| ServiceResourceLoad {
            load: entry.load,
            low: entry.low.map(|(since, enough)| (self.time_of(since), enough)),
        };
        loads.iter().map(|(service, entry)| (*service, measured(entry))).collect_map()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use swarm_domain::{Format, NodeId, Revision, SessionId};

    use super::*;
    use crate::leases::{LeaseRenewal, LeaseTable};

    #[test]
    fn small_wall_clock_steps_do_not_age_leases() {
        let second = |it: u64| Instant(Duration::from_secs(it));
        let mut term = PlannerInputBuilder::new(Timestamp(5_000_000_000_000), second(100));
        let node = NodeId::from_bytes([1; 16]);
        let table = LeaseTable::new(Timing::default().lease);
        table.open();
        // Each step is small enough for the proposer to accept the wall clock.
        let mut proposed = Timestamp(5_000_000_000_000);
        for passed in 1..9 {
            proposed = proposed.after(Duration::from_millis(1_900));
            let now = second(100 + passed);
            let renewal = LeaseRenewal {
                instance: None,
                node,
                session: SessionId::from_bytes([1; 16]),
                age: Duration::from_millis(200),
                applied: Revision(0),
                closed: false,
                left: false,
                format: Format::OLDEST,
            };
            table.renew(&[renewal], now);
            term.advance_to(now, proposed);
            let observed = term.observed(
                now,
                Timing::default(),
                &table.snapshot(now),
                swarm_raft::RaftMembershipStatus::default(),
            );
            assert_eq!(observed.now, proposed);
            assert_eq!(
                observed.now.since(observed.leases[&node].renewed_at),
                Duration::from_millis(200)
            );
            let since_start = observed.now.since(observed.leader_since);
            assert_eq!(since_start, Duration::from_secs(passed));
        }
        term.advance_to(second(120), Timestamp(1));
        assert!(term.time_of(second(120)) > proposed, "it never goes back");
    }

    #[test]
    fn reachable_since_resets_when_the_address_returns() {
        let second = |it: u64| Instant(Duration::from_secs(it));
        let mut term = PlannerInputBuilder::new(Timestamp(0), second(10));
        let mut since = |now: u64, is_held: bool| {
            term.record_address(second(now), LeaderAddress { addr: None, is_held });
            let group = swarm_raft::RaftMembershipStatus::default();
            let observed =
                term.observed(second(now), Timing::default(), &TermLeases::default(), group);
            observed.reachable_since.0 / 1_000_000_000
        };
        assert_eq!([since(11, true), since(15, false), since(18, false)], [0, 5, 8]);
        assert_eq!([since(21, true), since(30, true)], [11, 11]);
    }

    #[test]
    fn cluster_time_follows_the_monotonic_clock_both_ways() {
        let started = Instant(Duration::from_secs(100));
        let term = PlannerInputBuilder::new(Timestamp(5_000_000_000_000), started);
        let later = Instant(Duration::from_secs(103));
        assert_eq!(term.time_of(later), Timestamp(5_003_000_000_000));
        assert_eq!(term.instant_of(Timestamp(5_003_000_000_000)), later);
        let earlier = Instant(Duration::from_secs(98));
        assert_eq!(term.time_of(earlier), Timestamp(4_998_000_000_000));
        assert_eq!(term.instant_of(Timestamp(1)), started);
    }
}

//! Decides from health samples whether this Raft member is healthy enough to be the leader. This module does no I/O.
//!
//! A leader whose disk hangs or is full, or that cannot apply entries or schedule tasks, still sends heartbeats and so
//! blocks the whole swarm. Such a leader transfers leadership. It runs for election again only when it has been healthy
//! for a while, or when there is no other leader, since a degraded leader is better than none.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swarm_env::{InjectedBug, InjectedFaults, Instant};

/// How long a write to the Raft log may take before the member counts as too unhealthy to lead. Disks that are merely
/// slow take about a second.
const WRITE_STALL_TIMEOUT: Duration = Duration::from_secs(5);
/// How long committed Raft entries may stay unapplied before the member counts as too unhealthy to lead.
const APPLY_STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the leader's planner (orchestrator and scheduler) may make no progress before the member counts as too
/// unhealthy to lead. No progress means that one run does not finish, or that all proposed changes are rejected.
const PLAN_STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the disk may be full before the member counts as too unhealthy to lead. The delay allows for space being
/// freed.
const DISK_FULL_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a member still counts as too unhealthy to lead after a fault was last observed.
const RECOVERY_DELAY: Duration = Duration::from_secs(20);
/// How long the Raft group may have no leader before unhealthy members also run for election.
const LEADERLESS_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a member that was elected while unhealthy keeps the leadership. It does not resign at once, because the other
/// members may be no healthier.
const UNFIT_LEADER_GRACE_PERIOD: Duration = Duration::from_secs(120);
/// The delay between two attempts to transfer leadership.
const RESIGN_RETRY_DELAY: Duration = Duration::from_secs(5);

/// The reason why a Raft member is too unhealthy to be the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LeaderIneligibilityReason {
    /// This member is too unhealthy to lead because writes to its Raft log do not complete.
    Disk,
    /// This member is too unhealthy to lead because it does not apply committed Raft log entries.
    Apply,
    /// The leader's planner (orchestrator and scheduler) does not finish its runs, or its proposed changes are always
    /// rejected.
    Plan,
    /// This member is too unhealthy to lead because the disk that holds its Raft log is full.
    DiskFull,
}

impl LeaderIneligibilityReason {
    /// A description of the reason, for messages.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Disk => "writes to the raft log's disk are stalled",
            Self::Apply => "applying committed raft entries is stalled",
            Self::Plan => "planning is stalled",
            Self::DiskFull => "the raft log's disk is full",
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum RaftRole {
    Leader,
    /// Another member is the leader.
    #[default]
    Follower,
    /// There is no leader.
    Leaderless,
}

/// A sample of this Raft member's health indicators, which decide whether it may be the leader.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct MemberHealthSample {
    pub(crate) now: Instant,
    pub(crate) role: RaftRole,
    /// Whether another voter, which could become the leader instead, is responsive.
    pub(crate) has_successor: bool,
    /// How long the Raft log's writer thread has been busy without finishing a write.
    pub(crate) writing: Duration,
    /// How long committed Raft log entries have been waiting without any of them being applied to the state machine.
    pub(crate) behind: Duration,
    /// How long the leader's planner (orchestrator and scheduler) has been in its current run, or has had all its
    /// proposed changes rejected.
    pub(crate) planning: Duration,
    pub(crate) is_disk_full: bool,
}

/// The decision on whether this Raft member may run for election, and whether it should resign as leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LeaderEligibilityDecision {
    pub(crate) may_campaign: bool,
    /// Whether this member should transfer leadership now, because it is an unhealthy leader and another member can take
    /// over.
    pub(crate) resigns: bool,
    pub(crate) unfit_reasons: BTreeSet<LeaderIneligibilityReason>,
}

/// Tracks, across health samples, whether this Raft member is healthy enough to be the leader.
#[derive(Debug, Default)]
pub(crate) struct LeaderEligibilityTracker {
    faults: InjectedFaults,
    /// The time at which each health problem that prevents leadership was last observed.
    seen: BTreeMap<LeaderIneligibilityReason, Instant>,
    lacking_since: Option<Instant>,
    leaderless_since: Option<Instant>,
    led: bool,
    /// The time at which this member was elected although it was unhealthy.
    elected_while_unfit_at: Option<Instant>,
    resigned_at: Option<Instant>,
}

impl LeaderEligibilityTracker {
    pub(crate) fn new(faults: InjectedFaults) -> Self {
        Self { faults, ..Self::default() }
    }

    /// Evaluates a health sample. Samples must be passed in chronological order.
    pub(crate) fn evaluate(&mut self, sample: &MemberHealthSample) -> LeaderEligibilityDecision {
        let now = sample.now;
        self.record_reasons(sample);
        let unfit_reasons: BTreeSet<LeaderIneligibilityReason> =
            self.seen.keys().copied().collect();
        let is_unfit = !unfit_reasons.is_empty();
        let leads = sample.role == RaftRole::Leader;
        // A degraded leader is better than none.
        let is_needed = if sample.role == RaftRole::Leaderless {
            now.since(*self.leaderless_since.get_or_insert(now)) >= LEADERLESS_TIMEOUT
        } else {
            self.leaderless_since = None;
            false
        };
        // A member that was elected while unfit was the last resort, so its resignation would only cause another election.
        if leads && !self.led {
            self.elected_while_unfit_at = is_unfit.then_some(now);
        }
        self.led = leads;
        let is_kept =
            self.elected_while_unfit_at.is_some_and(|at| now.since(at) < UNFIT_LEADER_GRACE_PERIOD);
        let is_early = self.resigned_at.is_some_and(|at| now.since(at) < RESIGN_RETRY_DELAY);
        let is_check_disabled = self.faults.has(InjectedBug::UnfitLeaderStays);
        let resigns = is_unfit
            && leads
            && sample.has_successor
            && !is_kept
            && !is_early
            && !is_check_disabled;
        if resigns {
            self.resigned_at = Some(now);
        }
        LeaderEligibilityDecision {
            may_campaign: !is_unfit || is_needed || is_check_disabled,
            resigns,
            unfit_reasons,
        }
    }

    fn record_reasons(&mut self, sample: &MemberHealthSample) {
        let now = sample.now;
        self.lacking_since = match sample.is_disk_full {
            true => self.lacking_since.or(Some(now)),
            false => None,
        };
        for (unfit_reason, is_there) in [
            (LeaderIneligibilityReason::Disk, sample.writing > WRITE_STALL_TIMEOUT),
            (LeaderIneligibilityReason::Apply, sample.behind > APPLY_STALL_TIMEOUT),
            (LeaderIneligibilityReason::Plan, sample.planning > PLAN_STALL_TIMEOUT),
            (
                LeaderIneligibilityReason::DiskFull,
                self.lacking_since.is_some_and(|since| now.since(since) > DISK_FULL_TIMEOUT),
            ),
        ] {
            if is_there {
                self.seen.insert(unfit_reason, now);
            }
        }
        self.seen.retain(|_, at| now.since(*at) < RECOVERY_DELAY);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Instant {
        Instant(Duration::from_secs(seconds))
    }

    fn leading(now: u64) -> MemberHealthSample {
        MemberHealthSample {
            now: at(now),
            role: RaftRole::Leader,
            has_successor: true,
            ..MemberHealthSample::default()
        }
    }

    fn following(now: u64) -> MemberHealthSample {
        MemberHealthSample { role: RaftRole::Follower, ..leading(now) }
    }

    const STALL: Duration = Duration::from_secs(6);

    #[test]
    fn leader_with_stalled_disk_resigns_and_waits_until_recovered() {
        let mut fitness = LeaderEligibilityTracker::default();
        assert!(!fitness.evaluate(&leading(1)).resigns);
        let ill = fitness.evaluate(&MemberHealthSample { writing: STALL, ..leading(7) });
        assert!(ill.resigns && !ill.may_campaign);
        assert_eq!(ill.unfit_reasons, BTreeSet::from([LeaderIneligibilityReason::Disk]));
        assert!(
            !fitness.evaluate(&MemberHealthSample { writing: STALL, ..leading(8) }).resigns,
            "asked just now"
        );
        assert!(
            fitness.evaluate(&MemberHealthSample { writing: STALL, ..leading(12) }).resigns,
            "nobody came"
        );
        assert!(!fitness.evaluate(&following(20)).may_campaign, "it was not well a moment ago");
        assert!(fitness.evaluate(&following(32)).may_campaign);
    }

    #[test]
    fn each_unfit_reason_has_its_own_timeout() {
        let ill = |sample: &dyn Fn(u64) -> MemberHealthSample, last| {
            let mut fitness = LeaderEligibilityTracker::default();
            (0..=last).map(|now| fitness.evaluate(&sample(now))).any(|judged| judged.resigns)
        };
        let behind = |now| MemberHealthSample { behind: Duration::from_secs(now), ..leading(now) };
        assert!(!ill(&behind, 30) && ill(&behind, 31));
        let planning =
            |now| MemberHealthSample { planning: Duration::from_secs(now), ..leading(now) };
        assert!(!ill(&planning, 30) && ill(&planning, 31));
        let full = |now| MemberHealthSample { is_disk_full: true, ..leading(now) };
        assert!(!ill(&full, 5) && ill(&full, 6));
        let room_comes_and_goes =
            |now| MemberHealthSample { is_disk_full: now % 3 != 0, ..leading(now) };
        assert!(!ill(&room_comes_and_goes, 60));
    }

    #[test]
    fn leader_without_successor_does_not_resign() {
        let mut fitness = LeaderEligibilityTracker::default();
        let alone = MemberHealthSample { writing: STALL, has_successor: false, ..leading(7) };
        assert!(!fitness.evaluate(&alone).resigns);
    }

    #[test]
    fn unfit_member_leads_as_last_resort_and_gets_a_grace_period() {
        let mut fitness = LeaderEligibilityTracker::default();
        let ill = |sample: MemberHealthSample| MemberHealthSample { writing: STALL, ..sample };
        let leaderless =
            |now| ill(MemberHealthSample { role: RaftRole::Leaderless, ..leading(now) });
        assert!(!fitness.evaluate(&leaderless(10)).may_campaign);
        assert!(!fitness.evaluate(&leaderless(24)).may_campaign);
        assert!(fitness.evaluate(&leaderless(25)).may_campaign, "nobody else came");
        for now in 26..140 {
            assert!(!fitness.evaluate(&ill(leading(now))).resigns, "at {now} s");
        }
        assert!(fitness.evaluate(&ill(leading(146))).resigns);
    }
}

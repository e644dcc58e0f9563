//! Acts on this Raft member's health (see `fitness`): an unhealthy leader transfers leadership, and an unhealthy member
//! does not run for election.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use openraft::RaftMetrics;
use swarm_domain::RaftId;
use swarm_env::{Env, Instant, LeadershipChange};

use super::fitness::{
    LeaderEligibilityDecision, LeaderEligibilityTracker, MemberHealthSample, RaftRole,
};
use super::stall_monitor::StallMonitor;
use super::watcher::RaftMembershipStatus;
use crate::space::DiskSpaceMonitor;
use crate::store::Leadership;
use crate::types::{Raft, TypeConfig};

/// How long a transfer of leadership may take to start: openraft may be blocked by the disk that
/// hangs.
const TRANSFER_START_TIMEOUT: Duration = Duration::from_secs(1);

/// Monitors whether this Raft member is healthy enough to be the leader, and transfers leadership if it is not.
pub(crate) struct LeaderHealthWatchdog {
    raft: Raft,
    env: Env,
    stalls: Arc<StallMonitor>,
    space: Arc<DiskSpaceMonitor>,
    fitness: LeaderEligibilityTracker,
    /// The index of the last applied Raft log entry, and the time since which later committed entries have been waiting
    /// to be applied.
    behind: Option<(u64, Instant)>,
    /// Whether this member may campaign for leadership; `FastFailover` reads this flag.
    may_campaign: Arc<AtomicBool>,
}

impl LeaderHealthWatchdog {
    pub(crate) fn new(
        raft: Raft,
        env: Env,
        stalls: Arc<StallMonitor>,
        space: Arc<DiskSpaceMonitor>,
    ) -> Self {
        let fitness = LeaderEligibilityTracker::new(env.faults);
        let may_campaign = Arc::new(AtomicBool::new(true));
        Self { raft, env, stalls, space, fitness, behind: None, may_campaign }
    }

    /// A shared flag for whether this member may campaign for leadership now.
    pub(crate) fn may_campaign(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.may_campaign)
    }

    /// Samples this member's health, and transfers leadership if it is an unhealthy leader.
    pub(crate) async fn check(
        &mut self,
        metrics: &RaftMetrics<TypeConfig>,
        leadership: Leadership,
        members: &RaftMembershipStatus,
    ) {
        let successor = successor(metrics, members);
        let sample = MemberHealthSample {
            now: self.env.clock.instant(),
            role: match leadership.leader {
                _ if metrics.current_leader == Some(metrics.id) => RaftRole::Leader,
                Some(_) => RaftRole::Follower,
                None => RaftRole::Leaderless,
            },
            has_successor: successor.is_some(),
            writing: self.stalls.writing(),
            behind: self.behind(metrics),
            planning: self.stalls.planning(),
            is_disk_full: self.space.space_error().is_some(),
        };
        let LeaderEligibilityDecision { may_campaign, resigns, unfit_reasons } =
            self.fitness.evaluate(&sample);
        if unfit_reasons != self.stalls.unfit_reasons() {
            let reasons: Vec<&str> =
                unfit_reasons.iter().map(|unfit_reason| unfit_reason.as_str()).collect();
            let reasons = reasons.join("; ");
            if unfit_reasons.is_empty() {
                tracing::info!("this manager is fit to lead again");
            } else {
                tracing::error!(reason = reasons, "this manager is not fit to lead");
            }
            self.stalls.set_unfit_reasons(&unfit_reasons);
        }
        if self.may_campaign.swap(may_campaign, Ordering::Relaxed) != may_campaign {
            self.raft.runtime_config().elect(may_campaign);
        }
        if let Some(successor) = successor.filter(|_| resigns) {
            tracing::warn!(to = %successor, "transferring leadership");
            self.env.metrics.raft_leadership_terms.with_label(LeadershipChange::Resigned).inc();
            let trigger = self.raft.trigger();
            let result = self
                .env
                .clock
                .timeout(TRANSFER_START_TIMEOUT, trigger.transfer_leader(successor.0))
                .await;
            if !matches!(result, Ok(Ok(()))) {
                tracing::debug!("leadership has not been transferred yet");
            }
        }
    }

    /// How long committed entries have waited without any being applied.
    fn behind(&mut self, metrics: &RaftMetrics<TypeConfig>) -> Duration {
        let now = self.env.clock.instant();
        let applied = metrics.last_applied.map_or(0, |id| id.index);
        let committed = metrics.local_committed.map_or(0, |id| id.index);
        self.behind = match self.behind {
            _ if committed <= applied => None,
            Some((last, since)) if last == applied => Some((last, since)),
            Some(_) | None => Some((applied, now)),
        };
        self.behind.map_or(Duration::ZERO, |(_, since)| now.since(since))
    }
}

/// The responsive voter with the longest log; `None` unless this member is the leader.
fn successor(metrics: &RaftMetrics<TypeConfig>, members: &RaftMembershipStatus) -> Option<RaftId> {
    let matched = metrics.replication.as_ref()?;
    members
        .voters
        .iter()
        .filter(|id| id.0 != metrics.id && !members.silent.contains(id))
        .max_by_key(|id| matched.get(&id.0).copied().flatten().map(|matched| matched.index))
        .copied()
}

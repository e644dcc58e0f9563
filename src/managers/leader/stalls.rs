//! Detects the times in which the managers were not listening: their process was paused, or starved of processor time.
//!
//! Every manager, the leader included, reports its leases once per heartbeat interval. A longer gap is a stall. A leader that
//! has seen stalls doubts itself and waits longer for heartbeats, like the local health multiplier of Lifeguard
//! (Dadgar et al., 2018).

use std::collections::VecDeque;
use std::time::Duration;

use swarm_domain::cluster::timing::Timing;
use swarm_env::Instant;

const REPORT_INTERVAL: Duration = Timing::DEFAULT.agent_heartbeat;
/// The longest gap between two reports that is no stall.
pub(super) const MAX_REPORT_GAP: Duration =
    REPORT_INTERVAL.saturating_add(Duration::from_millis(500));
/// How long a stall lengthens the timeouts.
const STALL_MEMORY: Duration = Duration::from_secs(30);
/// The number of stalls that count. Each one adds the whole length of a timeout to it.
const MAX_COUNTED_STALLS: usize = 7;

#[derive(Clone, Debug, Default)]
pub(super) struct StallDetector {
    /// When the leader was last seen running.
    ticked_at: Option<Instant>,
    /// The time that the leader itself has missed in this term.
    pub(super) missed: Duration,
    /// When the latest stalls of any manager ended.
    ends: VecDeque<Instant>,
}

/// Returns the time that was missed between two reports, if the second one is late.
pub(super) fn missed_time(previous: Instant, now: Instant) -> Option<Duration> {
    let gap = now.since(previous);
    (gap > MAX_REPORT_GAP).then(|| gap.saturating_sub(REPORT_INTERVAL))
}

impl StallDetector {
    /// Records that the leader runs, and returns the time that it has missed since the last call.
    pub(super) fn tick(&mut self, now: Instant) -> Option<Duration> {
        let previous = self.ticked_at.unwrap_or(now);
        self.ticked_at = Some(previous.max(now));
        let missed = missed_time(previous, now)?;
        self.missed += missed;
        self.record_stall(now);
        Some(missed)
    }

    /// Records that a stall has just ended, unless it is the one that was recorded last.
    pub(super) fn record_stall(&mut self, now: Instant) {
        if self.ends.back().is_none_or(|last| now.since(*last) > MAX_REPORT_GAP) {
            self.ends.push_back(now);
        }
        if self.ends.len() > MAX_COUNTED_STALLS {
            self.ends.pop_front();
        }
    }

    /// The number of stalls that still lengthen the timeouts.
    pub(super) fn recent(&self, now: Instant) -> u32 {
        self.ends.iter().map(|end| u32::from(now.since(*end) < STALL_MEMORY)).sum()
    }
}

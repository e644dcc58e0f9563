//! Records when work starts and finishes, so that the watchdog can detect stalls.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use swarm_env::{Clock, Instant};

use super::fitness::LeaderIneligibilityReason;

/// Detects a stalled Raft member. It tracks how long log writes take, and how long the leader's planner (orchestrator and
/// scheduler) has made no progress.
#[derive(Debug)]
pub(crate) struct StallMonitor {
    clock: Arc<dyn Clock>,
    state: Mutex<StallMonitorState>,
}

#[derive(Debug, Default)]
struct StallMonitorState {
    /// The number of jobs that the log's writer thread has not finished.
    jobs: usize,
    /// The time since which the Raft log's writer thread has been working without progress: when it last finished a
    /// write, or received one while idle. `None` while the thread is idle.
    writing_since: Option<Instant>,
    pass_since: Option<Instant>,
    /// The times of the first and the last of consecutive rejections of the changes that the leader's planner
    /// (orchestrator and scheduler) proposed.
    refused: Option<(Instant, Instant)>,
    has_stepped: bool,
    unfit_reasons: BTreeSet<LeaderIneligibilityReason>,
}

impl StallMonitor {
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Self {
        Self { clock, state: Mutex::default() }
    }

    /// Records that a job was queued for the log's writer thread.
    pub(crate) fn queued(&self) {
        let now = self.clock.instant();
        let mut state = self.state.lock();
        state.jobs += 1;
        state.writing_since.get_or_insert(now);
    }

    /// Records that the log's writer thread has finished some jobs.
    pub(crate) fn written(&self, jobs: usize) {
        let now = self.clock.instant();
        let mut state = self.state.lock();
        state.jobs = state.jobs.saturating_sub(jobs);
        state.writing_since = (state.jobs > 0).then_some(now);
    }

    /// How long the log's writer thread has been busy without finishing a job.
    pub(crate) fn writing(&self) -> Duration {
        let now = self.clock.instant();
        self.state.lock().writing_since.map_or(Duration::ZERO, |since| now.since(since))
    }

    /// Records that the leader's planner (orchestrator and scheduler) starts a run.
    pub(crate) fn pass_started(&self) {
        let now = self.clock.instant();
        self.state.lock().pass_since = Some(now);
    }

    /// Records that a run of the leader's planner (orchestrator and scheduler) has finished.
    pub(crate) fn pass_finished(&self) {
        self.state.lock().pass_since = None;
    }

    /// Records that the changes that the leader's planner (orchestrator and scheduler) proposed were rejected.
    pub(crate) fn plan_rejected(&self) {
        let now = self.clock.instant();
        let mut state = self.state.lock();
        let (first, _) = state.refused.unwrap_or((now, now));
        state.refused = Some((first, now));
    }

    /// Records that the changes that the leader's planner (orchestrator and scheduler) proposed were applied, or that a
    /// new leadership term begins.
    pub(crate) fn plan_applied(&self) {
        self.state.lock().refused = None;
    }

    /// Returns how long the leader's planner (orchestrator and scheduler) has made no progress: the duration of its
    /// current run or of its current series of rejected proposals, whichever is longer.
    pub(crate) fn planning(&self) -> Duration {
        let now = self.clock.instant();
        let state = self.state.lock();
        let pass = state.pass_since.map_or(Duration::ZERO, |since| now.since(since));
        let row = state.refused.map_or(Duration::ZERO, |(first, last)| last.since(first));
        pass.max(row)
    }

    /// Records that the wall clock has made a large jump, which is being ignored when Raft log entries are timestamped.
    pub(crate) fn set_clock_stepped(&self) {
        self.state.lock().has_stepped = true;
    }

    /// Records that the timestamps of Raft log entries follow the wall clock again.
    pub(crate) fn clear_clock_stepped(&self) {
        self.state.lock().has_stepped = false;
    }

    /// Whether the wall clock has made a large jump, which is being ignored when Raft log entries are timestamped.
    pub(crate) fn has_stepped(&self) -> bool {
        self.state.lock().has_stepped
    }

    /// Stores the reasons why this member is too unhealthy to be the leader, for health reports.
    pub(crate) fn set_unfit_reasons(&self, unfit_reasons: &BTreeSet<LeaderIneligibilityReason>) {
        self.state.lock().unfit_reasons.clone_from(unfit_reasons);
    }

    /// Returns the reasons why this member is too unhealthy to be the leader; empty if it is healthy.
    pub(crate) fn unfit_reasons(&self) -> BTreeSet<LeaderIneligibilityReason> {
        self.state.lock().unfit_reasons.clone()
    }
}

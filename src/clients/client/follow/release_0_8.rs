//! The verdict for managers of release 0.8, which have none: the rules by which that release's client judges successive polls.
//! Nothing else depends on this module, so it can go once such managers are no longer supported.

mod blocked;
mod crash_loop;
mod progress_deadline;

use std::collections::BTreeSet;
use std::time::Duration;

use swarm_domain::Nanos;
use swarm_domain::route::has_routing_labels;
use swarm_domain::service::policy::{RestartCondition, UpdatePolicy};
use swarm_domain::service::verdict::{Convergence, Verdict, VerdictCause, VerdictState};

use self::blocked::BlockedDetector;
use self::crash_loop::CrashLoopDetector;
pub(crate) use self::crash_loop::OtherServicesState;
use self::progress_deadline::ProgressDeadline;
use super::{AwaitedServiceChange, ObservedServiceState};
use crate::follow::progress::ServiceProgress;

/// The additional time for which running tasks are monitored while the daemon reports an update as in progress.
const UPDATE_GRACE_PERIOD: Duration = Duration::from_secs(30);
/// The minimum time for which the client monitors the tasks of a service with a reverse proxy route before the service
/// counts as converged. It gives the nodes time to report that nothing listens on the route's port.
const ROUTE_CHECK_PERIOD: Duration = Duration::from_secs(3);
/// How long the client waits for a service with a reverse proxy route while its running tasks listen on no port or fail
/// the route's health check, since they may still be starting.
const ROUTE_START_TIMEOUT: Duration = Duration::from_secs(120);
/// How many tasks per replica may exit with status 0 and be restarted before a wait for the service fails.
const MAX_EARLY_EXITS: usize = 3;
const ROLLBACK_COMPLETED_PREFIX: &str = "rollback completed: ";

type Failure = (VerdictCause, String);

impl ObservedServiceState {
    pub(crate) fn is_unready_for_release_0_8(&self) -> bool {
        !self.progress.converged() || self.is_updating() || self.service.route_failure.is_some()
    }

    /// Whether the service is on its way to converging, and none of its tasks has failed.
    pub(crate) fn is_starting(&self) -> bool {
        self.has_active_task
            && self.failed_tasks.is_empty()
            && self.service.schedule.is_none()
            && !self.progress.converged()
    }

    /// Returns how long all tasks must keep running before the service counts as converged. The period is extended by a
    /// fixed grace period while the daemon reports an update as in progress.
    fn monitor_period(&self) -> Duration {
        if self.service.spec.mode.is_job() {
            return Duration::ZERO;
        }
        let policy = self.service.spec.update_config.as_ref();
        let given = policy.and_then(|policy| policy.monitor).filter(|monitor| monitor.0 > 0);
        let monitor = given.unwrap_or(UpdatePolicy::DEFAULT_MONITOR).duration();
        let has_route = has_routing_labels(&self.service.spec.labels);
        let monitor = if has_route { monitor.max(ROUTE_CHECK_PERIOD) } else { monitor };
        if self.is_updating() { monitor + UPDATE_GRACE_PERIOD } else { monitor }
    }

    /// Whether the service counts as converged after all its tasks have been running for this long.
    fn is_stable_after(&self, running_for: Duration) -> Result<bool, Failure> {
        if running_for < self.monitor_period() {
            return Ok(false);
        }
        let Some(failure) = &self.service.route_failure else { return Ok(true) };
        if failure.is_misconfigured || running_for >= ROUTE_START_TIMEOUT {
            return Err((VerdictCause::RouteUnreachable, failure.message.clone()));
        }
        Ok(false)
    }

    /// Returns the error of the service's failed task as a suffix for the given message, or an empty string if the
    /// message already contains that error.
    fn error_suffix(&self, message: &str) -> String {
        let failed = self.progress.slots.iter().find(|slot| !slot.error.is_empty());
        let news = failed.filter(|slot| !message.contains(&slot.error));
        news.map(|slot| format!(": {}", slot.error)).unwrap_or_default()
    }
}

/// Judges a service across the polls of one wait. Times are measured from the start of the wait.
#[derive(Debug, Default)]
pub(super) struct ClientSideJudge {
    /// The time since which all of the service's tasks have been running; `None` while they are not.
    converged: Option<Duration>,
    progress_deadline: ProgressDeadline,
    crash_loop: CrashLoopDetector,
    blocked: BlockedDetector,
    /// The IDs of the service's completed tasks that any poll has seen so far; `None` before the first poll.
    completed_tasks: Option<BTreeSet<String>>,
    /// The number of the service's tasks that have exited with status 0 since the wait began.
    new_completions: usize,
}

impl ClientSideJudge {
    pub(super) fn verdict(
        &mut self,
        snapshot: &ObservedServiceState,
        change: AwaitedServiceChange,
        others: OtherServicesState,
        waited: Duration,
    ) -> Verdict {
        let progress = &snapshot.progress;
        let convergence = if !progress.converged() {
            Convergence::Partial
        } else if progress.slots.iter().all(|slot| slot.state == "complete") {
            Convergence::Completed
        } else if snapshot.is_updating() {
            Convergence::Updating
        } else {
            Convergence::Running
        };
        let of_state = |state| Verdict { state, ..Verdict::default() };
        let verdict = match self.is_stable(snapshot, change, others, waited) {
            Err((cause @ VerdictCause::Obstacle, message)) => {
                Verdict::new(VerdictState::Blocked, cause, message)
            }
            Err((cause, message)) => Verdict::new(VerdictState::Failed, cause, message),
            Ok(true) => of_state(VerdictState::Succeeded),
            Ok(false) => match (self.converged, &snapshot.service.route_failure) {
                (None, _) => of_state(VerdictState::Pending),
                (Some(_), None) => of_state(VerdictState::Monitoring),
                (Some(_), Some(it)) => Verdict::new(
                    VerdictState::Monitoring,
                    VerdictCause::RouteUnreachable,
                    it.message.clone(),
                ),
            },
        };
        let left =
            self.converged.map(|since| (since + snapshot.monitor_period()).saturating_sub(waited));
        let monitor_left =
            Nanos(u64::try_from(left.unwrap_or_default().as_nanos()).unwrap_or(u64::MAX));
        Verdict { convergence, monitor_left, ..verdict }
    }

    fn is_stable(
        &mut self,
        snapshot: &ObservedServiceState,
        change: AwaitedServiceChange,
        others: OtherServicesState,
        waited: Duration,
    ) -> Result<bool, Failure> {
        self.check_early_exits(snapshot)?;
        let name = &snapshot.service.spec.name;
        let status = snapshot.service.update_status.as_ref();
        let (state, message) =
            status.map_or(("", ""), |status| (status.state.as_str(), status.message.as_str()));
        let paused = || format!("service {name}: {message}{}", snapshot.error_suffix(message));
        match state {
            "paused" => return Err((VerdictCause::UpdatePaused, paused())),
            "rollback_paused" => return Err((VerdictCause::RollbackPaused, paused())),
            // Every change of a service resets the update status, so this rollback belongs to the change that is waited for.
            "rollback_completed" if change.is_update() => {
                let reason = message.strip_prefix(ROLLBACK_COMPLETED_PREFIX).unwrap_or(message);
                return Err((
                    VerdictCause::RolledBack,
                    format!("the update was rolled back: {reason}"),
                ));
            }
            _ => {}
        }
        // While an update is in progress, the daemon's update status determines the result.
        if let Some(reason) =
            snapshot.progress.given_up.as_ref().filter(|_| !snapshot.is_updating())
        {
            let ServiceProgress { running, wanted, .. } = &snapshot.progress;
            let state =
                if snapshot.service.spec.mode.is_job() { "are complete" } else { "are running" };
            let message = format!(
                "{running} out of {wanted} tasks of service {name} {state}, and its restart policy allows no more attempts: {reason}"
            );
            return Err((VerdictCause::NoMoreAttempts, message));
        }
        if snapshot.is_aborted() && snapshot.progress.slots.iter().all(|it| !it.state.is_empty()) {
            let message = format!("a task of service {name} was stopped before it completed");
            return Err((VerdictCause::NoMoreAttempts, message));
        }
        let is_stable = self.check_progress(snapshot, others, waited)?;
        if is_stable && state == "rollback_started" && change.is_update() {
            return Err((
                VerdictCause::RolledBack,
                format!("the update is being rolled back: {message}"),
            ));
        }
        Ok(is_stable)
    }

    /// Fails if tasks that exit with status 0 keep being restarted.
    fn check_early_exits(&mut self, snapshot: &ObservedServiceState) -> Result<(), Failure> {
        let seen = self.completed_tasks.get_or_insert_with(|| snapshot.completed_tasks.clone());
        let known = seen.len();
        seen.extend(snapshot.completed_tasks.iter().cloned());
        self.new_completions += seen.len() - known;
        let spec = &snapshot.service.spec;
        let condition = spec.restart_policy().condition.unwrap_or_default();
        let limit = MAX_EARLY_EXITS.saturating_mul(snapshot.progress.wanted.max(1));
        if condition == RestartCondition::Any
            && self.new_completions >= limit
            && !snapshot.is_updating()
        {
            let message = format!(
                "the tasks of service {} keep exiting with status 0 and are restarted: to run them only once, set the restart \
                 condition to none",
                spec.name
            );
            return Err((VerdictCause::EarlyExits, message));
        }
        Ok(())
    }

    /// Returns whether the tasks have converged and are stable, or an error if they make no progress.
    fn check_progress(
        &mut self,
        snapshot: &ObservedServiceState,
        others: OtherServicesState,
        waited: Duration,
    ) -> Result<bool, Failure> {
        let spec = &snapshot.service.spec;
        let crash_loop = self.crash_loop.check(spec, &snapshot.failed_tasks, others, waited);
        crash_loop.map_err(|message| (VerdictCause::CrashLoop, message))?;
        let blocked = self.blocked.check(&spec.name, snapshot.obstacle(), waited);
        blocked.map_err(|message| (VerdictCause::Obstacle, message))?;
        // An update replaces tasks one at a time, so the number of running tasks says nothing about its progress.
        let is_failing = snapshot.has_failure && !snapshot.is_updating();
        let last_error = if is_failing { snapshot.last_error.as_str() } else { "" };
        let is_over =
            self.progress_deadline.is_exceeded(snapshot.progress.running, last_error, waited);
        if !snapshot.progress.converged() {
            self.converged = None;
            if is_over {
                let message = format!("service {} makes no progress: {last_error}", spec.name);
                return Err((VerdictCause::NoProgress, message));
            }
            return Ok(false);
        }
        let since = *self.converged.get_or_insert(waited);
        if snapshot.progress.wanted == 0 && !snapshot.is_updating() {
            return Ok(true);
        }
        snapshot.is_stable_after(waited.saturating_sub(since))
    }
}

#[cfg(test)]
mod tests;

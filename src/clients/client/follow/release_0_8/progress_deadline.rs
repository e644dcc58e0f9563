//! The progress deadline, which limits how long a command waits for a service whose tasks keep failing.

use std::time::Duration;

/// How long a command keeps waiting for a service whose tasks fail and whose number of running tasks does not increase.
/// The timeout is long enough for a second attempt to pull most images.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(10 * 60);

/// Detects that a service has stopped making progress. Times are measured from the start of the wait.
#[derive(Debug, Default)]
pub(crate) struct ProgressDeadline {
    /// The highest number of the service's tasks that were running since a task first failed, and the time, measured from
    /// the start of the wait, at which that number was reached.
    best: Option<(usize, Duration)>,
}

impl ProgressDeadline {
    /// Whether tasks have kept failing for `PROGRESS_TIMEOUT` without the number of running tasks increasing.
    /// `last_error` is the tasks' most recent error, or empty if there is none.
    pub(crate) fn is_exceeded(&mut self, running: usize, last_error: &str, now: Duration) -> bool {
        let is_failing = !last_error.is_empty();
        match self.best {
            Some((best, since)) if running <= best => {
                is_failing && now.saturating_sub(since) >= PROGRESS_TIMEOUT
            }
            Some(_) => {
                self.best = Some((running, now));
                false
            }
            None => {
                self.best = is_failing.then_some((running, now));
                false
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deadline_is_exceeded_only_by_failures_without_progress() {
        let minutes = |count: u64| Duration::from_secs(count * 60);
        let mut wait = ProgressDeadline::default();
        assert!(!wait.is_exceeded(0, "", minutes(60)), "a large image is pulled");
        assert!(!wait.is_exceeded(0, "exit 1", minutes(61)));
        assert!(!wait.is_exceeded(1, "exit 1", minutes(70)), "one more runs");
        assert!(
            !wait.is_exceeded(0, "exit 1", minutes(75))
                && !wait.is_exceeded(1, "exit 1", minutes(79))
        );
        assert!(!wait.is_exceeded(0, "", minutes(81)));
        assert!(wait.is_exceeded(0, "exit 1", minutes(81)));
    }
}

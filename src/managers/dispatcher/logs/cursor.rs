//! Tracks how far a reader has read the logs of tasks, and when to request missing logs.
//!
//! A task counts as acknowledged once its agent has sent any message about it. For a following reader, interrupted
//! streams and unacknowledged tasks are requested again a few times; this module decides when, and for which tasks.

use std::collections::BTreeMap;
use std::time::Duration;

use swarm_domain::TaskId;
use swarm_domain::collections::CollectMap as _;
use swarm_env::{Env, ExponentialBackoff, Instant};
use swarm_wire::node::{LogMessage, LogOptions};

use super::TaskLogSelection;

/// Maximum number of times that missing logs are requested again, after 1, 2, 4 and 8 s. Within that time an agent finds
/// another manager or restarts, or its tasks are replaced.
const MAX_RETRIES: u32 = 4;
/// The backoff between checks for missing task logs, for a log reader with `--follow`.
const RETRY_BACKOFF: ExponentialBackoff =
    ExponentialBackoff::new(Duration::from_secs(1), Duration::from_secs(8));
/// How long a log reader without `--follow` waits for the agent of a task, which may have to reconnect to a manager.
const AGENT_TIMEOUT: Duration = Duration::from_secs(10);

/// Tracks how far a client has read the logs of each requested task, so that an interrupted log stream can be resumed.
pub(super) struct LogCursor {
    options: LogOptions,
    /// The read progress of each task whose log output has not ended yet.
    open: BTreeMap<TaskId, TaskLogReadProgress>,
    /// For tasks of which no line was read yet: the timestamp after which log lines count as new.
    from: u64,
    /// Whether the log stream of any task was interrupted since the logs were last requested.
    pub(super) is_interrupted: bool,
    /// The time of the next check for tasks whose logs have not arrived, if one is scheduled. The field `planned` counts
    /// the checks scheduled since a log stream was last interrupted.
    pub(super) due: Option<Instant>,
    planned: u32,
}

/// How far the logs of one task have been read.
#[derive(Clone, Copy, Default)]
struct TaskLogReadProgress {
    /// The timestamp of the last log line that was read from the task.
    last: u64,
    /// Log lines with a timestamp up to this one were already read before the last request, and are skipped as
    /// duplicates. The value does not change while lines arrive, since lines that arrive together need not be in
    /// timestamp order.
    floor: u64,
    /// Whether the agent that runs the task has responded since the task's logs were last requested.
    is_acknowledged: bool,
}

impl LogCursor {
    pub(super) fn new(selection: TaskLogSelection, env: &Env) -> Self {
        let TaskLogSelection { tasks, options } = selection;
        let from = if options.tail_set { env.clock.now().0 } else { options.since };
        let open =
            tasks.into_iter().map(|task| (task, TaskLogReadProgress::default())).collect_map();
        Self { options, open, from, is_interrupted: false, due: None, planned: 0 }
    }

    /// Returns the tasks and log options for the next log request to the agents.
    pub(super) fn selection(&self) -> TaskLogSelection {
        TaskLogSelection { tasks: self.missing().collect(), options: self.options.clone() }
    }

    /// The tasks whose output has not ended yet.
    pub(super) fn missing(&self) -> impl Iterator<Item = TaskId> {
        self.open.keys().copied()
    }

    /// Schedules the next check for missing logs, unless the retries are used up. Call it after each request.
    pub(super) fn schedule_check(&mut self, now: Instant) {
        let (pause, times) = if self.options.follow {
            (RETRY_BACKOFF.delay_after(self.planned), MAX_RETRIES)
        } else {
            (AGENT_TIMEOUT, 1)
        };
        self.due = (self.planned < times).then(|| now.after(pause));
        self.planned += 1;
    }

    /// Returns when to check for missing log output. A reader without `--follow` may read slowly, so its timeout counts
    /// from the last message.
    pub(super) fn next_check(&self, now: Instant) -> Option<Instant> {
        let silent = || now.after(AGENT_TIMEOUT);
        self.due.map(|due| if self.options.follow { due } else { silent() })
    }

    /// Whether missing logs will be requested again.
    pub(super) const fn will_retry(&self) -> bool {
        self.options.follow && self.due.is_some()
    }

    /// Records that the stream of a task was interrupted.
    pub(super) fn record_interruption(&mut self, now: Instant) {
        if self.options.follow {
            self.is_interrupted = true;
            self.planned = 0;
            self.schedule_check(now);
        }
    }

    /// Prepares to request the logs again after an interruption, selecting only lines that were not read yet.
    pub(super) fn prepare_retry(&mut self) {
        for task in self.open.values_mut() {
            *task = TaskLogReadProgress {
                floor: self.from.max(task.last),
                is_acknowledged: false,
                ..*task
            };
        }
        let since = self.open.values().map(|task| task.floor).min().unwrap_or(self.from);
        (self.options.tail_set, self.options.since) = (false, since);
        self.is_interrupted = false;
    }

    /// Moves the tasks whose agents have not responded to the log request into a separate cursor. Their logs can then be
    /// requested again or given up, while the other tasks' logs continue.
    pub(super) fn split_off(&mut self) -> Option<Self> {
        self.due = None;
        let all = std::mem::take(&mut self.open).into_iter();
        let (heard, unheard): (BTreeMap<_, _>, BTreeMap<_, _>) =
            all.partition(|(_, task)| task.is_acknowledged);
        self.open = heard;
        (!unheard.is_empty()).then_some(Self {
            open: unheard,
            options: self.options.clone(),
            ..*self
        })
    }

    /// Advances the cursor past a log message from an agent. Returns `false` if the message is a duplicate that the
    /// client has already received.
    pub(super) fn accept(&mut self, line: &LogMessage) -> bool {
        let Some(id) = TaskId::from_slice(&line.task) else { return false };
        let Some(task) = self.open.get_mut(&id) else { return false };
        task.is_acknowledged = true;
        task.last = line.at.max(task.last);
        let is_news = line.at == 0 || line.at > task.floor;
        if line.end {
            self.open.remove(&id);
        }
        is_news
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    const ONE: TaskId = TaskId::from_bytes([1; 16]);
    const TWO: TaskId = TaskId::from_bytes([2; 16]);

    fn line(task: TaskId, at: u64) -> LogMessage {
        let task = task.encode();
        LogMessage { task, at, ..LogMessage::default() }
    }

    /// A reader that follows two tasks and has just requested them.
    fn reading(env: &Env, options: LogOptions) -> LogCursor {
        let options = LogOptions { follow: true, ..options };
        let mut reading = LogCursor::new(TaskLogSelection { tasks: vec![ONE, TWO], options }, env);
        reading.schedule_check(env.clock.instant());
        reading
    }

    #[test]
    fn follower_resubscribes_after_interruption_without_duplicates() {
        let env = Env::system();
        let mut reading = reading(&env, LogOptions::default());
        let end = LogMessage { end: true, ..line(TWO, 9) };
        assert!(reading.accept(&line(ONE, 5)) && reading.accept(&end));
        reading.record_interruption(env.clock.instant());
        assert!(reading.is_interrupted && reading.due.is_some());
        reading.prepare_retry();
        let again = reading.selection();
        assert_eq!((again.tasks, again.options.since), (vec![ONE], 5));
        assert!(!reading.accept(&line(ONE, 5)) && reading.accept(&line(ONE, 8)));
        assert!(reading.accept(&line(ONE, 6)), "it comes late, and was not read");
        assert!(!reading.accept(&line(TWO, 10)), "it had ended");
    }

    #[test]
    fn lines_before_the_tail_are_not_sent_after_interruption() {
        let env = Env::system();
        let mut reading = reading(&env, LogOptions { tail_set: true, ..LogOptions::default() });
        reading.record_interruption(env.clock.instant());
        reading.prepare_retry();
        let again = reading.selection().options;
        assert!(!again.tail_set && again.since > 0);
        assert!(!reading.accept(&line(ONE, 5)));
    }

    #[test]
    fn unacknowledged_tasks_are_retried_separately_a_few_times() {
        let env = Env::system();
        let tail = LogOptions { tail_set: true, tail: 3, ..LogOptions::default() };
        let mut heard = reading(&env, tail);
        assert!(heard.accept(&line(ONE, 0)));
        let mut unheard = heard.split_off().unwrap();
        assert_eq!((heard.selection().tasks, heard.due), (vec![ONE], None));
        assert!(!heard.accept(&line(TWO, 0)), "the other one reads it");
        assert_eq!(unheard.selection().tasks, [TWO]);
        assert_eq!(unheard.selection().options.tail, 3, "nothing of it was read");
        for _ in 1..MAX_RETRIES {
            unheard.schedule_check(env.clock.instant());
            assert!(unheard.due.is_some());
            unheard = unheard.split_off().unwrap();
        }
        unheard.schedule_check(env.clock.instant());
        assert_eq!(unheard.due, None, "whoever is not back by then has been replaced");
    }
}

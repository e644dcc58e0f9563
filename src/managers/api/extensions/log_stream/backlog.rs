//! Keeps the newest lines of several containers' logs, in the order of time and in bounded memory.

use std::collections::BTreeMap;

use swarm_api_types::logs::{LogEvent, LogLineMessage};
use swarm_domain::{TaskId, Timestamp};

use super::request::SCAN_LIMIT_LINES;
use crate::logs::source::LogItem;

/// The maximum size of the texts in a backlog. Beyond it, the oldest lines are left out as if `tail` were smaller.
const MAX_BACKLOG_BYTES: usize = 8 << 20;

/// The newest lines that existed before a request for merged logs.
#[derive(Debug, Default)]
pub(super) struct LogBacklog {
    tail: u64,
    /// The lines by their time and their order of arrival.
    lines: BTreeMap<(Timestamp, u64), LogLineMessage>,
    received: u64,
    bytes: usize,
    /// For each container, the number of log items that it sent, and the time of the first.
    containers: BTreeMap<(TaskId, String), (u64, Timestamp)>,
    /// The time before which lines may be missing; `None` while the backlog has all lines.
    complete_since: Option<Timestamp>,
}

impl LogBacklog {
    pub(super) fn new(tail: u64) -> Self {
        Self { tail, ..Self::default() }
    }

    /// Counts a log item. A container that has sent more items than `tail` may have older lines.
    pub(super) fn count(&mut self, item: &LogItem) {
        let container = self.containers.entry((item.task, item.container.clone()));
        let (items, first) = container.or_insert((0, item.at));
        *items += 1;
        if *items > self.tail {
            self.complete_since = self.complete_since.max(Some(*first));
        }
    }

    /// Adds a line that was written at the given time, and drops the oldest lines beyond the limits.
    pub(super) fn push(&mut self, at: Timestamp, line: LogLineMessage) {
        self.received += 1;
        self.bytes += line.text.len();
        self.lines.insert((at, self.received), line);
        let max_lines = usize::try_from(self.tail).unwrap_or(usize::MAX);
        while (self.lines.len() > max_lines || self.bytes > MAX_BACKLOG_BYTES)
            && let Some(((at, _), oldest)) = self.lines.pop_first()
        {
            self.bytes -= oldest.text.len();
            self.complete_since = self.complete_since.max(Some(at));
        }
    }

    /// Returns the lines, oldest first and without a gap, followed by the event that ends the backlog.
    pub(super) fn into_events(mut self) -> Vec<LogEvent> {
        let lines = self.lines.split_off(&(self.complete_since.unwrap_or_default(), 0));
        let has_older = self.complete_since.is_some();
        let end = LogEvent::BacklogEnd { has_older, scan_limit: SCAN_LIMIT_LINES };
        lines.into_values().map(LogEvent::Line).chain([end]).collect()
    }
}

//! Completes the selection of log lines where the manager cannot: it filters for a manager of an earlier release, counts
//! the last lines exactly, and continues after them with `--follow`.

use std::collections::BTreeMap;
use std::time::Duration;

use swarm_client::log_frames::{LogFrame, TaskLogLine, Timestamps};
use swarm_domain::Timestamp;
use swarm_domain::container::auxiliary::LABEL_CONTAINER;
use swarm_domain::task::log_filter::{LogFilter, LogLineSelector};
use swarm_domain::task::log_lines::{ContainerLogLine, ENGINE_LINE_PART_BYTES};

use crate::os;
use crate::text::units;

/// How long the client keeps following a log for delayed lines that are older than `--until`. The period starts at the
/// `--until` time or at the arrival of the last such line, whichever is later.
const UNTIL_GRACE_PERIOD: Duration = Duration::from_secs(3);

/// The attributes of a log line, which identify its task and container.
pub(super) type LogAttributes = BTreeMap<String, String>;

/// Whether the manager has applied the filter of a log request, or has ignored it because it runs an earlier release.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ManagerLogFilterSupport {
    Applied,
    Ignored,
}

/// The client-side filter for a log stream whose lines carry timestamps and attributes. It applies the conditions, such
/// as `--grep` and `--tail`, that the manager cannot apply.
#[derive(Debug)]
pub(super) struct LogSearch {
    selector: LogLineSelector<LogAttributes>,
    filtering: ManagerLogFilterSupport,
    /// The time given with `--until`. It is set only if the manager ignores that option, in which case the client itself
    /// must stop following the log stream.
    until: Option<Timestamp>,
    /// The time at which the client last received a log line that is not newer than `--until`.
    last_arrival: Timestamp,
    /// For each container, the timestamp of the newest log line that an earlier log request of this command has returned.
    /// Lines up to that timestamp are skipped, so that none is printed twice.
    printed_before: BTreeMap<LogAttributes, Timestamp>,
    /// For each container, the timestamp of the newest log line that has passed this filter and been returned for
    /// printing.
    pub(super) printed: BTreeMap<LogAttributes, Timestamp>,
}

impl LogSearch {
    pub(super) fn new(
        filter: LogFilter,
        filtering: ManagerLogFilterSupport,
        printed_before: BTreeMap<LogAttributes, Timestamp>,
    ) -> Self {
        let filter = match filtering {
            ManagerLogFilterSupport::Applied => {
                LogFilter { last: filter.last, ..LogFilter::default() }
            }
            ManagerLogFilterSupport::Ignored => filter,
        };
        let (until, last_arrival) = (filter.until, os::now());
        let selector = LogLineSelector::new(filter, usize::MAX);
        Self { selector, filtering, until, last_arrival, printed_before, printed: BTreeMap::new() }
    }

    /// Feeds one frame of the log stream to the client-side filter. If the frame is a warning about missing log output,
    /// its line is returned at once, since no filter may hide such a warning.
    pub(super) fn push(
        &mut self,
        frame: &LogFrame,
    ) -> anyhow::Result<Option<ContainerLogLine<LogAttributes>>> {
        let TaskLogLine { time, attributes, mut message } =
            TaskLogLine::parse(&frame.payload, Timestamps::Present)?;
        let at = time.and_then(units::parse_time).unwrap_or_default();
        let is_warning = message.starts_with(b"warning: ")
            && attributes
                .get("com.docker.swarm.task.id")
                .is_some_and(|id| String::from_utf8_lossy(message).contains(id));
        // An older manager ends every frame with a newline, also within a line that the engine has split.
        if self.filtering == ManagerLogFilterSupport::Ignored
            && message.len() == ENGINE_LINE_PART_BYTES + 1
        {
            message = message.strip_suffix(b"\n").unwrap_or(message);
        }
        let is_new = self.printed_before.get(&attributes).is_none_or(|printed| at > *printed);
        let container = attributes.get(LABEL_CONTAINER).cloned().unwrap_or_default();
        let (is_stderr, data) = (frame.stream == 2, message.to_vec().into());
        let line = ContainerLogLine { task: attributes, container, is_stderr, at, data };
        if is_warning {
            return Ok(Some(line));
        }
        if self.until.is_some_and(|until| at <= until) {
            self.last_arrival = os::now();
        }
        if is_new {
            self.selector.push(line);
        }
        Ok(None)
    }

    /// Returns the time at which the client must stop following the log stream, if the manager ignores `--until` and
    /// would not end the stream itself.
    pub(super) fn deadline(&self) -> Option<Timestamp> {
        self.until.map(|until| until.max(self.last_arrival).after(UNTIL_GRACE_PERIOD))
    }

    /// Marks the end of the log stream, so that the lines that the filter has buffered, such as the last lines for
    /// `--tail`, can be printed.
    pub(super) fn finish(&mut self) {
        self.selector.finish(|_| true);
    }

    /// Returns the next log line that has passed the filter. The line ends with a newline.
    pub(super) fn pop(&mut self) -> Option<ContainerLogLine<LogAttributes>> {
        let mut line = self.selector.pop()?;
        let newest = self.printed.entry(line.task.clone()).or_default();
        *newest = line.at.max(*newest);
        if !line.data.ends_with(b"\n") {
            line.data = [&line.data[..], b"\n"].concat().into();
        }
        Some(line)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(second: u8, text: &str) -> LogFrame {
        let payload =
            format!("2026-01-01T00:00:0{second}.000000000Z com.docker.swarm.task.id=t1 {text}\n");
        LogFrame { stream: 1, payload: payload.into_bytes() }
    }

    fn run(search: &mut LogSearch, frames: &[LogFrame]) -> Vec<String> {
        frames.iter().for_each(|frame| assert_eq!(search.push(frame).unwrap(), None));
        search.finish();
        std::iter::from_fn(|| search.pop())
            .map(|it| String::from_utf8_lossy(&it.data).replace('x', ""))
            .collect()
    }

    #[test]
    fn lines_after_the_end_time_do_not_keep_an_older_managers_stream_open() {
        let until = units::parse_time("2026-01-01T00:00:01Z");
        let search = |filtering| {
            LogSearch::new(LogFilter { until, ..LogFilter::default() }, filtering, BTreeMap::new())
        };
        assert_eq!(search(ManagerLogFilterSupport::Applied).deadline(), None);
        let mut older = search(ManagerLogFilterSupport::Ignored);
        assert_eq!(run(&mut older, &[frame(1, "early")]), ["early\n"]);
        let deadline = older.deadline().unwrap();
        assert!(run(&mut older, &[frame(2, "late")]).is_empty());
        assert_eq!(older.deadline(), Some(deadline));
    }

    #[test]
    fn an_older_managers_lines_are_joined_filtered_and_not_repeated_when_following() {
        let start = format!("{}err", "x".repeat(ENGINE_LINE_PART_BYTES - 3));
        let mut frames =
            vec![frame(1, "error 1"), frame(2, &start), frame(2, "or 2"), frame(3, "fine")];
        let filter = LogFilter { pattern: Some("error".parse().unwrap()), ..LogFilter::default() };
        let last = LogFilter { last: Some(1), ..filter.clone() };
        let mut past = LogSearch::new(last, ManagerLogFilterSupport::Ignored, BTreeMap::new());
        assert_eq!(run(&mut past, &frames), ["error 2\n"]);
        frames.push(frame(4, "error 3"));
        let mut live = LogSearch::new(filter, ManagerLogFilterSupport::Ignored, past.printed);
        assert_eq!(run(&mut live, &frames), ["error 3\n"]);
        let warning = frame(5, "warning: node n2 cannot be reached: output of task t1 is missing");
        assert!(live.push(&warning).unwrap().is_some());
    }
}

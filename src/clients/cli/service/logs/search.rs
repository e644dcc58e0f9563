//! Completes the selection of log lines where the manager cannot: it counts the last lines exactly, and continues after them
//! with `--follow`.

use std::collections::BTreeMap;

use swarm_client::log_frames::{LogFrame, TaskLogLine, Timestamps};
use swarm_domain::Timestamp;
use swarm_domain::container::auxiliary::LABEL_CONTAINER;
use swarm_domain::task::log_filter::{LogFilter, LogLineSelector};
use swarm_domain::task::log_lines::ContainerLogLine;

use crate::text::units;

/// The attributes of a log line, which identify its task and container.
pub(super) type LogAttributes = BTreeMap<String, String>;

/// The client-side filter for a log stream whose lines carry timestamps and attributes.
#[derive(Debug)]
pub(super) struct LogSearch {
    selector: LogLineSelector<LogAttributes>,
    /// For each container, the timestamp of the newest log line that an earlier log request of this command has returned.
    /// Lines up to that timestamp are skipped, so that none is printed twice.
    printed_before: BTreeMap<LogAttributes, Timestamp>,
    /// For each container, the timestamp of the newest log line that has passed this filter and been returned for
    /// printing.
    pub(super) printed: BTreeMap<LogAttributes, Timestamp>,
}

impl LogSearch {
    pub(super) fn new(
        filter: &LogFilter,
        printed_before: BTreeMap<LogAttributes, Timestamp>,
    ) -> Self {
        let selector = LogLineSelector::new(
            LogFilter { last: filter.last, ..LogFilter::default() },
            usize::MAX,
        );
        Self { selector, printed_before, printed: BTreeMap::new() }
    }

    /// Feeds one frame of the log stream to the client-side filter. If the frame is a warning about missing log output,
    /// its line is returned at once, since no filter may hide such a warning.
    pub(super) fn push(
        &mut self,
        frame: &LogFrame,
    ) -> anyhow::Result<Option<ContainerLogLine<LogAttributes>>> {
        let TaskLogLine { time, attributes, message } =
            TaskLogLine::parse(&frame.payload, Timestamps::Present)?;
        let at = time.and_then(units::parse_time).unwrap_or_default();
        let is_warning = message.starts_with(b"warning: ")
            && attributes
                .get("com.docker.swarm.task.id")
                .is_some_and(|id| String::from_utf8_lossy(message).contains(id));
        let is_new = self.printed_before.get(&attributes).is_none_or(|printed| at > *printed);
        let container = attributes.get(LABEL_CONTAINER).cloned().unwrap_or_default();
        let (is_stderr, data) = (frame.stream == 2, message.to_vec().into());
        let line = ContainerLogLine { task: attributes, container, is_stderr, at, data };
        if is_warning {
            return Ok(Some(line));
        }
        if is_new {
            self.selector.push(line);
        }
        Ok(None)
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
            .map(|it| String::from_utf8_lossy(&it.data).into_owned())
            .collect()
    }

    #[test]
    fn the_last_lines_are_not_repeated_when_following() {
        let mut frames = vec![frame(1, "error 1"), frame(2, "error 2")];
        let last = LogFilter { last: Some(1), ..LogFilter::default() };
        let mut past = LogSearch::new(&last, BTreeMap::new());
        assert_eq!(run(&mut past, &frames), ["error 2\n"]);
        frames.push(frame(4, "error 3"));
        let mut live = LogSearch::new(&LogFilter::default(), past.printed);
        assert_eq!(run(&mut live, &frames), ["error 3\n"]);
        let warning = frame(5, "warning: node n2 cannot be reached: output of task t1 is missing");
        assert!(live.push(&warning).unwrap().is_some());
    }
}

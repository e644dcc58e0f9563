//! Selects lines of task logs by pattern, time and container.
//!
//! The agent filters first, so that only the selected lines leave the node. The manager and the command line apply the
//! filter again, to the lines of all containers. Filtering twice gives the same lines as filtering once.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use super::log_lines::{ContainerLogLine, LogLineJoiner};
use crate::Timestamp;
use crate::collections::DynSort as _;
use crate::container::auxiliary::AuxiliarySpec;
use crate::text::pattern::SearchPattern;

/// The response header with which a manager states that it has applied the request's [`LogFilter`].
pub const FILTER_APPLIED_HEADER: &str = "x-swarm-log-filter";
/// The maximum memory that a daemon uses to buffer log lines for one request for the last N matching lines.
pub const DAEMON_RETAINED_BYTES: usize = 4 << 20;
/// The memory that a retained line is assumed to take in addition to its text.
const LINE_OVERHEAD_BYTES: usize = 128;
/// The name by which users select a task's main container.
const MAIN_CONTAINER: &str = "main";

/// The conditions that a log line must meet. The default selects every line.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogFilter {
    /// The regular expression that a line must contain.
    pub pattern: Option<SearchPattern>,
    /// Only log lines that were written up to this time are selected.
    pub until: Option<Timestamp>,
    /// The only container whose lines are selected; the main container has the empty name.
    pub container: Option<String>,
    /// The number of log lines to return for each container: the last ones among those that meet the filter's other
    /// conditions.
    pub last: Option<u64>,
}

impl LogFilter {
    /// Whether the lines of a container can be selected; the main container has the empty name.
    pub fn includes_container(&self, name: &str) -> bool {
        self.container.as_ref().is_none_or(|wanted| wanted == name)
    }
}

/// Converts a user's name for one of a task's containers to the value of [`LogFilter::container`].
pub fn container_named(name: &str, auxiliaries: &[AuxiliarySpec]) -> Result<String, String> {
    let names = auxiliaries.iter().map(|it| it.name.as_str());
    if names.clone().any(|it| it == name) {
        return Ok(name.to_owned());
    }
    if name == MAIN_CONTAINER {
        return Ok(String::new());
    }
    let known: Vec<&str> = std::iter::once(MAIN_CONTAINER).chain(names).collect();
    Err(format!("no container is named {name:?}: expected one of {}", known.join(", ")))
}

/// Applies a [`LogFilter`] to the lines of any number of tasks as they arrive.
#[derive(Debug)]
pub struct LogLineSelector<T> {
    filter: LogFilter,
    /// The remaining memory budget, in bytes, for buffering the last N matching log lines. When it is used up, older
    /// lines are sent to the reader instead of being dropped.
    free_bytes: usize,
    joiner: LogLineJoiner<T>,
    /// Each container's most recent lines that matched the filter, buffered until it is known which are the last N.
    last: BTreeMap<(T, String), VecDeque<ContainerLogLine<T>>>,
    selected: VecDeque<ContainerLogLine<T>>,
}

impl<T: Clone + Ord> LogLineSelector<T> {
    /// Creates a log line selector that buffers at most `max_retained_bytes` to find the last N matching lines. If that
    /// is not enough, the selector returns more lines than were requested.
    pub fn new(filter: LogFilter, max_retained_bytes: usize) -> Self {
        Self {
            filter,
            free_bytes: max_retained_bytes,
            joiner: LogLineJoiner::default(),
            last: BTreeMap::new(),
            selected: VecDeque::new(),
        }
    }

    /// Adds the next line of a container, or the next part of a long line.
    pub fn push(&mut self, line: ContainerLogLine<T>) {
        if !self.filter.includes_container(&line.container)
            || self.filter.until.is_some_and(|until| line.at > until)
        {
            return;
        }
        if self.filter.pattern.is_none() && self.filter.last.is_none() {
            self.selected.push_back(line);
            return;
        }
        self.joiner.push(line).into_iter().for_each(|line| self.select(line));
    }

    /// Releases the lines that were held back for the tasks whose logs have ended, in the order of time.
    pub fn finish(&mut self, has_ended: impl Fn(&T) -> bool) {
        self.joiner.finish(&has_ended).into_iter().for_each(|line| self.select(line));
        let ended = self.last.iter_mut().filter(|((task, _), _)| has_ended(task));
        let mut lines: Vec<_> = ended.flat_map(|(_, last)| std::mem::take(last)).collect();
        lines.dyn_sort_by_key(|line| line.at);
        self.free_bytes += lines.iter().map(retained_size).sum::<usize>();
        self.selected.extend(lines);
    }

    /// Returns the next selected line; `None` until more lines are added or the logs have ended.
    pub fn pop(&mut self) -> Option<ContainerLogLine<T>> {
        self.selected.pop_front()
    }

    fn select(&mut self, line: ContainerLogLine<T>) {
        let text = line.data.strip_suffix(b"\n").unwrap_or(&line.data);
        let text = text.strip_suffix(b"\r").unwrap_or(text);
        if self.filter.last == Some(0)
            || self.filter.pattern.as_ref().is_some_and(|it| !it.is_match(text))
        {
            return;
        }
        let Some(count) = self.filter.last else { return self.selected.push_back(line) };
        let last = self.last.entry((line.task.clone(), line.container.clone())).or_default();
        if u64::try_from(last.len()) == Ok(count) {
            self.free_bytes += last.pop_front().as_ref().map_or(0, retained_size);
        }
        let size = retained_size(&line);
        while self.free_bytes < size
            && let Some(oldest) = last.pop_front()
        {
            self.free_bytes += retained_size(&oldest);
            self.selected.push_back(oldest);
        }
        let Some(left) = self.free_bytes.checked_sub(size) else {
            return self.selected.push_back(line);
        };
        self.free_bytes = left;
        // The copy releases the read buffer, of which the line may be a small part.
        last.push_back(ContainerLogLine { data: Bytes::copy_from_slice(&line.data), ..line });
    }
}

fn retained_size<T>(line: &ContainerLogLine<T>) -> usize {
    line.data.len() + LINE_OVERHEAD_BYTES
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::task::log_lines::ENGINE_LINE_PART_BYTES;

    fn line(container: &str, at: u64, text: &str) -> ContainerLogLine<u8> {
        let (container, data) = (container.to_owned(), text.to_owned().into());
        ContainerLogLine { task: 1, container, is_stderr: false, at: Timestamp(at), data }
    }

    fn grep(pattern: &str) -> LogFilter {
        LogFilter { pattern: Some(pattern.parse().unwrap()), ..LogFilter::default() }
    }

    fn apply(
        filter: &LogFilter,
        memory: usize,
        lines: &[ContainerLogLine<u8>],
    ) -> Vec<ContainerLogLine<u8>> {
        let mut selector = LogLineSelector::new(filter.clone(), memory);
        lines.iter().for_each(|line| selector.push(line.clone()));
        selector.finish(|_| true);
        std::iter::from_fn(|| selector.pop()).collect()
    }

    /// The times of the selected lines, after checking that a second filter changes nothing.
    fn times(filter: &LogFilter, lines: &[ContainerLogLine<u8>]) -> Vec<u64> {
        let once = apply(filter, DAEMON_RETAINED_BYTES, lines);
        assert_eq!(apply(filter, DAEMON_RETAINED_BYTES, &once), once);
        once.iter().map(|line| line.at.0).collect()
    }

    #[test]
    fn last_lines_are_counted_per_container_after_the_other_conditions() {
        let lines = [
            line("", 1, "error\n"),
            line("proxy", 2, "error\r\n"),
            line("", 3, "error\n"),
            line("", 4, "no error here\n"),
            line("", 5, "error"),
        ];
        assert_eq!(times(&grep("^error$"), &lines), [1, 2, 3, 5]);
        let last = LogFilter { last: Some(1), ..grep("^error$") };
        assert_eq!(times(&last, &lines), [2, 5]);
        assert_eq!(times(&LogFilter { until: Some(Timestamp(4)), ..last.clone() }, &lines), [2, 3]);
        assert_eq!(
            times(&LogFilter { container: Some(String::new()), ..last.clone() }, &lines),
            [5]
        );
        assert!(times(&LogFilter { last: Some(0), ..last }, &lines).is_empty());
    }

    #[test]
    fn a_match_may_span_the_parts_of_a_long_line() {
        let start = format!("{}nee", "x".repeat(ENGINE_LINE_PART_BYTES - 3));
        let other = ContainerLogLine { is_stderr: true, ..line("", 2, "between\n") };
        let lines = [
            line("", 1, &start),
            other,
            line("", 1, "dle\n"),
            line("", 3, &start),
            line("", 4, "dle\n"),
        ];
        assert_eq!(times(&grep("needle"), &lines), [1]);
        assert_eq!(apply(&grep("needle"), 0, &lines), [line("", 1, &format!("{start}dle\n"))]);
        assert_eq!(times(&grep("nee$"), &lines), [3]);
    }

    #[test]
    fn without_memory_more_lines_are_passed_on_and_none_is_lost() {
        let lines: Vec<_> = (1..=9).map(|at| line("", at, "a\n")).collect();
        let filter = LogFilter { last: Some(5), ..grep("a") };
        let passed = apply(&filter, 3 * LINE_OVERHEAD_BYTES, &lines);
        assert_eq!(times(&filter, &passed), [5, 6, 7, 8, 9]);
    }
}

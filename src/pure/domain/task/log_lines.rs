//! Joins the parts into which the Docker Engine splits a long line of a container's log.
//!
//! All parts of a line have the same time, and only the last one is short or ends with a newline. Lines of other streams may come
//! between them.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::Timestamp;

/// The size of the parts into which the Docker Engine splits a long line.
pub const ENGINE_LINE_PART_BYTES: usize = 16 << 10;
/// The length of the longest line that is joined. A longer one is passed on in pieces of about this size.
pub const MAX_LINE_BYTES: usize = 1 << 20;
/// The capacity of a queue of joined lines. It is small because a request may have such queues for each task.
pub const JOINED_LINE_QUEUE_CAPACITY: usize = 4;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContainerLogLine<T> {
    /// The caller's identifier of the task that wrote the line.
    pub task: T,
    /// The sidecar or init container that wrote the line; empty for the main container.
    pub container: String,
    /// Whether the line was written to standard error.
    pub is_stderr: bool,
    /// When the line was written; zero if unknown.
    pub at: Timestamp,
    /// The bytes of the line, with its newline if it has one.
    pub data: Bytes,
}

/// Whether more of the line may follow this part. A part may exceed the engine's size: `json-file` replaces each byte that is not
/// UTF-8 by three.
pub fn is_continued(part: &[u8]) -> bool {
    part.len() >= ENGINE_LINE_PART_BYTES && !part.ends_with(b"\n")
}

/// A task, one of its containers, and whether the stream is standard error.
type StreamKey<T> = (T, String, bool);

/// Joins the long lines of any number of tasks as their parts arrive.
#[derive(Debug)]
pub struct LogLineJoiner<T> {
    unfinished: BTreeMap<StreamKey<T>, (Timestamp, Vec<u8>)>,
}

impl<T: Clone + Ord> Default for LogLineJoiner<T> {
    fn default() -> Self {
        Self { unfinished: BTreeMap::new() }
    }
}

impl<T: Clone + Ord> LogLineJoiner<T> {
    /// Adds a line or the next part of one, and returns the lines that this completes.
    pub fn push(&mut self, part: ContainerLogLine<T>) -> Vec<ContainerLogLine<T>> {
        if self.unfinished.is_empty() && !is_continued(&part.data) {
            return vec![part];
        }
        let (key, mut lines) = ((part.task, part.container, part.is_stderr), Vec::new());
        let mut data = Vec::new();
        match self.unfinished.remove(&key) {
            Some((at, start)) if at == part.at => data = start,
            Some(earlier) => lines.push(line(key.clone(), earlier)),
            None => {}
        }
        data.extend_from_slice(&part.data);
        if is_continued(&part.data) && data.len() <= MAX_LINE_BYTES {
            self.unfinished.insert(key, (part.at, data));
        } else {
            lines.push(line(key, (part.at, data)));
        }
        lines
    }

    /// Returns the unfinished lines of the tasks whose logs have ended.
    pub fn finish(&mut self, has_ended: impl Fn(&T) -> bool) -> Vec<ContainerLogLine<T>> {
        let ended: Vec<_> =
            self.unfinished.keys().filter(|(task, ..)| has_ended(task)).cloned().collect();
        ended
            .iter()
            .filter_map(|key| self.unfinished.remove_entry(key))
            .map(|(key, start)| line(key, start))
            .collect()
    }
}

fn line<T>(
    (task, container, is_stderr): StreamKey<T>,
    (at, data): (Timestamp, Vec<u8>),
) -> ContainerLogLine<T> {
    ContainerLogLine { task, container, is_stderr, at, data: data.into() }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PART: usize = ENGINE_LINE_PART_BYTES;

    fn parts(line: &ContainerLogLine<u8>) -> Vec<ContainerLogLine<u8>> {
        let part = |data| ContainerLogLine { data: line.data.slice_ref(data), ..line.clone() };
        line.data.chunks(PART).map(part).collect()
    }

    fn join(parts: impl IntoIterator<Item = ContainerLogLine<u8>>) -> Vec<ContainerLogLine<u8>> {
        let mut joiner = LogLineJoiner::default();
        let mut lines: Vec<_> = parts.into_iter().flat_map(|part| joiner.push(part)).collect();
        lines.extend(joiner.finish(|_| true));
        lines
    }

    #[test]
    fn interleaved_lines_of_any_length_come_out_whole() {
        let streams = [(1, "", false), (1, "", true), (1, "proxy", false), (2, "", false)];
        for ending in ["\n", ""] {
            let mut written = Vec::new();
            let mut queues = Vec::new();
            for (index, (task, container, is_stderr)) in streams.into_iter().enumerate() {
                let mut lengths = [1, PART - 1, PART, PART + 1, MAX_LINE_BYTES, 2 * PART];
                lengths.rotate_left(index);
                let lines = Vec::from_iter((1..).zip(lengths).map(|(at, length)| {
                    let data = index.to_string().repeat(length) + ending;
                    line(
                        (task, container.to_owned(), is_stderr),
                        (Timestamp(at), data.into_bytes()),
                    )
                }));
                queues.extend(lines.iter().flat_map(parts).enumerate());
                written.extend(lines);
            }
            queues.sort_by_key(|(turn, _)| *turn);
            let mut read = join(queues.into_iter().map(|(_, part)| part));
            read.sort_by_key(|it| it.data[0]);
            assert!(read == written, "lines that end with {ending:?}");
        }
    }

    #[test]
    fn an_endless_line_comes_in_pieces_of_a_bounded_size() {
        let endless = line((1, String::new(), false), (Timestamp(1), vec![7; 10 * MAX_LINE_BYTES]));
        let lengths = Vec::from_iter(join(parts(&endless)).iter().map(|it| it.data.len()));
        assert_eq!(lengths.iter().max(), Some(&(MAX_LINE_BYTES + PART)));
        assert_eq!(lengths.iter().sum::<usize>(), endless.data.len());
    }
}

//! Splits the engine's log stream into lines and parts of lines. This module does no I/O.
//!
//! Each part begins with its time and a space. It is sent in a frame, `[stream, 0, 0, 0][length, big endian][part]`, unless the
//! container has a terminal.

use bytes::{Buf as _, BytesMut};
use swarm_domain::Timestamp;
use swarm_domain::task::log_lines::{ENGINE_LINE_PART_BYTES, MAX_LINE_BYTES, is_continued};

use crate::stream::parse_time;
use crate::{Error, LogLine};

const HEADER_BYTES: usize = 8;
/// The length of a time such as `2026-01-02T13:23:37.000000000Z`, and the space after it.
const TIME_BYTES: usize = 31;
const STDOUT: u8 = 1;
const STDERR: u8 = 2;
/// The stream on which the engine says that it cannot read the log.
const ENGINE_ERROR: u8 = 3;

/// Collects the bytes of a log stream until they form a part.
#[derive(Debug, Default)]
pub(crate) struct LogDecoder {
    pending: BytesMut,
    /// Whether the stream has no frames, which its first byte shows.
    is_terminal: Option<bool>,
    /// The time of the unfinished line on standard output, and of that on standard error.
    unfinished: [Option<Timestamp>; 2],
}

impl LogDecoder {
    pub(crate) fn add(&mut self, bytes: &[u8]) {
        self.is_terminal =
            self.is_terminal.or_else(|| bytes.first().map(|first| *first > ENGINE_ERROR));
        self.pending.extend_from_slice(bytes);
    }

    /// Returns the next part; `None` until more bytes are added.
    pub(crate) fn next_part(&mut self) -> Result<Option<LogLine>, Error> {
        if self.is_terminal == Some(true) {
            return Ok(terminal_part_length(&self.pending).map(|length| self.take(STDOUT, length)));
        }
        let Some((&[stream, _, _, _, length @ ..], rest)) =
            self.pending.split_first_chunk::<HEADER_BYTES>()
        else {
            return Ok(None);
        };
        let length = usize::try_from(u32::from_be_bytes(length)).unwrap_or(usize::MAX);
        let Some(payload) = rest.get(..length) else { return Ok(None) };
        if stream == ENGINE_ERROR {
            return Err(Error::Transient(format!(
                "the container engine: {}",
                String::from_utf8_lossy(payload).trim()
            )));
        }
        self.pending.advance(HEADER_BYTES);
        Ok(Some(self.take(stream, length)))
    }

    /// Returns a terminal's last part if it has no newline. Call it at the end of the stream.
    pub(crate) fn finish(&mut self) -> Option<LogLine> {
        (self.is_terminal? && !self.pending.is_empty())
            .then(|| self.take(STDOUT, self.pending.len()))
    }

    fn take(&mut self, stream: u8, length: usize) -> LogLine {
        let (mut data, stderr) = (self.pending.split_to(length).freeze(), stream == STDERR);
        let own = leading_time(&data).map(|(at, length)| {
            data.advance(length);
            at
        });
        // The driver `journald` gives each part a time of its own.
        let unfinished = &mut self.unfinished[usize::from(stderr)];
        let at = unfinished.or(own);
        *unfinished = at.filter(|_| is_continued(&data));
        LogLine { stderr, at, data }
    }
}

/// Returns the time at the beginning of a part, and its length with the space. Some drivers add the offset of a time zone.
fn leading_time(part: &[u8]) -> Option<(Timestamp, usize)> {
    let space = part.iter().take(2 * TIME_BYTES).position(|byte| *byte == b' ')?;
    Some((parse_time(&part[..space])?, space + 1))
}

/// Finds the end of the first part of a terminal's output: a newline, or the time of the line's next part.
fn terminal_part_length(output: &[u8]) -> Option<usize> {
    let (time, _) = output.split_at(leading_time(output).map_or(0, |(_, length)| length));
    let full = time.len() + ENGINE_LINE_PART_BYTES;
    output.iter().enumerate().find_map(|(index, byte)| {
        // A part that `json-file` has lengthened is followed by the same time, which no program is likely to print.
        let is_next_part = index == full && leading_time(&output[index..]).is_some()
            || index > full && !time.is_empty() && output[index..].starts_with(time);
        (is_next_part || index == MAX_LINE_BYTES)
            .then_some(index)
            .or_else(|| (*byte == b'\n').then_some(index + 1))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decode(stream: &[u8], read_size: usize) -> Vec<(u64, Vec<u8>)> {
        let (mut decoder, mut parts) = (LogDecoder::default(), Vec::new());
        for bytes in stream.chunks(read_size) {
            decoder.add(bytes);
            parts.extend(std::iter::from_fn(|| decoder.next_part().unwrap()));
        }
        parts.extend(decoder.finish());
        parts.into_iter().map(|it| (it.at.unwrap().0, it.data.to_vec())).collect()
    }

    #[test]
    fn only_the_engines_times_are_removed_and_parts_get_the_time_of_their_line() {
        let time = |at: u64| format!("1970-01-01T00:00:00.{at:09}Z ");
        let full = "x".repeat(ENGINE_LINE_PART_BYTES);
        // The time of the part, that of its line, and its text.
        let parts = [
            (1, 1, format!("{}hello\r\n", time(9))),
            (2, 2, full.clone()),
            (2, 2, format!("{full}\u{fffd}{}", time(9))),
            (2, 2, "\n".to_owned()),
            (3, 3, full),
            (4, 3, "end\n".to_owned()),
            (5, 5, "\u{1} no newline".to_owned()),
        ];
        let plain = parts.clone().map(|(at, _, text)| (time(at) + &text).into_bytes());
        let framed = plain.clone().map(|it| {
            [[STDOUT, 0, 0, 0].as_slice(), &u32::try_from(it.len()).unwrap().to_be_bytes(), &it]
                .concat()
        });
        let expected = parts.map(|(_, at, text)| (at, text.into_bytes()));
        for stream in [plain.concat(), framed.concat()] {
            for read_size in [29, 4096, stream.len()] {
                assert!(
                    decode(&stream, read_size) == expected,
                    "first byte {}, reads of {read_size}",
                    stream[0]
                );
            }
        }
    }
}

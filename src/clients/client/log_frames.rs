//! Parses Docker's multiplexed log stream.
//!
//! A frame is `[stream, 0, 0, 0][length, big-endian][payload]`. A payload holds one line: the timestamp if requested, the
//! task's attributes, and the message.

use std::collections::BTreeMap;

use anyhow::{Context, bail};
use bytes::{Buf as _, BytesMut};
use swarm_domain::collections::CollectMap as _;
use swarm_domain::container::auxiliary::LABEL_CONTAINER;
use swarm_domain::text::url;

/// The maximum size of a frame in Docker's multiplexed log stream, in bytes. A larger length in a frame header means that
/// the stream is not multiplexed in that way.
const MAX_FRAME_BYTES: usize = 16 * 1024 * 1024;

/// The stream ID of the log frames in which the daemon reports why the log output is incomplete.
const ERROR_STREAM: u8 = 3;

#[derive(Debug)]
pub struct LogFrame {
    pub stream: u8,
    pub payload: Vec<u8>,
}

/// Collects the bytes of a stream until they form complete frames.
#[derive(Debug, Default)]
pub struct FrameDecoder {
    pending: BytesMut,
    /// How many of the pending bytes are known to have no newline.
    searched: usize,
}

impl FrameDecoder {
    pub fn add(&mut self, bytes: &[u8]) {
        self.pending.extend_from_slice(bytes);
    }

    pub fn next_frame(&mut self) -> anyhow::Result<Option<LogFrame>> {
        let Some((&[stream, _, _, _, a, b, c, d], rest)) = self.pending.split_first_chunk() else {
            return Ok(None);
        };
        let length = usize::try_from(u32::from_be_bytes([a, b, c, d]))?;
        if stream > ERROR_STREAM || length > MAX_FRAME_BYTES {
            bail!(
                "cannot parse the daemon's log stream: the daemon may be of an incompatible \
                 version"
            );
        }
        let Some(payload) = rest.get(..length) else { return Ok(None) };
        if stream == ERROR_STREAM {
            bail!("{}", String::from_utf8_lossy(payload).trim_end());
        }
        let frame = LogFrame { stream, payload: payload.to_vec() };
        self.pending.advance(8 + length);
        Ok(Some(frame))
    }

    /// Returns the next line of a stream without frames, as sent for containers with a TTY.
    pub fn next_line(&mut self) -> Option<LogFrame> {
        let start = std::mem::replace(&mut self.searched, self.pending.len());
        let end = start + self.pending.get(start..)?.iter().position(|byte| *byte == b'\n')?;
        self.searched = 0;
        Some(LogFrame { stream: 1, payload: self.pending.split_to(end + 1).to_vec() })
    }

    pub fn end(&self) -> anyhow::Result<()> {
        if self.pending.is_empty() {
            Ok(())
        } else {
            bail!("the output is incomplete: the stream ended in the middle of a frame")
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Timestamps {
    Present,
    Absent,
}

/// A parsed log line with its timestamp and its task's attributes.
#[derive(Debug)]
pub struct TaskLogLine<'a> {
    pub time: Option<&'a str>,
    pub attributes: BTreeMap<String, String>,
    pub message: &'a [u8],
}

impl<'a> TaskLogLine<'a> {
    pub fn parse(payload: &'a [u8], times: Timestamps) -> anyhow::Result<Self> {
        let mut rest = payload;
        let mut word = || -> anyhow::Result<&'a str> {
            let end = rest.iter().position(|byte| *byte == b' ');
            let end = end.with_context(|| {
                format!("invalid context in log message: {}", String::from_utf8_lossy(payload))
            })?;
            let (word, after) = rest.split_at(end);
            rest = &after[1..];
            Ok(std::str::from_utf8(word)?)
        };
        let time = match times {
            Timestamps::Present => Some(word()?),
            Timestamps::Absent => None,
        };
        let attributes = word()?
            .split(',')
            .filter(|pair| !pair.is_empty())
            .map(|pair| {
                let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
                (url::unescape(key), url::unescape(value))
            })
            .collect_map();
        Ok(Self { time, attributes, message: rest })
    }

    /// Formats the line's attributes, except those that identify its task.
    pub fn details(&self) -> String {
        let is_own = |key: &str| !key.starts_with("com.docker.swarm.") && key != LABEL_CONTAINER;
        let own = self.attributes.iter().filter(|(key, _)| is_own(key));
        own.map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(",")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_may_be_split_across_reads() {
        let mut frames = FrameDecoder::default();
        let bytes =
            [&[2, 0, 0, 0, 0, 0, 0, 3][..], b"abc", &[1, 0, 0, 0, 0, 0, 0, 1], b"d"].concat();
        let mut found = Vec::new();
        for byte in bytes {
            frames.add(&[byte]);
            while let Some(frame) = frames.next_frame().unwrap() {
                found.push((frame.stream, frame.payload));
            }
        }
        assert_eq!(found, [(2, b"abc".to_vec()), (1, b"d".to_vec())]);
        assert!(frames.end().is_ok());
        frames.add(&[1, 0]);
        assert!(frames.end().is_err());
        let mut wrong = FrameDecoder::default();
        wrong.add(b"hello world");
        assert!(wrong.next_frame().is_err());
    }

    #[test]
    fn lines_carry_time_and_attributes() {
        let payload = b"2026-11-21T06:13:35.7Z com.docker.swarm.task.id=t,k=a%20b+c hello world\n";
        let line = TaskLogLine::parse(payload, Timestamps::Present).unwrap();
        assert_eq!(line.time, Some("2026-11-21T06:13:35.7Z"));
        assert_eq!(line.details(), "k=a b c");
        assert_eq!(line.message, b"hello world\n");
        assert!(TaskLogLine::parse(b"nospace", Timestamps::Absent).is_err());
    }
}

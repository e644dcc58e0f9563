//! Reads the logs of services.

use futures::stream::{BoxStream, StreamExt as _, try_unfold};

use crate::engine_api::logs::{LogQuery, LogSourceKind};
use crate::log_frames::{FrameDecoder, TaskLogLine, Timestamps};
use crate::{Client, Error, ResponseStream};

/// The options of [`Client::logs`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogOptions {
    /// The number of lines from the end of each task's log; all lines if `None`.
    pub tail: Option<u64>,
    /// Whether to keep streaming new lines.
    pub follow: bool,
}

/// A line of a container's log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct LogLine {
    /// The ID of the task that wrote the log line; empty if the service's containers have a TTY.
    pub task: String,
    /// The line's timestamp in RFC 3339 format; empty if the service's containers have a TTY.
    pub time: String,
    /// Whether the line was written to standard error.
    pub is_error: bool,
    /// The line's text, without the line ending.
    pub text: String,
}

/// Splits a log stream into lines, buffering incomplete ones.
struct LineReader {
    stream: ResponseStream,
    pending: LogBuffer,
}

enum LogBuffer {
    Framed(FrameDecoder),
    /// A log stream of plain text without Docker's multiplexing frames, as sent for a container with a TTY.
    Plain(Vec<u8>),
}

impl LogBuffer {
    fn add(&mut self, bytes: &[u8]) {
        match self {
            Self::Framed(frames) => frames.add(bytes),
            Self::Plain(rest) => rest.extend_from_slice(bytes),
        }
    }

    fn next(&mut self) -> anyhow::Result<Option<LogLine>> {
        match self {
            Self::Framed(frames) => {
                let Some(frame) = frames.next_frame()? else { return Ok(None) };
                let line = TaskLogLine::parse(&frame.payload, Timestamps::Present)?;
                Ok(Some(LogLine {
                    task: line.attributes.get(TASK_ID_ATTRIBUTE).cloned().unwrap_or_default(),
                    time: line.time.unwrap_or_default().to_owned(),
                    is_error: frame.stream == 2,
                    text: text(line.message),
                }))
            }
            Self::Plain(rest) => {
                let end = rest.iter().position(|byte| *byte == b'\n');
                let line = end.map(|end| rest.drain(..=end).collect::<Vec<u8>>());
                Ok(line.map(|line| LogLine { text: text(&line), ..LogLine::default() }))
            }
        }
    }
}

/// The log attribute that holds the ID of the line's task.
const TASK_ID_ATTRIBUTE: &str = "com.docker.swarm.task.id";

fn text(line: &[u8]) -> String {
    String::from_utf8_lossy(line).trim_end_matches(['\r', '\n']).to_owned()
}

impl LineReader {
    async fn next(mut self) -> Result<Option<(LogLine, Self)>, Error> {
        loop {
            if let Some(line) = self.pending.next()? {
                return Ok(Some((line, self)));
            }
            match self.stream.next().await? {
                Some(bytes) => self.pending.add(&bytes),
                None => match &mut self.pending {
                    LogBuffer::Plain(rest) if !rest.is_empty() => rest.push(b'\n'),
                    LogBuffer::Plain(_) | LogBuffer::Framed(_) => return Ok(None),
                },
            }
        }
    }
}

impl Client {
    /// Streams the logs of a service's containers.
    ///
    /// # Errors
    /// Fails if the service does not exist. The stream ends with an error if logs are missing, such as those of a node
    /// that is down.
    pub async fn logs(
        &self,
        service: &str,
        options: LogOptions,
    ) -> Result<BoxStream<'static, Result<LogLine, Error>>, Error> {
        let service = self.inspect_service(service).await?;
        let tail = options.tail.map_or_else(|| "all".to_owned(), |count| count.to_string());
        let is_framed = !service.spec.task_template.container_spec.tty;
        let pending = if is_framed {
            LogBuffer::Framed(FrameDecoder::default())
        } else {
            LogBuffer::Plain(Vec::new())
        };
        let query = LogQuery {
            tail,
            follow: options.follow,
            details: is_framed,
            timestamps: is_framed,
            ..LogQuery::default()
        };
        let stream = self.stream_logs(LogSourceKind::Service, &service.id, &query).await?;
        Ok(try_unfold(LineReader { stream, pending }, LineReader::next).boxed())
    }
}

//! Reads a container's log from the engine, which stores and counts each part of a long line separately.
//!
//! bollard is not used: it buffers a terminal's output until a newline, and leaves the times of the parts inside the line.
//!
//! A tail above `MAX_COUNTED_TAIL` counts each part of 16 KiB as a line, so it may begin within a line, as a rotated log may.
//! The driver `json-file` replaces bytes that are not UTF-8, and a character that spans two parts.

pub(crate) mod decoder;

use http::{Request, StatusCode, header};
use http_body_util::{BodyExt as _, Empty};
use hyper::body::Incoming;
use swarm_domain::Timestamp;
use swarm_domain::task::log_lines::is_continued;
use tokio::sync::mpsc;

use self::decoder::LogDecoder;
use super::DockerRuntime;
use super::version::prefix;
use crate::docker::request;
use crate::{ContainerLogOptions, Error, LogLine};

/// Capacity of the queue of log lines; the engine's stream is blocked while the queue is full.
const QUEUE_CAPACITY: usize = 256;
/// The longest tail that is counted in whole lines, for which it is read twice.
const MAX_COUNTED_TAIL: u64 = 15_000;
/// The number of lines that are read before a tail. They show whether it begins within a line, also of the other stream.
const LINES_BEFORE_TAIL: u64 = 16;
/// The number of parts that a container may write between the two readings of a tail.
const TAIL_GROWTH: u64 = 1024;

struct LogResponse {
    /// `None` once it has ended.
    body: Option<Incoming>,
    decoder: LogDecoder,
}

impl LogResponse {
    async fn next_part(&mut self) -> Result<Option<LogLine>, Error> {
        loop {
            if let Some(part) = self.decoder.next_part()? {
                return Ok(Some(part));
            }
            let Some(body) = &mut self.body else { return Ok(self.decoder.finish()) };
            match body.frame().await {
                Some(Ok(frame)) => self.decoder.add(&frame.into_data().unwrap_or_default()),
                Some(Err(error)) => return Err(request::connection_error(&error)),
                None => self.body = None,
            }
        }
    }

    /// Sends the parts of up to `count` lines. The engine has applied `since` only in whole seconds.
    async fn forward(
        mut self,
        since: Option<Timestamp>,
        mut count: u64,
        parts: &mpsc::Sender<Result<LogLine, Error>>,
    ) -> Result<(), Error> {
        while count > 0
            && let Some(part) = self.next_part().await?
        {
            if part.at.is_none() || part.at >= since {
                count -= u64::from(!is_continued(&part.data));
                // The caller notices that the reader has gone.
                drop(parts.send(Ok(part)).await);
            }
        }
        Ok(())
    }
}

impl DockerRuntime {
    /// Streams the lines of a container's log, long ones in parts, until the receiver is dropped.
    pub(super) async fn read_logs(
        &self,
        id: &str,
        options: ContainerLogOptions,
    ) -> Result<mpsc::Receiver<Result<LogLine, Error>>, Error> {
        let count = options.tail.filter(|_| !options.follow).unwrap_or(u64::MAX);
        let options = self.with_tail_of_whole_lines(id, options).await?;
        let response = self.request_logs(id, options).await?;
        let (parts, receiver) = mpsc::channel(QUEUE_CAPACITY);
        self.scope.spawn("logs", async move {
            let forwarded = tokio::select! {
                biased;
                () = parts.closed() => return,
                forwarded = response.forward(options.since, count, &parts) => forwarded,
            };
            if let Err(error) = forwarded {
                drop(parts.send(Err(error)).await);
            }
        });
        Ok(receiver)
    }

    /// Converts a tail that has long lines to the time of its first line, and a number of parts that reaches back to it.
    async fn with_tail_of_whole_lines(
        &self,
        id: &str,
        options: ContainerLogOptions,
    ) -> Result<ContainerLogOptions, Error> {
        let Some(count @ 1..=MAX_COUNTED_TAIL) = options.tail else { return Ok(options) };
        let mut asked = count + LINES_BEFORE_TAIL;
        loop {
            let past = ContainerLogOptions {
                follow: false,
                tail: Some(asked),
                stderr_only: None,
                ..options
            };
            let mut response = self.request_logs(id, past).await?;
            let (mut times, mut parts, mut is_in_line) = (Vec::new(), 0, [false; 2]);
            // The second reading reports an error, after the lines before it.
            while let Ok(Some(part)) = response.next_part().await {
                parts += 1;
                if !std::mem::replace(
                    &mut is_in_line[usize::from(part.stderr)],
                    is_continued(&part.data),
                ) {
                    times.push(part.at);
                }
            }
            let lines = u64::try_from(times.len()).unwrap_or(u64::MAX);
            if lines == parts && is_in_line == [false; 2] {
                return Ok(options);
            }
            // The first line of each stream may lack its beginning.
            if lines >= count + 2 || parts < asked {
                times.sort_unstable();
                let first = times.into_iter().rev().zip(0..count).last().and_then(|(at, _)| at);
                return Ok(ContainerLogOptions {
                    since: options.since.max(first),
                    tail: Some(asked + TAIL_GROWTH),
                    ..options
                });
            }
            asked *= 4;
        }
    }

    async fn request_logs(
        &self,
        id: &str,
        options: ContainerLogOptions,
    ) -> Result<LogResponse, Error> {
        let path = format!(
            "{}/containers/{id}/logs?timestamps=true&follow={}&stdout={}&stderr={}&since={}&tail={}",
            prefix(&self.client().await?),
            options.follow,
            options.stderr_only != Some(true),
            options.stderr_only != Some(false),
            options.since.map_or(0, |since| since.0 / 1_000_000_000),
            options.tail.map_or_else(|| "all".to_owned(), |parts| parts.to_string()),
        );
        let get = Request::get(path).header(header::HOST, "docker").body(Empty::new());
        let get = get.map_err(|error| Error::Permanent(error.to_string()))?;
        let (head, body) =
            request::send(&self.settings.socket, &self.scope, get).await?.into_parts();
        match head.status {
            StatusCode::OK => Ok(LogResponse { body: Some(body), decoder: LogDecoder::default() }),
            // The container is being removed, and the task may get another one.
            StatusCode::CONFLICT => Err(Error::Missing),
            status => Err(request::response_error(status, body).await),
        }
    }
}

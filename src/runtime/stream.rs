//! The engine's streams: container events, which become change notifications (hints), and container output. Queues are
//! bounded, and a stream ends when its receiver is dropped.

use std::sync::Arc;
use std::time::Duration;

use bollard::Docker;
use bollard::container::LogOutput;
use bollard::models::EventMessage;
use bollard::query_parameters as query;
use bytes::Bytes;
use futures::StreamExt as _;
use swarm_domain::Timestamp;
use swarm_domain::task::attachment;
use swarm_env::{AsyncTaskScope, ExponentialBackoff};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use tokio::sync::mpsc;

use super::docker::{Act, DockerRuntime, classify};
use super::{ContainerChangeHint, ContainerLogOptions, Error, LogLine, spec};

/// Capacity of the queue of container change notifications; the engine's event stream is blocked while the queue is full.
const HINT_QUEUE_CAPACITY: usize = 256;
/// Capacity of the queue of log lines; the engine's stream is blocked while the queue is full.
const LINE_QUEUE_CAPACITY: usize = 256;
/// Maximum number of bytes of a container's log line that are sent in one message; the managers' limit is higher
/// (`dispatcher::logs`).
const MAX_CHUNK_BYTES: usize = 256 << 10;
/// The backoff between attempts to reconnect to the engine.
const BACK_OFF: ExponentialBackoff =
    ExponentialBackoff::new(Duration::from_millis(100), Duration::from_secs(2));

/// The container events that are requested. Each health check also causes three `exec_*` events,
/// which the engine filters out.
const EVENTS: [&str; 5] = ["start", "die", "oom", "destroy", "health_status"];

/// A kind of the engine's objects whose changes can be watched.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EngineObjectKind {
    /// Images change when a name may refer to another one.
    Image,
    /// Volumes change when one is created or deleted.
    Volume,
    /// Managed plugins change when one is installed, enabled, disabled or removed.
    Plugin,
}

impl EngineObjectKind {
    /// The type and the actions of the engine's events.
    const fn events(self) -> (&'static str, &'static [&'static str]) {
        match self {
            Self::Image => ("image", &["tag", "untag", "load", "import", "pull", "delete"]),
            Self::Volume => ("volume", &["create", "destroy"]),
            Self::Plugin => ("plugin", &["create", "pull", "enable", "disable", "remove"]),
        }
    }
}

/// Sends a notification whenever the containers of a task change, until the receiver is dropped.
pub(super) fn watch(runtime: Arc<DockerRuntime>) -> mpsc::Receiver<ContainerChangeHint> {
    let (hints, receiver) = mpsc::channel(HINT_QUEUE_CAPACITY);
    let scope = runtime.scope.clone();
    scope.spawn("engine events", async move { follow(&runtime, &hints).await });
    receiver
}

/// Signals the events of a kind of object until the receiver is dropped.
pub(super) fn watch_objects(
    runtime: Arc<DockerRuntime>,
    kind: EngineObjectKind,
) -> mpsc::Receiver<()> {
    // Hints are coalesced: one queued hint covers all later ones.
    let (hints, receiver) = mpsc::channel(1);
    let scope = runtime.scope.clone();
    scope.spawn("object events", async move {
        let (kind, actions) = kind.events();
        let filters = [("type", vec![kind]), ("event", actions.to_vec())];
        let filters = filters.into_iter().collect();
        let mut back_off = BACK_OFF;
        while !hints.is_closed() {
            if let Ok(docker) = runtime.client().await {
                let options = query::EventsOptionsBuilder::default().filters(&filters).build();
                let events = docker.events(Some(options));
                futures::pin_mut!(events);
                hints.try_send(()).ok();
                while let Some(Ok(_)) = events.next().await {
                    back_off.reset();
                    hints.try_send(()).ok();
                }
            }
            back_off.wait(&runtime.env).await;
        }
    });
    receiver
}

async fn follow(runtime: &DockerRuntime, hints: &mpsc::Sender<ContainerChangeHint>) {
    let mut back_off = BACK_OFF;
    while !hints.is_closed() {
        match runtime.client().await {
            Ok(docker) => {
                back_off.reset();
                // Events are requested from a second before now, so that none is lost between the
                // hint to inspect all tasks (`None`) and the first event.
                let since = runtime.env.clock.now().0 / 1_000_000_000;
                let events = events(&docker, since.saturating_sub(1));
                let events = events.take_until(runtime.restore_after_restart(hints));
                futures::pin_mut!(events);
                if hints.send(None).await.is_err() {
                    return;
                }
                while let Some(Ok(event)) = events.next().await {
                    if let Some(hint) = hint(&event)
                        && !(event.action.as_deref() == Some("start") && runtime.has_started(hint))
                        && hints.send(Some(hint)).await.is_err()
                    {
                        return;
                    }
                }
                runtime.disconnect();
                tracing::warn!("the container engine closed its event stream");
                // This hint makes the agent notice at once that the engine is gone, not only when
                // it is back.
                if hints.send(None).await.is_err() {
                    return;
                }
            }
            Err(error) => tracing::debug!(%error, "cannot connect to the container engine"),
        }
        back_off.wait(&runtime.env).await;
    }
}

fn events(
    docker: &Docker,
    since: u64,
) -> impl futures::Stream<Item = Result<EventMessage, bollard::errors::Error>> + use<> {
    // No label is required, because a container that was connected to a cluster network after its creation has none.
    let filters = [("type", vec!["container"]), ("event", EVENTS.to_vec())];
    let options = query::EventsOptionsBuilder::default()
        .since(&since.to_string())
        .filters(&filters.into_iter().collect())
        .build();
    docker.events(Some(options))
}

pub(super) fn hint(event: &EventMessage) -> Option<swarm_domain::TaskId> {
    let actor = event.actor.as_ref()?;
    let labelled = spec::task_of(actor.attributes.iter().flatten());
    labelled.or_else(|| attachment::event_key(actor.id.as_ref()?))
}

/// The output of a container, line by line.
pub(super) fn logs(
    scope: &AsyncTaskScope,
    docker: &Docker,
    id: &str,
    options: ContainerLogOptions,
) -> mpsc::Receiver<Result<LogLine, Error>> {
    let (lines, receiver) = mpsc::channel(LINE_QUEUE_CAPACITY);
    let since = options.since.map_or(0, |since| since.0 / 1_000_000_000);
    let query = query::LogsOptionsBuilder::default()
        .follow(options.follow)
        .stdout(options.stderr_only != Some(true))
        .stderr(options.stderr_only != Some(false))
        .since(i32::try_from(since).unwrap_or(i32::MAX))
        .timestamps(true)
        .tail(&options.tail.map_or_else(|| "all".to_owned(), |lines| lines.to_string()))
        .build();
    let output = docker.logs(id, Some(query));
    scope.spawn("logs", async move {
        futures::pin_mut!(output);
        loop {
            let next = tokio::select! {
                biased;
                () = lines.closed() => return,
                next = output.next() => next,
            };
            let line = match next {
                Some(Ok(output)) => match engine_error(&output) {
                    Some(error) => {
                        drop(lines.send(Err(error)).await);
                        return;
                    }
                    None => line(output),
                },
                Some(Err(error)) => {
                    // A removed container has no more output, so its stream ends without an error.
                    let last =
                        Some(classify(&error, Act::Query)).filter(|it| *it != Error::Missing);
                    if let Some(error) = last {
                        drop(lines.send(Err(error)).await);
                    }
                    return;
                }
                None => return,
            };
            if line.at.zip(options.since).is_some_and(|(at, since)| at < since) {
                continue;
            }
            for piece in chunks(line) {
                if lines.send(Ok(piece)).await.is_err() {
                    return;
                }
            }
        }
    });
    receiver
}

/// Splits a line into chunks that fit into a message: a program that draws on a terminal may never end a line.
fn chunks(line: LogLine) -> impl Iterator<Item = LogLine> {
    let LogLine { stderr, at, mut data } = line;
    let count = data.len().div_ceil(MAX_CHUNK_BYTES).max(1);
    (0..count).map(move |_| LogLine {
        stderr,
        at,
        data: data.split_to(MAX_CHUNK_BYTES.min(data.len())),
    })
}

/// Extracts the error message that the engine sends in place of log output that it cannot read. Such frames have stream
/// type 3, and bollard returns them unchanged, with their header of eight bytes.
fn engine_error(output: &LogOutput) -> Option<Error> {
    let LogOutput::Console { message } = output else { return None };
    let text = message.strip_prefix(&[3, 0, 0, 0])?.get(4..).unwrap_or_default();
    let text = String::from_utf8_lossy(text);
    Some(Error::Transient(format!("the container engine: {}", text.trim())))
}

/// Parses a container log line, separating the engine's timestamp from the text.
pub(super) fn line(output: LogOutput) -> LogLine {
    let stderr = matches!(output, LogOutput::StdErr { .. });
    let data = output.into_bytes();
    match data.iter().position(|byte| *byte == b' ') {
        Some(space) => match parse_time(&data[..space]) {
            Some(at) => LogLine { stderr, at: Some(at), data: data.slice(space + 1..) },
            None => LogLine { stderr, at: None, data },
        },
        None => LogLine { stderr, at: None, data: Bytes::clone(&data) },
    }
}

pub(super) fn parse_time(text: &[u8]) -> Option<Timestamp> {
    let text = std::str::from_utf8(text).ok()?;
    let time = OffsetDateTime::parse(text, &Rfc3339).ok()?;
    u64::try_from(time.unix_timestamp_nanos()).ok().map(Timestamp)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_stamp_is_taken_off_a_line() {
        let message = Bytes::from_static(b"2024-02-29T12:34:56.789000001Z hello world\n");
        let line = line(LogOutput::StdErr { message });
        assert!(line.stderr);
        assert_eq!(line.at, Some(Timestamp(1_709_210_096_789_000_001)));
        assert_eq!(&line.data[..], b"hello world\n");
    }

    #[test]
    fn long_line_is_split_into_chunks() {
        let parts = |length: usize| {
            let data = Bytes::from(vec![7; length]);
            chunks(LogLine { stderr: false, at: None, data }).map(|it| it.data.len()).collect()
        };
        let lengths: [Vec<usize>; 3] =
            [parts(0), parts(MAX_CHUNK_BYTES), parts(MAX_CHUNK_BYTES * 2 + 1)];
        assert_eq!(
            lengths,
            [vec![0], vec![MAX_CHUNK_BYTES], vec![MAX_CHUNK_BYTES, MAX_CHUNK_BYTES, 1]]
        );
    }

    #[test]
    fn line_without_time_stamp_stays_whole() {
        let line = line(LogOutput::Console { message: Bytes::from_static(b"hello world\r\n") });
        assert_eq!((line.at, &line.data[..]), (None, &b"hello world\r\n"[..]));
    }
}

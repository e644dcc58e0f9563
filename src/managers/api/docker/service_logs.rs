//! `/services/{id}/logs` and `/tasks/{id}/logs`: the logs of tasks on any node.
//!
//! Logs are framed as in Docker: `[1|2, 0, 0, 0][length, big endian][payload]`, one line per frame;
//! without frames where the tasks have a terminal. Past output of all tasks is merged in the order
//! of time; a client that follows a service gets output as it arrives, that of new tasks included.
//!
//! Logs with missing parts end with a frame of the stream 3, which Docker's clients report as an error.

mod encoder;

use std::collections::BTreeSet;
use std::time::Duration;

use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::response::{IntoResponse, Response};
use http::{HeaderName, StatusCode, header};
#[cfg(any(test, feature = "test-util"))]
use swarm_domain::NodeId;
use swarm_domain::node::Reachability;
use swarm_domain::task::log_filter::{FILTER_APPLIED_HEADER, LogFilter};
use swarm_domain::text::media_type::{MULTIPLEXED_STREAM, RAW_STREAM};
use swarm_domain::{Service, ServiceId, TaskId, TaskState, Timestamp};
use swarm_state::View;
use tokio::sync::watch;

use self::encoder::{LogEncoder, LogEncoding};
use super::events::timestamp;
use crate::context::HandlerContext;
use crate::error::Error;
use crate::logs::merge::LogMerger;
use crate::logs::selection as log_selection;
use crate::logs::source::{LogItem, LogStream, ServiceLogOptions};
use crate::lookup;
use crate::protocol::extract::{ApiRequest, QueryParams};
use crate::protocol::resumable_stream::{StreamItem, StreamPositions};
use crate::protocol::stream_body::IncompleteStreamError;
use crate::protocol::version::{ApiVersion, RequestedVersion};

/// The Docker API version from which the content type of a log response says whether stdout and stderr are multiplexed in
/// frames.
const MULTIPLEXED_CONTENT_TYPE_SINCE: ApiVersion = ApiVersion::new(1, 42);

/// The maximum number of tasks whose logs are merged in timestamp order. It equals the number of log subscriptions that a
/// node's agent accepts. With more tasks, log lines are sent in the order of arrival.
const MAX_TASKS_MERGED_BY_TIME: usize = 128;

/// When logs are followed with an end time (`until`), how long no output must arrive after that time before the response
/// ends.
const UNTIL_GRACE_PERIOD: Duration = Duration::from_secs(2);

/// The stream ID of the frame that reports an error at the end of incomplete logs (`Systemerr` in Docker's `stdcopy`).
const ERROR_STREAM: u8 = 3;
const OUTPUT_MISSING: IncompleteStreamError = IncompleteStreamError(
    "the logs are incomplete: the warnings above name the tasks whose output is missing",
);
const MANAGER_STOPPED: IncompleteStreamError = IncompleteStreamError(
    "the logs are incomplete: this manager has stopped; retry here or on another manager",
);

/// The source of a resumable stream whose position is the time of the first request. The others begin with a task's ID.
const REQUEST_SOURCE: &str = "request";

/// `GET /services/{id}/logs`: streams the logs of a service's tasks.
pub(crate) async fn of_service(
    State(ctx): State<HandlerContext>,
    Path(text): Path<String>,
    axum::Extension(RequestedVersion(version)): axum::Extension<RequestedVersion>,
    req: ApiRequest,
    headers: http::HeaderMap,
) -> Result<Response, Error> {
    let mut options = options(&req.params)?;
    let read = ctx.read(&req).await?;
    let service = lookup::service(&read.view, &text)?;
    let format = format(&req.params, &read.view, service);
    set_filter(&ctx, &mut options, log_selection::filter(&req.params, &read.view, service.id)?);
    let is_previous = req.params.flag("previous");
    let tasks = if is_previous {
        log_selection::previous_tasks(&read.view, service.id)?
    } else {
        started(&read.view, service.id)
    };
    let follow = (options.follow && !is_previous).then(|| (service.id, read.store.watch()));
    stream(ctx, LogResponseStream::new(tasks, follow, options, format), version, &headers).await
}

/// `GET /tasks/{id}/logs`: streams the logs of one task, or the latest logs of a replica such as `web.1`.
pub(crate) async fn of_task(
    State(ctx): State<HandlerContext>,
    Path(text): Path<String>,
    axum::Extension(RequestedVersion(version)): axum::Extension<RequestedVersion>,
    req: ApiRequest,
    headers: http::HeaderMap,
) -> Result<Response, Error> {
    let mut options = options(&req.params)?;
    let read = ctx.read(&req).await?;
    let task = lookup::task(&read.view, &text)?;
    let service = read.view.service(task.service);
    let format = service
        .map_or(LogEncoding { terminal: false, timestamps: false, details: false }, |service| {
            format(&req.params, &read.view, service)
        });
    set_filter(&ctx, &mut options, log_selection::filter(&req.params, &read.view, task.service)?);
    let tasks = log_selection::referenced_tasks(&read.view, task, &text, &req.params)?;
    stream(ctx, LogResponseStream::new(tasks, None, options, format), version, &headers).await
}

/// Sets the filter of a log request. Following the logs is turned off if the filter's end time has already passed.
fn set_filter(ctx: &HandlerContext, options: &mut ServiceLogOptions, filter: LogFilter) {
    options.follow &= filter.until.is_none_or(|until| until > ctx.deps.env.clock.now());
    options.filter = filter;
}

fn options(params: &QueryParams) -> Result<ServiceLogOptions, Error> {
    let only = match (params.flag("stdout"), params.flag("stderr")) {
        (true, true) => None,
        (true, false) => Some(LogStream::Stdout),
        (false, true) => Some(LogStream::Stderr),
        (false, false) => {
            let text = "Bad parameters: you must choose at least one stream";
            return Err(Error::internal(text));
        }
    };
    let since = params.get("since").filter(|text| !matches!(*text, "" | "0"));
    let since = since.map(timestamp).transpose()?;
    let tail = match params.get("tail") {
        None | Some("" | "all") => None,
        Some(text) => text.parse().ok(),
    };
    Ok(ServiceLogOptions {
        follow: params.flag("follow"),
        tail,
        since,
        only,
        filter: LogFilter::default(),
    })
}

fn format(params: &QueryParams, view: &View, service: &Service) -> LogEncoding {
    let spec = view.current_spec(service);
    LogEncoding {
        terminal: spec.is_some_and(|spec| spec.task_template.container_spec.tty),
        timestamps: params.flag("timestamps"),
        details: params.flag("details"),
    }
}

/// The tasks of a service that have been assigned to a node.
fn started(view: &View, service: ServiceId) -> BTreeSet<TaskId> {
    view.all_tasks_of(service).filter(|task| task.node.is_some()).map(|task| task.id).collect()
}

/// The stream of logs to one client.
struct LogResponseStream {
    logs: LogMerger,
    /// The tasks whose logs are yet to be subscribed to.
    pending: BTreeSet<TaskId>,
    subscribed: BTreeSet<TaskId>,
    /// The tasks whose logs are incomplete, because their last log item was a warning about missing output.
    incomplete: BTreeSet<TaskId>,
    /// When a service's logs are followed: the service, and a receiver of cluster state snapshots that is used to
    /// discover the service's new tasks.
    follow: Option<(ServiceId, watch::Receiver<View>)>,
    options: ServiceLogOptions,
    encoder: LogEncoder,
}

impl LogResponseStream {
    fn new(
        pending: BTreeSet<TaskId>,
        follow: Option<(ServiceId, watch::Receiver<View>)>,
        options: ServiceLogOptions,
        format: LogEncoding,
    ) -> Self {
        let (subscribed, incomplete) = (BTreeSet::new(), BTreeSet::new());
        let logs = LogMerger::default();
        Self {
            logs,
            pending,
            subscribed,
            incomplete,
            follow,
            options,
            encoder: LogEncoder::new(format),
        }
    }

    /// Subscribes to each task of which the client has lines, from the last of them.
    async fn resume(
        &mut self,
        ctx: &HandlerContext,
        positions: &StreamPositions,
    ) -> Result<(), Error> {
        let Some(requested) = positions.resume_time(REQUEST_SOURCE) else { return Ok(()) };
        for task in self.pending.clone() {
            let Some(since) = positions.resume_time(&task.to_string()) else { continue };
            let options =
                ServiceLogOptions { since: Some(since), tail: None, ..self.options.clone() };
            if options.follow {
                self.logs.add(ctx, vec![task], &options).await?;
            } else {
                self.logs.add_sorted(ctx, task, &options).await?;
            }
            self.subscribed.extend(self.pending.take(&task));
        }
        // The other tasks may have written more than the tail since.
        if self.options.follow && self.options.tail.take().is_some() {
            self.options.since = self.options.since.max(Some(requested));
        }
        Ok(())
    }

    async fn subscribe(&mut self, ctx: &HandlerContext) -> Result<(), Error> {
        if self.pending.is_empty() {
            return Ok(());
        }
        if !self.options.follow && self.pending.len() <= MAX_TASKS_MERGED_BY_TIME {
            for task in std::mem::take(&mut self.pending) {
                self.logs.add_sorted(ctx, task, &self.options).await?;
            }
            return Ok(());
        }
        let tasks = self.pending.iter().copied().collect();
        self.logs.add(ctx, tasks, &self.options).await?;
        // Mark the tasks as subscribed only now, so that a failed subscription is retried.
        self.subscribed.append(&mut self.pending);
        // The logs of tasks that start later are sent from their beginning.
        self.options.tail = None;
        Ok(())
    }

    /// Returns the next log item for the client; `None` when all logs have ended and no output is missing.
    async fn next(
        &mut self,
        ctx: &HandlerContext,
    ) -> Result<Option<LogItem>, IncompleteStreamError> {
        let clock = &ctx.deps.env.clock;
        let item = match self.options.filter.until.filter(|_| self.options.follow) {
            Some(until) => {
                let limit = until.since(clock.now()) + UNTIL_GRACE_PERIOD;
                clock.timeout(limit, self.receive(ctx)).await.unwrap_or(Ok(None))?
            }
            None => self.receive(ctx).await?,
        };
        match &item {
            Some(item) if item.stream == LogStream::Warning => self.incomplete.insert(item.task),
            Some(item) => self.incomplete.remove(&item.task),
            None if self.incomplete.is_empty() => return Ok(None),
            None => return Err(OUTPUT_MISSING),
        };
        Ok(item)
    }

    async fn receive(
        &mut self,
        ctx: &HandlerContext,
    ) -> Result<Option<LogItem>, IncompleteStreamError> {
        loop {
            if let Err(error) = self.subscribe(ctx).await {
                tracing::warn!(%error, "the output of new tasks cannot be followed");
            }
            let Some((service, views)) = &mut self.follow else {
                return Ok(self.logs.next().await);
            };
            let service = *service;
            let has_items = !self.logs.is_empty();
            if !has_items && views.borrow().service(service).is_none() {
                return Ok(None);
            }
            tokio::select! {
                item = self.logs.next(), if has_items => match item {
                    Some(item) => return Ok(Some(item)),
                    // The logs of running tasks cannot be read, so those of their successors cannot be either.
                    None if has_running_task_without_logs(&views.borrow(), &self.incomplete) => return Ok(None),
                    None => {}
                },
                changed = views.changed() => {
                    changed.map_err(|_| MANAGER_STOPPED)?;
                    let now = views.borrow_and_update().clone();
                    self.pending = &started(&now, service) - &self.subscribed;
                }
            }
        }
    }
}

/// Whether any of the tasks whose logs ended incomplete is still running on a reachable node. This happens, for example,
/// with the log driver `none`.
fn has_running_task_without_logs(view: &View, incomplete: &BTreeSet<TaskId>) -> bool {
    incomplete.iter().filter_map(|id| view.task(*id)).any(|task| {
        let node = task.node.and_then(|node| view.node(node));
        task.status.state == TaskState::Running
            && node.is_some_and(|node| node.status.reachability == Reachability::Reachable)
    })
}

async fn stream(
    ctx: HandlerContext,
    mut output: LogResponseStream,
    version: Option<ApiVersion>,
    headers: &http::HeaderMap,
) -> Result<Response, Error> {
    let mut positions = StreamPositions::of_request(headers);
    positions.start_at(REQUEST_SOURCE, ctx.deps.env.clock.now());
    let is_resumable = positions.is_resumable;
    output.resume(&ctx, &positions).await?;
    output.subscribe(&ctx).await?;
    let format = output.encoder.format;
    let chunks = futures::stream::unfold(Some((ctx, output)), move |open| async move {
        let (ctx, mut output) = open?;
        match output.next(&ctx).await.transpose()? {
            Ok(item) => {
                let data = output.encoder.encode(&item, service_of(&ctx, item.task));
                let has_origin =
                    is_resumable && item.stream != LogStream::Warning && item.at > Timestamp(0);
                let source = || {
                    format!(
                        "{}/{}/{}",
                        item.task,
                        item.container,
                        u8::from(item.stream == LogStream::Stderr)
                    )
                };
                let origin = has_origin.then(|| (source(), item.at));
                Some((Ok(StreamItem { origin, data }), Some((ctx, output))))
            }
            Err(error) if format.terminal => Some((Err(error), None)),
            Err(error) => Some((
                Ok(StreamItem { origin: None, data: frame(ERROR_STREAM, error.0.as_bytes()) }),
                None,
            )),
        }
    });
    let applied = HeaderName::from_static(FILTER_APPLIED_HEADER);
    let headers = [(header::CONTENT_TYPE, content_type(format, version)), (applied, "1")];
    Ok((StatusCode::OK, headers, positions.respond(chunks)).into_response())
}

/// Returns the content type of a log response. Clients of older API versions always get Docker's raw stream type, as they
/// do from dockerd.
fn content_type(format: LogEncoding, version: Option<ApiVersion>) -> &'static str {
    if format.terminal || version.is_some_and(|version| version < MULTIPLEXED_CONTENT_TYPE_SINCE) {
        RAW_STREAM
    } else {
        MULTIPLEXED_STREAM
    }
}

fn service_of(ctx: &HandlerContext, task: TaskId) -> Option<ServiceId> {
    let store = ctx.deps.store.borrow();
    store.as_ref()?.view().task(task).map(|task| task.service)
}

pub(crate) fn frame(stream: u8, payload: &[u8]) -> Bytes {
    let length = u32::try_from(payload.len()).unwrap_or(u32::MAX);
    [&[stream, 0, 0, 0], &length.to_be_bytes(), payload].concat().into()
}

/// Encodes a task's output with times and details, for the fuzz tests.
#[cfg(any(test, feature = "test-util"))]
pub(crate) fn fuzz(data: &[u8]) -> Bytes {
    let (task, node) = (TaskId::from_bytes([1; 16]), NodeId::from_bytes([2; 16]));
    let (stream, data) = (LogStream::Stdout, Bytes::copy_from_slice(data));
    let format = LogEncoding { terminal: false, timestamps: true, details: true };
    let container = String::new();
    LogEncoder::new(format)
        .encode(&LogItem { task, node, container, stream, at: Timestamp(0), data }, None)
}

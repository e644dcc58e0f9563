//! `GET /x/v1/logs`: streams the merged logs of a stack, service or task as newline-delimited JSON.
//!
//! The backlog is read first and sorted by time. With `follow`, a second subscription overlaps the backlog, and its
//! duplicates are skipped. New lines are sent in batches, each sorted by time.

mod backlog;
mod request;
mod tasks;

use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use futures::StreamExt as _;
use http::header;
use serde_json::json;
use swarm_api_types::logs::LogEvent;
use swarm_domain::TaskId;
use swarm_domain::collections::DynSort as _;
use swarm_state::View;
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;

use self::backlog::LogBacklog;
use self::request::{LogLineQuery, LogTarget};
use self::tasks::LoggedTasks;
use crate::context::HandlerContext;
use crate::error::Error;
use crate::logs::merge::LogMerger;
use crate::logs::source::{LogItem, ServiceLogOptions};
use crate::protocol::extract::ApiRequest;

/// How long new lines are collected before they are sorted and sent.
const BATCH_INTERVAL: Duration = Duration::from_millis(100);
/// The maximum number of new lines that are collected before they are sent.
const MAX_BATCH_LINES: usize = 500;
/// The size at which a chunk of the response is sent. A chunk always consists of whole lines.
const CHUNK_BYTES: usize = 64 << 10;
/// The number of chunks that are queued for a client; a slow client applies backpressure to the nodes.
const QUEUE_CAPACITY: usize = 4;
/// The idle time after which a heartbeat is sent, in order to detect a client that has disconnected.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(15);
const ACCESS_REVOKED: &str = "this account may no longer see one of the services";

/// `GET /x/v1/logs`: streams the merged logs of a stack, service or task.
pub(crate) async fn stream(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let query = LogLineQuery::parse(&req.params)?;
    let read = ctx.read(&req).await?;
    let target = LogTarget::resolve(&req.params, &read.view, &req.by.caller)?;
    let mut tasks = LoggedTasks::new(target, req.by.caller.clone());
    let mut first = tasks.refresh(&read.view);
    let follow_options = query.follow_options(ctx.deps.env.clock.now());
    let mut subscriptions = LogMerger::default();
    subscriptions.add(&ctx, first.subscribe.clone(), &query.backlog_options()).await?;
    first.subscribe.retain(|id| read.view.task(*id).is_some_and(|task| task.may_run()));
    let (chunks, receiver) = mpsc::channel(QUEUE_CAPACITY);
    let client = chunks.clone();
    let mut logs = MergedLogStream {
        ctx: ctx.clone(),
        views: read.store.watch(),
        tasks,
        follow_options,
        subscriptions,
        chunks,
    };
    let run = async move {
        logs.send(&first.notices).await?;
        logs.send_backlog(query.tail).await?;
        if query.follow { logs.follow(first.subscribe).await } else { None }
    };
    ctx.scope.spawn("log-stream", async move {
        tokio::select! {
            () = client.closed() => {}
            _ = run => {}
        }
    });
    let body = Body::from_stream(ReceiverStream::new(receiver).map(Ok::<_, !>));
    Ok(([(header::CONTENT_TYPE, "application/x-ndjson")], body).into_response())
}

/// The stream of merged logs to one client. Its methods return `None` when the stream has ended.
struct MergedLogStream {
    ctx: HandlerContext,
    views: watch::Receiver<View>,
    tasks: LoggedTasks,
    follow_options: ServiceLogOptions,
    /// The subscriptions to the backlog, and after its end to the new lines.
    subscriptions: LogMerger,
    chunks: mpsc::Sender<Bytes>,
}

impl MergedLogStream {
    async fn send_backlog(&mut self, tail: u64) -> Option<()> {
        let (mut backlog, mut events) = (LogBacklog::new(tail), Vec::new());
        while let Some(item) = self.subscriptions.next().await {
            match self.tasks.event(&item) {
                Some(LogEvent::Line(line)) => {
                    backlog.count(&item);
                    backlog.push(item.at, line);
                }
                Some(notice) => events.push(notice),
                None => backlog.count(&item),
            }
        }
        let view = self.views.borrow().clone();
        if self.tasks.is_access_revoked(&view) {
            return self.end(ACCESS_REVOKED).await;
        }
        events.extend(backlog.into_events());
        self.send(&events).await
    }

    /// Sends the new lines of the given tasks, and of the tasks that start later.
    async fn follow(&mut self, running: Vec<TaskId>) -> Option<()> {
        self.subscribe(running).await?;
        // The state may have changed while the backlog was read.
        self.views.mark_changed();
        let mut batch: Vec<LogItem> = Vec::new();
        loop {
            // When the store closes, the client reconnects and is served from the next one.
            let has_changed = self.views.has_changed().ok()?;
            if has_changed {
                self.views.mark_unchanged();
            }
            let view = self.views.borrow().clone();
            if self.tasks.is_access_revoked(&view) {
                return self.end(ACCESS_REVOKED).await;
            }
            batch.dyn_sort_by_key(|item| item.at);
            let mut events: Vec<_> = batch.iter().filter_map(|it| self.tasks.event(it)).collect();
            if has_changed {
                let changes = self.tasks.refresh(&view);
                events.extend(changes.notices);
                self.subscribe(changes.subscribe).await?;
            }
            self.send(&events).await?;
            if let Some(reason) = self.tasks.target.end_reason(&view)
                && self.subscriptions.is_empty()
            {
                return self.end(reason).await;
            }
            batch = self.next_batch().await?;
        }
    }

    async fn subscribe(&mut self, tasks: Vec<TaskId>) -> Option<()> {
        if !tasks.is_empty() {
            self.tasks.begin_subscription(&tasks);
            // A subscription fails only while this manager stops. The client then reconnects.
            self.subscriptions.add(&self.ctx, tasks, &self.follow_options).await.ok()?;
        }
        Some(())
    }

    /// Waits for a new line or a change of the cluster state, and then returns the log items that arrive shortly after.
    async fn next_batch(&mut self) -> Option<Vec<LogItem>> {
        let (clock, mut batch) = (&self.ctx.deps.env.clock, Vec::new());
        // Waiting on a copy leaves the change for the caller to see.
        let mut views = self.views.clone();
        tokio::select! {
            item = self.subscriptions.next(), if !self.subscriptions.is_empty() => batch.extend(item),
            changed = views.changed() => changed.ok()?,
            () = clock.sleep(HEARTBEAT_INTERVAL) => self.send(&[LogEvent::Heartbeat]).await?,
        }
        let mut interval = clock.sleep(BATCH_INTERVAL);
        while batch.len() < MAX_BATCH_LINES {
            tokio::select! {
                item = self.subscriptions.next(), if !self.subscriptions.is_empty() => batch.extend(item),
                () = &mut interval => break,
            }
        }
        Some(batch)
    }

    async fn end(&self, reason: &str) -> Option<()> {
        self.send(&[LogEvent::End { message: reason.to_owned() }]).await?;
        None
    }

    async fn send(&self, events: &[LogEvent]) -> Option<()> {
        let mut chunk = String::new();
        for (index, event) in events.iter().enumerate() {
            chunk.push_str(&json!(event).to_string());
            chunk.push('\n');
            if chunk.len() >= CHUNK_BYTES || index + 1 == events.len() {
                self.chunks.send(std::mem::take(&mut chunk).into()).await.ok()?;
            }
        }
        Some(())
    }
}

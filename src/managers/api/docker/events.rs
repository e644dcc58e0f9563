//! `GET /events`: the events of the cluster's objects, merged with the local engine's events.
//!
//! `event_hub` converts the store's events to Docker's and keeps the most recent ones, as dockerd does, so that `since`
//! finds them. A stream that would miss events, or that ends before its `until`, is aborted, so that its client notices
//! and can reconnect.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Bytes;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use futures::StreamExt;
use http::header;
use serde_json::Value;
use swarm_app::Caller;
use swarm_domain::Timestamp;
use swarm_domain::text::url;
use tokio::sync::{broadcast, mpsc};

use super::convert::event::ApiEventMessage;
use super::event_hub::EventSubscription;
use super::translation::EngineTranslation;
use crate::context::HandlerContext;
use crate::error::Error;
use crate::protocol::extract::{ApiRequest, QueryParams};
use crate::protocol::filter::FilterMap;
use crate::protocol::resumable_stream::{StreamItem, StreamPositions};
use crate::protocol::stream_body::IncompleteStreamError;
use crate::protocol::version::{ApiVersion, RequestedVersion};

/// The number of the local engine's events that are queued for a slow client. Reading from the engine pauses while the
/// queue is full.
const ENGINE_EVENT_QUEUE_SIZE: usize = 64;
/// How long `GET /events` waits for the local engine's event stream to open. After this timeout, the cluster's events are
/// sent without the engine's events.
const ENGINE_TIMEOUT: Duration = Duration::from_secs(3);

/// The tolerance for the end time (`until`) of an event stream: the Docker Engine may end its own stream this much
/// earlier than this daemon would.
const UNTIL_TOLERANCE: Duration = Duration::from_secs(1);
const ENGINE_STOPPED: IncompleteStreamError =
    IncompleteStreamError("the container engine stopped or started during the event stream");
const EVENTS_MISSED: IncompleteStreamError = IncompleteStreamError("the client has missed events");

/// The event types that only the cluster produces, never the engine. An event stream that is filtered to these types does
/// not depend on the engine.
const CLUSTER_ONLY_TYPES: [&str; 5] = ["alarm", "config", "node", "secret", "service"];

/// The sources of a resumable stream. A heartbeat has no data, and shows that the client had all events up to its time.
const CLUSTER_SOURCE: &str = "cluster";
const ENGINE_SOURCE: &str = "engine";
const HEARTBEAT_SOURCE: &str = "heartbeat";
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(2);
/// The number of past events that the engine keeps.
const ENGINE_HISTORY_SIZE: usize = 256;

struct EventFilter {
    filters: FilterMap,
    until: Option<Timestamp>,
    caller: Caller,
}

impl EventFilter {
    fn matches(&self, message: &ApiEventMessage) -> bool {
        // As in dockerd, a prefix of an ID or name matches.
        let named = |text: &str| {
            let name = message.attributes.get("name");
            message.id.starts_with(text) || name.is_some_and(|name| name.starts_with(text))
        };
        message.is_visible_to(&self.caller)
            && self.filters.any("type", |kind| kind == message.kind)
            && self.filters.any("scope", |scope| scope == "swarm")
            && self.filters.any("event", |action| action == message.action)
            && self.filters.any("label", |_| false)
            && ["service", "node", "secret", "config", "network"]
                .iter()
                .all(|kind| self.filters.any(kind, |text| message.kind == *kind && named(text)))
            && ["container", "image", "volume", "plugin", "daemon"]
                .iter()
                .all(|kind| self.filters.any(kind, |_| false))
            && self.until.is_none_or(|until| message.at <= until)
    }
}

/// `GET /events`: streams the events of the cluster and of the local Docker Engine.
///
/// Unlike in Docker, a service also has the event `evict`, with the reason of an eviction.
pub(crate) async fn stream(
    State(ctx): State<HandlerContext>,
    axum::Extension(RequestedVersion(version)): axum::Extension<RequestedVersion>,
    req: ApiRequest,
    headers: http::HeaderMap,
) -> Result<Response, Error> {
    let time = |name| req.params.get(name).filter(|text| !text.is_empty()).map(timestamp);
    let (since, until) = (time("since").transpose()?, time("until").transpose()?);
    let filters = FilterMap::parse(&req.params)?;
    // The engine's events concern containers and images that are not swarm objects.
    let is_for_engine = filters.any("type", |kind| !CLUSTER_ONLY_TYPES.contains(&kind));
    let (mut positions, now) = (StreamPositions::of_request(&headers), ctx.deps.env.clock.now());
    let interrupted = [CLUSTER_SOURCE, ENGINE_SOURCE, HEARTBEAT_SOURCE]
        .into_iter()
        .filter_map(|it| positions.resume_time(it))
        .max();
    let engine = if is_for_engine && req.by.caller.is_admin() {
        engine_lines(&ctx, version, &req.params, positions.resume_time(ENGINE_SOURCE)).await?
    } else {
        None
    };
    let next_change = ctx.store().map_or(now, |it| Timestamp(it.view().clock.0 + 1));
    let (past, receiver) = match positions.resume_time(CLUSTER_SOURCE).zip(interrupted) {
        Some((_, interrupted)) if engine.is_some() && has_engine_gap(&ctx, interrupted).await => {
            None
        }
        Some((since, interrupted)) => resume_cluster_events(&ctx, since, interrupted).await,
        None => Some(ctx.events.subscribe(since)),
    }
    .ok_or_else(|| Error::unavailable(EVENTS_MISSED.0))?;
    positions.start_at(CLUSTER_SOURCE, since.unwrap_or(next_change));
    positions.start_at(ENGINE_SOURCE, since.unwrap_or(now));
    positions.start_at(HEARTBEAT_SOURCE, now);
    let wanted = EventFilter { filters, until, caller: req.by.caller.clone() };
    let left = until.map(|until| until.since(ctx.deps.env.clock.now()));
    let past: Vec<_> =
        past.iter().filter(|it| wanted.matches(it)).map(|it| cluster_item(it)).collect();
    let has_heartbeats = positions.is_resumable;
    let merged = MergedEventStream { ctx, wanted, receiver, engine, left, has_heartbeats };
    let live = futures::stream::try_unfold(merged, MergedEventStream::next);
    let response = positions.respond(futures::stream::iter(past).map(Ok).chain(live));
    Ok(([(header::CONTENT_TYPE, "application/json")], response).into_response())
}

async fn resume_cluster_events(
    ctx: &HandlerContext,
    since: Timestamp,
    interrupted: Timestamp,
) -> Option<EventSubscription> {
    if ctx.store().is_ok() {
        return ctx.events.resume(since, interrupted).await;
    }
    // A manager that is locked or broken cannot tell what has happened.
    (!ctx.deps.control.state().is_manager).then(|| ctx.events.subscribe(None))
}

/// Whether the engine may have forgotten some of its events since this time.
async fn has_engine_gap(ctx: &HandlerContext, since: Timestamp) -> bool {
    let clock = &ctx.deps.env.clock;
    let path = format!("/events?since={}&until={}", unix_text(since), unix_text(clock.now()));
    let count = async {
        let body = ctx.engine.stream(&path).await.ok()?.into_body();
        let lines = axum::body::to_bytes(body, super::engine::MAX_RESPONSE_BYTES).await.ok()?;
        Some(lines.split_inclusive(|it| *it == b'\n').count())
    };
    clock
        .timeout(ENGINE_TIMEOUT, count)
        .await
        .ok()
        .flatten()
        .is_none_or(|it| it >= ENGINE_HISTORY_SIZE)
}

fn unix_text(at: Timestamp) -> String {
    format!("{}.{:09}", at.0 / 1_000_000_000, at.0 % 1_000_000_000)
}

fn cluster_item(message: &ApiEventMessage) -> StreamItem {
    // Each daemon raises its alarms anew, by its own clock.
    let origin = (message.kind != "alarm").then(|| (CLUSTER_SOURCE.to_owned(), message.at));
    StreamItem { origin, data: message.line() }
}

struct MergedEventStream {
    ctx: HandlerContext,
    wanted: EventFilter,
    receiver: broadcast::Receiver<Arc<ApiEventMessage>>,
    engine: Option<mpsc::Receiver<StreamItem>>,
    left: Option<Duration>,
    has_heartbeats: bool,
}

impl MergedEventStream {
    async fn next(mut self) -> Result<Option<(StreamItem, Self)>, IncompleteStreamError> {
        let clock = Arc::clone(&self.ctx.deps.env.clock);
        let started = clock.instant();
        let limit = self.left;
        let end = async {
            match limit {
                Some(left) => clock.sleep(left).await,
                None => std::future::pending().await,
            }
        };
        tokio::pin!(end);
        let mut heartbeat = clock.tick(HEARTBEAT_INTERVAL);
        let is_early =
            || limit.is_none_or(|left| left > clock.instant().since(started) + UNTIL_TOLERANCE);
        loop {
            // The engine got the same `until` and closes its stream then; if `until` is in the past, the engine's lines
            // are still to be read.
            let is_engine_done = self.engine.is_none();
            let engine = async {
                match &mut self.engine {
                    Some(lines) => lines.recv().await,
                    None => std::future::pending().await,
                }
            };
            let line = tokio::select! {
                biased;
                line = engine => match line {
                    Some(line) => Some(line),
                    // A client that reconnects gets both the cluster's and the engine's events.
                    None if is_early() => return Err(ENGINE_STOPPED),
                    None => { self.engine = None; None }
                },
                message = self.receiver.recv() => match message {
                    Ok(message) => self.wanted.matches(&message).then(|| cluster_item(&message)),
                    Err(_) => return Err(EVENTS_MISSED),
                },
                () = &mut end, if is_engine_done => return Ok(None),
                () = &mut heartbeat, if self.has_heartbeats => {
                    let origin = Some((HEARTBEAT_SOURCE.to_owned(), clock.now()));
                    Some(StreamItem { origin, data: Bytes::new() })
                }
            };
            if let Some(line) = line {
                let passed = clock.instant().since(started);
                self.left = limit.map(|left| left.saturating_sub(passed));
                return Ok(Some((line, self)));
            }
        }
    }
}

/// Returns a receiver of the local Docker Engine's events, one per line. If the engine is down, the receiver stays empty
/// and closes once the engine responds again, so that the client reconnects and gets all events. Returns `None` if the
/// engine is down and the client gave an end time (`until`).
///
/// The events have the format of the client's API version: old clients fail without members that
/// newer versions leave out.
async fn engine_lines(
    ctx: &HandlerContext,
    version: Option<ApiVersion>,
    params: &QueryParams,
    resume_time: Option<Timestamp>,
) -> Result<Option<mpsc::Receiver<StreamItem>>, Error> {
    let mut query = Vec::new();
    let filters = EngineTranslation::of(ctx).filters(FilterMap::parse(params)?);
    if filters != FilterMap::default() {
        query.push(format!("filters={}", url::escape(&filters.to_json().to_string())));
    }
    let resumed = resume_time.map(unix_text);
    let since = resumed.as_deref().or_else(|| params.get("since"));
    for (name, value) in [("since", since), ("until", params.get("until"))] {
        if let Some(value) = value {
            query.push(format!("{name}={}", url::escape(value)));
        }
    }
    let opened = async {
        let path =
            ctx.engine.versioned_path(&format!("/events?{}", query.join("&")), version).await;
        ctx.engine.stream(&path).await
    };
    let opened = ctx.deps.env.clock.timeout(ENGINE_TIMEOUT, opened).await;
    let (sender, receiver) = mpsc::channel(ENGINE_EVENT_QUEUE_SIZE);
    let response = match opened {
        Ok(Ok(response)) if response.status().is_success() => response,
        Ok(Ok(response)) if response.status().is_client_error() => {
            return Err(super::engine::engine_error(response).await);
        }
        Ok(Ok(_) | Err(_)) | Err(_) => {
            ctx.scope.spawn("engine awaited", await_engine(ctx.clone(), sender));
            return Ok(params.get("until").is_none_or(str::is_empty).then_some(receiver));
        }
    };
    let own = ctx.clone();
    ctx.scope.spawn("engine events", async move {
        let mut chunks = response.into_body().into_data_stream();
        let mut rest = Vec::new();
        loop {
            let chunk = tokio::select! {
                () = sender.closed() => return,
                chunk = chunks.next() => chunk,
            };
            let Some(Ok(chunk)) = chunk else { return };
            rest.extend_from_slice(&chunk);
            while let Some(end) = rest.iter().position(|byte| *byte == b'\n') {
                let line: Vec<u8> = rest.drain(..=end).collect();
                let Some(line) = translated(&own, line) else { continue };
                if sender.send(line).await.is_err() {
                    return;
                }
            }
        }
    });
    Ok(Some(receiver))
}

/// Keeps an empty event stream open until the local Docker Engine becomes available or the client disconnects.
async fn await_engine(ctx: HandlerContext, events: mpsc::Sender<StreamItem>) {
    let polling = async {
        loop {
            ctx.deps.env.clock.sleep(ENGINE_TIMEOUT).await;
            // An engine that hangs also accepts connections, so wait for a response.
            if ctx.engine.version().await.is_some() {
                return;
            }
        }
    };
    tokio::select! {
        () = events.closed() => {}
        () = polling => {}
    }
}

/// Translates a line of the Docker Engine's event stream; `None` if it is about an object of the engine's built-in swarm mode,
/// which is separate from this cluster.
fn translated(ctx: &HandlerContext, line: Vec<u8>) -> Option<StreamItem> {
    let Ok(mut event) = serde_json::from_slice::<Value>(&line) else {
        return Some(StreamItem { origin: None, data: line.into() });
    };
    EngineTranslation::of(ctx).event(&mut event);
    let origin = event["timeNano"].as_u64().map(|at| (ENGINE_SOURCE.to_owned(), Timestamp(at)));
    (event["scope"] != "swarm").then(|| StreamItem { origin, data: format!("{event}\n").into() })
}

/// Parses a time in the format that Docker clients send: Unix seconds with an optional fraction.
pub(crate) fn timestamp(text: &str) -> Result<Timestamp, Error> {
    let wrong = || Error::bad_request(format!("failed to parse {text:?} as a Unix time"));
    Timestamp::from_unix_text(text).ok_or_else(wrong)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde_json::json;

    use super::*;

    #[test]
    fn times_are_seconds_with_a_fraction() {
        assert_eq!(timestamp("1795242985").unwrap(), Timestamp(1_795_242_985_000_000_000));
        assert_eq!(timestamp("5.25").unwrap(), Timestamp(5_250_000_000));
        assert_eq!(timestamp("5.000000001").unwrap(), Timestamp(5_000_000_001));
        assert!(timestamp("yesterday").is_err());
    }

    #[test]
    fn filters_match_a_prefix_of_the_id_or_name() {
        let attributes = BTreeMap::from([("name".to_owned(), "web-front".to_owned())]);
        let (id, at) = ("b2c3".to_owned(), Timestamp(0));
        let message = ApiEventMessage {
            kind: "service",
            action: "update",
            id,
            attributes,
            at,
            labels: BTreeMap::new(),
        };
        let matches = |key: &str, value: &str| {
            let text = url::escape(&json!({ key: [value] }).to_string());
            let filters =
                FilterMap::parse(&QueryParams::parse(&format!("filters={text}"))).unwrap();
            EventFilter { filters, until: None, caller: Caller::Root }.matches(&message)
        };
        for text in ["web-front", "web", "b2c3", "b2"] {
            assert!(matches("service", text), "{text}");
        }
        assert!(!matches("service", "front") && !matches("service", "c3"));
        assert!(!matches("node", "web") && !matches("network", "b2"));
    }
}

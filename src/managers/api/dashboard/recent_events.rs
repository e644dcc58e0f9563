//! `GET /x/v1/events`: streams the recent events of the cluster, followed by new ones, as newline-delimited JSON. Unlike
//! Docker's `/events`, it has no events of an engine.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Bytes;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use futures::StreamExt as _;
use http::header;
use serde_json::json;
use swarm_api_types::events::{ClusterEvent, ClusterEventBatch};
use swarm_app::Caller;
use swarm_domain::Timestamp;
use swarm_domain::access::stack_of;
use swarm_env::Env;
use tokio::sync::broadcast;

use crate::context::HandlerContext;
use crate::docker::convert::event::ApiEventMessage;
use crate::error::Error;
use crate::protocol::extract::ApiRequest;
use crate::protocol::stream_body::{self, IncompleteStreamError};

/// The maximum number of past events in the first line of the stream.
const MAX_PAST_EVENTS: usize = 500;
/// The idle time after which a line without events is sent, in order to detect a client that has disconnected.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(15);

/// `GET /x/v1/events`: streams the events that the caller may see.
pub(crate) async fn stream(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
) -> Result<Response, Error> {
    ctx.read(&req).await?;
    let caller = req.by.caller;
    let (mut past, receiver) = ctx.events.subscribe(Some(Timestamp(0)));
    past.retain(|message| message.is_visible_to(&caller));
    let first = line(&past.split_off(past.len().saturating_sub(MAX_PAST_EVENTS)));
    let follower = VisibleEventStream { env: ctx.deps.env.clone(), receiver, caller };
    let later = futures::stream::try_unfold(follower, VisibleEventStream::next);
    let body = stream_body::body(futures::stream::iter([Ok(first)]).chain(later));
    Ok(([(header::CONTENT_TYPE, "application/x-ndjson")], body).into_response())
}

/// The new events of the cluster that one caller may see.
struct VisibleEventStream {
    env: Env,
    receiver: broadcast::Receiver<Arc<ApiEventMessage>>,
    caller: Caller,
}

impl VisibleEventStream {
    async fn next(mut self) -> Result<Option<(Bytes, Self)>, IncompleteStreamError> {
        let clock = Arc::clone(&self.env.clock);
        let messages = match clock.timeout(KEEPALIVE_INTERVAL, self.next_visible()).await {
            Ok(message) => vec![message?],
            Err(_) => Vec::new(),
        };
        Ok(Some((line(&messages), self)))
    }

    async fn next_visible(&mut self) -> Result<Arc<ApiEventMessage>, IncompleteStreamError> {
        loop {
            let received = self.receiver.recv().await;
            let message =
                received.map_err(|_| IncompleteStreamError("the client has missed events"))?;
            if message.is_visible_to(&self.caller) {
                return Ok(message);
            }
        }
    }
}

fn line(messages: &[Arc<ApiEventMessage>]) -> Bytes {
    let events = messages.iter().map(|message| ClusterEvent {
        at: message.at.to_string(),
        kind: message.kind.to_owned(),
        action: message.action.to_owned(),
        id: message.id.clone(),
        stack: stack_of(&message.labels).to_owned(),
        attributes: message.attributes.clone(),
    });
    format!("{}\n", json!(ClusterEventBatch { events: events.collect() })).into()
}

//! The HTTP proxy of the relay process, which holds the connections of containers while the daemon restarts.
//!
//! Each request has its own connection to the daemon, and waits until one runs.
//!
//! | request | what a restart does to it |
//! |---|---|
//! | for the engine | nothing: the daemon authorizes and audits it, and redirects the relay to the engine |
//! | a read | it is repeated; events and the logs of services are resumed (`resumption`) |
//! | a change | a stopping daemon finishes it first (`change_lock`); after a crash it fails, and is never repeated |
//!
//! A stopping daemon waits 4 s for changes in flight. A new request waits for a leader until 15 s after the daemon's start, and
//! with a role on a worker 30 s for a manager.
//!
//! An event stream ends if events may be missing: the engine keeps only its last 256, and a manager those since its last
//! snapshot. Alarms are not replayed, nor are the events of an engine that has restarted too. An exec session through a role ends
//! with the daemon, as do the streams below `/x/v1`, and a response of unknown length that is just being sent.

mod change_lock;
mod deferred_body;
mod resumption;

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::response::{IntoResponse as _, Response};
use futures::future::BoxFuture;
use http::{HeaderValue, Request, StatusCode, Version, header, request};
use hyper::body::{Body as _, Incoming};
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use swarm_domain::access::swarm_api::is_node_socket;
use swarm_env::{AsyncTaskScope, Clock};
use tokio::net::UnixStream;

pub use self::change_lock::ChangeLock;
use self::deferred_body::DeferredBody;
use crate::docker::engine::{MAX_RESPONSE_BYTES, exchange};
use crate::error::Error;
use crate::protocol::raw_stream;
use crate::protocol::relay::{ENGINE_REDIRECT, NOT_HANDLED, STREAM_POSITIONS};

/// How long a request waits for a daemon.
const DAEMON_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// How often a read is repeated after a broken connection. It may be what crashes the daemon.
const MAX_REPEATS: u32 = 5;

/// Opens a connection to the daemon on behalf of one client.
pub type DaemonConnector =
    Box<dyn Fn() -> BoxFuture<'static, io::Result<UnixStream>> + Send + Sync>;

#[derive(derive_more::Debug)]
#[debug("RelayProxy({socket:?})")]
pub struct RelayProxy {
    pub socket: PathBuf,
    pub connect: DaemonConnector,
    pub clock: Arc<dyn Clock>,
    pub scope: AsyncTaskScope,
}

enum AttemptError {
    /// No daemon has looked at the request.
    NotHandled,
    /// The connection broke, and the request may have had an effect.
    Interrupted,
}

impl RelayProxy {
    /// Serves the client's requests until it disconnects.
    pub async fn serve(self, client: UnixStream) {
        let proxy = Arc::new(self);
        let service = service_fn(move |request| {
            let response = Box::pin(Arc::clone(&proxy).forward(request));
            async { Ok::<_, !>(response.await.into_response()) }
        });
        let server = hyper::server::conn::http1::Builder::new();
        server.serve_connection(TokioIo::new(client), service).with_upgrades().await.ok();
    }

    async fn forward(self: Arc<Self>, mut request: Request<Incoming>) -> Result<Response, Error> {
        let client = hyper::upgrade::on(&mut request);
        let (mut head, body) = request.into_parts();
        let (body, is_upgrade) =
            (DeferredBody::new(body), head.headers.contains_key(header::UPGRADE));
        head.version = Version::HTTP_11;
        for name in [header::EXPECT, ENGINE_REDIRECT, STREAM_POSITIONS] {
            head.headers.remove(name);
        }
        let mut for_daemon = head.clone();
        let has_engine = is_node_socket(&self.socket.to_string_lossy());
        if has_engine {
            for_daemon.headers.insert(ENGINE_REDIRECT, HeaderValue::from_static(""));
        }
        if head.method == http::Method::GET && !is_upgrade {
            for_daemon.headers.insert(STREAM_POSITIONS, HeaderValue::from_static(""));
        }
        let mut response = self.send_to_daemon(&for_daemon, &body).await?;
        if let Some(target) = response.headers_mut().remove(ENGINE_REDIRECT).filter(|_| has_engine)
        {
            let version = response.headers_mut().remove("api-version");
            response = self.send_to_engine(&target, head, &body).await?;
            if let Some(version) = version {
                response.headers_mut().insert("api-version", version);
            }
        }
        if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            let server = hyper::upgrade::on(&mut response);
            self.scope.spawn("upgraded connection", raw_stream::relay(client, server, None));
            return Ok(response);
        }
        for name in [header::CONNECTION, header::TRANSFER_ENCODING] {
            response.headers_mut().remove(name);
        }
        let start = response.headers_mut().remove(STREAM_POSITIONS);
        Ok(match start.filter(|_| for_daemon.headers.contains_key(STREAM_POSITIONS)) {
            Some(start) => response.map(|first| resumption::body(self, for_daemon, &start, first)),
            None => response,
        })
    }

    /// Sends a request to the daemon that runs now, or to the next one.
    async fn send_to_daemon(
        &self,
        head: &request::Parts,
        body: &DeferredBody,
    ) -> Result<Response, Error> {
        let (mut deadline, mut repeats) = (self.clock.instant().after(DAEMON_TIMEOUT), 0);
        while self.clock.instant() < deadline {
            match self.attempt(head, body).await {
                Ok(response) => return Ok(response),
                Err(AttemptError::NotHandled) if body.is_unread() => {}
                Err(_) if head.method.is_safe() && body.is_unread() && repeats < MAX_REPEATS => {
                    (deadline, repeats) = (self.clock.instant().after(DAEMON_TIMEOUT), repeats + 1);
                }
                Err(_) => {
                    let text = "the swarm daemon ended before it responded: check whether the request has taken effect \
                                before you repeat it";
                    return Err(Error::new(StatusCode::BAD_GATEWAY, text));
                }
            }
            self.clock.sleep(RETRY_DELAY).await;
        }
        Err(Error::unavailable(
            "the swarm daemon of this node is not running: start it, and repeat the request",
        ))
    }

    async fn attempt(
        &self,
        head: &request::Parts,
        body: &DeferredBody,
    ) -> Result<Response, AttemptError> {
        let _change = (!head.method.is_safe()).then(|| ChangeLock::of(&self.socket).share());
        let daemon = (self.connect)().await.map_err(|_| AttemptError::NotHandled)?;
        let (request, offer) = body.offer(head.clone());
        let response = exchange(&self.scope, Box::new(daemon), request).await;
        let (parts, content) = response.map_err(|_| AttemptError::Interrupted)?.into_parts();
        if parts.headers.contains_key(NOT_HANDLED) {
            return Err(AttemptError::NotHandled);
        }
        let length = content.size_hint().exact().and_then(|it| usize::try_from(it).ok());
        if length.is_none_or(|it| it > MAX_RESPONSE_BYTES) {
            offer.send_now();
            return Ok(Response::from_parts(parts, Body::new(content)));
        }
        // A request can be repeated only while the client has seen nothing of the response.
        let whole = axum::body::to_bytes(Body::new(content), MAX_RESPONSE_BYTES).await;
        Ok(Response::from_parts(parts, whole.map_err(|_| AttemptError::Interrupted)?.into()))
    }

    async fn send_to_engine(
        &self,
        target: &HeaderValue,
        mut head: request::Parts,
        body: &DeferredBody,
    ) -> Result<Response, Error> {
        let (socket, uri): (PathBuf, String) =
            serde_json::from_slice(target.as_bytes()).map_err(|it| Error::bad_gateway(&it))?;
        head.uri = uri.parse().map_err(|_| Error::no_route())?;
        head.headers.insert(header::HOST, HeaderValue::from_static("docker"));
        let engine = UnixStream::connect(socket).await.map_err(|it| Error::bad_gateway(&it))?;
        let request = Request::from_parts(head, body.take());
        Ok(exchange(&self.scope, Box::new(engine), request).await?.map(Body::new))
    }
}

#[cfg(test)]
mod tests;

//! The context of a request, from its head to the end of its response. Dropping it releases resources and records
//! metrics.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use http::HeaderValue;
use swarm_domain::route::responses::{RequestOutcome, RequestSource};
use swarm_env::Instant;

use super::access_log::AccessLogEntry;
use super::body::ReplayableBody;
use super::client_connection::ClientConnection;
use super::connect::Http1Connection;
use super::metrics::RouteMetrics;
use super::middleware::ConcurrencyPermit;
use super::pools::{Backend, InFlightRequest};
use super::worker::WorkerThreadState;

/// A request has failed if its client leaves after waiting this long. Otherwise a site that hangs would have no errors.
const MIN_ABANDONED_WAIT: Duration = Duration::from_secs(1);

/// The state of one request while the proxy handles it.
#[derive(Debug)]
pub(super) struct RequestContext {
    pub(super) worker: Arc<WorkerThreadState>,
    pub(super) client_connection: Arc<ClientConnection>,
    /// The client's address; behind a trusted proxy, the forwarded address.
    pub(super) client: IpAddr,
    /// The time at which the request arrived.
    pub(super) started_at: Instant,
    /// The metrics of the request's route, once it is routed.
    pub(super) metrics: Option<Arc<RouteMetrics>>,
    /// The client and path of a request for a route, until its outcome is sampled.
    pub(super) source: Option<RequestSource>,
    /// The task that has got the request, and has closed the connection or sent no valid response in time.
    pub(super) failed_backend: Option<Arc<Backend>>,
    /// Whether the request is idempotent and can be replayed.
    pub(super) is_retryable: bool,
    /// The size in bytes above which the request body is refused.
    pub(super) max_body_bytes: u64,
    pub(super) replayable_body: Option<Arc<ReplayableBody>>,
    /// The guard that counts this request as in flight at the task that serves it.
    pub(super) in_flight: Option<InFlightRequest>,
    /// The connection to the task, if it can be reused afterwards.
    pub(super) backend_connection: Option<Http1Connection>,
    /// Whether the connection to the task is dedicated to this client and must not be returned to the pool.
    pub(super) is_dedicated_connection: bool,
    /// Whether the task's response body has been read completely.
    pub(super) is_response_complete: bool,
    /// The number of response body bytes sent so far.
    pub(super) bytes: u64,
    /// The bytes received from and sent to the client after a protocol upgrade.
    upgraded: (u64, u64),
    pub(super) permits: Vec<ConcurrencyPermit>,
    /// The request's `Origin` header, if the route has a CORS policy.
    pub(super) origin: Option<HeaderValue>,
    /// Cookies to set on the client in addition to those of the task.
    pub(super) cookies: Vec<HeaderValue>,
    /// The access log entry, if access logging is enabled.
    pub(super) access: Option<Box<AccessLogEntry>>,
}

impl RequestContext {
    /// Creates the context of a request that has just arrived.
    pub(super) fn new(
        worker: Arc<WorkerThreadState>,
        client_connection: Arc<ClientConnection>,
    ) -> Self {
        let started_at = worker.clock.instant();
        client_connection.on_request_start(started_at);
        Self {
            worker,
            client: client_connection.client,
            client_connection,
            started_at,
            metrics: None,
            source: None,
            failed_backend: None,
            is_retryable: false,
            max_body_bytes: u64::MAX,
            replayable_body: None,
            in_flight: None,
            backend_connection: None,
            is_dedicated_connection: false,
            is_response_complete: false,
            bytes: 0,
            upgraded: (0, 0),
            permits: Vec::new(),
            origin: None,
            cookies: Vec::new(),
            access: None,
        }
    }

    /// Creates the context of a subrequest without a body, which is sent on this request's behalf.
    pub(super) fn subrequest(&self) -> Self {
        let mut subrequest =
            Self::new(Arc::clone(&self.worker), Arc::clone(&self.client_connection));
        subrequest.client = self.client;
        subrequest.is_retryable = true;
        subrequest
    }

    /// Moves the parts of this request's state that are still needed after the response headers are sent into a new
    /// request context, for an upgraded connection such as a WebSocket.
    pub(super) fn detach_for_upgrade(&mut self) -> Self {
        let mut rest = Self::new(Arc::clone(&self.worker), Arc::clone(&self.client_connection));
        rest.started_at = self.started_at;
        rest.metrics.clone_from(&self.metrics);
        rest.in_flight = self.in_flight.take();
        rest.access = self.access.take();
        rest.permits = std::mem::take(&mut self.permits);
        self.backend_connection = None;
        rest
    }

    /// Replaces this request context with that of a subrequest (a request that the proxy made itself), when the
    /// subrequest's response is sent to the client in place of the original response.
    pub(super) fn replace_with_subrequest(&mut self, mut other: Self) {
        other.started_at = self.started_at;
        other.metrics.clone_from(&self.metrics);
        other.access = self.access.take();
        other.permits = std::mem::take(&mut self.permits);
        other.replayable_body = self.replayable_body.take();
        other.origin = self.origin.take();
        *self = other;
    }

    /// Records the response's status and latency, before its body is sent.
    pub(super) fn record_response(&mut self, status: u16) {
        let took = self.worker.clock.instant().since(self.started_at);
        self.metrics().record_response(self.worker.thread, self.service(), status, took);
        if let Some(access) = &mut self.access {
            access.status = status;
        }
        self.sample_response(RequestOutcome::of_status(status));
    }

    fn sample_response(&mut self, outcome: RequestOutcome) {
        let Some(source) = self.source.take() else { return };
        let backend = self.in_flight.as_ref().map(InFlightRequest::backend);
        let task = backend.or(self.failed_backend.as_ref()).map(|it| it.task.as_str());
        // The redirects and refusals of middleware say nothing about whether the site works.
        if task.is_some() || outcome == RequestOutcome::Failed {
            let task = task.unwrap_or_default();
            self.metrics().sample_response(self.worker.thread, task, source, outcome);
        }
    }

    /// Records the bytes received from and sent to the client after a protocol upgrade.
    pub(super) const fn record_upgraded_bytes(&mut self, bytes: (u64, u64)) {
        self.upgraded = bytes;
    }

    fn metrics(&self) -> &RouteMetrics {
        self.metrics.as_ref().unwrap_or(&self.worker.shared.unrouted_metrics)
    }

    fn service(&self) -> &str {
        self.in_flight.as_ref().map_or("", |it| it.backend().service.as_str())
    }
}

impl Drop for RequestContext {
    fn drop(&mut self) {
        let now = self.worker.clock.instant();
        self.client_connection.on_request_end(now);
        // An upload may take long without any fault of the site.
        let is_sent = || self.replayable_body.as_ref().is_none_or(|it| it.is_received());
        if self.source.is_some() && now.since(self.started_at) >= MIN_ABANDONED_WAIT && is_sent() {
            self.sample_response(RequestOutcome::Failed);
        }
        if let Some(body) = &self.replayable_body {
            body.response_ended.notify_one();
        }
        let received =
            self.replayable_body.as_ref().map_or(0, |it| it.bytes.load(Ordering::Relaxed));
        let bytes = (received + self.upgraded.0, self.bytes + self.upgraded.1);
        self.metrics().record_bytes(self.worker.thread, self.service(), bytes);
        if let Some(access) = self.access.take() {
            let task = self.in_flight.as_ref().map(|it| &**it.backend());
            self.worker.shared.try_report(access.finish(task, bytes, now.since(self.started_at)));
        }
        if let (Some(backend_connection), Some(in_flight), true) =
            (self.backend_connection.take(), &self.in_flight, self.is_response_complete)
            && !in_flight.backend().is_removed()
            && !self.is_dedicated_connection
        {
            in_flight.backend().connection_pools[self.worker.thread]
                .release(backend_connection, now);
        }
    }
}

//! Forwards a request to a task: queues it while no task is available, and retries on another task when that is safe.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::Either;
use http::header::{CONTENT_TYPE, COOKIE, EXPECT, HOST, SET_COOKIE, UPGRADE};
use http::request::Parts;
use http::uri::Scheme;
use http::{
    HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode, Uri, Version,
};
use hyper::body::Incoming;
use swarm_domain::network::traffic::RequestPolicy;
use swarm_domain::network::traffic::proxied_ports::ProxiedProtocol;
use swarm_domain::route::{BackendScheme, ProxyProtocolVersion, StickyCookie};
use swarm_env::Instant;
use tokio::sync::{Notify, watch};

use super::body::{ReplayableBody, RequestBody};
use super::connect::{
    self, BackendConnection, ConnectOptions, ConnectionReusePolicy, Http1Connection,
};
use super::context::RequestContext;
use super::headers::HttpVersion;
use super::lazy_futures::LazyTimer;
use super::pages::ProxyError;
use super::pools::{Backend, BackendChoice, BackendPool, BackendSelectionInput, InFlightRequest};
use super::proxy_protocol;
use super::reachability::{PROBE_DELAY, PooledRequest};
use super::service_index::ServiceCall;
use super::socket::PeerSocket;
use super::state::PoolName;
use super::worker::WorkerThreadState;

/// How long a request waits for an available task.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(30);
/// The maximum number of queued requests per backend pool.
const MAX_QUEUED_REQUESTS: usize = 1000;
/// The delay before reconnecting to tasks that refused the connection: they may still be starting.
const CONNECT_RETRY_DELAY: Duration = Duration::from_millis(100);
/// How long a body is held back while waiting for the task's `100 Continue`.
const EXPECT_CONTINUE_TIMEOUT: Duration = Duration::from_secs(1);
/// The largest request body that is buffered for retries.
const MAX_REPLAY_BODY_BYTES: u64 = 64 << 10;

/// The state of selecting a task for one request: the tasks that have already failed, and the request's queue slot.
#[derive(Debug, Default)]
struct TaskSelectionState {
    /// The tasks that have already failed for this request.
    tried: Vec<Arc<Backend>>,
    /// The request's slot in the pool's queue, once it has to wait.
    queue: Option<PendingRequestPermit>,
}

/// A slot in the queue of requests that wait for a task. Dropping it frees the slot.
#[derive(Debug)]
struct PendingRequestPermit {
    changes: watch::Receiver<()>,
    until: Instant,
    waiting: Arc<AtomicUsize>,
}

impl Drop for PendingRequestPermit {
    fn drop(&mut self) {
        self.waiting.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The task that was selected for a request.
#[derive(Debug)]
struct SelectedBackend {
    in_flight: InFlightRequest,
    scheme: BackendScheme,
    /// The version of the PROXY protocol header that the task expects, if any.
    proxy_protocol: Option<ProxyProtocolVersion>,
    policy: RequestPolicy,
    /// The sticky session cookie to set, unless the client already has it.
    cookie: Option<HeaderValue>,
}

enum SendOutcome {
    Response(Response<Incoming>),
    /// The request was not sent; its headers have been restored for the next attempt.
    NotSent,
    /// The request failed, and the task may have received it.
    Failed(ProxyError),
    /// The task is unreachable, and the request is to be retried on another.
    Abandoned,
}

/// Whether a request can be retried: its method is idempotent and its body is small enough to buffer.
pub(super) fn is_retryable(method: &Method, body: &Incoming) -> bool {
    let length = hyper::body::Body::size_hint(body).upper();
    let is_idempotent =
        [Method::GET, Method::HEAD, Method::OPTIONS, Method::PUT, Method::DELETE].contains(method);
    is_idempotent && length.is_some_and(|it| it <= MAX_REPLAY_BODY_BYTES)
}

/// Sends a request to a task of a backend pool and returns the response once its head has arrived. The response body can
/// be streamed for as long as `context` lives.
pub(super) async fn forward(
    context: &mut RequestContext,
    pool: PoolName<'_>,
    head: &mut Parts,
) -> Result<Response<Incoming>, ProxyError> {
    context.worker.deposit_retry_token();
    let mut search = TaskSelectionState::default();
    let mut retries = 0;
    let mut prepared = None;
    loop {
        let found = select_task(&context.worker, context.client, pool, &head.headers, &mut search);
        let SelectedBackend { in_flight, scheme, proxy_protocol, policy, cookie } = found.await?;
        let backend = in_flight.backend();
        let http_version = match prepared {
            Some(http_version) => http_version,
            None => *prepared.insert(prepare(head, scheme, pool)?),
        };
        let proxy_header = proxy_protocol.map(|version| proxy_protocol_header(context, version));
        context.is_dedicated_connection = proxy_header.is_some();
        let options = ConnectOptions { scheme, http_version, proxy_header };
        let reuse = if context.is_retryable && policy.retries > 0 {
            ConnectionReusePolicy::AnyIdle
        } else {
            ConnectionReusePolicy::RecentlyActive
        };
        let opened = connect::get_or_connect(&context.worker, backend, options, reuse).await;
        let Ok((connection, was_reused)) = opened else {
            backend.record_failure(&policy, context.worker.clock.instant());
            search.tried.push(Arc::clone(backend));
            continue;
        };
        let copy = context.is_retryable.then(|| copy_headers(&head.headers));
        let sent_at = context.worker.clock.instant();
        let may_retry = context.is_retryable && retries < policy.retries;
        let pooled = was_reused.then_some(PooledRequest { backend, pool, may_retry });
        // A pooled connection may simply have been closed while idle, which does not count against the task.
        let mut has_task_failed = !was_reused;
        match send(context, connection, head, sent_at, policy.timeout, pooled).await {
            SendOutcome::Response(mut response) => {
                if let Some(cookie) = cookie {
                    response.headers_mut().append(SET_COOKIE, cookie);
                }
                record_outcome(context, backend, &policy, response.status(), sent_at);
                context.in_flight = Some(in_flight);
                return Ok(response);
            }
            // An oversized body is the client's fault, and does not count against the task.
            _ if context.replayable_body.as_ref().is_some_and(|body| body.is_too_large()) => {
                return Err(ProxyError::BODY_TOO_LARGE);
            }
            // Neither does an upload that the client aborts.
            SendOutcome::Failed(proxy_error @ ProxyError::Malformed(_)) => return Err(proxy_error),
            SendOutcome::NotSent => {}
            SendOutcome::Abandoned => {
                (retries, has_task_failed) = (retries + 1, true);
                head.headers = copy.into_iter().flatten().collect();
            }
            SendOutcome::Failed(proxy_error) => {
                retries += 1;
                let may_retry = may_retry && proxy_error == ProxyError::ConnectionClosed;
                let copy = copy.filter(|_| may_retry && context.worker.try_withdraw_retry());
                let Some(copy) = copy else {
                    backend.record_failure(&policy, context.worker.clock.instant());
                    context.failed_backend = Some(Arc::clone(backend));
                    return Err(proxy_error);
                };
                head.headers = copy.into_iter().collect();
            }
        }
        if has_task_failed {
            backend.record_failure(&policy, context.worker.clock.instant());
            search.tried.push(Arc::clone(backend));
        }
    }
}

/// Records a task's response for load balancing and for the circuit breaker.
fn record_outcome(
    context: &mut RequestContext,
    backend: &Backend,
    policy: &RequestPolicy,
    status: StatusCode,
    sent_at: Instant,
) {
    let now = context.worker.clock.instant();
    if let Some(connection) = &mut context.backend_connection {
        connection.responded_at = now;
    }
    // Server errors do not count for routes, whose clients could otherwise have tasks ejected at will.
    if context.client_connection.service_call.is_some() && status.is_server_error() {
        backend.record_failure(policy, now);
    } else {
        backend.record_success(now.since(sent_at), now);
    }
}

/// Opens a TCP connection to a task of a backend pool, and tries the other tasks if that fails.
pub(super) async fn connect_to_task(
    worker: &WorkerThreadState,
    call: ServiceCall,
    pool: PoolName<'_>,
) -> Result<(PeerSocket, InFlightRequest), ProxyError> {
    let (mut search, headers) = (TaskSelectionState::default(), HeaderMap::new());
    loop {
        let SelectedBackend { in_flight, policy, .. } =
            select_task(worker, call.caller, pool, &headers, &mut search).await?;
        let (backend, started_at) = (in_flight.backend(), worker.clock.instant());
        let mut addr = backend.addr;
        if addr.port() == 0 {
            addr.set_port(call.destination.port());
        }
        let connected = connect::open_socket(worker, addr).await;
        let now = worker.clock.instant();
        if let Ok(socket) = connected {
            backend.record_success(now.since(started_at), now);
            return Ok((socket, in_flight));
        }
        backend.record_failure(&policy, now);
        search.tried.push(Arc::clone(backend));
    }
}

/// Selects a task for a request, and waits for one if necessary.
async fn select_task(
    worker: &WorkerThreadState,
    client: IpAddr,
    pool: PoolName<'_>,
    request_headers: &HeaderMap,
    search: &mut TaskSelectionState,
) -> Result<SelectedBackend, ProxyError> {
    loop {
        let now = worker.clock.instant();
        let backend_pool = {
            let snapshot = worker.shared.snapshot.load();
            let backend_pool = snapshot.pool(pool).ok_or(ProxyError::ScaledToZero)?;
            let sticky = backend_pool.pool.sticky.as_ref();
            let named = sticky.and_then(|it| cookie_of(request_headers, &it.name));
            let selection =
                BackendSelectionInput { sticky: named, client, random: worker.next_random(), now };
            match backend_pool.choose(selection, &search.tried) {
                BackendChoice::Task(in_flight) => {
                    let task = &in_flight.backend().task;
                    let cookie =
                        sticky.filter(|_| named != Some(task)).map(|it| set_cookie(it, task));
                    return Ok(SelectedBackend {
                        scheme: backend_pool.pool.scheme,
                        proxy_protocol: backend_pool.pool.proxy_protocol,
                        policy: backend_pool.policy,
                        cookie: cookie.flatten(),
                        in_flight,
                    });
                }
                BackendChoice::Full => return Err(ProxyError::Overloaded),
                BackendChoice::NoneAvailable => Arc::clone(backend_pool),
            }
        };
        if !backend_pool.expects_tasks {
            return Err(ProxyError::ScaledToZero);
        }
        // A TCP client expects a closed port to fail at once.
        let may_be_starting = search.tried.is_empty()
            || backend_pool.service_protocol != Some(ProxiedProtocol::Tcp)
                && search.tried.iter().any(|it| it.may_be_starting(now, QUEUE_TIMEOUT));
        if !may_be_starting {
            return Err(ProxyError::Unreachable);
        }
        let Some(queue) = &mut search.queue else {
            search.queue = Some(enqueue(worker, &backend_pool, now)?);
            continue;
        };
        let remaining = queue.until.since(now);
        if remaining.is_zero() {
            return Err(if search.tried.is_empty() {
                ProxyError::QueueTimeout
            } else {
                ProxyError::Unreachable
            });
        }
        let pause =
            if search.tried.is_empty() { remaining } else { CONNECT_RETRY_DELAY.min(remaining) };
        // Whether the configuration changed or the delay elapsed, the selection runs again.
        drop(Box::pin(worker.clock.timeout(pause, queue.changes.changed())).await);
        search.tried.clear();
    }
}

/// Builds the PROXY protocol header that describes the client to a task.
fn proxy_protocol_header(context: &RequestContext, version: ProxyProtocolVersion) -> Vec<u8> {
    let client_connection = &context.client_connection;
    let (port, local_ip) = client_connection.client_port_and_local_ip;
    let own = if client_connection.secure { 443 } else { 80 };
    proxy_protocol::write(version, (context.client, port), (local_ip, own))
}

fn enqueue(
    worker: &WorkerThreadState,
    backend_pool: &BackendPool,
    now: Instant,
) -> Result<PendingRequestPermit, ProxyError> {
    let timeout = match backend_pool.service_protocol {
        Some(_) => QUEUE_TIMEOUT.min(backend_pool.policy.timeout),
        None => QUEUE_TIMEOUT,
    };
    let (waiting, until) = (Arc::clone(&backend_pool.waiting), now.after(timeout));
    let before = waiting.fetch_add(1, Ordering::Relaxed);
    let queue = PendingRequestPermit { changes: worker.shared.changed.subscribe(), until, waiting };
    if before < MAX_QUEUED_REQUESTS { Ok(queue) } else { Err(ProxyError::Overloaded) }
}

/// Whether a content type is that of gRPC, which needs HTTP/2. gRPC-Web (`application/grpc-web`) does not.
fn is_grpc(content_type: &HeaderValue) -> bool {
    let suffix = content_type.as_bytes().strip_prefix(b"application/grpc");
    suffix.is_some_and(|it| matches!(it.first(), None | Some(b'+' | b';' | b' ')))
}

/// Prepares a request head for forwarding, and returns the HTTP version to use with the task. A call between services
/// keeps its version, which the task would also have received without the proxy.
fn prepare(
    head: &mut Parts,
    scheme: BackendScheme,
    pool: PoolName<'_>,
) -> Result<HttpVersion, ProxyError> {
    let prefers_http2 = match pool {
        PoolName::Service(_) => head.version == Version::HTTP_2,
        PoolName::Route(_) => {
            scheme == BackendScheme::H2c || head.headers.get(CONTENT_TYPE).is_some_and(is_grpc)
        }
    };
    // HTTP/2 has no protocol upgrades.
    let is_http2 = prefers_http2 && !head.headers.contains_key(UPGRADE);
    let (http_version, version) = if is_http2 {
        (HttpVersion::Http2, Version::HTTP_2)
    } else {
        (HttpVersion::Http1, Version::HTTP_11)
    };
    head.version = version;
    if is_http2 {
        let host = head.headers.remove(HOST);
        let mut uri = std::mem::take(&mut head.uri).into_parts();
        uri.scheme =
            Some(if scheme == BackendScheme::Https { Scheme::HTTPS } else { Scheme::HTTP });
        uri.authority = host.and_then(|it| it.to_str().ok()?.parse().ok());
        head.uri = Uri::from_parts(uri)
            .map_err(|_| ProxyError::Malformed("The request URL is not valid."))?;
    }
    Ok(http_version)
}

/// Builds the HTTP request for one attempt to forward to a backend task. The headers are moved out of the client's
/// request head, `head`.
fn build_request(context: &RequestContext, head: &mut Parts) -> Request<RequestBody> {
    let mut request = Request::new(RequestBody::new(context.replayable_body.clone()));
    request.method_mut().clone_from(&head.method);
    request.uri_mut().clone_from(&head.uri);
    *request.version_mut() = head.version;
    std::mem::swap(request.headers_mut(), &mut head.headers);
    if let Some(replayable_body) =
        context.replayable_body.as_ref().filter(|_| request.headers().contains_key(EXPECT))
    {
        await_continue(context, replayable_body, &mut request);
    }
    request
}

/// Delays reading the body until the task sends `100 Continue` or the timeout elapses.
fn await_continue(
    context: &RequestContext,
    replayable_body: &ReplayableBody,
    request: &mut Request<RequestBody>,
) {
    let wanted = Arc::new(Notify::new());
    let notifier = Arc::clone(&wanted);
    hyper::ext::on_informational(request, move |response| {
        if response.status() == StatusCode::CONTINUE {
            notifier.notify_one();
        }
    });
    let clock = Arc::clone(&context.worker.clock);
    replayable_body.wait_for(Box::pin(async move {
        clock.timeout(EXPECT_CONTINUE_TIMEOUT, wanted.notified()).await.ok().unwrap_or_default()
    }));
}

/// Copies a request's headers into a list, in case the request must be retried. A list is cheaper to build than a header
/// map, and the copy is rarely used.
fn copy_headers(headers: &HeaderMap) -> Vec<(HeaderName, HeaderValue)> {
    let mut copy = Vec::with_capacity(headers.len());
    copy.extend(headers.iter().map(|(name, value)| (name.clone(), value.clone())));
    copy
}

async fn send(
    context: &mut RequestContext,
    mut connection: BackendConnection,
    head: &mut Parts,
    at: Instant,
    timeout: Duration,
    pooled: Option<PooledRequest<'_>>,
) -> SendOutcome {
    let mut own = LazyTimer::default();
    let response = {
        let (response_future, timer) = match &mut connection {
            BackendConnection::Http1(Http1Connection { sender, is_upload, timer, .. }) => {
                let has_body = context.replayable_body.is_some();
                is_upload.store(has_body && !head.headers.contains_key(UPGRADE), Ordering::Relaxed);
                (Either::Left(sender.try_send_request(build_request(context, head))), timer)
            }
            BackendConnection::Http2(sender) => (
                Either::Right(Box::pin(sender.try_send_request(build_request(context, head)))),
                &mut own,
            ),
        };
        // Uploading a large body may take hours, so the timeout counts from the last chunk.
        let replayable_body = context.replayable_body.as_deref();
        let deadline =
            move || replayable_body.map_or(at, |it| it.last_chunk_at().max(at)).after(timeout);
        let worker = &*context.worker;
        let no_response = async {
            timer.sleep_until(&*worker.clock, || at.after(PROBE_DELAY.min(timeout))).await;
            // Boxed to keep the future small: most responses arrive earlier.
            Box::pin(give_up(worker, timer.sleep_until(&*worker.clock, deadline), pooled, at)).await
        };
        tokio::select! {
            biased;
            response = response_future => response,
            outcome = no_response => return outcome,
        }
    };
    if let BackendConnection::Http1(connection) = connection {
        context.backend_connection = Some(connection);
    }
    match response {
        Ok(response) => SendOutcome::Response(response),
        Err(mut error) => match error.take_message() {
            Some(request) => {
                head.headers = request.into_parts().0.headers;
                SendOutcome::NotSent
            }
            None if error.error().is_user() => {
                SendOutcome::Failed(ProxyError::Malformed("The request body is incomplete."))
            }
            None if error.error().is_parse() => SendOutcome::Failed(ProxyError::InvalidResponse),
            None => SendOutcome::Failed(ProxyError::ConnectionClosed),
        },
    }
}

/// Completes when a request must no longer wait for its response.
async fn give_up(
    worker: &WorkerThreadState,
    timeout: impl Future<Output = ()>,
    pooled: Option<PooledRequest<'_>>,
    sent_at: Instant,
) -> SendOutcome {
    tokio::select! {
        biased;
        () = timeout => SendOutcome::Failed(ProxyError::ResponseTimeout),
        Some(true) = async { Some(pooled?.should_retry(worker, sent_at).await) } => SendOutcome::Abandoned,
    }
}

/// Builds the `Set-Cookie` value that binds a client to a task.
fn set_cookie(sticky: &StickyCookie, task: &str) -> Option<HeaderValue> {
    let separator = if sticky.attributes.is_empty() { "" } else { "; " };
    HeaderValue::from_str(&format!("{}={task}{separator}{}", sticky.name, sticky.attributes)).ok()
}

fn cookie_of<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    let cookies = headers
        .get_all(COOKIE)
        .iter()
        .filter_map(|it| it.to_str().ok())
        .flat_map(|it| it.split(';'));
    cookies
        .filter_map(|it| it.trim().split_once('='))
        .find(|(key, _)| *key == name)
        .map(|(_, value)| value)
}

//! Handles one request, from its head to the head of its response.

pub(crate) mod service_calls;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use http::header::{
    CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, EXPECT, IF_MODIFIED_SINCE, IF_NONE_MATCH,
    PROXY_AUTHENTICATE, PROXY_AUTHORIZATION, RANGE, REFERER, USER_AGENT,
};
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, Version};
use hyper::body::{Body as _, Incoming};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use swarm_domain::network::traffic::proxied_ports::ProxiedProtocol;
use swarm_domain::route::responses::RequestSource;

use super::access_log::AccessLogEntry;
use super::body::{ReplayableBody, ResponseBody, ResponseBodySource};
use super::client_connection::ClientConnection;
use super::context::RequestContext;
use super::forward::{forward, is_retryable};
use super::lazy_futures::poll_when_woken;
use super::matcher::{CompiledRoute, MatchInput};
use super::middleware::compress::{self, GzipBody};
use super::middleware::{CompiledMiddleware, ErrorPages, RequestInfo, forward_auth, request_url};
use super::normalize::{self, MalformedRequest};
use super::pages::{self, ErrorPageFormat, LocalResponse, ProxyError, RedirectKind};
use super::raw_path::{RawPath, redirect_target};
use super::state::PoolName;
use super::worker::{WorkerThreadState, spawn};
use super::{early_response, headers};

const ACME_CHALLENGE_PREFIX: &str = "/.well-known/acme-challenge/";
/// The timeout for fetching a custom error page from the backend pool that serves it.
const ERROR_PAGE_TIMEOUT: Duration = Duration::from_secs(3);

/// A request from a client. It is inspected and modified in place and not moved, because every move would increase the
/// memory size of the future that handles the request.
#[derive(Debug)]
struct IncomingRequest {
    head: Parts,
    /// The client's request body; `None` once it has been taken for forwarding.
    body: Option<Incoming>,
}

#[derive(Debug)]
struct RouteMatch {
    route: Arc<CompiledRoute>,
    host: String,
    /// Whether the client used TLS, to this proxy or to a trusted proxy in front of it.
    secure: bool,
    page_format: ErrorPageFormat,
    /// The path that the client sent, if it is not normalized and the route asks for it.
    raw_path: Option<Box<RawPath>>,
}

pub(super) fn serve(
    worker: Arc<WorkerThreadState>,
    client_connection: Arc<ClientConnection>,
    request: Request<Incoming>,
) -> impl Future<Output = Result<Response<ResponseBody>, !>> {
    let version = request.version();
    let expects_continue =
        !request.body().is_end_stream() && request.headers().contains_key(EXPECT);
    let is_head = request.method() == Method::HEAD;
    let mut context = RequestContext::new(worker, client_connection);
    let (head, body) = request.into_parts();
    let mut incoming = IncomingRequest { head, body: Some(body) };
    async move {
        let result = if let Some(call) = context.client_connection.service_call {
            let IncomingRequest { head, body } = &mut incoming;
            service_calls::forward_request(&mut context, call, head, body).await
        } else {
            route_and_handle(&mut context, &mut incoming).await
        };
        let mut response = result.unwrap_or_else(|response| {
            context.record_response(response.status().as_u16());
            response.map(ResponseBodySource::Page)
        });
        if is_head {
            // Error pages have a body, which hyper would send over HTTP/2.
            *response.body_mut() = ResponseBodySource::Page(Bytes::new());
        }
        let mut must_close = context.client_connection.is_draining.load(Ordering::Relaxed);
        take_body(&mut context, &mut incoming.body);
        if let Some(body) = context.replayable_body.as_ref().filter(|it| !it.is_received()) {
            // Without `100 Continue`, the client may send either the body or its next request.
            must_close |= expects_continue;
            early_response::finish_upload(&context, Arc::clone(body), response.status());
        }
        if must_close
            && version < Version::HTTP_2
            && response.status() != StatusCode::SWITCHING_PROTOCOLS
        {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        let mut response = response.map(|content| ResponseBody::new(content, context));
        // The task's version says nothing about this connection. hyper offers keep-alive unless the response has version 1.0.
        let ends_by_close =
            version == Version::HTTP_10 && response.body().size_hint().exact().is_none();
        *response.version_mut() = if ends_by_close { Version::HTTP_10 } else { Version::HTTP_11 };
        Ok(response)
    }
}

/// Moves a request's body into its context, unless it is empty or already there.
fn take_body(context: &mut RequestContext, body: &mut Option<Incoming>) {
    if let Some(body) = body.take().filter(|it| !it.is_end_stream()) {
        context.replayable_body = Some(Arc::new(ReplayableBody::new(body, context)));
    }
}

/// Handles a request from a client of ports 80 and 443. `Err` is a response that the proxy generates.
async fn route_and_handle(
    context: &mut RequestContext,
    incoming: &mut IncomingRequest,
) -> Result<Response<ResponseBodySource>, LocalResponse> {
    let route_match = route_request(context, &mut incoming.head)?;
    handle_routed(context, &route_match, incoming).await.map_err(|response| {
        let RouteMatch { route, host, .. } = &route_match;
        with_custom_error_page(&context.worker, response, Some(route), host)
    })
}

/// Finds the route of a request. `Err` is a response that the proxy generates.
fn route_request(
    context: &mut RequestContext,
    head: &mut Parts,
) -> Result<RouteMatch, LocalResponse> {
    let page_format = pages::page_format(&head.headers);
    let (host, raw_path) = normalize_request(head).map_err(|it| it.page(page_format))?;
    let (snapshot, client_connection) =
        (context.worker.shared.snapshot.load(), &context.client_connection);
    let hostname = context.worker.shared.hostname.as_ref();
    let secure = client_connection.forwarded_headers.apply(&mut head.headers, hostname);
    let trusts = |sender| snapshot.settings.trusts(sender);
    let forwarded_client = trusts(client_connection.client)
        .then(|| headers::forwarded_client_ip(&head.headers, trusts))
        .flatten();
    context.client = forwarded_client.unwrap_or(client_connection.client);
    if snapshot.settings.access_log {
        context.access = Some(Box::new(access_log_entry(context, head, &host)));
    }
    // A CA follows redirects, so a challenge may also arrive over HTTPS.
    let token = head.uri.path().strip_prefix(ACME_CHALLENGE_PREFIX);
    if let Some(text) = token.and_then(|it| snapshot.challenges.get(it)) {
        return Err(pages::challenge(text));
    }
    headers::join_cookies(&mut head.headers);
    let input = MatchInput {
        head,
        host: &host,
        client: client_connection.client,
        secure: client_connection.secure,
    };
    let Some(route) = snapshot.routes.find(input).map(Arc::clone) else {
        return Err(with_custom_error_page(
            &context.worker,
            ProxyError::NoRoute(host.clone()).page(page_format),
            None,
            &host,
        ));
    };
    let raw_path = raw_path.filter(|_| route.raw_path);
    let raw_path =
        raw_path.map(|path| Box::new(RawPath::new(path, input, &snapshot.routes, &route)));
    Ok(RouteMatch { route, host, secure, page_format, raw_path })
}

/// Applies the configured custom error page, if any, to a response that the proxy generated.
fn with_custom_error_page(
    worker: &WorkerThreadState,
    mut response: LocalResponse,
    route: Option<&CompiledRoute>,
    host: &str,
) -> LocalResponse {
    if let Some(page) = worker.shared.snapshot.load().page(route) {
        pages::apply_custom_page(&mut response, page, host);
    }
    response
}

/// A response on its way back through the middleware, from a task or from the proxy itself.
#[derive(Debug)]
enum PendingResponse {
    Task(Response<Incoming>),
    Local(LocalResponse),
}

impl PendingResponse {
    fn status(&self) -> StatusCode {
        match self {
            Self::Task(response) => response.status(),
            Self::Local(response) => response.status(),
        }
    }

    fn headers_mut(&mut self) -> &mut HeaderMap {
        match self {
            Self::Task(response) => response.headers_mut(),
            Self::Local(response) => response.headers_mut(),
        }
    }
}

/// Passes a request through its route's middleware to a task, and the response back.
async fn handle_routed(
    context: &mut RequestContext,
    route_match: &RouteMatch,
    IncomingRequest { head, body }: &mut IncomingRequest,
) -> Result<Response<ResponseBodySource>, LocalResponse> {
    let (route, host, secure) = (&*route_match.route, &*route_match.host, route_match.secure);
    context.metrics = Some(Arc::clone(&route.metrics));
    if let Some(access) = &mut context.access {
        access.route.clone_from(&route.name);
    }
    if !route.http && !secure {
        redirect_to_https(&context.worker, route_match, head).await?;
    }
    refuse_if_paused(context, route_match)?;
    context.source = Some(RequestSource::new(context.client, head.uri.path()));
    let request_info = RequestInfo {
        client: context.client,
        secure,
        host,
        page_format: route_match.page_format,
        raw_path: route_match.raw_path.as_deref(),
    };
    let should_gzip = route.middlewares.iter().any(|it| matches!(it, CompiledMiddleware::Compress))
        && compress::accepts_gzip(&head.headers);
    let upgrade = headers::remove_hop_by_hop(&mut head.headers);
    let has_pages =
        route.middlewares.iter().any(|it| matches!(it, CompiledMiddleware::ErrorPages(_)));
    let original_request =
        has_pages.then(|| Box::new((request_url(request_info, head), head.headers.clone())));
    let (mut passed, mut refused) = (0, None);
    for middleware in &route.middlewares {
        refused = middleware.on_request(context, request_info, head).await.err();
        if refused.is_some() {
            break;
        }
        passed += 1;
    }
    if passed > 0 {
        // Headers that middleware has set must not change the message's framing.
        headers::remove_hop_by_hop(&mut head.headers);
    }
    // An authentication service may read these credentials, but they are not meant for the task.
    head.headers.remove(PROXY_AUTHORIZATION);
    if let (None, Some(raw_path)) = (&refused, request_info.raw_path) {
        refused = raw_path.restore(head).err().map(|it| it.page(request_info.page_format));
    }
    let mut reply = match refused {
        Some(response) => PendingResponse::Local(response),
        None => match proxy_to_task(context, PoolName::Route(&route.pool), head, upgrade, body)
            .await
        {
            Ok(response) => PendingResponse::Task(response),
            Err(proxy_error) => PendingResponse::Local(proxy_error.page(request_info.page_format)),
        },
    };
    for middleware in route.middlewares[..passed].iter().rev() {
        if let (CompiledMiddleware::ErrorPages(pages), Some(original_request)) =
            (middleware, &original_request)
        {
            reply =
                Box::pin(replace_with_error_page(context, pages, original_request, reply)).await;
        }
        middleware.on_response(context, request_info, reply.headers_mut());
    }
    let response = match reply {
        PendingResponse::Task(response) => response,
        PendingResponse::Local(response) => return Err(response),
    };
    let (mut head, body) = response.into_parts();
    head.headers.remove(PROXY_AUTHENTICATE);
    let content = match if should_gzip { GzipBody::new(&mut head, body) } else { Err(body) } {
        Ok(zipped) => ResponseBodySource::Gzip(Box::new(zipped)),
        Err(body) => ResponseBodySource::Task(body),
    };
    Ok(Response::from_parts(head, content))
}

/// Refuses a request for a paused host. That is no error of the route, so its metrics do not count it.
fn refuse_if_paused(
    context: &mut RequestContext,
    route_match: &RouteMatch,
) -> Result<(), LocalResponse> {
    if !route_match.route.is_paused_for(&route_match.host, context.client) {
        return Ok(());
    }
    context.metrics = None;
    Err(ProxyError::Paused.page(route_match.page_format))
}

/// Redirects a plain HTTP request for an HTTPS route, unless its host has no certificate.
async fn redirect_to_https(
    worker: &WorkerThreadState,
    RouteMatch { host, page_format, raw_path, .. }: &RouteMatch,
    head: &Parts,
) -> Result<(), LocalResponse> {
    if worker.wait_for_certificates().await.is_err() {
        return Err(ProxyError::QueueTimeout.page(*page_format));
    }
    if !worker.shared.certificates.covers(host) {
        return Ok(());
    }
    let (host, path) = (normalize::url_host(host), redirect_target(head, raw_path.as_deref()));
    Err(pages::redirect(head, &format!("https://{host}{path}"), RedirectKind::Permanent))
}

/// Replaces a response with an error page from another pool, if its status is configured and the page arrives in time.
/// The status is kept.
async fn replace_with_error_page(
    context: &mut RequestContext,
    pages: &ErrorPages,
    (address, headers): &(String, HeaderMap),
    reply: PendingResponse,
) -> PendingResponse {
    let status = reply.status();
    let path = pages.path(status, address).and_then(|path| path.parse().ok());
    let Some(path) = path.filter(|_| status != StatusCode::SWITCHING_PROTOCOLS) else {
        return reply;
    };
    let (mut head, ()) = Request::new(()).into_parts();
    (head.uri, head.headers) = (path, headers.clone());
    for name in
        [CONTENT_LENGTH, EXPECT, RANGE, IF_NONE_MATCH, IF_MODIFIED_SINCE, PROXY_AUTHORIZATION]
    {
        head.headers.remove(name);
    }
    let mut subrequest = context.subrequest();
    let clock = Arc::clone(&context.worker.clock);
    let page = clock
        .timeout(
            ERROR_PAGE_TIMEOUT,
            forward(&mut subrequest, PoolName::Route(&pages.pool), &mut head),
        )
        .await;
    let Ok(Ok(mut page)) = page else { return reply };
    if matches!(reply, PendingResponse::Local(_)) {
        context.record_response(status.as_u16());
    }
    headers::remove_hop_by_hop(page.headers_mut());
    *page.status_mut() = status;
    context.replace_with_subrequest(subrequest);
    PendingResponse::Task(page)
}

/// Normalizes a request's host and path, and returns the host in the form that routes use, and the former path if it differs.
fn normalize_request(head: &mut Parts) -> Result<(String, Option<String>), ProxyError> {
    if head.method == Method::CONNECT {
        return Err(ProxyError::CONNECT_NOT_SUPPORTED);
    }
    let host = normalize::normalize_host(head)
        .and_then(|host| normalize::normalize_path(head).map(|path| (host, path)));
    host.map_err(|malformed| match malformed {
        MalformedRequest::Host => ProxyError::INVALID_HOST,
        MalformedRequest::Path => ProxyError::Malformed("The request path is not valid."),
    })
}

/// Forwards a request to a task and returns its response, handling protocol upgrades.
pub(super) async fn proxy_to_task(
    context: &mut RequestContext,
    pool: PoolName<'_>,
    head: &mut Parts,
    upgrade: Option<HeaderValue>,
    body: &mut Option<Incoming>,
) -> Result<Response<Incoming>, ProxyError> {
    let client_upgrade = head.extensions.remove::<OnUpgrade>();
    if let Some(protocol) = upgrade.filter(|_| client_upgrade.is_some()) {
        headers::set_upgrade(&mut head.headers, protocol);
    }
    context.is_retryable = body.as_ref().is_some_and(|body| is_retryable(&head.method, body));
    let length = body.as_ref().map_or(Some(0), |it| it.size_hint().exact());
    if length.is_some_and(|it| it > context.max_body_bytes) {
        return Err(ProxyError::BODY_TOO_LARGE);
    }
    headers::set_framing(head, length);
    take_body(context, body);
    let mut response = forward(context, pool, head).await?;
    if let Some(body) = &context.replayable_body {
        context.is_dedicated_connection |= early_response::may_be_unread(body, response.status());
    }
    context.record_response(response.status().as_u16());
    for cookie in std::mem::take(&mut context.cookies) {
        forward_auth::set_auth_cookie(response.headers_mut(), cookie);
    }
    let protocol = headers::remove_hop_by_hop(response.headers_mut());
    if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        let (Some(client_upgrade), Some(protocol)) = (client_upgrade, protocol) else {
            return Err(ProxyError::ConnectionClosed);
        };
        headers::set_upgrade(response.headers_mut(), protocol);
        tunnel_upgraded(context, client_upgrade, hyper::upgrade::on(&mut response));
    } else if response
        .headers()
        .get(CONTENT_TYPE)
        .is_some_and(|it| it.as_bytes().starts_with(b"text/event-stream"))
        && let Some(in_flight) = &mut context.in_flight
    {
        in_flight.mark_long_lived();
    }
    Ok(response)
}

/// Copies data between a client and a task after a protocol upgrade, until both have closed the connection.
fn tunnel_upgraded(context: &mut RequestContext, client_upgrade: OnUpgrade, task: OnUpgrade) {
    let mut context = context.detach_for_upgrade();
    if let Some(in_flight) = &mut context.in_flight {
        in_flight.mark_long_lived();
    }
    spawn(async move {
        if let (Ok(client_upgrade), Ok(task)) = (client_upgrade.await, task.await) {
            let copied =
                super::counted_copy::copy(TokioIo::new(client_upgrade), TokioIo::new(task));
            let (worker, call) =
                (Arc::clone(&context.worker), context.client_connection.service_call);
            let deadline = service_calls::revocation_deadline(&worker, call, ProxiedProtocol::Http);
            tokio::select! {
                bytes = copied => context.record_upgraded_bytes(bytes),
                () = poll_when_woken(deadline) => {}
            }
        }
        drop(context);
    });
}

fn access_log_entry(context: &RequestContext, head: &Parts, host: &str) -> AccessLogEntry {
    let text =
        |name| head.headers.get(name).map(|it| String::from_utf8_lossy(it.as_bytes()).into_owned());
    AccessLogEntry {
        at: context.worker.clock.now(),
        client: context.client.to_string(),
        method: head.method.to_string(),
        scheme: if context.client_connection.secure { "https" } else { "http" },
        host: host.to_owned(),
        path: head.uri.path_and_query().map(ToString::to_string).unwrap_or_default(),
        protocol: if head.version == Version::HTTP_2 { "HTTP/2" } else { "HTTP/1" },
        agent: text(USER_AGENT).unwrap_or_default(),
        referrer: text(REFERER).unwrap_or_default(),
        route: String::new(),
        status: 0,
    }
}

//! The connection to the local Docker Engine, which gets all requests that do not concern the
//! cluster, with streams and upgrades.
//!
//! Each request has its own connection: requests are rare, may stream indefinitely, and may be upgraded to raw
//! connections (attach, exec).
//!
//! A forwarded request uses an API version that the engine supports: the client's, or the nearest one, translated to keep
//! its meaning (`version_translation`).

mod version_translation;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::response::Response;
use futures::future::BoxFuture;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, StatusCode, Uri, header};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use serde_json::Value;
use swarm_app::LocalEngine;
use swarm_domain::text::url;
use swarm_domain::volume::image_volume::declared_volumes;
use swarm_env::{AsyncTaskScope, ByteStream, Env, Instant};
use tokio::net::UnixStream;

use self::version_translation::VersionTranslation;
use super::exec_sessions::ExecStart;
use crate::error::Error;
use crate::protocol::extract::caller_of;
use crate::protocol::raw_stream;
use crate::protocol::relay::ENGINE_REDIRECT;
use crate::protocol::version::{ApiVersion, BASE_VERSION};

/// The label of an engine's network that only holds a name. `swarm migrate` creates one for standalone containers whose network
/// mode names an overlay network, since engines from 25 on connect and start a container only if they find that name.
const PLACEHOLDER_LABEL: &str = "com.docker.swarm.network.placeholder";

/// Whether a network of the engine only holds a name, which the API hides.
pub(crate) fn is_placeholder(network: &Value) -> bool {
    network["Labels"].get(PLACEHOLDER_LABEL).is_some()
}

/// The longest wait for the engine to accept a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// How long to wait for the engine's complete response to a query that this API makes itself.
const QUERY_TIMEOUT: Duration = Duration::from_secs(3);
/// How long to wait for the engine to return a list.
const LIST_TIMEOUT: Duration = Duration::from_secs(20);
/// How long the API waits for the engine's API version while it handles a client's first request (`/_ping`), so that an
/// unresponsive engine does not block the client.
const PING_TIMEOUT: Duration = Duration::from_millis(500);
/// How long the range of API versions that the Docker Engine supports is cached. The cache expires because the engine may
/// be upgraded while this daemon runs.
const VERSION_RANGE_TTL: Duration = Duration::from_secs(30);
/// The largest engine response that the API reads into memory (`/info`, lists of networks).
pub(crate) const MAX_RESPONSE_BYTES: usize = 16 << 20;

/// Headers that belong to a connection and not to a message (RFC 9110 §7.6.1), and those between this daemon and its relay.
const HOP_BY_HOP: [HeaderName; 6] = [
    header::CONNECTION,
    header::TRANSFER_ENCODING,
    header::UPGRADE,
    header::TE,
    header::EXPECT,
    ENGINE_REDIRECT,
];

/// A request extension: the relay sends the request to the local engine itself, so that it outlasts this daemon. Only for
/// requests whose body and response the daemon does not change.
#[derive(Clone, Copy, Debug)]
pub(crate) struct EngineRedirect;

#[derive(Clone, Copy, Debug)]
struct VersionRange {
    min: ApiVersion,
    max: ApiVersion,
    fetched_at: Instant,
}

/// A client for the local Docker Engine. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct LocalEngineClient {
    socket: Arc<PathBuf>,
    env: Env,
    scope: AsyncTaskScope,
    range: Arc<Mutex<Option<VersionRange>>>,
}

impl LocalEngineClient {
    pub(crate) fn new(socket: PathBuf, env: Env, scope: AsyncTaskScope) -> Self {
        Self { socket: Arc::new(socket), env, scope, range: Arc::default() }
    }

    /// Forwards a request to the engine in an API version that it supports, and returns the engine's response. Fails with 403
    /// unless the caller is an admin; 503 when the engine cannot be reached; 400 when the engine is too old for the request.
    pub(crate) async fn forward(
        &self,
        request: Request<Body>,
        version: Option<ApiVersion>,
    ) -> Result<Response, Error> {
        caller_of(request.extensions()).authorize_engine_access()?;
        self.forward_unprivileged(request, version).await
    }

    /// Forwards a request without an authorization check. Only for requests that give no control over the engine.
    pub(crate) async fn forward_unprivileged(
        &self,
        request: Request<Body>,
        version: Option<ApiVersion>,
    ) -> Result<Response, Error> {
        let Some(from) = version else { return self.forward_verbatim(request, None).await };
        let to = self.nearest_version(from).await;
        if from == to {
            return self.forward_verbatim(request, version).await;
        }
        if from > to.max(BASE_VERSION) {
            return Err(Error::bad_request(from.too_new_for(self.announced_version())));
        }
        version_translation::forward(self, request, VersionTranslation { from, to }).await
    }

    /// Forwards a request untranslated, with the given version prefix or none.
    pub(crate) async fn forward_verbatim(
        &self,
        request: Request<Body>,
        version: Option<ApiVersion>,
    ) -> Result<Response, Error> {
        let engine = self.connect().await?;
        if request.extensions().get::<EngineRedirect>().is_none() {
            return self.forward_over(engine, request, version).await;
        }
        let socket = std::path::absolute(&*self.socket).map_err(|it| Error::bad_gateway(&it))?;
        let target = serde_json::json!([
            socket.to_string_lossy(),
            rewritten(request.uri(), version)?.to_string()
        ]);
        let redirect = Response::builder().header(ENGINE_REDIRECT, target.to_string());
        redirect.body(Body::empty()).map_err(|_| Error::no_route())
    }

    pub(crate) async fn forward_over(
        &self,
        engine: impl ByteStream,
        mut request: Request<Body>,
        version: Option<ApiVersion>,
    ) -> Result<Response, Error> {
        let wants_upgrade = request.headers().contains_key(header::UPGRADE);
        let client = wants_upgrade.then(|| hyper::upgrade::on(&mut request));
        let exec = request.extensions_mut().remove::<ExecStart>();
        let uri = rewritten(request.uri(), version)?;
        let upgrade = request.headers().get(header::UPGRADE).cloned();
        let (mut parts, body) = request.into_parts();
        parts.uri = uri;
        strip_hop_by_hop(&mut parts.headers);
        parts.headers.insert(header::HOST, HeaderValue::from_static("docker"));
        if let Some(protocol) = upgrade {
            parts.headers.insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
            parts.headers.insert(header::UPGRADE, protocol);
        }
        let mut response =
            exchange(&self.scope, Box::new(engine), Request::from_parts(parts, body)).await?;
        if response.status() != StatusCode::SWITCHING_PROTOCOLS {
            strip_hop_by_hop(response.headers_mut());
            return Ok(response.map(Body::new));
        }
        let engine = hyper::upgrade::on(&mut response);
        if let Some(client) = client {
            let relay = raw_stream::relay(client, engine, exec.map(ExecStart::open));
            self.scope.spawn("hijacked connection", relay);
        }
        let (parts, _) = response.into_parts();
        Ok(Response::from_parts(parts, Body::empty()))
    }

    /// Fetches JSON from the local Docker Engine, in the API version that [`Self::versioned_path`] selects; `None` if the
    /// engine is unavailable or returns an error.
    pub(crate) async fn query(&self, path: &str, wanted: Option<ApiVersion>) -> Option<Value> {
        let pending = async {
            let path = self.versioned_path(path, wanted).await;
            self.query_raw(&path).await
        };
        self.env.clock.timeout(QUERY_TIMEOUT, pending).await.ok().flatten()
    }

    async fn query_raw(&self, path_and_query: &str) -> Option<Value> {
        let response = self.stream(path_and_query).await.ok()?;
        if !response.status().is_success() {
            return None;
        }
        let bytes = axum::body::to_bytes(response.into_body(), MAX_RESPONSE_BYTES).await.ok()?;
        serde_json::from_slice(&bytes).ok()
    }

    /// Fetches a list of objects, such as networks, from the local Docker Engine. A missing or truncated response is an
    /// error, so that a partial result is not mistaken for the complete list.
    pub(crate) async fn list(&self, path_and_query: &str) -> Result<Vec<Value>, Error> {
        let pending = async {
            let response = self.stream(path_and_query).await?;
            if !response.status().is_success() {
                return Err(engine_error(response).await);
            }
            let bytes = axum::body::to_bytes(response.into_body(), MAX_RESPONSE_BYTES).await;
            let bytes = bytes.map_err(|error| Error::bad_gateway(&error))?;
            serde_json::from_slice(&bytes).map_err(|error| Error::bad_gateway(&error))
        };
        let response = self.env.clock.timeout(LIST_TIMEOUT, pending).await;
        response.unwrap_or_else(|_| Err(Error::unavailable("the Docker Engine does not respond")))
    }

    /// Opens a streaming response from the engine. The path includes the version, as [`Self::versioned_path`] returns it.
    pub(crate) async fn stream(&self, path_and_query: &str) -> Result<Response, Error> {
        let request = Request::builder()
            .method(Method::GET)
            .uri(path_and_query)
            .header(header::HOST, "docker")
            .body(Body::empty())
            .map_err(|error| Error::internal(error.to_string()))?;
        Ok(self.send(request).await?.map(Body::new))
    }

    /// Sends a POST request over a connection to any engine, and returns the raw connection to which it is upgraded.
    pub(crate) async fn upgrade(
        &self,
        engine: impl ByteStream,
        path_and_query: &str,
        body: Option<&Value>,
    ) -> Result<TokioIo<hyper::upgrade::Upgraded>, Error> {
        let request = Request::post(path_and_query)
            .header(header::HOST, "docker")
            .header(header::CONNECTION, "Upgrade")
            .header(header::UPGRADE, "tcp")
            .header(header::CONTENT_TYPE, "application/json")
            .body(body.map_or_else(Body::empty, |json| json.to_string().into()))
            .map_err(|error| Error::internal(error.to_string()))?;
        self.send_upgrade(engine, request).await
    }

    /// Sends a request that asks for another protocol, and returns the raw connection.
    pub(crate) async fn send_upgrade(
        &self,
        engine: impl ByteStream,
        request: Request<Body>,
    ) -> Result<TokioIo<hyper::upgrade::Upgraded>, Error> {
        let response = exchange(&self.scope, Box::new(engine), request).await?;
        if response.status() != StatusCode::SWITCHING_PROTOCOLS {
            return Err(engine_error(response.map(Body::new)).await);
        }
        let raw = hyper::upgrade::on(response).await;
        raw.map(TokioIo::new).map_err(|error| Error::bad_gateway(&error))
    }

    /// Whether the engine accepts connections.
    pub(crate) async fn is_available(&self) -> bool {
        self.connect().await.is_ok()
    }

    async fn send(&self, request: Request<Body>) -> Result<Response<hyper::body::Incoming>, Error> {
        let engine = self.connect().await?;
        exchange(&self.scope, Box::new(engine), request).await
    }

    pub(crate) async fn connect(&self) -> Result<UnixStream, Error> {
        let absent = |why: String| {
            Error::unavailable(format!(
                "there is no Docker Engine at {}: {why}; start it, or configure its socket path \
                 for the daemon (the swarm's own objects are served without it)",
                self.socket.display()
            ))
        };
        let connecting = UnixStream::connect(self.socket.as_path());
        match self.env.clock.timeout(CONNECT_TIMEOUT, connecting).await {
            Ok(Ok(stream)) => Ok(stream),
            Ok(Err(error)) => Err(absent(error.to_string())),
            Err(_) => Err(absent("it does not respond".to_owned())),
        }
    }

    /// Requests the engine's `/version` and caches the range of API versions in it.
    pub(crate) async fn version(&self) -> Option<Value> {
        let pending = self.env.clock.timeout(QUERY_TIMEOUT, self.query_raw("/version"));
        let response = pending.await.ok().flatten()?;
        let version = |name: &str| ApiVersion::parse(response.get(name)?.as_str()?);
        if let (Some(min), Some(max)) = (version("MinAPIVersion"), version("ApiVersion")) {
            let range = VersionRange { min, max, fetched_at: self.env.clock.instant() };
            *self.range.lock() = Some(range);
        }
        Some(response)
    }

    /// Returns the newest API version that the engine supports; the cached one if the engine hangs.
    pub(crate) async fn newest(&self) -> Option<ApiVersion> {
        let range = self.env.clock.timeout(PING_TIMEOUT, self.range()).await;
        range.unwrap_or_else(|_| self.cached_range()).map(|range| range.max)
    }

    /// Returns the API version to which clients negotiate, by the engine's latest response.
    pub(crate) fn announced_version(&self) -> ApiVersion {
        self.cached_range().map_or(BASE_VERSION, |range| range.max.max(BASE_VERSION))
    }

    fn cached_range(&self) -> Option<VersionRange> {
        *self.range.lock()
    }

    /// Returns the engine's range of API versions; the cached one if the engine does not respond.
    async fn range(&self) -> Option<VersionRange> {
        let now = self.env.clock.instant();
        if self.cached_range().is_none_or(|range| now.since(range.fetched_at) >= VERSION_RANGE_TTL)
        {
            self.version().await;
        }
        self.cached_range()
    }

    async fn nearest_version(&self, wanted: ApiVersion) -> ApiVersion {
        self.range().await.map_or(wanted, |range| wanted.max(range.min).min(range.max))
    }

    /// Prefixes a path with an API version: of the versions that the Docker Engine supports, the one nearest to the
    /// client's. Used for requests whose responses differ between versions only in format. If the client named no
    /// version, the one nearest to [`BASE_VERSION`] is used, because newer responses may have another format.
    pub(crate) async fn versioned_path(
        &self,
        path_and_query: &str,
        wanted: Option<ApiVersion>,
    ) -> String {
        let version = self.nearest_version(wanted.unwrap_or(BASE_VERSION)).await;
        format!("/v{version}{path_and_query}")
    }
}

impl LocalEngine for LocalEngineClient {
    fn network_name<'a>(&'a self, text: &'a str) -> BoxFuture<'a, Option<String>> {
        Box::pin(async move {
            let found = self.query(&format!("/networks/{}", url::escape(text)), None).await?;
            let name = found.get("Name").filter(|_| !is_placeholder(&found));
            Some(name?.as_str()?.to_owned())
        })
    }

    fn image_id<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Option<String>> {
        Box::pin(async move {
            let found = self.query(&format!("/images/{}/json", url::escape(name)), None).await?;
            Some(found.get("Id")?.as_str()?.to_owned())
        })
    }

    fn image_volumes<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Option<BTreeSet<String>>> {
        Box::pin(async move {
            let found = self.query(&format!("/images/{}/json", url::escape(name)), None).await?;
            Some(declared_volumes(&found["Config"]))
        })
    }
}

/// Sends the only request of a connection.
pub(crate) async fn exchange(
    scope: &AsyncTaskScope,
    stream: Box<dyn ByteStream>,
    request: Request<Body>,
) -> Result<Response<hyper::body::Incoming>, Error> {
    let broken = |error: hyper::Error| Error::bad_gateway(&error);
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await.map_err(broken)?;
    scope.spawn("engine connection", async move {
        if let Err(error) = connection.with_upgrades().await {
            tracing::debug!(%error, "a connection to the engine ended");
        }
    });
    sender.send_request(request).await.map_err(broken)
}

/// Returns a request's URI with the given API version as its prefix, for forwarding to the engine. `uri` must not have a
/// version prefix.
fn rewritten(uri: &Uri, version: Option<ApiVersion>) -> Result<Uri, Error> {
    let rest = uri.path_and_query().map_or("/", http::uri::PathAndQuery::as_str);
    let text = version.map_or_else(|| rest.to_owned(), |version| format!("/v{version}{rest}"));
    text.parse().map_err(|_| Error::no_route())
}

fn strip_hop_by_hop(headers: &mut HeaderMap) {
    for name in HOP_BY_HOP {
        headers.remove(name);
    }
}

/// Converts an engine's error response to an [`Error`] with the engine's own message.
pub(crate) async fn engine_error(response: Response) -> Error {
    let status = response.status();
    let body = axum::body::to_bytes(response.into_body(), MAX_RESPONSE_BYTES).await;
    let parsed = body.ok().and_then(|body| serde_json::from_slice::<Value>(&body).ok());
    let message = parsed.as_ref().and_then(|parsed| parsed["message"].as_str());
    Error::new(status, message.unwrap_or("the Docker Engine rejected the request"))
}

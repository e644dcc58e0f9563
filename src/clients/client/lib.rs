//! The client of a daemon's API, for programs and the command line. `swarm::client` is its stable part.
//!
//! It speaks the Docker Engine API. On a Unix socket each request opens its own connection,
//! which costs 50 µs and leaves no state to manage. Every request except a stream has a timeout, so that a hung daemon
//! does not hang the caller.

pub mod address;
mod api_path;
pub mod auth;
pub mod awaited_version;
pub mod caller_role;
#[warn(missing_docs, reason = "these are the methods and types of `swarm::client`")]
mod calls;
pub mod connection;
pub mod context;
pub mod docker_config;
pub mod docker_swarm;
pub mod engine_api;
mod error;
pub mod extensions;
pub mod filters;
pub mod follow;
pub mod image;
mod legacy_texts;
pub mod log_frames;
pub mod observer;
pub mod os;
pub mod push;
pub mod reply;
pub mod service_actions;
pub mod stack;

use std::time::Duration;

use anyhow::Context;
use bytes::Bytes;
use http::{Method, Request, StatusCode};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use serde::Serialize;
use serde::de::DeserializeOwned;
use swarm_api_types::errors::{ErrorCode, ErrorResponse};

use address::Address;
use address::tls::TlsEndpoint;
use api_path::ApiPath;
use caller_role::CallerRole;
use connection::{ConnectError, ConnectionPool, HttpConnection};

pub use calls::events::ClusterEvent;
pub use calls::exec::CommandOutput;
pub use calls::health::{ContainerHealth, ServiceEndpoint, ServiceHealth};
pub use calls::logs::{LogLine, LogOptions};
pub use calls::services::{InstanceInfo, ServiceInfo};
pub use calls::stacks::{DeployReport, StackDeploy, StackInfo};
pub use error::Error;

/// The path prefix with the version of the Engine API that this client uses.
const API_VERSION_PREFIX: &str = "/v1.41";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// The timeout of a POST request, which may wait for other nodes (join, leave).
const LONG_REQUEST_TIMEOUT: Duration = Duration::from_secs(180);

/// A client of one daemon's API. Clones are cheap and share their connections.
#[derive(Clone, Debug)]
pub struct Client {
    pool: ConnectionPool,
    /// The prefix of all paths, with the version of the Engine API.
    version_prefix: &'static str,
    role: CallerRole,
}

/// An error response from the daemon, displayed in Docker's wording without the gRPC status.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("Error response from daemon: {}", without_grpc_status(.message))]
pub struct ApiError {
    pub status: u16,
    pub message: String,
    pub code: ErrorCode,
}

/// The error for a request that the daemon did not respond to in time.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the request {path} to the swarm daemon timed out after {seconds} s: it may still take \
     effect; check before you retry"
)]
struct RequestTimeout {
    path: String,
    seconds: u64,
}

#[doc(hidden)]
impl Client {
    /// Creates a client for the daemon at an address. It connects on the first request.
    pub fn new(address: Address) -> Self {
        Self {
            pool: ConnectionPool::new(address),
            version_prefix: API_VERSION_PREFIX,
            role: CallerRole::default(),
        }
    }

    /// Makes the client record its account's role in a value that others read.
    #[must_use]
    pub fn with_caller_role(self, role: CallerRole) -> Self {
        Self { role, ..self }
    }

    fn versioned(&self, route: &ApiPath) -> String {
        format!("{}{}", self.version_prefix, route.path)
    }

    /// Returns the address of the daemon.
    pub const fn address(&self) -> &Address {
        self.pool.address()
    }

    /// Whether the daemon responds within two seconds.
    pub async fn ping(&self) -> anyhow::Result<bool> {
        let is_forbidden = |error: &anyhow::Error| {
            matches!(error.downcast_ref::<ConnectError>(), Some(ConnectError::Forbidden { .. }))
        };
        let ping = self.send(Method::GET, "/_ping", None, None);
        match os::timeout(Duration::from_secs(2), ping).await {
            Some(Ok((response, _))) => Ok(response.status() == StatusCode::OK),
            Some(Err(error)) if is_forbidden(&error) => Err(error),
            Some(Err(_)) | None => Ok(false),
        }
    }

    /// Sends a GET request and deserializes the response.
    pub(crate) async fn get<T: DeserializeOwned>(&self, route: &ApiPath) -> anyhow::Result<T> {
        let body = self.get_raw(route).await?;
        parse(&body, route)
    }

    /// Sends a GET request with registry credentials, and deserializes the response.
    pub(crate) async fn get_with_registry_auth<T: DeserializeOwned>(
        &self,
        route: &ApiPath,
        registry_auth: Option<&str>,
    ) -> anyhow::Result<T> {
        let path = self.versioned(route);
        let header = registry_auth.map(|auth| ("X-Registry-Auth", auth));
        let exchange = self.exchange(Method::GET, &path, None, header);
        let body = os::timeout(REQUEST_TIMEOUT, exchange)
            .await
            .ok_or_else(|| timeout_error(route, REQUEST_TIMEOUT))??;
        parse(&body, route)
    }

    /// Sends a GET request and returns the response body unparsed.
    pub(crate) async fn get_raw(&self, route: &ApiPath) -> anyhow::Result<Bytes> {
        self.call(Method::GET, route, None, REQUEST_TIMEOUT).await
    }

    /// Sends a POST request with a JSON body, and ignores the response body.
    pub(crate) async fn post<B: Serialize>(&self, route: &ApiPath, body: &B) -> anyhow::Result<()> {
        self.post_raw(route, body, None).await.map(|_| ())
    }

    /// Sends a POST request with a JSON body, and deserializes the response.
    pub(crate) async fn post_for<B: Serialize, T: DeserializeOwned>(
        &self,
        route: &ApiPath,
        body: &B,
        registry_auth: Option<&str>,
    ) -> anyhow::Result<T> {
        let reply = self.post_raw(route, body, registry_auth).await?;
        parse(&reply, route)
    }

    async fn post_raw<B: Serialize>(
        &self,
        route: &ApiPath,
        body: &B,
        registry_auth: Option<&str>,
    ) -> anyhow::Result<Bytes> {
        let body = serde_json::to_vec(body).context("cannot encode the request")?;
        let path = self.versioned(route);
        let header = registry_auth.map(|auth| ("X-Registry-Auth", auth));
        let exchange = self.exchange(Method::POST, &path, Some(body), header);
        os::timeout(LONG_REQUEST_TIMEOUT, exchange)
            .await
            .ok_or_else(|| timeout_error(route, LONG_REQUEST_TIMEOUT))?
    }

    /// Sends a POST request with a raw body and one additional header, and returns the response body unparsed.
    pub(crate) async fn post_bytes(
        &self,
        route: &ApiPath,
        body: Vec<u8>,
        header: (&str, &str),
    ) -> anyhow::Result<Bytes> {
        let path = self.versioned(route);
        let exchange = self.exchange(Method::POST, &path, Some(body), Some(header));
        os::timeout(LONG_REQUEST_TIMEOUT, exchange)
            .await
            .ok_or_else(|| timeout_error(route, LONG_REQUEST_TIMEOUT))?
    }

    /// Sends a POST request without a body, and deserializes the response.
    pub(crate) async fn post_empty_for<T: DeserializeOwned>(
        &self,
        route: &ApiPath,
    ) -> anyhow::Result<T> {
        let reply = self.call(Method::POST, route, None, LONG_REQUEST_TIMEOUT).await?;
        parse(&reply, route)
    }

    /// Sends a POST request without a body, and ignores the response body.
    pub(crate) async fn post_empty(&self, route: &ApiPath) -> anyhow::Result<()> {
        self.call(Method::POST, route, None, LONG_REQUEST_TIMEOUT).await.map(|_| ())
    }

    /// Sends a DELETE request.
    pub(crate) async fn delete(&self, route: &ApiPath) -> anyhow::Result<()> {
        self.call(Method::DELETE, route, None, REQUEST_TIMEOUT).await.map(|_| ())
    }

    /// Sends a GET request whose response is streamed until either side closes it.
    pub(crate) async fn stream(&self, route: &ApiPath) -> anyhow::Result<ResponseStream> {
        self.stream_of(Method::GET, route, None).await
    }

    /// Sends a POST request whose response streams the operation's progress.
    pub(crate) async fn post_stream(
        &self,
        route: &ApiPath,
        header: Option<(&str, &str)>,
    ) -> anyhow::Result<ResponseStream> {
        self.stream_of(Method::POST, route, header).await
    }

    /// Upgrades a request to a raw connection, and returns the connection with the response headers.
    pub(crate) async fn upgrade(
        &self,
        route: &ApiPath,
        body: Option<Vec<u8>>,
    ) -> anyhow::Result<(TokioIo<Upgraded>, http::HeaderMap)> {
        let path = self.versioned(route);
        let header = Some((http::header::UPGRADE.as_str(), "tcp"));
        let (response, _connection) =
            os::timeout(REQUEST_TIMEOUT, self.send(Method::POST, &path, body, header))
                .await
                .ok_or_else(|| timeout_error(route, REQUEST_TIMEOUT))??;
        let status = response.status();
        if status != StatusCode::SWITCHING_PROTOCOLS {
            let bytes = response
                .into_body()
                .collect()
                .await
                .context("the connection to the daemon was lost")?;
            return Err(parse_error_response(status, &bytes.to_bytes()).into());
        }
        let headers = response.headers().clone();
        let raw =
            hyper::upgrade::on(response).await.context("the connection to the daemon was lost")?;
        Ok((TokioIo::new(raw), headers))
    }

    async fn stream_of(
        &self,
        method: Method,
        route: &ApiPath,
        header: Option<(&str, &str)>,
    ) -> anyhow::Result<ResponseStream> {
        let path = self.versioned(route);
        let (response, _connection) =
            os::timeout(REQUEST_TIMEOUT, self.send(method, &path, None, header))
                .await
                .ok_or_else(|| timeout_error(route, REQUEST_TIMEOUT))??;
        let (http::response::Parts { status, headers, .. }, body) = response.into_parts();
        if !status.is_success() {
            let bytes =
                body.collect().await.context("the connection to the daemon was lost")?.to_bytes();
            return Err(parse_error_response(status, &bytes).into());
        }
        Ok(ResponseStream { headers, body, buffer: Vec::new() })
    }

    async fn call(
        &self,
        method: Method,
        route: &ApiPath,
        body: Option<Vec<u8>>,
        deadline: Duration,
    ) -> anyhow::Result<Bytes> {
        let path = self.versioned(route);
        let exchange = self.exchange(method, &path, body, None);
        os::timeout(deadline, exchange).await.ok_or_else(|| timeout_error(route, deadline))?
    }

    async fn exchange(
        &self,
        method: Method,
        path: &str,
        body: Option<Vec<u8>>,
        header: Option<(&str, &str)>,
    ) -> anyhow::Result<Bytes> {
        let (response, connection) = self.send(method, path, body, header).await?;
        let status = response.status();
        let body = response
            .into_body()
            .collect()
            .await
            .context("the connection to the daemon was lost")?;
        let bytes = body.to_bytes();
        self.pool.release(connection);
        if status.is_success() {
            Ok(bytes)
        } else {
            Err(parse_error_response(status, &bytes).into())
        }
    }

    async fn send(
        &self,
        method: Method,
        path: &str,
        body: Option<Vec<u8>>,
        header: Option<(&str, &str)>,
    ) -> anyhow::Result<(http::Response<Incoming>, HttpConnection)> {
        let mut request = self.request_builder(method, path);
        if body.is_some() {
            request = request.header(http::header::CONTENT_TYPE, "application/json");
        }
        if let Some((name, value)) = header {
            request = request.header(name, value);
        }
        let request = request
            .body(Full::new(Bytes::from(body.unwrap_or_default())))
            .context("cannot build the request")?;
        self.pool.send(request).await.inspect(|(response, _)| self.role.record(response))
    }

    /// Begins a request with the headers that every request has.
    fn request_builder(&self, method: Method, path: &str) -> http::request::Builder {
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header(http::header::HOST, "swarm")
            .header(http::header::USER_AGENT, concat!("swarm/", env!("CARGO_PKG_VERSION")));
        match self.address() {
            Address::Tls(TlsEndpoint { authorization: Some(token), .. }) => {
                request.header(http::header::AUTHORIZATION, token)
            }
            Address::Tls(_) | Address::Socket(_) | Address::Ssh(_) => request,
        }
    }
}

#[derive(Debug)]
pub struct ResponseStream {
    pub headers: http::HeaderMap,
    body: Incoming,
    /// The buffered bytes of an incomplete line.
    buffer: Vec<u8>,
}

impl ResponseStream {
    pub async fn next(&mut self) -> anyhow::Result<Option<Bytes>> {
        while let Some(frame) = self.body.frame().await {
            if let Ok(data) =
                frame.context("the daemon closed the stream unexpectedly")?.into_data()
            {
                return Ok(Some(data));
            }
        }
        Ok(None)
    }

    /// Returns the next object of a newline-delimited JSON stream, or `None` at its end.
    pub async fn next_object<T: DeserializeOwned>(&mut self) -> anyhow::Result<Option<T>> {
        loop {
            if let Some(end) = self.buffer.iter().position(|byte| *byte == b'\n') {
                let connection: Vec<u8> = self.buffer.drain(..=end).collect();
                let object = serde_json::from_slice(&connection);
                return object.map(Some).context("cannot parse the daemon's response");
            }
            match self.next().await? {
                Some(more) => self.buffer.extend_from_slice(&more),
                None => return Ok(None),
            }
        }
    }
}

fn parse<T: DeserializeOwned>(body: &[u8], route: &ApiPath) -> anyhow::Result<T> {
    serde_json::from_slice(body)
        .with_context(|| format!("cannot parse the daemon's response to {}", route.path))
}

fn timeout_error(route: &ApiPath, deadline: Duration) -> anyhow::Error {
    RequestTimeout { path: route.path.clone(), seconds: deadline.as_secs() }.into()
}

/// Removes the gRPC status that begins many of Docker's messages. The API keeps it, because programs match on it.
fn without_grpc_status(message: &str) -> &str {
    let status =
        message.strip_prefix("rpc error: code = ").and_then(|it| it.split_once(" desc = "));
    status.map_or(message, |(_, description)| description)
}

/// Parses the daemon's error response. The daemon's messages name Docker's commands, such as `docker swarm init`; they
/// are rewritten to this program's, such as `swarm init`.
fn parse_error_response(status: StatusCode, body: &[u8]) -> ApiError {
    let ErrorResponse { message, code } = serde_json::from_slice(body).unwrap_or_else(|_| {
        let text = String::from_utf8_lossy(body).trim().to_owned();
        let message =
            if text.is_empty() { format!("HTTP status {status} with an empty body") } else { text };
        ErrorResponse { message, code: None }
    });
    let code = code.unwrap_or_else(|| legacy_texts::error_code(status.as_u16(), &message));
    let message = message
        .replace("docker swarm ", "swarm ")
        .replace("docker node ", "swarm node ")
        .replace("docker service ", "swarm service ")
        .replace("docker info", "swarm info");
    ApiError { status: status.as_u16(), message, code }
}

/// Replaces an older daemon's error for a route that it lacks with advice.
pub(crate) fn explain_unknown_route(error: anyhow::Error) -> anyhow::Error {
    match has_code(&error, ErrorCode::UnknownRoute) {
        true => anyhow::anyhow!("the manager's version does not have this command: upgrade it"),
        false => error,
    }
}

#[doc(hidden)]
pub fn has_code(error: &anyhow::Error, code: ErrorCode) -> bool {
    error.downcast_ref::<ApiError>().is_some_and(|it| it.code == code)
}

/// Whether an error is the daemon's status 404, "not found".
pub fn is_not_found(error: &anyhow::Error) -> bool {
    error.downcast_ref::<ApiError>().is_some_and(|refusal| refusal.status == 404)
}

/// Returns one error with the messages of all failures, if there are any.
pub fn combine_failures(failures: &[String]) -> anyhow::Result<()> {
    if failures.is_empty() { Ok(()) } else { anyhow::bail!("{}", failures.join("\n")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn swarm_commands_in_errors_are_rewritten_and_engine_commands_are_not() {
        let told = |text: &str| {
            let body = serde_json::json!({ "message": text }).to_string();
            parse_error_response(StatusCode::SERVICE_UNAVAILABLE, body.as_bytes()).message
        };
        assert_eq!(told("Use \"docker swarm leave\""), "Use \"swarm leave\"");
        let engines = "run `docker -H unix:///var/run/docker.sock swarm leave --force` first";
        assert_eq!(told(engines), engines);
    }

    #[test]
    fn the_text_of_an_error_counts_only_without_a_code() {
        let code = |body: &str| parse_error_response(StatusCode::NOT_FOUND, body.as_bytes()).code;
        assert_eq!(
            code(r#"{"message": "page not found", "code": "not-found"}"#),
            ErrorCode::NotFound
        );
        assert_eq!(code(r#"{"message": "page not found"}"#), ErrorCode::UnknownRoute);
        assert_eq!(code(r#"{"message": "x", "code": "of-a-later-release"}"#), ErrorCode::Unknown);
    }
}

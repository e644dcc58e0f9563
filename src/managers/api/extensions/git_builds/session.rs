//! The session through which BuildKit asks for registry credentials. Without one, it pulls from no registry that issues tokens.
//!
//! `POST /session` turns the connection around: the engine then makes gRPC calls on it. It takes other ways for the calls that
//! are not implemented here, and fetches tokens itself.
//!
//! The engine's BuildKit ignores `X-Registry-Config`, and pulling the base images beforehand would mean evaluating the
//! Dockerfile. The API of Engine 29 marks `/session` as deprecated.

use std::sync::Arc;

use axum::body::{Body, Bytes};
use http::{HeaderMap, HeaderValue, Request, Response, header};
use http_body_util::StreamBody;
use hyper::body::{Frame, Incoming};
use hyper::upgrade::Upgraded;
use prost::Message;
use swarm_domain::NodeId;
use swarm_domain::git_source::{GitSource, GitSourceSpec};
use swarm_env::AsyncTaskScope;

use crate::context::HandlerContext;
use crate::error::Error;

const CREDENTIALS_METHOD: &str = "/moby.filesync.v1.Auth/Credentials";
/// The engine ends a session that does not answer this call.
const HEALTH_METHOD: &str = "/grpc.health.v1.Health/Check";
/// A `HealthCheckResponse` with the status `SERVING`.
const SERVING: [u8; 2] = [8, 1];
const STATUS_OK: &str = "0";
const STATUS_UNIMPLEMENTED: &str = "12";
/// The size of the compression flag and the length before a gRPC message.
const PREFIX_BYTES: usize = 5;
const MAX_REQUEST_BYTES: usize = 4096;

#[derive(Message)]
struct CredentialsRequest {
    #[prost(string, tag = "1")]
    host: String,
}

/// A secret without a user name is an identity token. Both are empty for anonymous access.
#[derive(Message)]
struct CredentialsResponse {
    #[prost(string, tag = "1")]
    username: String,
    #[prost(string, tag = "2")]
    secret: String,
}

/// Runs the calls of a connection as tasks of the API.
#[derive(Clone)]
struct CallExecutor(AsyncTaskScope);

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for CallExecutor {
    fn execute(&self, call: F) {
        self.0.spawn("build session call", call);
    }
}

/// Opens a session with a node's engine. It ends when the connection is dropped.
pub(super) async fn connect(
    ctx: &HandlerContext,
    node: NodeId,
    id: &str,
) -> Result<Upgraded, Error> {
    let request = Request::post("/session")
        .header(header::HOST, "docker")
        .header(header::CONNECTION, "Upgrade")
        .header(header::UPGRADE, "h2c")
        .header("X-Docker-Expose-Session-Uuid", id)
        .header("X-Docker-Expose-Session-Grpc-Method", CREDENTIALS_METHOD)
        .body(Body::empty())
        .map_err(|error| Error::internal(error.to_string()))?;
    Ok(ctx.engines.send_upgrade(node, request).await?.into_inner())
}

/// Answers the engine's calls. If the session ends early, the build reports that when it needs the session.
pub(super) async fn serve(ctx: &HandlerContext, connection: Upgraded, source: Arc<GitSource>) -> ! {
    let service = hyper::service::service_fn(move |call| respond(call, Arc::clone(&source)));
    let server = hyper::server::conn::http2::Builder::new(CallExecutor(ctx.scope.clone()));
    if let Err(error) = server.serve_connection(connection, service).await {
        tracing::debug!(%error, "the session of a build has ended");
    }
    std::future::pending().await
}

async fn respond(
    call: Request<Incoming>,
    source: Arc<GitSource>,
) -> Result<Response<Body>, http::Error> {
    let (head, body) = call.into_parts();
    let response = Response::builder().header(header::CONTENT_TYPE, "application/grpc");
    let request = axum::body::to_bytes(Body::new(body), MAX_REQUEST_BYTES);
    let message = match head.uri.path() {
        HEALTH_METHOD => request.await.ok().map(|_| SERVING.to_vec()),
        CREDENTIALS_METHOD => request.await.ok().and_then(|bytes| {
            let request = CredentialsRequest::decode(bytes.get(PREFIX_BYTES..)?).ok()?;
            Some(credentials(&source.spec, &request.host).encode_to_vec())
        }),
        _ => None,
    };
    let Some(message) = message else {
        return response.header("grpc-status", STATUS_UNIMPLEMENTED).body(Body::empty());
    };
    let length = u32::try_from(message.len()).unwrap_or_default().to_be_bytes();
    let data = Bytes::from([&[0][..], &length, &message].concat());
    let mut trailers = HeaderMap::new();
    trailers.insert("grpc-status", HeaderValue::from_static(STATUS_OK));
    let frames = [Frame::data(data), Frame::trailers(trailers)].map(Ok::<_, !>);
    response.body(Body::new(StreamBody::new(futures::stream::iter(frames))))
}

fn credentials(spec: &GitSourceSpec, host: &str) -> CredentialsResponse {
    let found = spec.registry_credentials(host).unwrap_or_default();
    let field = |name: &str| found[name].as_str().unwrap_or_default().to_owned();
    match field("identitytoken") {
        token if token.is_empty() => {
            CredentialsResponse { username: field("username"), secret: field("password") }
        }
        token => CredentialsResponse { username: String::new(), secret: token },
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use swarm_domain::container::RegistryAuth;

    use super::*;

    #[test]
    fn a_registry_gets_only_its_own_credentials() {
        let hub = RegistryAuth::of(&json!({"username": "me", "password": "hub"}));
        let own = RegistryAuth::of(&json!({"username": "me", "identitytoken": "token"}));
        let spec =
            json!({"Url": "https://a.test/a", "RegistryAuth": {"docker.io": hub, "r.test": own}});
        let spec = serde_json::from_value(spec).unwrap();
        let found =
            ["registry-1.docker.io", "r.test", "r.test:5000"].map(|it| credentials(&spec, it));
        assert_eq!(
            found.map(|it| format!("{}:{}", it.username, it.secret)),
            ["me:hub", ":token", ":"]
        );
    }
}

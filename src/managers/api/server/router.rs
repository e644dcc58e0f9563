//! The router built from the route table, the handling of the version prefix, and the headers of every response.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::{DefaultBodyLimit, State};
use axum::middleware::from_fn_with_state;
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodRouter, any};
use http::{HeaderValue, Method, Request, StatusCode, Uri};
use swarm_env::{ApiRequestClass, StatusClass};
use tower::ServiceExt;

use super::lifecycle::ServerLifecycle;
use super::route_entry::ApiRoute;
use super::{access, table};
use crate::ApiDependencies;
use crate::context::HandlerContext;
use crate::docker::account_exec::{self, ExecSessionRequest};
use crate::docker::container_list::TaskContainerQuery;
use crate::docker::engine::{EngineRedirect, LocalEngineClient};
use crate::docker::task_containers;
use crate::docker::translation::{ContainerKind, EngineTranslation, shows_containers};
use crate::error::Error;
use crate::extensions::cluster_volumes;
use crate::protocol::extract::{MAX_BODY_BYTES, caller_of};
use crate::protocol::relay::ENGINE_REDIRECT;
use crate::protocol::version::{
    ApiVersion, CLUSTER_VERSION, RequestedVersion, VERSION_MIN, split_prefix,
};
use crate::protocol::websocket;

/// The API as an HTTP service that turns requests into responses. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct ApiHttpService {
    router: Router,
    /// The paths of all routes; all other paths are forwarded to the engine.
    paths: Arc<[&'static str]>,
    deps: Arc<ApiDependencies>,
    engine: LocalEngineClient,
    pub(crate) lifecycle: ServerLifecycle,
}

impl ApiHttpService {
    pub(crate) fn new(ctx: HandlerContext) -> Self {
        let (deps, engine) = (Arc::clone(&ctx.deps), ctx.engine.clone());
        let lifecycle = ServerLifecycle::new(Arc::clone(&ctx.deps));
        let routes = LocallyHandledRoutes::all();
        let paths = routes.paths();
        let others = with_auth(&ctx, "", any(pass_through)).with_state(ctx.clone());
        let router = routes
            .into_router(&ctx)
            .method_not_allowed_fallback(async || Error::no_route())
            .fallback_service(others)
            .layer(axum::Extension(table::all()))
            .layer(DefaultBodyLimit::max(MAX_BODY_BYTES))
            .with_state(ctx);
        Self { router, paths, deps, engine, lifecycle }
    }

    /// Creates an API with only the metrics and health routes, for unauthenticated listeners.
    pub(crate) fn monitoring(ctx: HandlerContext) -> Self {
        let (deps, engine) = (Arc::clone(&ctx.deps), ctx.engine.clone());
        let lifecycle = ServerLifecycle::new(Arc::clone(&ctx.deps));
        let nothing = async || Error::no_route();
        let routes = LocallyHandledRoutes::monitored();
        let paths = routes.paths();
        let router =
            routes.into_router(&ctx).method_not_allowed_fallback(nothing).fallback(nothing);
        Self { router: router.with_state(ctx), paths, deps, engine, lifecycle }
    }

    pub(crate) async fn handle(&self, request: Request<Body>) -> Response {
        let kind = request_kind(&self.paths, request.method(), request.uri().path());
        let began = self.deps.env.clock.instant();
        let routed = std::pin::pin!(self.route(request));
        let store = self.deps.store.borrow().clone();
        let response = match store {
            Some(store) => store.offload(routed).await,
            None => routed.await,
        };
        let meters = &self.deps.env.metrics;
        meters.api.with_label(kind).observe(self.deps.env.clock.instant().since(began));
        meters.api_responses.with_label(status_class(response.status())).inc();
        response
    }

    /// Whether a request changes the cluster or this node's membership.
    pub(crate) fn is_write(&self, request: &Request<Body>) -> bool {
        request_kind(&self.paths, request.method(), request.uri().path()) == ApiRequestClass::Write
    }

    async fn route(&self, mut request: Request<Body>) -> Response {
        // A program that is fixed to its engine's version must keep working when this API takes the engine's place.
        let wanted = split_prefix(request.uri().path()).map(|(version, _)| version);
        if wanted > Some(CLUSTER_VERSION) {
            self.engine.newest().await;
        }
        let response = match unprefixed(request.uri(), self.engine.announced_version()) {
            Err(error) => error.into_response(),
            Ok((version, uri)) => {
                *request.uri_mut() = uri;
                request.extensions_mut().insert(RequestedVersion(version));
                let Ok(response) = self.router.clone().oneshot(request).await;
                response
            }
        };
        with_headers(response, self.engine.announced_version())
    }
}

/// The routes that this daemon's API handles itself rather than forwarding them to the Docker Engine.
#[derive(Debug)]
struct LocallyHandledRoutes(Vec<&'static ApiRoute>);

impl LocallyHandledRoutes {
    fn all() -> Self {
        Self(table::all().iter().collect())
    }

    fn monitored() -> Self {
        Self(table::all().iter().filter(|route| route.is_monitored).collect())
    }

    /// Returns the path patterns of the API's routes without duplicates, because every request's path is compared with
    /// all of them.
    fn paths(&self) -> Arc<[&'static str]> {
        let mut seen = BTreeSet::new();
        self.0.iter().map(|route| route.path()).filter(|path| seen.insert(*path)).collect()
    }

    /// Builds the router, with the authentication middleware in front of every handler.
    fn into_router(self, ctx: &HandlerContext) -> Router<HandlerContext> {
        self.0.into_iter().fold(Router::new(), |router, route| {
            router.route(route.path(), with_auth(ctx, route.path(), route.handler()))
        })
    }
}

/// Wraps a route's handlers in the authentication middleware, and that in the middleware for streams over WebSockets.
fn with_auth(
    ctx: &HandlerContext,
    path: &'static str,
    serve: MethodRouter<HandlerContext>,
) -> MethodRouter<HandlerContext> {
    serve
        .layer::<_, !>(from_fn_with_state(
            (ctx.clone(), table::all(), path),
            access::auth_middleware,
        ))
        .layer(from_fn_with_state(ctx.clone(), websocket::json_lines_middleware))
}

/// Classifies a request, for metrics and for deciding whether it continues after its client disconnects.
fn request_kind(ours: &[&str], method: &Method, path: &str) -> ApiRequestClass {
    let path = split_prefix(path).map_or(path, |(_, rest)| rest);
    match method {
        _ if !ours.iter().any(|route| matches_route(route, path)) => ApiRequestClass::Engine,
        _ if path == "/events" || path.ends_with("/logs") => ApiRequestClass::Stream,
        &Method::GET | &Method::HEAD => ApiRequestClass::Read,
        _ => ApiRequestClass::Write,
    }
}

/// Whether a path matches a route pattern such as `/services/{id}`.
fn matches_route(route: &str, path: &str) -> bool {
    // Most routes differ before their first parameter.
    if route
        .bytes()
        .zip(path.bytes())
        .take_while(|(it, _)| *it != b'{')
        .any(|(it, other)| it != other)
    {
        return false;
    }
    let mut words = path.split('/');
    for part in route.split('/') {
        let Some(word) = words.next() else { return false };
        if part.starts_with("{*") {
            return true;
        }
        if part != word && !part.starts_with('{') {
            return false;
        }
    }
    words.next().is_none()
}

/// Classifies a response status for metrics.
fn status_class(status: StatusCode) -> StatusClass {
    match status.as_u16() {
        ..400 => StatusClass::Success,
        400..500 => StatusClass::ClientError,
        _ => StatusClass::ServerError,
    }
}

/// Forwards a request that matches no API route to a Docker Engine. A request for a task's container goes to the engine
/// of the node that runs the container; any other request goes to the local engine.
async fn pass_through(
    State(ctx): State<HandlerContext>,
    axum::Extension(RequestedVersion(version)): axum::Extension<RequestedVersion>,
    mut request: Request<Body>,
) -> Result<Response, Error> {
    // The engine's error would have no code.
    if is_swarm_mode_path(request.uri().path()) || request.uri().path().starts_with("/x/v1/") {
        return Err(Error::no_route());
    }
    let caller = caller_of(request.extensions());
    task_containers::refuse_inspect_by_task_id(&ctx, &request)?;
    if let Some(step) =
        ExecSessionRequest::of(request.method(), request.uri()).filter(|_| !caller.is_admin())
    {
        return account_exec::serve(&ctx, step, request, version).await;
    }
    if caller.is_admin() && cluster_volumes::docker::is_volume_path(request.uri().path()) {
        return Box::pin(cluster_volumes::docker::serve(ctx, request, version)).await;
    }
    if !shows_containers(&request) {
        let is_at_node_socket =
            matches!(request.extensions().get(), Some(access::RequestSource::NodeSocket { .. }));
        if is_at_node_socket && request.headers().contains_key(ENGINE_REDIRECT) {
            request.extensions_mut().insert(EngineRedirect);
        }
        return forward(&ctx, request, version).await;
    }
    let translation = EngineTranslation::of(&ctx);
    translation.translate_filters(&mut request);
    if let Some(wanted) = TaskContainerQuery::from_request(&ctx, &request) {
        return translation.containers(wanted?.list(&ctx).await?, Some(ContainerKind::Task)).await;
    }
    let kind = ContainerKind::take_filter(&mut request);
    translation.containers(forward(&ctx, request, version).await?, kind).await
}

async fn forward(
    ctx: &HandlerContext,
    mut request: Request<Body>,
    version: Option<ApiVersion>,
) -> Result<Response, Error> {
    let exec = ctx.execs.before(&mut request)?;
    let response = match task_containers::try_forward(ctx, request, version).await {
        Ok(response) => response,
        Err(request) => ctx.engine.forward(request, version).await,
    }?;
    if response.headers().contains_key(ENGINE_REDIRECT) {
        return Ok(response);
    }
    ctx.execs.after(exec, response).await
}

/// Whether the engine would take a path for one of its own swarm mode. It accepts more spellings than the route table: escaped
/// letters, and any version of digits and dots.
fn is_swarm_mode_path(path: &str) -> bool {
    let is_version =
        |it: &str| it.trim_start_matches('v').bytes().all(|it| it == b'.' || it.is_ascii_digit());
    let path = swarm_domain::text::url::unescape(path);
    let resource = path.split('/').find(|it| !is_version(it));
    matches!(resource, Some("swarm" | "nodes" | "services" | "tasks" | "secrets" | "configs"))
}

/// Removes the version prefix from a path and checks the version.
fn unprefixed(uri: &Uri, newest: ApiVersion) -> Result<(Option<ApiVersion>, Uri), Error> {
    let whole = uri.path_and_query().map_or("/", http::uri::PathAndQuery::as_str);
    let Some((version, rest)) = split_prefix(whole) else {
        return Ok((None, whole.parse().map_err(|_| Error::no_route())?));
    };
    if version > newest.max(CLUSTER_VERSION) {
        return Err(Error::bad_request(version.too_new_for(newest)));
    }
    if version < VERSION_MIN {
        return Err(Error::bad_request(format!(
            "client version {version} is too old. Minimum supported API version is {VERSION_MIN}, please upgrade your client to a newer version"
        )));
    }
    Ok((Some(version), rest.parse().map_err(|_| Error::no_route())?))
}

fn with_headers(mut response: Response, version: ApiVersion) -> Response {
    let headers = response.headers_mut();
    if let Ok(announced) = HeaderValue::from_str(&version.to_string()) {
        headers.insert("api-version", announced);
    }
    headers.insert("docker-experimental", HeaderValue::from_static("false"));
    headers.insert("ostype", HeaderValue::from_static("linux"));
    let server = concat!("Docker/", env!("CARGO_PKG_VERSION"), " (linux)");
    headers.insert("server", HeaderValue::from_static(server));
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    fn split(path: &str) -> Result<(Option<String>, String), String> {
        let (version, uri) =
            unprefixed(&path.parse().unwrap(), crate::protocol::version::BASE_VERSION)
                .map_err(|error| error.message.clone())?;
        Ok((version.map(|version| version.to_string()), uri.to_string()))
    }

    #[test]
    fn requests_are_classified_by_kind() {
        let ours = LocallyHandledRoutes::all().paths();
        let of = |method: Method, path| request_kind(&ours, &method, path);
        assert_eq!(of(Method::GET, "/v1.41/services"), ApiRequestClass::Read);
        assert_eq!(of(Method::POST, "/services/create"), ApiRequestClass::Write);
        assert_eq!(of(Method::GET, "/v1.41/services/x/logs"), ApiRequestClass::Stream);
        assert_eq!(of(Method::GET, "/events"), ApiRequestClass::Stream);
        assert_eq!(of(Method::GET, "/v1.41/containers/json"), ApiRequestClass::Engine);
        assert_eq!(of(Method::GET, "/images/json"), ApiRequestClass::Engine);
        // A write continues after its client disconnects; a request to the engine does not.
        assert_eq!(of(Method::POST, "/v1.41/containers/create"), ApiRequestClass::Write);
        assert_eq!(of(Method::POST, "/networks/back/connect"), ApiRequestClass::Write);
        assert_eq!(of(Method::POST, "/v1.41/containers/x/wait"), ApiRequestClass::Engine);
        assert_eq!(of(Method::POST, "/images/create"), ApiRequestClass::Engine);
    }

    #[test]
    fn prefixes_are_taken_off_and_checked() {
        let some = |version: &str, path: &str| Ok((Some(version.to_owned()), path.to_owned()));
        assert_eq!(split("/v1.41/services?status=true"), some("1.41", "/services?status=true"));
        assert_eq!(split("/v1.24/_ping"), some("1.24", "/_ping"));
        assert_eq!(split("/v1.44/_ping"), some("1.44", "/_ping"));
        assert_eq!(split("/services"), Ok((None, "/services".to_owned())));
        assert_eq!(split("/volumes/v1"), Ok((None, "/volumes/v1".to_owned())));
        assert_eq!(
            split("/v1.99/info"),
            Err("client version 1.99 is too new. Maximum supported API version is 1.44".to_owned())
        );
        assert_eq!(
            split("/v1.1/info"),
            Err("client version 1.1 is too old. Minimum supported API version is 1.24, please upgrade your client to a newer version".to_owned())
        );
    }
}

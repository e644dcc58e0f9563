//! The routes from paths to handlers, the version prefix, and the headers of every answer.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::{DefaultBodyLimit, State};
use axum::middleware::from_fn_with_state;
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodRouter, any, delete, get, post};
use http::{HeaderValue, Method, Request, StatusCode, Uri};
use tower::ServiceExt;

use super::container_list::TaskContainers;
use super::context::Ctx;
use super::error::Error;
use super::{
    access, attachments, autoscale, backups, blank, dashboard, events, explain, hands, images, map,
    metrics, network_rules, networks, nodes, payloads, ports, rebalance, recovery, registry_auth,
    remote, rest, room, routes, service_logs, services, status, swarm, system, tasks, usage,
    volumes,
};
use crate::env::{Answered, Env, Wanted};

/// The largest request body that the API itself reads: a config of 1000 KiB in base 64, with room.
pub(super) const BODY_BYTES_MAX: usize = 4 << 20;

/// A version of Docker's API.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ApiVersion {
    major: u32,
    minor: u32,
}

/// The newest version that the API understands, which clients are told to use. Newer clients step
/// down to it, and those of Docker 29.0 to 29.2 refuse every older one.
pub(super) const VERSION_MAX: ApiVersion = ApiVersion::new(1, 44);
/// The oldest version whose paths the API accepts.
pub(super) const VERSION_MIN: ApiVersion = ApiVersion::new(1, 24);

impl ApiVersion {
    pub(super) const fn new(major: u32, minor: u32) -> Self {
        Self { major, minor }
    }

    pub(super) fn parse(text: &str) -> Option<Self> {
        let (major, minor) = text.split_once('.')?;
        Some(Self { major: number(major)?, minor: number(minor)? })
    }
}

fn number(text: &str) -> Option<u32> {
    u32::from_str(text).ok().filter(|_| text.bytes().all(|byte| byte.is_ascii_digit()))
}

impl fmt::Display for ApiVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.major, self.minor)
    }
}

/// The version that the client's path named; `None` without a prefix.
#[derive(Clone, Copy, Debug)]
pub(super) struct RequestedVersion(pub(super) Option<ApiVersion>);

/// The extractor by which handlers get the requested version.
pub(super) type VersionPrefix = axum::Extension<RequestedVersion>;

/// The API as a function from requests to answers. Cheap to clone.
#[derive(Clone, Debug)]
pub(super) struct Api {
    router: Router,
    /// The paths of all routes; the others are the engine's.
    paths: Arc<[&'static str]>,
    env: Env,
}

impl Api {
    pub(super) fn new(ctx: Ctx) -> Self {
        let env = ctx.deps.env.clone();
        let routes = all_routes();
        let paths = routes.paths();
        let others = guarded(&ctx, "", any(pass_through)).with_state(ctx.clone());
        let router = routes
            .guarded(&ctx)
            .method_not_allowed_fallback(async || Error::no_route())
            .fallback_service(others)
            .layer(DefaultBodyLimit::max(BODY_BYTES_MAX))
            .with_state(ctx);
        Self { router, paths, env }
    }

    /// Creates an API with metrics and health only, for listeners that everybody may reach.
    pub(super) fn to_watch(ctx: Ctx) -> Self {
        let env = ctx.deps.env.clone();
        let nothing = async || Error::no_route();
        let routes = watch_routes();
        let paths = routes.paths();
        let router = routes.guarded(&ctx).method_not_allowed_fallback(nothing).fallback(nothing);
        Self { router: router.with_state(ctx), paths, env }
    }

    /// Answers a request.
    pub(super) async fn answer(&self, request: Request<Body>) -> Response {
        let wanted = wanted(&self.paths, request.method(), request.uri().path());
        let began = self.env.clock.instant();
        let response = self.route(request).await;
        let meters = &self.env.meters;
        meters.api.of(wanted).took(self.env.clock.instant().since(began));
        meters.api_answers.of(answered(response.status())).up();
        response
    }

    /// Whether a request changes the cluster or this node's part in it.
    pub(super) fn changes(&self, request: &Request<Body>) -> bool {
        wanted(&self.paths, request.method(), request.uri().path()) == Wanted::Write
    }

    async fn route(&self, mut request: Request<Body>) -> Response {
        let response = match unprefixed(request.uri()) {
            Err(error) => error.into_response(),
            Ok((version, uri)) => {
                *request.uri_mut() = uri;
                request.extensions_mut().insert(RequestedVersion(version));
                let Ok(response) = self.router.clone().oneshot(request).await;
                response
            }
        };
        with_headers(response)
    }
}

/// The routes that this API answers itself: paths and what serves them.
#[derive(Debug, Default)]
pub(super) struct Routes(Vec<(&'static str, MethodRouter<Ctx>)>);

impl Routes {
    pub(super) fn route(mut self, path: &'static str, serve: MethodRouter<Ctx>) -> Self {
        self.0.push((path, serve));
        self
    }

    fn merge(mut self, other: Self) -> Self {
        self.0.extend(other.0);
        self
    }

    pub(super) fn paths(&self) -> Arc<[&'static str]> {
        self.0.iter().map(|(path, _)| *path).collect()
    }

    /// The router, with the gate in front of every handler.
    fn guarded(self, ctx: &Ctx) -> Router<Ctx> {
        let add =
            |router: Router<Ctx>, (path, serve)| router.route(path, guarded(ctx, path, serve));
        self.0.into_iter().fold(Router::new(), add)
    }
}

/// A route's handlers behind the gate.
fn guarded(ctx: &Ctx, path: &'static str, serve: MethodRouter<Ctx>) -> MethodRouter<Ctx> {
    serve.layer(from_fn_with_state((ctx.clone(), path), access::gate))
}

/// The kind of a request, for the meters, and for what its client may leave alone.
fn wanted(ours: &[&str], method: &Method, path: &str) -> Wanted {
    let path = split_prefix(path).map_or(path, |(_, rest)| rest);
    match method {
        _ if !ours.iter().any(|route| fits(route, path)) => Wanted::Engine,
        _ if path == "/events" || path.ends_with("/logs") => Wanted::Stream,
        &Method::GET | &Method::HEAD => Wanted::Read,
        _ => Wanted::Write,
    }
}

/// Whether a path is one of a route, such as `/services/{id}`.
fn fits(route: &str, path: &str) -> bool {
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

/// The class of a status, for the meters.
fn answered(status: StatusCode) -> Answered {
    match status.as_u16() {
        ..400 => Answered::Done,
        400..500 => Answered::Refused,
        _ => Answered::Failed,
    }
}

/// All routes of the API on the socket.
pub(super) fn all_routes() -> Routes {
    let routes = Routes::default()
        .route("/_ping", get(system::ping))
        .route("/version", get(system::version))
        .route("/info", get(system::info))
        .route("/events", get(events::stream))
        .route("/distribution/{*rest}", get(system::distribution))
        .route("/x/v1/status", get(status::status))
        .route("/x/v1/map", get(map::stream))
        .route("/x/v1/routes", get(routes::list))
        .route("/x/v1/rebalance", get(rebalance::plan).post(rebalance::start))
        .route("/x/v1/registry-auth", post(registry_auth::renew))
        .route("/x/v1/ports/{id}/{port}", get(ports::find).post(ports::open))
        .route("/x/v1/usage", get(usage::usage))
        .route("/x/v1/usage/bills", get(usage::bills))
        .route("/x/v1/usage/links", get(usage::links))
        .route("/x/v1/network/refused", get(network_rules::refused))
        .route("/x/v1/network/rules", get(network_rules::list))
        .route("/x/v1/network/test", get(network_rules::test))
        .route("/x/v1/nodes/{id}/engine/{*path}", any(remote::engine))
        .route("/containers/create", post(attachments::create))
        .route("/networks/{id}/connect", post(attachments::connect))
        .route("/networks/{id}/disconnect", post(attachments::disconnect));
    [
        watch_routes(),
        recovery_routes(),
        swarm_routes(),
        object_routes(),
        volume_routes(),
        user_routes(),
        audit_routes(),
        rest::router(),
    ]
    .into_iter()
    .fold(routes, Routes::merge)
}

fn watch_routes() -> Routes {
    Routes::default()
        .route("/healthz", get(status::healthz))
        .route("/readyz", get(status::readyz))
        .route("/metrics", get(metrics::page))
}

fn recovery_routes() -> Routes {
    let restore = post(recovery::restore).layer(DefaultBodyLimit::max(recovery::ARCHIVE_BYTES_MAX));
    Routes::default()
        .route("/x/v1/backup", post(recovery::backup))
        .route("/x/v1/backups", get(backups::list))
        .route("/x/v1/restore", restore)
        .route("/x/v1/recover", post(recovery::recover))
        .route("/x/v1/meet", post(recovery::meet))
}

fn swarm_routes() -> Routes {
    Routes::default()
        .route("/swarm", get(swarm::inspect))
        .route("/swarm/init", post(swarm::init))
        .route("/swarm/join", post(swarm::join))
        .route("/swarm/leave", post(swarm::leave))
        .route("/swarm/update", post(swarm::update))
        .route("/swarm/unlockkey", get(swarm::unlock_key))
        .route("/swarm/unlock", post(swarm::unlock))
        .route("/nodes", get(nodes::list))
        .route("/nodes/{id}", get(nodes::inspect).delete(nodes::remove))
        .route("/nodes/{id}/update", post(nodes::update))
}

fn object_routes() -> Routes {
    Routes::default()
        .route("/services", get(services::list))
        .route("/services/create", post(services::create))
        .route("/services/{id}", get(services::inspect).delete(services::remove))
        .route("/services/{id}/update", post(services::update))
        .route("/services/{id}/logs", get(service_logs::of_service))
        .route("/x/v1/services/{id}/autoscale", post(autoscale::set).delete(autoscale::end))
        .route("/x/v1/services/{id}/rules", post(network_rules::add).delete(network_rules::remove))
        .route("/x/v1/services/{id}/rollback", post(services::roll_back))
        .route("/x/v1/services/{id}/room", get(room::of_service))
        .route("/x/v1/services/{id}/explain", get(explain::of_service))
        .route("/tasks", get(tasks::list))
        .route("/tasks/{id}", get(tasks::inspect))
        .route("/tasks/{id}/logs", get(service_logs::of_task))
        .route("/secrets", get(payloads::list_secrets))
        .route("/secrets/create", post(payloads::create_secret))
        .route("/secrets/{id}", get(payloads::inspect_secret).delete(payloads::remove_secret))
        .route("/secrets/{id}/update", post(payloads::update_secret))
        .route("/configs", get(payloads::list_configs))
        .route("/configs/create", post(payloads::create_config))
        .route("/configs/{id}", get(payloads::inspect_config).delete(payloads::remove_config))
        .route("/configs/{id}/update", post(payloads::update_config))
        .route("/networks", get(networks::list))
        .route("/networks/create", post(networks::create))
        .route("/networks/prune", post(networks::prune))
        .route("/networks/{id}", get(networks::inspect).delete(networks::remove))
}

fn volume_routes() -> Routes {
    Routes::default()
        .route("/x/v1/images", get(images::list))
        .route("/x/v1/images/remove", post(images::remove))
        .route("/x/v1/volumes", get(volumes::list))
        .route("/x/v1/volumes/unused", get(volumes::unused))
        .route("/x/v1/volumes/remove", post(volumes::remove))
        .route("/x/v1/volumes/detach", post(volumes::detach))
        .route("/x/v1/volumes/use", post(volumes::adopt))
        .route("/x/v1/volumes/{name}/copy", post(volumes::transfers::copy))
        .route("/x/v1/volumes/{name}/move", post(volumes::transfers::relocate))
        .route("/x/v1/volumes/{name}/backup", post(volumes::backups::back_up))
        .route("/x/v1/volumes/{name}/restore", post(volumes::backups::restore))
        .route("/x/v1/volumes/{name}/snapshot", post(volumes::backups::snapshot))
}

fn user_routes() -> Routes {
    use access::{code_flow, login, providers, users};
    Routes::default()
        .route("/x/v1/users", get(users::list).post(users::create))
        .route("/x/v1/users/{name}", delete(users::remove))
        .route("/x/v1/users/{name}/update", post(users::update))
        .route("/x/v1/users/{name}/keys", post(users::create_key))
        .route("/x/v1/users/{name}/keys/{key}", delete(users::remove_key))
        .route("/x/v1/users/{name}/may", get(users::may))
        .route("/x/v1/providers", get(providers::list).post(providers::create))
        .route("/x/v1/providers/{name}", delete(providers::remove))
        .route("/x/v1/providers/{name}/update", post(providers::update))
        .route("/x/v1/login", get(code_flow::choices).post(login::login))
        .route("/x/v1/login/{provider}", get(code_flow::begin))
        .route("/x/v1/login/{provider}/done", get(code_flow::end))
        .route("/x/v1/logout", post(login::logout))
        .route("/x/v1/token", post(login::exchange))
        .route("/x/v1/me", get(login::me))
        .route("/", get(dashboard::begin))
        .route("/ui/", get(dashboard::page))
        .route("/ui/{file}", get(dashboard::file))
}

fn audit_routes() -> Routes {
    use super::audit::search;
    Routes::default()
        .route("/x/v1/audit", get(search::list))
        .route("/x/v1/audit/verify", get(search::verify))
        .route("/x/v1/audit/limits", get(search::limits).post(search::limit))
}

/// Forwards all requests without a route to an engine: that of the node on which a task's container
/// runs, and this node's for everything else.
async fn pass_through(
    State(ctx): State<Ctx>,
    axum::Extension(RequestedVersion(version)): axum::Extension<RequestedVersion>,
    request: Request<Body>,
) -> Result<Response, Error> {
    if let Some(wanted) = TaskContainers::wanted(&ctx, &request) {
        return wanted?.list(&ctx).await;
    }
    let tells_settings = blank::tells_settings(&request);
    let answer = match hands::reach(&ctx, request, version).await {
        Ok(answer) => answer,
        Err(request) => ctx.engine.forward(request, version).await,
    }?;
    if tells_settings { blank::blanked(answer).await } else { Ok(answer) }
}

/// Removes the version prefix from a path and checks the version.
fn unprefixed(uri: &Uri) -> Result<(Option<ApiVersion>, Uri), Error> {
    let whole = uri.path_and_query().map_or("/", http::uri::PathAndQuery::as_str);
    let Some((version, rest)) = split_prefix(whole) else {
        return Ok((None, whole.parse().map_err(|_| Error::no_route())?));
    };
    if version > VERSION_MAX {
        return Err(Error::bad_request(format!(
            "client version {version} is too new. Maximum supported API version is {VERSION_MAX}"
        )));
    }
    if version < VERSION_MIN {
        return Err(Error::bad_request(format!(
            "client version {version} is too old. Minimum supported API version is {VERSION_MIN}, please upgrade your client to a newer version"
        )));
    }
    Ok((Some(version), rest.parse().map_err(|_| Error::no_route())?))
}

fn split_prefix(path: &str) -> Option<(ApiVersion, &str)> {
    let after = path.strip_prefix("/v")?;
    let end = after.find('/')?;
    let (version, rest) = after.split_at(end);
    Some((ApiVersion::parse(version)?, rest))
}

/// Adds the headers that describe the server to an answer.
fn with_headers(mut response: Response) -> Response {
    let headers = response.headers_mut();
    if let Ok(announced) = HeaderValue::from_str(&VERSION_MAX.to_string()) {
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
            unprefixed(&path.parse().unwrap()).map_err(|error| error.message.clone())?;
        Ok((version.map(|version| version.to_string()), uri.to_string()))
    }

    #[test]
    fn requests_are_counted_by_what_they_want() {
        let ours = all_routes().paths();
        let of = |method: Method, path| wanted(&ours, &method, path);
        assert_eq!(of(Method::GET, "/v1.41/services"), Wanted::Read);
        assert_eq!(of(Method::POST, "/services/create"), Wanted::Write);
        assert_eq!(of(Method::GET, "/v1.41/services/x/logs"), Wanted::Stream);
        assert_eq!(of(Method::GET, "/events"), Wanted::Stream);
        assert_eq!(of(Method::GET, "/v1.41/containers/json"), Wanted::Engine);
        assert_eq!(of(Method::GET, "/images/json"), Wanted::Engine);
        // A change goes on when its client has left; what the engine is asked does not.
        assert_eq!(of(Method::POST, "/v1.41/containers/create"), Wanted::Write);
        assert_eq!(of(Method::POST, "/networks/back/connect"), Wanted::Write);
        assert_eq!(of(Method::POST, "/v1.41/containers/x/wait"), Wanted::Engine);
        assert_eq!(of(Method::POST, "/images/create"), Wanted::Engine);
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

//! The description of the server: `/_ping`, `/version` and `/info`; and requests to image
//! registries.

use std::time::Duration;

use axum::Extension;
use axum::body::Body;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use http::{HeaderMap, HeaderValue, Request, StatusCode};
use serde_json::{Map, Value, json};
use swarm_app::services::local_images;
use swarm_domain::node::Role;
use swarm_domain::text::url;

use super::convert;
use crate::context::{HandlerContext, json};
use crate::error::Error;
use crate::extensions::cluster_images;
use crate::node_control::{LocalNodeInfo, LocalNodeState};
use crate::protocol::extract::{AtNodeSocket, caller_of};
use crate::protocol::version::{ApiVersion, RequestedVersion, VERSION_MIN};

/// How long to wait for a registry to resolve an image's digest. After a timeout, the Docker client warns and continues
/// with the image name without a digest. If the service's image had a digest before, that change replaces all of its
/// tasks, so the timeout is generous.
pub(crate) const REGISTRY_TIMEOUT: Duration = Duration::from_secs(10);
/// The API version (Engine 23) from which clients build images with BuildKit by default.
const BUILDKIT_SINCE: ApiVersion = ApiVersion::new(1, 42);

pub(crate) const RELEASE: &str = env!("CARGO_PKG_VERSION");

/// `GET /_ping` and `HEAD /_ping`: tells a client that the API is up, and which API version it supports.
pub(crate) async fn ping(State(ctx): State<HandlerContext>) -> Response {
    let uses_buildkit = ctx.engine.newest().await.is_none_or(|newest| newest >= BUILDKIT_SINCE);
    let state = ctx.deps.control.state();
    let role = match (state.participation, state.is_manager) {
        (LocalNodeState::Active, true) => "active/manager",
        (LocalNodeState::Active, false) => "active/worker",
        (other, _) => other.as_str(),
    };
    let mut headers = HeaderMap::new();
    let mut put = |name: &'static str, value| {
        headers.insert(name, HeaderValue::from_static(value));
    };
    put("content-type", "text/plain; charset=utf-8");
    put("cache-control", "no-cache, no-store, must-revalidate");
    put("pragma", "no-cache");
    put("builder-version", if uses_buildkit { "2" } else { "1" });
    put("swarm", role);
    (headers, "OK").into_response()
}

/// `GET /version`: the engine's response, if the engine runs, with the range of API versions that this API supports.
pub(crate) async fn version(State(ctx): State<HandlerContext>) -> Response {
    let arch = if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" };
    let response = ctx.engine.version().await;
    let (api, min) = (ctx.engine.announced_version().to_string(), VERSION_MIN.to_string());
    let own = json!({
        "Name": "Swarm",
        "Version": RELEASE,
        "Details": {
            "ApiVersion": api,
            "MinAPIVersion": min,
            "Arch": arch,
            "Os": "linux",
        },
    });
    let mut shown = match response {
        Some(Value::Object(members)) => members,
        Some(_) | None => Map::new(),
    };
    let (api, min) = (Value::String(api), Value::String(min));
    let mut components = match shown.remove("Components") {
        Some(Value::Array(components)) => components,
        Some(_) | None => Vec::new(),
    };
    if let Some(details) = components.first_mut().and_then(|it| it.get_mut("Details")) {
        details["ApiVersion"] = api.clone();
        details["MinAPIVersion"] = min.clone();
    }
    components.push(own);
    shown.insert("Components".to_owned(), Value::Array(components));
    shown.insert("ApiVersion".to_owned(), api);
    shown.insert("MinAPIVersion".to_owned(), min);
    for (name, value) in [("Version", RELEASE), ("Os", "linux"), ("Arch", arch)] {
        shown.entry(name).or_insert_with(|| Value::from(value));
    }
    for name in ["GitCommit", "GoVersion", "KernelVersion", "BuildTime"] {
        shown.entry(name).or_insert_with(|| Value::from(""));
    }
    shown.entry("Platform").or_insert_with(|| json!({ "Name": "" }));
    json(StatusCode::OK, &Value::Object(shown))
}

/// `GET /info`: returns the Docker Engine's response, with the `Swarm` field replaced by information about this cluster.
pub(crate) async fn info(
    State(ctx): State<HandlerContext>,
    at_node_socket: Option<Extension<AtNodeSocket>>,
    Extension(RequestedVersion(version)): Extension<RequestedVersion>,
) -> Response {
    let state = ctx.deps.control.state();
    let mut shown = match ctx.engine.query("/info", version).await {
        Some(Value::Object(members)) => members,
        Some(_) | None => without_engine(&ctx, &state),
    };
    let mut swarm = swarm(&ctx, &state);
    if let Some(cluster) = swarm.get_mut("Cluster").filter(|_| at_node_socket.is_some()) {
        super::cluster_settings::keep_docker_fields(cluster);
    }
    shown.insert("Swarm".to_owned(), swarm);
    let idle = ineffective_settings(&ctx);
    if !idle.is_empty() {
        let engine_warnings = shown.remove("Warnings").and_then(|it| it.as_array().cloned());
        let idle = idle.into_iter().map(|text| format!("WARNING: {text}").into());
        let all = engine_warnings.unwrap_or_default().into_iter().chain(idle);
        shown.insert("Warnings".to_owned(), all.collect());
    }
    json(StatusCode::OK, &Value::Object(shown))
}

/// The cluster settings that have no effect; `docker info` shows them as warnings.
fn ineffective_settings(ctx: &HandlerContext) -> Vec<String> {
    let view = ctx.deps.store.borrow().as_ref().map(swarm_raft::Store::view);
    let cluster = view.and_then(|view| view.cluster.clone());
    cluster.map(|cluster| cluster.spec.without_effect()).unwrap_or_default()
}

/// Returns the fields of the `GET /info` response for a node whose Docker Engine does not respond.
fn without_engine(ctx: &HandlerContext, state: &LocalNodeInfo) -> Map<String, Value> {
    let warning = format!(
        "WARNING: no Docker Engine responds at {}: this node runs no tasks",
        ctx.deps.engine.display()
    );
    let shown = json!({
        "ID": "",
        "Containers": 0, "ContainersRunning": 0, "ContainersPaused": 0, "ContainersStopped": 0,
        "Images": 0,
        "Driver": "", "DriverStatus": null,
        "Plugins": {"Volume": null, "Network": null, "Authorization": null, "Log": null},
        "SystemTime": ctx.deps.env.clock.now().to_string(),
        "LoggingDriver": "", "CgroupDriver": "",
        "OSType": "linux", "Architecture": std::env::consts::ARCH,
        "NCPU": 0, "MemTotal": 0,
        "Name": state.hostname,
        "ServerVersion": RELEASE,
        "Runtimes": {}, "DefaultRuntime": "",
        "LiveRestoreEnabled": false,
        "ContainerdCommit": {"ID": ""}, "RuncCommit": {"ID": ""}, "InitCommit": {"ID": ""},
        "SecurityOptions": [],
        "Warnings": [warning],
    });
    match shown {
        Value::Object(members) => members,
        _ => Map::new(),
    }
}

/// Builds `Info.Swarm` from this node's local state, because `/info` must work without a quorum.
fn swarm(ctx: &HandlerContext, state: &LocalNodeInfo) -> Value {
    let view = ctx.deps.store.borrow().as_ref().map(swarm_raft::Store::view);
    let managers: Vec<Value> = state
        .managers
        .iter()
        .map(|(node, addr)| json!({"NodeID": node.to_string(), "Addr": addr.to_string()}))
        .collect();
    let mut shown = json!({
        "NodeID": state.node.map(|node| node.to_string()).unwrap_or_default(),
        "NodeAddr": state.addr.map(|addr| addr.to_string()).unwrap_or_default(),
        "LocalNodeState": state.participation.as_str(),
        "ControlAvailable": view.is_some(),
        "Error": state.problem(),
        "RemoteManagers": if managers.is_empty() { Value::Null } else { Value::Array(managers) },
    });
    if let Some(view) = view {
        let managers = view.nodes.values().filter(|node| node.spec.role == Role::Manager).count();
        shown["Nodes"] = view.nodes.len().into();
        shown["Managers"] = managers.into();
        if let Some(cluster) = &view.cluster {
            shown["Cluster"] = convert::cluster(cluster, view.nodes.len());
        }
    }
    shown
}

/// `GET /distribution/{image}/json`: forwards an image's registry lookup to the local Docker Engine, with a timeout. A
/// cluster image is looked up in the state.
pub(crate) async fn distribution(
    State(ctx): State<HandlerContext>,
    axum::Extension(RequestedVersion(version)): axum::Extension<RequestedVersion>,
    request: Request<Body>,
) -> Result<Response, Error> {
    let path = request.uri().path().to_owned();
    let image = path.strip_prefix("/distribution/").and_then(|it| it.strip_suffix("/json"));
    let (image, caller) = (image.map(url::unescape), caller_of(request.extensions()));
    if let Some(image) = &image
        && let Some(response) = cluster_images::distribution(&ctx, &caller, image).await?
    {
        return Ok(response);
    }
    // Deployers may send this request too, so the engine must not interpret its path as another route.
    let is_plain = path.ends_with("/json") && !["..", "%", "//"].iter().any(|it| path.contains(it));
    if !is_plain {
        caller.authorize_engine_access()?;
    }
    let lookup = ctx.engine.forward_unprivileged(request, version);
    let response = match ctx.deps.env.clock.timeout(REGISTRY_TIMEOUT, lookup).await {
        Ok(response) => response,
        Err(_) => Err(Error::internal(format!(
            "the registry did not respond within {} s",
            REGISTRY_TIMEOUT.as_secs()
        ))),
    };
    let is_found = response.as_ref().is_ok_and(|response| response.status().is_success());
    if let Some(image) = image.filter(|_| !is_found) {
        local_images::record_failed_lookup(&ctx.app, &image).await;
    }
    response
}

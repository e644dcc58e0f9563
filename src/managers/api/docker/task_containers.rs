//! Routes container requests (exec, attach, cp, logs and others) to the node of a task: `docker exec -it web.2 sh` on a
//! manager reaches the container wherever it runs. A container is named by its task, as `SERVICE.SLOT`, or by its own ID.
//!
//! Requests for standalone containers go to this node's engine, as do all requests from a mount of the engine's socket.

use axum::body::Body;
use axum::response::Response;
use http::{Method, Request, StatusCode, Uri};
use serde::{Deserialize, Serialize};
use swarm_app::access::remote_access::{self, task};
use swarm_domain::container::auxiliary::engine_name;
use swarm_domain::{NodeId, Task};
use swarm_state::View;

use super::exec_sessions::RemoteTaskNode;
use crate::context::HandlerContext;
use crate::error::Error;
use crate::protocol::extract::{AtNodeSocket, caller_of};
use crate::protocol::version::ApiVersion;

/// The container actions that are forwarded to other nodes, by the last segment of the path.
const FORWARDED_ACTIONS: [&str; 16] = [
    "json", "exec", "attach", "top", "stats", "logs", "archive", "changes", "resize", "wait",
    "stop", "start", "restart", "kill", "pause", "unpause",
];
/// The largest body of an exec creation request, in bytes.
const MAX_EXEC_CONFIG_BYTES: usize = 1 << 20;

/// The body of an exec creation request. If the request goes to another node or comes from a user account, only the
/// fields of this struct are forwarded, so that exactly what was authorized is run.
#[expect(clippy::struct_excessive_bools, reason = "the form of the Docker Engine API")]
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct ExecConfig {
    attach_stdin: bool,
    attach_stdout: bool,
    attach_stderr: bool,
    tty: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    console_size: Option<[u32; 2]>,
    detach_keys: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    env: Option<Vec<String>>,
    cmd: Option<Vec<String>>,
    user: String,
    working_dir: String,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) privileged: bool,
}

impl ExecConfig {
    /// Parses the body of a request, and returns it together with a request whose body has only the known fields.
    pub(crate) async fn rebuild(request: Request<Body>) -> Result<(Self, Request<Body>), Error> {
        let (mut parts, body) = request.into_parts();
        let bytes = axum::body::to_bytes(body, MAX_EXEC_CONFIG_BYTES).await;
        let bytes = bytes.map_err(|error| Error::bad_request(error.to_string()))?;
        let config: Self = serde_json::from_slice(&bytes)
            .map_err(|error| Error::bad_request(error.to_string()))?;
        let bytes =
            serde_json::to_vec(&config).map_err(|error| Error::internal(error.to_string()))?;
        parts.headers.remove(http::header::CONTENT_LENGTH);
        Ok((config, Request::from_parts(parts, Body::from(bytes))))
    }
}

/// The node and engine path to which a container request is forwarded.
struct ForwardTarget {
    node: NodeId,
    path: String,
    is_exec_create: bool,
}

/// Refuses to show a container to the stock client by its task's ID. `docker inspect` asks for a container first, and must go
/// on to the task.
pub(crate) fn refuse_inspect_by_task_id(
    ctx: &HandlerContext,
    request: &Request<Body>,
) -> Result<(), Error> {
    let agent = request.headers().get(http::header::USER_AGENT);
    let is_stock = agent.is_some_and(|it| it.as_bytes().starts_with(b"Docker-Client/"));
    let name =
        request.uri().path().strip_prefix("/containers/").and_then(|it| it.strip_suffix("/json"));
    let (Some(name), Ok(store)) = (name.filter(|_| is_stock), ctx.store()) else { return Ok(()) };
    if task(&store.view(), name).is_some_and(|it| it.id.to_string().starts_with(name)) {
        return Err(Error::new(StatusCode::NOT_FOUND, format!("No such container: {name}")));
    }
    Ok(())
}

/// Handles a request for a task's container or for an exec instance in one; returns any other request unchanged.
#[expect(
    clippy::result_large_err,
    reason = "most requests are returned, and a box would cost each an allocation"
)]
pub(crate) async fn try_forward(
    ctx: &HandlerContext,
    request: Request<Body>,
    version: Option<ApiVersion>,
) -> Result<Result<Response, Error>, Request<Body>> {
    let Some(target) = find(ctx, request.uri()) else { return Err(request) };
    let is_confined = request.extensions().get::<AtNodeSocket>().is_some();
    if is_confined && ctx.deps.control.state().node != Some(target.node) {
        return Err(request);
    }
    Ok(forward(ctx, target, request, version).await)
}

fn find(ctx: &HandlerContext, uri: &Uri) -> Option<ForwardTarget> {
    let mut parts = uri.path().trim_start_matches('/').splitn(3, '/');
    let (kind, name, action) = (parts.next()?, parts.next()?, parts.next()?);
    let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    match kind {
        "exec" => {
            let node = ctx.execs.node(name)?;
            Some(ForwardTarget {
                node,
                path: format!("/exec/{name}/{action}{query}"),
                is_exec_create: false,
            })
        }
        "containers" => {
            // `web.2/logs` names the auxiliary container `logs`; clients do not escape the slash.
            let (name, action) = match action.rsplit_once('/') {
                Some((auxiliary, action)) => (format!("{name}/{auxiliary}"), action),
                None => (name.to_owned(), action),
            };
            if !FORWARDED_ACTIONS.contains(&action) {
                return None;
            }
            let name = swarm_domain::text::url::unescape(&name);
            let (name, auxiliary) = name.split_once('/').unwrap_or((&name, ""));
            let view = ctx.deps.store.borrow().as_ref()?.view();
            let task = task(&view, name)?;
            let id = engine_container(&view, task, auxiliary)?;
            let path = format!("/containers/{id}/{action}{query}");
            Some(ForwardTarget { node: task.node?, path, is_exec_create: action == "exec" })
        }
        _ => None,
    }
}

/// Returns the Docker Engine's ID or name of a task's main container, or of the task's sidecar or init container with the
/// given name.
pub(crate) fn engine_container(view: &View, task: &Task, auxiliary: &str) -> Option<String> {
    Some(match auxiliary {
        "" => task.status.container.as_ref()?.id.clone(),
        auxiliary => engine_name(&task.name(&view.service(task.service)?.name), auxiliary),
    })
}

/// Like [`engine_container`], but only for the containers that the task's spec declares. That excludes the pause container.
pub(crate) fn declared_container(
    view: &View,
    task: &Task,
    auxiliary: &str,
) -> Result<String, Error> {
    let version = view.spec(task.service, task.spec);
    let mut auxiliaries = version.iter().flat_map(|it| &it.spec.task_template.companions);
    let is_known = auxiliary.is_empty() || auxiliaries.any(|it| it.name == auxiliary);
    engine_container(view, task, auxiliary).filter(|_| is_known).ok_or_else(|| {
        let text = format!("the task has no container {auxiliary}: see `swarm service inspect`");
        Error::new(StatusCode::NOT_FOUND, text)
    })
}

pub(crate) fn task_name_and_stack(view: &View, name: &str) -> Option<(String, String)> {
    let name = swarm_domain::text::url::unescape(name);
    let task = task(view, name.split_once('/').map_or(name.as_str(), |(task, _)| task))?;
    let service = view.service(task.service)?;
    let stack = view.stack_of_service(service.id).to_owned();
    Some((format!("{}.{}", service.name, task.slot), stack))
}

async fn forward(
    ctx: &HandlerContext,
    target: ForwardTarget,
    mut request: Request<Body>,
    version: Option<ApiVersion>,
) -> Result<Response, Error> {
    caller_of(request.extensions()).authorize_engine_access()?;
    *request.uri_mut() = target.path.parse().map_err(|_| Error::no_route())?;
    let is_here = ctx.deps.control.state().node == Some(target.node);
    if !is_here && target.is_exec_create && request.method() == Method::POST {
        let (config, rebuilt) = ExecConfig::rebuild(request).await?;
        if config.privileged {
            remote_access::check_privileged_exec(&ctx.store()?.view())?;
        }
        request = rebuilt;
    }
    forward_to_node(ctx, target.node, request, version).await
}

/// Forwards a request to the engine of a node. The caller must have authorized the request.
pub(crate) async fn forward_to_node(
    ctx: &HandlerContext,
    node: NodeId,
    request: Request<Body>,
    version: Option<ApiVersion>,
) -> Result<Response, Error> {
    if ctx.deps.control.state().node == Some(node) {
        return ctx.engine.forward_unprivileged(request, version).await;
    }
    let connection = ctx.app.tunnels()?.engine(node).await?;
    let mut response = ctx.engine.forward_over(connection, request, None).await?;
    response.extensions_mut().insert(RemoteTaskNode(node));
    Ok(response)
}

//! `docker exec` for accounts other than admins.
//!
//! Such an account has no access to an engine. This module serves the five requests of an exec session for it, and
//! authorizes each against the session's task. The engine gets a request that is built from the known fields only.

use axum::body::Body;
use axum::response::Response;
use http::{Method, Request, StatusCode, Uri};
use serde_json::json;
use swarm_app::access::remote_access;
use swarm_domain::text::url;
use swarm_domain::{Task, TaskState};
use swarm_state::View;

use super::exec_sessions::ExecAccountAndTask;
use super::task_containers::{self, ExecConfig};
use crate::context::{HandlerContext, json};
use crate::error::Error;
use crate::protocol::extract::caller_of;
use crate::protocol::version::ApiVersion;

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ExecSessionRequest {
    /// A request to inspect the named container, which the Docker CLI sends before it creates an exec session.
    InspectContainer(String),
    /// Creates an exec session in the named container.
    Create(String),
    /// Starts, resizes or inspects the exec session with this ID.
    Session(String),
}

impl ExecSessionRequest {
    /// Parses a request; `None` if it is not part of an exec session.
    pub(crate) fn of(method: &Method, uri: &Uri) -> Option<Self> {
        let (kind, rest) = uri.path().strip_prefix('/')?.split_once('/')?;
        let (name, action) = rest.rsplit_once('/')?;
        match (method.as_str(), kind, action) {
            ("GET", "containers", "json") => Some(Self::InspectContainer(url::unescape(name))),
            ("POST", "containers", "exec") => Some(Self::Create(url::unescape(name))),
            ("POST", "exec", "start" | "resize") | ("GET", "exec", "json") => {
                Some(Self::Session(name.to_owned()))
            }
            _ => None,
        }
    }
}

pub(crate) async fn serve(
    ctx: &HandlerContext,
    step: ExecSessionRequest,
    mut request: Request<Body>,
    version: Option<ApiVersion>,
) -> Result<Response, Error> {
    let (view, caller) = (ctx.store()?.view(), caller_of(request.extensions()));
    let task = match &step {
        ExecSessionRequest::InspectContainer(name) | ExecSessionRequest::Create(name) => {
            let task = name.split_once('/').map_or(name.as_str(), |(task, _)| task);
            remote_access::task_with_container(&view, task)?
        }
        ExecSessionRequest::Session(id) => {
            let owner = ctx.execs.owner(id).filter(|owner| owner.account == caller.name());
            let missing =
                || Error::new(StatusCode::NOT_FOUND, format!("No such exec instance: {id}"));
            owner.and_then(|owner| view.task(owner.task)).ok_or_else(missing)?
        }
    };
    remote_access::authorize_exec(&view, &caller, task)?;
    match step {
        ExecSessionRequest::InspectContainer(_) => return Ok(container_summary(&view, task)),
        ExecSessionRequest::Create(name) => {
            let auxiliary = name.split_once('/').map_or("", |(_, auxiliary)| auxiliary);
            request = creation_request(&view, task, auxiliary, request).await?;
        }
        ExecSessionRequest::Session(_) => {}
    }
    let node = task.node.ok_or_else(|| Error::unavailable("the task has no node yet"))?;
    let exec = ctx.execs.before(&mut request)?;
    let mut response = task_containers::forward_to_node(ctx, node, request, version).await?;
    response
        .extensions_mut()
        .insert(ExecAccountAndTask { account: caller.name().to_owned(), task: task.id });
    ctx.execs.after(exec, response).await
}

/// Builds the Docker Engine request that creates an exec session in a task's main container, or in one of its sidecar or
/// init containers.
async fn creation_request(
    view: &View,
    task: &Task,
    auxiliary: &str,
    request: Request<Body>,
) -> Result<Request<Body>, Error> {
    let id = task_containers::declared_container(view, task, auxiliary)?;
    let path = format!("/containers/{id}/exec");
    let (config, mut request) = ExecConfig::rebuild(request).await?;
    if config.privileged {
        return Err(Error::forbidden(
            "only an admin may run a privileged command: omit --privileged",
        ));
    }
    *request.uri_mut() = path.parse().map_err(|_| Error::no_route())?;
    Ok(request)
}

/// Builds the container inspect response for a task from the cluster state. The Docker Engine's own response is not used,
/// because it would reveal details of the host.
fn container_summary(view: &View, task: &Task) -> Response {
    let spec = view.spec(task.service, task.spec).map(|version| &version.spec);
    let container = spec.map(|spec| &spec.task_template.container_spec);
    let is_running = task.status.state == TaskState::Running;
    let summary = json!({
        "Id": task.status.container.as_ref().map(|container| &container.id),
        "Name": spec.map(|spec| format!("/{}", task.name(&spec.name))),
        "State": {"Running": is_running, "Paused": task.paused},
        "Config": {"Image": container.map(|it| &it.image), "Tty": container.is_some_and(|it| it.tty)},
    });
    json(StatusCode::OK, &summary)
}

//! `/api/containers`: the cluster's tasks as containers.

use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::response::Response;
use http::StatusCode;
use serde::Deserialize;
use serde_json::{Value, json};
use swarm_app::services::admit::set_registry_auth;
use swarm_app::services::slots::{self, PauseState, find};
use swarm_app::services::{self, scaling};
use swarm_domain::{Task, TaskState};
use swarm_health::name_of;
use swarm_state::State as Replicated;

use super::container_spec::CreateContainerBody;
use super::{empty_ok, example};
use crate::context::{HandlerContext, json};
use crate::docker::convert;
use crate::error::Error;
use crate::protocol::extract::{self, ApiRequest};
use crate::protocol::json_response::SnapshotResponse as _;
use crate::protocol::schemas;

/// `GET /api/containers`: lists the containers of services, that is, the cluster's tasks.
pub(crate) async fn list(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let read = ctx.read(&req).await?;
    let with_ended = req.params.strict_bool("all")?;
    let all = tasks(&read.view).filter(|task| with_ended || task.is_live());
    let now = ctx.deps.env.clock.now();
    Ok(read.json(&all.map(|task| convert::task(&read.view, task, now)).collect::<Vec<_>>()))
}

/// Returns the tasks of the services that users created, without the internal tasks that attach standalone containers to
/// networks.
fn tasks(state: &Replicated) -> impl Iterator<Item = &Arc<Task>> {
    let is_users = |task: &Task| {
        let version = state.spec(task.service, task.spec);
        version.is_some_and(|version| !version.spec.is_internal())
    };
    state.tasks.values().filter(move |it| !it.is_retained && is_users(it))
}

/// `GET /api/containers/{id}`: returns the task that a container reference names.
pub(crate) async fn inspect(
    State(ctx): State<HandlerContext>,
    Path(text): Path<String>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let read = ctx.read(&req).await?;
    let task = find(&read.view, &text)?.task.ok_or_else(|| {
        let text = format!("{text} has no container: POST /api/containers/{text}/start");
        Error::new(StatusCode::NOT_FOUND, text)
    })?;
    Ok(read.json(&convert::task(&read.view, task, ctx.deps.env.clock.now())))
}

/// `POST /api/containers`: creates a service. The request body has the fields of a container spec and a few fields of a
/// service spec.
pub(crate) async fn create(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
    body: Bytes,
) -> Result<Response, Error> {
    let body = CreateContainerBody::decode(&body)?;
    let draft = services::draft(&ctx.app, &req.by).await?;
    let mut spec = body.service(draft.name())?;
    set_registry_auth(&mut spec, req.registry_auth);
    let created = services::create(&ctx.app, &req.by, &draft, spec).await?;
    Ok(json(StatusCode::CREATED, &convert::created_service(created)))
}

/// `POST /api/containers/{id}/stop`: stops a container, or all containers of a service.
pub(crate) async fn stop(
    State(ctx): State<HandlerContext>,
    Path(text): Path<String>,
    req: ApiRequest,
) -> Result<Response, Error> {
    scaling::stop(&ctx.app, &req.by, &text).await?;
    Ok(empty_ok())
}

/// `POST /api/containers/{id}/start`: starts a stopped container or service.
pub(crate) async fn start(
    State(ctx): State<HandlerContext>,
    Path(text): Path<String>,
    req: ApiRequest,
) -> Result<Response, Error> {
    scaling::start(&ctx.app, &req.by, &text).await?;
    Ok(empty_ok())
}

/// `POST /api/containers/{id}/restart`: replaces a container, or all containers of a service.
pub(crate) async fn restart(
    State(ctx): State<HandlerContext>,
    Path(text): Path<String>,
    req: ApiRequest,
) -> Result<Response, Error> {
    scaling::restart(&ctx.app, &req.by, &text).await?;
    Ok(empty_ok())
}

/// `POST /api/containers/{id}/pause`: pauses a container, or all containers of a service.
pub(crate) async fn pause(
    State(ctx): State<HandlerContext>,
    Path(text): Path<String>,
    req: ApiRequest,
) -> Result<Response, Error> {
    slots::set_pause_state(&ctx.app, &req.by, &text, PauseState::Paused).await?;
    Ok(empty_ok())
}

/// `POST /api/containers/{id}/unpause` and `/resume`: resumes a paused container, or all containers of a service.
pub(crate) async fn resume(
    State(ctx): State<HandlerContext>,
    Path(text): Path<String>,
    req: ApiRequest,
) -> Result<Response, Error> {
    slots::set_pause_state(&ctx.app, &req.by, &text, PauseState::Resumed).await?;
    Ok(empty_ok())
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
struct ScaleRequest {
    replicas: u64,
}

/// `POST /api/containers/{id}/scale`: sets the replica count of the container's service.
pub(crate) async fn scale(
    State(ctx): State<HandlerContext>,
    Path(text): Path<String>,
    req: ApiRequest,
    body: Bytes,
) -> Result<Response, Error> {
    let wrong = |error: Error| {
        Error::bad_request(format!("{{\"Replicas\": 3}} is expected: {}", error.message))
    };
    let body = extract::json(&body, schemas::SCALE).map_err(wrong)?;
    let ScaleRequest { replicas } = extract::typed(body).map_err(wrong)?;
    scaling::scale(&ctx.app, &req.by, &text, replicas).await?;
    Ok(empty_ok())
}

/// `DELETE /api/containers/{id}`: removes a container from its service, or removes a whole service.
pub(crate) async fn remove(
    State(ctx): State<HandlerContext>,
    Path(text): Path<String>,
    req: ApiRequest,
) -> Result<Response, Error> {
    scaling::remove(&ctx.app, &req.by, &text).await?;
    Ok(empty_ok())
}

/// `GET /api/health/containers`: returns the health of each container that the caller may see.
pub(crate) async fn health(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let read = ctx.read(&req).await?;
    let visible = tasks(&read.view).filter(|it| req.by.caller.sees_service(&read.view, it.service));
    let all = visible.filter(|it| it.is_live()).map(|task| health_of(&read.view, task));
    Ok(read.json(&all.collect::<Vec<_>>()))
}

pub(super) fn health_of(state: &Replicated, task: &Task) -> Value {
    let health = match task.status.state {
        TaskState::Running if task.paused => "paused",
        TaskState::Running if task.status.serves() => "healthy",
        TaskState::Running => "unhealthy",
        _ => "starting",
    };
    let service = state.service(task.service).map(|service| service.name.as_str());
    let node = task.target_node().and_then(|id| state.node(id)).map(|node| name_of(node));
    json!({
        "ID": task.id.to_string(),
        "Name": format!("{}.{}", service.unwrap_or_default(), task.slot),
        "Service": service,
        "Node": node,
        "State": task.status.state.as_str(),
        "Health": health,
        "Error": task.status.error_with_output(),
        "Since": task.status_time().to_string(),
    })
}

/// Returns an example request body of `POST /api/containers` for the OpenAPI document.
pub(crate) fn example() -> Value {
    json!({
        "Name": "web",
        "Image": "nginx:1.27",
        "Env": ["MODE=production"],
        "Ports": [{"TargetPort": 80, "PublishedPort": 8080}],
        "Replicas": 1,
    })
}

/// Returns an example item of the `GET /api/health/containers` response for the OpenAPI document.
pub(crate) fn healthy_example() -> Value {
    let (state, task) = example::state();
    health_of(&state, &task)
}

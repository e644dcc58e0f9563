//! `/api`: a REST API for programs that do not use Docker's API. It manages the same objects.
//!
//! Its routes and their descriptions are in `api/server/table`, from which the OpenAPI document is made.

mod container_spec;
pub(super) mod containers;
pub(super) mod document;
pub(super) mod example;
pub(super) mod policies;

use axum::extract::{Path, State};
use axum::response::Response;
use http::StatusCode;
use serde_json::json;
use swarm_app::services::slots;

use super::context::{HandlerContext, json};
use super::error::Error;
use crate::extensions::usage;
use crate::protocol::extract::ApiRequest;
use crate::protocol::json_response::SnapshotResponse as _;

/// `GET /api/services/map`: returns a snapshot of the nodes, services and tasks in the dashboard's format.
pub(super) async fn map(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let read = ctx.read(&req).await?;
    let mut map = crate::dashboard::cluster_stream::snapshot(&read.view);
    crate::dashboard::cluster_stream::adapt_to_caller(&mut map, &req.by.caller, &read.view);
    Ok(read.json(&map))
}

/// `GET /api/metrics/{id}`: returns the resource usage of a container, or of all containers of a service.
pub(super) async fn metrics(
    State(ctx): State<HandlerContext>,
    Path(text): Path<String>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let read = ctx.read(&req).await?;
    let mut query = usage::query(&read.view, &req.params, ctx.deps.env.clock.now())?;
    let found = slots::find(&read.view, &text)?;
    query.tasks = match found.slot {
        Some(_) => found.task.map(|task| task.id).into_iter().collect(),
        None => read.view.tasks_of(found.service.id).map(|task| task.id).collect(),
    };
    let is_idle = query.tasks.is_empty();
    let readings = if is_idle { Vec::new() } else { ctx.deps.usage.usage(&query).await };
    Ok(read.json(&usage::usage_response(&read.view, &query, &readings)))
}

fn empty_ok() -> Response {
    json(StatusCode::OK, &json!({}))
}

#[cfg(test)]
mod tests;

//! The routes below `/x/v1/stacks/{name}` that record and read the history of a stack.

use std::collections::BTreeMap;

use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use serde::de::DeserializeOwned;

use super::context::HandlerContext;
use super::error::Error;
use super::extract::ApiRequest;
use super::json_response::json;
use crate::api_types::stack_history::{
    BeginDeployRequest, BeginDeployResponse, DeployFilesResponse, DeploySummary,
    StackHistoryResponse, StackSnapshotResponse,
};
use crate::app::stack_history::{self, NewDeploy};
use crate::domain::secret::masking::HIDDEN;
use crate::domain::stack::{DeployNumber, DeployRecord};

/// `POST /x/v1/stacks/{name}/deploy`: adds a running deployment to the history of a stack.
pub(super) async fn begin(
    State(ctx): State<HandlerContext>,
    Path(stack): Path<String>,
    req: ApiRequest,
    body: Bytes,
) -> Result<Response, Error> {
    let BeginDeployRequest { source, files, planned_after } = decode(&body)?;
    let new = NewDeploy { source, files, planned_after };
    let number = stack_history::begin_deploy(&ctx.app, &req.by, &stack, new).await?;
    Ok(json(StatusCode::CREATED, &BeginDeployResponse { number }))
}

/// `POST /x/v1/stacks/{name}/history/{number}`: records what the client of a running deployment reports.
pub(super) async fn report(
    State(ctx): State<HandlerContext>,
    Path((stack, number)): Path<(String, String)>,
    req: ApiRequest,
    body: Bytes,
) -> Result<Response, Error> {
    let (deploy, progress) = ((stack.as_str(), deploy_number(&number)?), decode(&body)?);
    stack_history::report_progress(&ctx.app, &req.by, deploy, &progress).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// `DELETE /x/v1/stacks/{name}/history`: removes the history of a stack that has no services.
pub(super) async fn remove(
    State(ctx): State<HandlerContext>,
    Path(stack): Path<String>,
    req: ApiRequest,
) -> Result<Response, Error> {
    stack_history::remove_history(&ctx.app, &req.by, &stack).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// `GET /x/v1/stacks/{name}/history`: lists the recorded deployments of a stack.
pub(super) async fn list(
    State(ctx): State<HandlerContext>,
    Path(stack): Path<String>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let read = ctx.read(&req).await?;
    let mut deploys = stack_history::deploys(&read.view, &stack)?;
    // A client's error message may quote any value of a spec.
    if !req.by.caller.deploys_stack(&stack) {
        let failed = deploys.iter_mut().filter(|it| !it.reason.is_empty());
        failed.for_each(|it| HIDDEN.clone_into(&mut it.reason));
    }
    Ok(read.json(&StackHistoryResponse { deploys: deploys.into_iter().map(summary).collect() }))
}

/// `GET /x/v1/stacks/{name}/history/{number}`: returns the services and networks that a deployment has specified.
pub(super) async fn inspect(
    State(ctx): State<HandlerContext>,
    Path((stack, number)): Path<(String, String)>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let read = ctx.read(&req).await?;
    let snapshot = stack_history::snapshot(&read.view, &stack, deploy_number(&number)?)?;
    let obstacles = read.view.rollback_obstacles(&snapshot);
    Ok(read.json(&StackSnapshotResponse { snapshot, obstacles }))
}

/// `GET /x/v1/stacks/{name}/current`: returns the services and networks of a stack as they are now.
pub(super) async fn current(
    State(ctx): State<HandlerContext>,
    Path(stack): Path<String>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let read = ctx.read(&req).await?;
    let snapshot = read.view.stack_snapshot(&stack);
    Ok(read.json(&StackSnapshotResponse { snapshot, obstacles: BTreeMap::new() }))
}

/// `GET /x/v1/stacks/{name}/history/{number}/files`: returns the files of a deployment.
pub(super) async fn files(
    State(ctx): State<HandlerContext>,
    Path((stack, number)): Path<(String, String)>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let read = ctx.read(&req).await?;
    let files = stack_history::files(&read.view, &stack, deploy_number(&number)?)?;
    Ok(read.json(&DeployFilesResponse { files }))
}

fn summary(record: DeployRecord) -> DeploySummary {
    DeploySummary {
        is_applying: record.is_applying(),
        number: record.number,
        author: record.author,
        started_at: record.started_at.to_string(),
        finished_at: record.finished_at.map(|at| at.to_string()),
        source: record.source,
        changes: record.changes,
        outcome: record.outcome,
        reason: record.reason,
    }
}

fn deploy_number(text: &str) -> Result<DeployNumber, Error> {
    text.parse().map_err(|_| {
        Error::bad_request(format!("invalid deployment {text:?}: use its number, such as 3"))
    })
}

fn decode<T: DeserializeOwned>(body: &[u8]) -> Result<T, Error> {
    serde_json::from_slice(body)
        .map_err(|error| Error::bad_request(format!("invalid request body: {error}")))
}

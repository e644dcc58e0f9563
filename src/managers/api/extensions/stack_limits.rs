//! The routes that read and change the limits of one stack. `/swarm` has them too, but browsers may not use it.

use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::response::Response;
use http::StatusCode;
use swarm_api_types::stacks::stack_limits::UpdateStackLimitsRequest;
use swarm_app::stacks::stack_limits;
use swarm_domain::cluster::stack_limits::StackLimits;

use crate::context::HandlerContext;
use crate::error::Error;
use crate::protocol::extract::{self, ApiRequest};
use crate::protocol::json_response::SnapshotResponse as _;

/// `GET /x/v1/stacks/{name}/limits`: returns the limits, which are empty if no admin has set any.
pub(crate) async fn inspect(
    State(ctx): State<HandlerContext>,
    Path(stack): Path<String>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let read = ctx.read(&req).await?;
    Ok(read.json(&read.view.stack_limits(&stack)))
}

/// `POST /x/v1/stacks/{name}/limits`: changes what the stack may use.
pub(crate) async fn update(
    State(ctx): State<HandlerContext>,
    Path(stack): Path<String>,
    req: ApiRequest,
    body: Bytes,
) -> Result<StatusCode, Error> {
    let new: UpdateStackLimitsRequest = extract::decode_named(&body, "request body")?;
    let edit = |old: StackLimits| StackLimits {
        domains: new.domains.clone().unwrap_or(old.domains),
        backup_locations: new.backup_locations.clone().unwrap_or(old.backup_locations),
        backup_labels: new.backup_labels.clone().unwrap_or(old.backup_labels),
        git_repositories: new.git_repositories.clone().unwrap_or(old.git_repositories),
        buildkit: new.buildkit.unwrap_or(old.buildkit),
        ..old
    };
    stack_limits::update(&ctx.app, &req.by, &stack, edit).await?;
    Ok(StatusCode::NO_CONTENT)
}

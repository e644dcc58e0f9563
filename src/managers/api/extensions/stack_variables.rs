//! The routes that read and change the stored variables of a stack.
//!
//! `GET` responds with `{"Variables": [{"Name": "WORKERS", "Value": "4"}]}`, and `POST` takes
//! `{"Set": {"WORKERS": "4"}, "Remove": ["DEBUG"]}`. To plan storing and deploying together, post
//! `{"Kind": "variables", "Edit": …}` with a
//! `StoredVariablesEdit` to `/x/v1/stacks/{name}/plan`.

use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use swarm_api_types::stacks::stack_variables::{
    StoredVariable, StoredVariablesResponse, UpdateStoredVariablesRequest,
};
use swarm_app::stacks::stack_variables;

use crate::context::HandlerContext;
use crate::error::Error;
use crate::protocol::extract::{self, ApiRequest};
use crate::protocol::json_response::SnapshotResponse as _;

/// `GET /x/v1/stacks/{name}/variables`: lists the variables. Only the stack's deployers get their values.
///
/// Admins also get `Unconfirmed`, with the earlier value of each variable that a deployer has changed.
pub(crate) async fn list(
    State(ctx): State<HandlerContext>,
    Path(stack): Path<String>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let (read, sees_values) = (ctx.read(&req).await?, req.by.caller.deploys_stack(&stack));
    let stack = read.view.stack_or_new(&stack);
    let stored = stack.variables.0.into_iter();
    let unconfirmed =
        if req.by.caller.is_admin() { stack.unconfirmed_variables.0 } else { [].into() };
    let variables =
        stored.map(|(name, value)| StoredVariable { name, value: sees_values.then_some(value) });
    Ok(read.json(&StoredVariablesResponse { variables: variables.collect(), unconfirmed }))
}

/// `POST /x/v1/stacks/{name}/variables`: sets and removes variables.
pub(crate) async fn update(
    State(ctx): State<HandlerContext>,
    Path(stack): Path<String>,
    req: ApiRequest,
    body: Bytes,
) -> Result<Response, Error> {
    let UpdateStoredVariablesRequest { set, remove } =
        extract::decode_named(&body, "request body")?;
    stack_variables::update(&ctx.app, &req.by, &stack, &set, &remove).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

//! `/x/v1/services/{id}/autoscale`: enables and disables autoscaling of a service.

use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use swarm_app::services::scaling;

use crate::context::HandlerContext;
use crate::error::Error;
use crate::protocol::extract::{self, ApiRequest};
use crate::protocol::schemas;

/// `POST /x/v1/services/{id}/autoscale`: enables autoscaling of a service, replacing any existing autoscaling policy.
pub(crate) async fn set(
    State(ctx): State<HandlerContext>,
    Path(text): Path<String>,
    req: ApiRequest,
    body: Bytes,
) -> Result<Response, Error> {
    let policy = extract::typed(extract::json(&body, schemas::POLICY)?)?;
    scaling::enable_autoscaling(&ctx.app, &req.by, &text, policy).await?;
    Ok(StatusCode::OK.into_response())
}

/// `DELETE /x/v1/services/{id}/autoscale`: disables autoscaling of a service. With `replicas=spec`, the service returns
/// to the replica count in its spec.
pub(crate) async fn disable(
    State(ctx): State<HandlerContext>,
    Path(text): Path<String>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let replicas = req.params.get("replicas").unwrap_or_default();
    scaling::disable_autoscaling(&ctx.app, &req.by, &text, replicas).await?;
    Ok(StatusCode::OK.into_response())
}

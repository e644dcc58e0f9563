//! `/x/v1/storage-classes`: the plugin settings that admins offer for new cluster volumes.

use axum::extract::{Path, State};
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use http::StatusCode;
use swarm_app::cluster_volumes::storage_classes;

use crate::context::HandlerContext;
use crate::error::Error;
use crate::protocol::extract::{self, ApiRequest};
use crate::protocol::json_response::SnapshotResponse as _;
use crate::protocol::schemas;

/// `GET /x/v1/storage-classes`: lists the storage classes.
pub(crate) async fn list(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let read = ctx.read(&req).await?;
    Ok(read.json(&storage_classes::list(&read.view, &req.by.caller)))
}

/// `POST /x/v1/storage-classes`: defines or replaces a storage class.
pub(crate) async fn set(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
    body: Bytes,
) -> Result<Response, Error> {
    let class = extract::typed(extract::json(&body, schemas::STORAGE_CLASS)?)?;
    storage_classes::set(&ctx.app, &req.by, &class).await?;
    Ok(StatusCode::OK.into_response())
}

/// `DELETE /x/v1/storage-classes/{name}`: removes a storage class.
pub(crate) async fn remove(
    State(ctx): State<HandlerContext>,
    Path(name): Path<String>,
    req: ApiRequest,
) -> Result<Response, Error> {
    storage_classes::remove(&ctx.app, &req.by, &name).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

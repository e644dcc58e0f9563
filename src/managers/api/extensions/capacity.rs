//! `GET /x/v1/services/{id}/room`: how many tasks of a service run, and how many the cluster has capacity for.

use axum::extract::{Path, State};
use axum::response::Response;
use swarm_api_types::services::ServiceCapacityResponse;
use swarm_state::scheduling::fit::ServiceCapacity;

use crate::context::HandlerContext;
use crate::error::Error;
use crate::lookup;
use crate::protocol::extract::ApiRequest;
use crate::protocol::json_response::SnapshotResponse as _;

/// Returns the number of running tasks of a service, and how many tasks of that service the cluster has capacity for.
pub(crate) async fn of_service(
    State(ctx): State<HandlerContext>,
    Path(text): Path<String>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let read = ctx.read(&req).await?;
    let room = ServiceCapacity::of(&read.view, lookup::service(&read.view, &text)?);
    Ok(read.json(&ServiceCapacityResponse { running: room.running, room: room.total }))
}

//! `/x/v1/images`: lists the images on all nodes and removes unused ones.

use axum::extract::State;
use axum::response::Response;
use bytes::Bytes;
use http::StatusCode;
use serde_json::json;
use swarm_api_types::images::{ImageList, ListedImage, RemoveImageRequest, UnreachableNode};
use swarm_app::images::{self, ImageListing, NodeImage};
use swarm_domain::NodeId;
use swarm_domain::collections::DynSort as _;
use swarm_health::name_of;

use crate::context::{HandlerContext, json as answer};
use crate::error::Error;
use crate::protocol::extract::{self, ApiRequest};
use crate::protocol::json_response::SnapshotResponse as _;
use crate::protocol::schemas;

/// `GET /x/v1/images`: lists the images on all nodes, or on the node that the query parameter `node` names. Nodes that do
/// not respond are listed separately.
pub(crate) async fn list(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let read = ctx.read(&req).await?;
    let view = &read.view;
    let node = req.params.non_empty("node");
    let ImageListing { rows, failed } = images::list(&ctx.app, &req.by.caller, view, node).await?;
    let host = |id: NodeId| view.node(id).map(|node| name_of(node)).unwrap_or_default();
    let why =
        |(id, error)| UnreachableNode { hostname: host(id), error: Error::from(error).message };
    let failed: Vec<_> = failed.into_iter().map(why).collect();
    let mut rows: Vec<_> = rows.iter().map(|row| listed_image(row, host(row.node))).collect();
    rows.dyn_sort_by_key(|row| [json!(row.hostname).to_string(), json!(row.names).to_string()]);
    Ok(read.json(&ImageList { images: rows, silent: failed }))
}

fn listed_image(row: &NodeImage, hostname: String) -> ListedImage {
    ListedImage {
        node: row.node.to_string(),
        hostname,
        id: row.image.id.clone(),
        names: row.image.tags().into_iter().map(str::to_owned).collect(),
        size: row.image.size,
        need: row.need.map(|reason| reason.as_str().to_owned()),
    }
}

/// `POST /x/v1/images/remove`: removes an image from a node.
pub(crate) async fn remove(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
    body: Bytes,
) -> Result<Response, Error> {
    let request: RemoveImageRequest =
        extract::typed(extract::json(&body, schemas::IMAGE_REMOVAL)?)?;
    let read = ctx.read(&req).await?;
    images::remove(&ctx.app, &req.by.caller, &read.view, &request.node, &request.image).await?;
    Ok(answer(StatusCode::OK, &json!({})))
}

//! `/nodes`: the machines of the cluster.

pub(crate) mod overview;
pub(crate) mod updates;

use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use serde_json::Value;
use swarm_app::nodes::{self, NodeRemovalMode};
use swarm_domain::Node;

use super::convert;
use crate::context::HandlerContext;
use crate::error::Error;
use crate::lookup;
use crate::protocol::extract::{self, ApiRequest};
use crate::protocol::filter::FilterMap;
use crate::protocol::json_response::SnapshotResponse as _;
use crate::protocol::schemas;

/// `GET /nodes`: lists the nodes of the cluster.
pub(crate) async fn list(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let known = ["id", "label", "membership", "name", "node.label", "role"];
    let filters = FilterMap::only(&req.params, &known)?
        .among("role", &["worker", "manager"])?
        .among("membership", &["accepted", "pending"])?;
    let read = ctx.read(&req).await?;
    let shape = convert::NodeConverter::new(&read.view, read.leadership());
    let shown = read
        .view
        .nodes
        .values()
        .filter(|node| matches(node, &filters))
        .map(|node| shape.node(node));
    Ok(read.json_array(shown))
}

fn matches(node: &Node, filters: &FilterMap) -> bool {
    let description = node.description.clone().unwrap_or_default();
    filters.prefix("id", &[&node.id.to_string()])
        && filters.prefix("name", &[&description.hostname, &node.spec.name])
        && filters.labels("label", &description.engine.labels)
        && filters.labels("node.label", &node.spec.labels)
        && filters.any("role", |role| role == node.spec.role.as_str())
        && filters.any("membership", |membership| membership == "accepted")
}

/// `GET /nodes/{id}`: returns one node.
pub(crate) async fn inspect(
    State(ctx): State<HandlerContext>,
    Path(text): Path<String>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let read = ctx.read(&req).await?;
    let node = lookup::node(&read.view, &text)?;
    let shape = convert::NodeConverter::new(&read.view, read.leadership());
    Ok(read.json(&shape.node(node)))
}

/// `POST /nodes/{id}/update`: updates a node's spec.
pub(crate) async fn update(
    State(ctx): State<HandlerContext>,
    Path(text): Path<String>,
    req: ApiRequest,
    body: Bytes,
) -> Result<Response, Error> {
    let version = req.params.version("node")?;
    let mut value = extract::json(&body, schemas::NODE)?;
    for (member, words) in
        [("Role", &["worker", "manager"][..]), ("Availability", &["active", "pause", "drain"])]
    {
        // Docker accepts these words in any case.
        if let Some(Value::String(word)) = value.get_mut(member) {
            word.make_ascii_lowercase();
        }
        let given = value.get(member).and_then(Value::as_str).unwrap_or_default();
        if !words.contains(&given) {
            return Err(Error::bad_request(format!("invalid {member}: {given:?}")));
        }
    }
    nodes::update(&ctx.app, &req.by, &text, version, extract::typed(value)?).await?;
    Ok(StatusCode::OK.into_response())
}

/// `DELETE /nodes/{id}`: removes a node from the cluster.
pub(crate) async fn remove(
    State(ctx): State<HandlerContext>,
    Path(text): Path<String>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let is_forced = req.params.flag("force");
    let removal = if is_forced { NodeRemovalMode::Forced } else { NodeRemovalMode::IfDown };
    nodes::remove(&ctx.app, &req.by, &text, removal).await?;
    Ok(StatusCode::OK.into_response())
}

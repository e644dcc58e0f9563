//! `/x/v1/rebalance`: moves tasks to less loaded nodes.

use axum::extract::State;
use axum::response::Response;
use serde_json::{Value, json};

use super::context::{Ctx, Read};
use super::error::Error;
use super::extract::ApiRequest;
use crate::app::rebalance;
use crate::domain::NodeId;
use crate::state::rebalance::TaskMove;

/// `GET /x/v1/rebalance`: returns the task moves that rebalancing would make.
pub(super) async fn plan(State(ctx): State<Ctx>, req: ApiRequest) -> Result<Response, Error> {
    let read = ctx.read(&req).await?;
    let shown = moves_json(&read, &read.view.rebalancing_moves());
    Ok(read.json(&shown))
}

/// `POST /x/v1/rebalance`: starts rebalancing and returns the task moves.
pub(super) async fn start(State(ctx): State<Ctx>, req: ApiRequest) -> Result<Response, Error> {
    let (read, moves) = rebalance::start(&ctx.app, &req.by).await?;
    Ok(read.json(&moves_json(&read, &moves)))
}

fn moves_json(read: &Read, moves: &[TaskMove]) -> Value {
    let node = |id: NodeId| read.view.node(id).map(|node| node.title()).unwrap_or_default();
    let row = |shift: &TaskMove| {
        let service = read.view.service(shift.service).map_or("", |it| it.name.as_str());
        json!({
            "Task": format!("{service}.{}", shift.slot),
            "From": node(shift.from.0),
            "To": node(shift.to.0),
        })
    };
    json!({ "Moves": moves.iter().map(row).collect::<Vec<_>>() })
}

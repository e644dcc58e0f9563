//! `/x/v1/rebalance`: moves tasks to less loaded nodes.

use axum::extract::State;
use axum::response::Response;
use swarm_api_types::services::{PlannedTaskMoveRow, RebalanceResponse, UnmovedTasksRow};
use swarm_app::services::rebalance;
use swarm_domain::NodeId;
use swarm_state::scheduling::rebalance::{TaskMove, UnmovedTasks};

use crate::context::{HandlerContext, RequestStateSnapshot};
use crate::error::Error;
use crate::protocol::extract::ApiRequest;
use crate::protocol::json_response::SnapshotResponse as _;

/// `GET /x/v1/rebalance`: returns the task moves that rebalancing would make.
pub(crate) async fn plan(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let read = ctx.read(&req).await?;
    let shown = moves_response(&read, &read.view.rebalancing_moves());
    Ok(read.json(&shown))
}

/// `POST /x/v1/rebalance`: starts rebalancing and returns the task moves.
pub(crate) async fn start(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let (read, moves) = rebalance::start(&ctx.app, &req.by).await?;
    Ok(read.json(&moves_response(&read, &moves)))
}

fn moves_response(read: &RequestStateSnapshot, moves: &[TaskMove]) -> RebalanceResponse {
    let node = |id: NodeId| read.view.node(id).map(|node| node.title()).unwrap_or_default();
    let row = |shift: &TaskMove| {
        let service = read.view.service(shift.service).map_or("", |it| it.name.as_str());
        PlannedTaskMoveRow {
            task: format!("{service}.{}", shift.slot),
            from: node(shift.from.0),
            to: node(shift.to.0),
        }
    };
    let staying_row = |it: UnmovedTasks| {
        let service = read.view.service(it.service).map_or("", |it| it.name.as_str());
        let tasks = it.slots.iter().map(|slot| format!("{service}.{slot}")).collect();
        UnmovedTasksRow { tasks, node: node(it.node), reason: it.obstacle.to_string() }
    };
    let staying = read.view.tasks_staying_after_rebalance().into_iter().map(staying_row);
    RebalanceResponse { moves: moves.iter().map(row).collect(), staying: Some(staying.collect()) }
}

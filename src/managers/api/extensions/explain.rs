//! `GET /x/v1/services/{id}/explain`: why the tasks of a service run where they run, and why not
//! elsewhere.

use axum::extract::{Path, State};
use axum::response::Response;
use swarm_api_types::services::{
    ApiDisruptionBudget, EvictedTaskRow, NodePlacementAssessment, PendingTaskRow,
    PlacementExplanationResponse,
};
use swarm_state::scheduling::explain::PlacementExplanation;

use crate::context::HandlerContext;
use crate::error::Error;
use crate::lookup;
use crate::protocol::extract::ApiRequest;
use crate::protocol::json_response::SnapshotResponse as _;

/// Explains the placement of a service's tasks, node by node.
pub(crate) async fn of_service(
    State(ctx): State<HandlerContext>,
    Path(text): Path<String>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let read = ctx.read(&req).await?;
    let service = lookup::service(&read.view, &text)?;
    let PlacementExplanation { waiting, evictions, nodes, remedies } =
        PlacementExplanation::of(&read.view, service);
    let waiting = waiting.into_iter().map(|(task, reason)| PendingTaskRow { task, reason });
    let evictions = evictions.into_iter().map(|it| EvictedTaskRow {
        task: it.task,
        node: it.node,
        time: it.at.to_string(),
        reason: read.view.describe_eviction(it.reason, |labels| req.by.caller.sees(labels)),
    });
    let nodes = nodes.into_iter().map(|it| NodePlacementAssessment {
        node: it.node,
        tasks: it.tasks,
        room: it.more,
        reasons: it.reasons,
        data: it.data,
    });
    let disruption_budget = read.view.disruption_status(service).map(|status| {
        let protected = read.view.protected_tasks(service, &status);
        ApiDisruptionBudget {
            replicas: status.replicas,
            available: status.available(),
            required: status.required,
            protected_tasks: protected.iter().map(ToString::to_string).collect(),
        }
    });
    Ok(read.json(&PlacementExplanationResponse {
        service: service.name.clone(),
        waiting: waiting.collect(),
        evictions: evictions.collect(),
        nodes: nodes.collect(),
        ways: remedies,
        disruption_budget,
    }))
}

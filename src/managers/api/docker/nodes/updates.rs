//! Changes to the availability and the labels of a node below `/x/v1/nodes/{id}`: their plan, and the progress of a drain.

use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::response::Response;
use http::StatusCode;
use swarm_api_types::nodes::{
    NodeDrainProgressResponse, NodeUpdatePlanResponse, NodeUpdateRequest, TaskRelocationRow,
};
use swarm_app::nodes::{self, NodeSpecPatch};
use swarm_app::{Caller, lookup};
use swarm_domain::collections::DynSort as _;
use swarm_domain::task::Slot;
use swarm_state::View;
use swarm_state::scheduling::drain::TaskRelocation;

use crate::context::{HandlerContext, json};
use crate::error::Error;
use crate::protocol::extract::{self, ApiRequest};
use crate::protocol::json_response::SnapshotResponse as _;
use crate::protocol::schemas;

/// `POST /x/v1/nodes/{id}/update`: changes the availability and the labels of a node.
pub(crate) async fn update(
    State(ctx): State<HandlerContext>,
    Path(text): Path<String>,
    req: ApiRequest,
    body: Bytes,
) -> Result<Response, Error> {
    nodes::patch(&ctx.app, &req.by, &text, &decode_patch(&body)?).await?;
    Ok(json(StatusCode::OK, &serde_json::json!({})))
}

/// `GET /x/v1/nodes/{id}/plan?update=JSON`: predicts what an update of a node would do to tasks.
pub(crate) async fn plan(
    State(ctx): State<HandlerContext>,
    Path(text): Path<String>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let update = req.params.non_empty("update").ok_or_else(|| {
        Error::bad_request(
            r#"update: expected the change as JSON, such as {"Availability": "drain"}"#,
        )
    })?;
    let patch = decode_patch(update.as_bytes())?;
    let (read, caller) = (ctx.read(&req).await?, &req.by.caller);
    let tasks = nodes::preview(&ctx.app, caller, &read.view, &text, &patch).await?;
    Ok(read.json(&NodeUpdatePlanResponse { tasks: rows(&read.view, caller, tasks) }))
}

/// `GET /x/v1/nodes/{id}/drain`: shows the tasks for which the drain of a node waits.
pub(crate) async fn drain_progress(
    State(ctx): State<HandlerContext>,
    Path(text): Path<String>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let read = ctx.read(&req).await?;
    let progress = read.view.drain_progress(lookup::node(&read.view, &text)?);
    let (tasks, completion) = progress.map(|it| (it.tasks, it.completion)).unwrap_or_default();
    let tasks = rows(&read.view, &req.by.caller, tasks);
    Ok(read.json(&NodeDrainProgressResponse { tasks, completion }))
}

fn decode_patch(text: &[u8]) -> Result<NodeSpecPatch, Error> {
    let NodeUpdateRequest { availability, add_labels, remove_labels } =
        extract::typed(extract::json(text, schemas::NODE_PATCH)?)?;
    Ok(NodeSpecPatch { availability, add_labels, remove_labels })
}

/// Converts the relocations of the tasks that the caller may see. Those that need attention come first.
fn rows(
    view: &View,
    caller: &Caller,
    mut relocations: Vec<TaskRelocation>,
) -> Vec<TaskRelocationRow> {
    relocations.retain(|it| caller.sees_service(view, it.task.service));
    relocations.dyn_sort_by_key(|it| {
        (it.outcome, view.service(it.task.service).map(|it| &it.name), it.task.slot)
    });
    let row = |TaskRelocation { task, outcome, destination, reason }| {
        let service = &view.service(task.service)?.name;
        Some(TaskRelocationRow {
            task: match task.slot {
                Slot::Number(number) => format!("{service}.{number}"),
                Slot::Node(_) => service.clone(),
            },
            task_id: view.task(task.id).map(|task| task.id.to_string()),
            outcome,
            destination: destination.and_then(|id| view.node(id)).map(|node| node.title()),
            reason,
        })
    };
    relocations.into_iter().filter_map(row).collect()
}

//! `/tasks`: tasks that run, ran, or wait to run.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::extract::{Path, State};
use axum::response::Response;
use http::StatusCode;
use serde_json::Value;
use swarm_domain::task::attachment::CONTAINER;
use swarm_domain::{Labels, NodeId, ServiceId, Task, TaskState, Timestamp};
use swarm_state::State as Replicated;

use super::convert;
use crate::context::HandlerContext;
use crate::error::Error;
use crate::protocol::extract::ApiRequest;
use crate::protocol::filter::FilterMap;
use crate::protocol::json_response::SnapshotResponse as _;
use crate::{instances, lookup};

struct TaskFilter {
    filters: FilterMap,
    services: BTreeSet<ServiceId>,
    nodes: BTreeSet<NodeId>,
    desired: BTreeSet<TaskState>,
}

impl TaskFilter {
    /// Whether the request filters by runtime, task ID or service. Without such a filter, only tasks of the container
    /// runtime are listed.
    fn is_named(&self) -> bool {
        ["id", "runtime"].iter().any(|key| !self.filters.values(key).is_empty())
            || !self.services.is_empty()
    }
}

/// `GET /tasks`: lists the tasks.
pub(crate) async fn list(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let known =
        ["_up-to-date", "desired-state", "id", "label", "name", "node", "runtime", "service"];
    let filters = FilterMap::only(&req.params, &known)?;
    let desired = filters.values("desired-state").iter().map(|text| state_named(text));
    let desired = desired.collect::<Result<_, _>>()?;
    let read = ctx.read(&req).await?;
    let (state, now): (&Replicated, _) = (&read.view, ctx.deps.env.clock.now());
    let services = filters.values("service").iter().map(|text| service_id(state, text));
    let nodes = filters.values("node").iter().map(|text| Ok(lookup::node(state, text)?.id));
    let wanted = TaskFilter {
        services: services.collect::<Result<_, Error>>()?,
        nodes: nodes.collect::<Result<_, Error>>()?,
        desired,
        filters,
    };
    let tasks = candidates(state, &wanted)
        .into_iter()
        .filter(|task| matches(state, task, &wanted))
        .map(|task| task_json(state, task, &req, now));
    let external = wanted.services.iter().filter_map(|id| state.service(*id));
    let shown = tasks.chain(external.flat_map(|service| instances::as_tasks(service)));
    Ok(read.json_array(shown))
}

fn state_named(text: &str) -> Result<TaskState, Error> {
    let found = TaskState::ALL.into_iter().find(|state| state.as_str().eq_ignore_ascii_case(text));
    found.ok_or_else(|| {
        let message = format!("Invalid desired-state filter: '{text}'");
        Error::new(StatusCode::INTERNAL_SERVER_ERROR, message)
    })
}

/// Finds a service by ID or name. A full ID also finds a service that is being removed, because its tasks are still
/// listed.
fn service_id(state: &Replicated, text: &str) -> Result<ServiceId, Error> {
    let exact = text.parse().ok().filter(|id| state.service(*id).is_some());
    exact.map_or_else(|| Ok(lookup::service(state, text)?.id), Ok)
}

/// Returns the tasks that may match a filter: those of the filter's services or nodes, looked up by index, or else all
/// tasks.
fn candidates<'a>(state: &'a Replicated, wanted: &TaskFilter) -> Vec<&'a Arc<Task>> {
    if !wanted.services.is_empty() {
        return wanted.services.iter().flat_map(|id| state.all_tasks_of(*id)).collect();
    }
    if !wanted.nodes.is_empty() {
        // Tasks of global services are bound to their nodes before they are assigned.
        let waiting = state.tasks.values().filter(|task| task.node.is_none());
        return wanted.nodes.iter().flat_map(|id| state.tasks_on(*id)).chain(waiting).collect();
    }
    state.tasks.values().collect()
}

fn matches(state: &Replicated, task: &Task, wanted: &TaskFilter) -> bool {
    let filters = &wanted.filters;
    let service = state.service(task.service);
    let up_to_date = |text: &str| {
        // Clients compute a rollout's progress from the up-to-date tasks.
        let is =
            !task.is_retained && service.is_some_and(|service| !state.is_outdated(service, task));
        is == matches!(text, "true" | "1")
    };
    let no_labels = Labels::new();
    let spec = state.spec(task.service, task.spec);
    let labels = spec.map_or(&no_labels, |version| &version.spec.labels);
    let runtime = spec.map_or(CONTAINER, |version| version.spec.runtime());
    (wanted.desired.is_empty() || wanted.desired.contains(&task.desired))
        && (wanted.nodes.is_empty()
            || task.target_node().is_some_and(|node| wanted.nodes.contains(&node)))
        && filters.prefix("id", &[&task.id.to_string()])
        && filters.any("name", |text| convert::task_name(state, task).starts_with(text))
        && filters.labels("label", labels)
        && filters.any("runtime", |wanted| wanted.is_empty() || wanted == runtime)
        && (spec.is_none_or(|version| !version.spec.is_internal()) || wanted.is_named())
        && filters.any("_up-to-date", up_to_date)
}

/// `GET /tasks/{id}`: returns one task.
pub(crate) async fn inspect(
    State(ctx): State<HandlerContext>,
    Path(text): Path<String>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let read = ctx.read(&req).await?;
    let task = lookup::task(&read.view, &text)?;
    Ok(read.json(&task_json(&read.view, task, &req, ctx.deps.env.clock.now())))
}

fn task_json(state: &Replicated, task: &Task, req: &ApiRequest, now: Timestamp) -> Value {
    let mut shown = convert::task(state, task, now);
    convert::add_restart_info(&mut shown, state, task, now);
    convert::add_eviction(&mut shown, state, task, &req.by.caller);
    shown
}

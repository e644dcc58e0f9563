//! The routes below `/x/v1/stacks/{name}` that record and read the history of a stack.

use std::collections::BTreeMap;

use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use swarm_api_types::stacks::stack_history::{
    BeginDeployRequest, BeginDeployResponse, DeployFilesResponse, DeploySummary, RecentDeploy,
    RecentDeploysResponse, StackHistoryResponse, StackSnapshotResponse,
};
use swarm_app::Caller;
use swarm_app::stacks::stack_history::{self, NewDeploy};
use swarm_domain::Labels;
use swarm_domain::access::STACK;
use swarm_domain::collections::DynSort as _;
use swarm_domain::secret::masking::HIDDEN;
use swarm_domain::service::changes::changes;
use swarm_domain::stack::{
    DeployNumber, DeployOutcome, DeployRecord, RecordedFiles, StackSnapshot,
};
use swarm_state::View;

use crate::context::HandlerContext;
use crate::error::Error;
use crate::protocol::extract::{self, ApiRequest};
use crate::protocol::json_response::{SnapshotResponse as _, json};

/// The number of deployments that `GET /x/v1/deploys` returns by default.
const DEFAULT_RECENT_DEPLOYS: usize = 10;

/// `POST /x/v1/stacks/{name}/deploy`: adds a running deployment to the history of a stack.
pub(crate) async fn begin(
    State(ctx): State<HandlerContext>,
    Path(stack): Path<String>,
    req: ApiRequest,
    body: Bytes,
) -> Result<Response, Error> {
    let BeginDeployRequest { source, files, planned_after } =
        extract::decode_named(&body, "request body")?;
    let new = NewDeploy { source, files, planned_after };
    let number = stack_history::begin_deploy(&ctx.app, &req.by, &stack, new).await?;
    Ok(json(StatusCode::CREATED, &BeginDeployResponse { number }))
}

/// `POST /x/v1/stacks/{name}/history/{number}`: records what the client of a running deployment reports.
pub(crate) async fn report(
    State(ctx): State<HandlerContext>,
    Path((stack, number)): Path<(String, String)>,
    req: ApiRequest,
    body: Bytes,
) -> Result<Response, Error> {
    let (number, progress) =
        (deploy_number(&number)?, extract::decode_named(&body, "request body")?);
    stack_history::report_progress(&ctx.app, &req.by, &stack, number, &progress).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// `DELETE /x/v1/stacks/{name}/history`: removes the history of a stack that has no services.
pub(crate) async fn remove(
    State(ctx): State<HandlerContext>,
    Path(stack): Path<String>,
    req: ApiRequest,
) -> Result<Response, Error> {
    stack_history::remove_history(&ctx.app, &req.by, &stack).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// `GET /x/v1/stacks/{name}/history`: lists the recorded deployments of a stack.
pub(crate) async fn list(
    State(ctx): State<HandlerContext>,
    Path(stack): Path<String>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let read = ctx.read(&req).await?;
    let (deploys, caller) = (stack_history::deploys(&read.view, &stack)?, &req.by.caller);
    let files_of = stack_history::files_in_effect(&deploys);
    let in_effect = deploys.iter().find(|it| Some(it.number) == files_of);
    Ok(read.json(&StackHistoryResponse {
        files_of,
        removed_variables: in_effect.map(|it| it.removed_variables.clone()).unwrap_or_default(),
        deploys: deploys.into_iter().map(|it| visible_summary(caller, &stack, it)).collect(),
    }))
}

/// `GET /x/v1/deploys?limit=N&latest=true`: lists the newest deployments of the stacks that the caller may see. With
/// `latest`, each stack has only its last one, and there is no default limit.
pub(crate) async fn recent(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let (per_stack, default_limit) = if req.params.flag("latest") {
        (1, usize::MAX)
    } else {
        (usize::MAX, DEFAULT_RECENT_DEPLOYS)
    };
    let limit = req.params.non_empty("limit").map_or(Ok(default_limit), str::parse::<usize>);
    let limit = limit.map_err(|_| Error::bad_request("limit: use a number, such as 10"))?;
    let (read, caller) = (ctx.read(&req).await?, &req.by.caller);
    let stacks = read.view.stacks.values();
    let stacks =
        stacks.filter(|it| caller.sees(&Labels::from([(STACK.to_owned(), it.name.clone())])));
    let mut records: Vec<_> = stacks
        .flat_map(|stack| {
            stack.deploys.iter().rev().take(per_stack).map(move |it| (&stack.name, it))
        })
        .collect();
    records.dyn_sort_by_key(|(_, record)| std::cmp::Reverse(record.started_at));
    let deploys = records.into_iter().take(limit).map(|(stack, record)| RecentDeploy {
        stack: stack.clone(),
        deploy: visible_summary(caller, stack, record.clone()),
    });
    Ok(read.json(&RecentDeploysResponse { deploys: deploys.collect() }))
}

/// Returns a deployment as a caller may see it. A client's error message may quote any value of a spec.
fn visible_summary(caller: &Caller, stack: &str, mut record: DeployRecord) -> DeploySummary {
    let is_failure = !record.reason.is_empty() && record.outcome != DeployOutcome::Succeeded;
    if is_failure && !caller.deploys_stack(stack) {
        HIDDEN.clone_into(&mut record.reason);
    }
    summary(record)
}

/// `GET /x/v1/stacks/{name}/history/{number}`: returns the services and networks that a deployment has specified.
pub(crate) async fn inspect(
    State(ctx): State<HandlerContext>,
    Path((stack, number)): Path<(String, String)>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let read = ctx.read(&req).await?;
    let snapshot = stack_history::snapshot(&read.view, &stack, deploy_number(&number)?)?;
    let obstacles = read.view.rollback_obstacles(&snapshot);
    let changed_services = changed_since(&read.view, &stack, &snapshot, &req)?;
    Ok(read.json(&StackSnapshotResponse { snapshot, obstacles, changed_services }))
}

/// `GET /x/v1/stacks/{name}/current`: returns the services and networks of a stack as they are now.
pub(crate) async fn current(
    State(ctx): State<HandlerContext>,
    Path(stack): Path<String>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let read = ctx.read(&req).await?;
    let snapshot = read.view.stack_snapshot(&stack);
    let changed_services = changed_since(&read.view, &stack, &snapshot, &req)?;
    Ok(read.json(&StackSnapshotResponse { snapshot, obstacles: BTreeMap::new(), changed_services }))
}

/// Returns the services of a snapshot that have changed since the deployment in the request's parameter `since`, if it has one.
fn changed_since(
    view: &View,
    stack: &str,
    snapshot: &StackSnapshot,
    req: &ApiRequest,
) -> Result<Vec<String>, Error> {
    let Some(number) = req.params.non_empty("since") else { return Ok(Vec::new()) };
    Ok(changed_services(&stack_history::snapshot(view, stack, deploy_number(number)?)?, snapshot))
}

/// Returns the services that have different specs in two snapshots. A viewer cannot tell that from the masked specs.
pub(crate) fn changed_services(from: &StackSnapshot, to: &StackSnapshot) -> Vec<String> {
    let changed = to.services.iter().filter(|(name, service)| {
        let before = from.services.get(*name);
        before.is_some_and(|it| !changes(&it.spec, &service.spec, &BTreeMap::new()).is_empty())
    });
    changed.map(|(name, _)| name.clone()).collect()
}

/// `GET /x/v1/stacks/{name}/history/{number}/files`: returns the files of a deployment.
pub(crate) async fn files(
    State(ctx): State<HandlerContext>,
    Path((stack, number)): Path<(String, String)>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let read = ctx.read(&req).await?;
    let files = stack_history::files(&read.view, &stack, deploy_number(&number)?)?;
    Ok(read.json(&DeployFilesResponse { files }))
}

pub(crate) fn summary(record: DeployRecord) -> DeploySummary {
    DeploySummary {
        author: record.made_by().to_owned(),
        is_applying: record.is_applying(),
        has_files: matches!(record.files, RecordedFiles::Stored(_)),
        number: record.number,
        started_at: record.started_at.to_string(),
        finished_at: record.finished_at.map(|at| at.to_string()),
        source: record.source,
        changes: record.changes,
        outcome: record.outcome,
        reason: record.reason,
    }
}

pub(crate) fn deploy_number(text: &str) -> Result<DeployNumber, Error> {
    text.parse().map_err(|_| {
        Error::bad_request(format!("invalid deployment {text:?}: use its number, such as 3"))
    })
}

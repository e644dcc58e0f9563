//! The routes that plan, apply and compare changes of a stack on the manager. Each runs a stack job with the caller's rights.
//!
//! The job (`client/stack/job`) has no files and no network, only an API socket with the caller's credential.

use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::body::{Body, Bytes};
use axum::extract::{Path, State};
use axum::response::{IntoResponse, Response};
use futures::StreamExt as _;
use http::{StatusCode, header};
use swarm_api_types::stacks::stack_history::{HIDDEN_DIFFERENCE_NOTE, last_in_effect};
use swarm_api_types::stacks::stack_jobs::{
    ApplyStackChangeRequest, DeployChangesResponse, StackChange, StackJob, StackJobEvent,
    StackJobOperation, StackObjectChange, StackPlanResponse,
};
use swarm_app::stacks::stack_history;
use swarm_domain::stack::{DeployFile, MAX_DEPLOY_FILES_BYTES, StackSnapshot};
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;

use super::stack_history::{changed_services, deploy_number, summary};
use super::stack_job_runner::{StackJobCaller, StackJobPermit};
use crate::context::{HandlerContext, json};
use crate::error::Error;
use crate::protocol::extract::{self, ApiRequest};
use crate::protocol::json_response::SnapshotResponse as _;
use crate::server::access::redacted;

/// The time after which a job that only computes a plan or a difference is killed.
const PLAN_TIMEOUT: Duration = Duration::from_secs(60);
/// The time after which a job that applies a change is killed. The job itself stops waiting for services much earlier.
const APPLY_TIMEOUT: Duration = Duration::from_secs(90 * 60);
/// The number of progress events that wait for a slow reader. Further ones are dropped, so that the job never waits.
const EVENT_QUEUE_LENGTH: usize = 1_024;

/// A stack job that has passed the limits, with the caller whose rights it has.
struct AdmittedStackJob {
    job: StackJob,
    caller: StackJobCaller,
    permit: Arc<StackJobPermit>,
}

/// `POST /x/v1/stacks/{name}/plan`: returns what a change would do to a stack.
pub(crate) async fn plan(
    State(ctx): State<HandlerContext>,
    Path(stack): Path<String>,
    caller: Option<Extension<StackJobCaller>>,
    req: ApiRequest,
    body: Bytes,
) -> Result<Response, Error> {
    let mut change: StackChange = extract::decode_named(&body, "request body")?;
    check_change(&ctx, &stack, &mut change).await?;
    let job = StackJob { stack, operation: StackJobOperation::Plan(change) };
    let plan = AdmittedStackJob::new(&ctx, job, caller, &req)?.compute(&ctx).await?;
    Ok(json(StatusCode::OK, &plan))
}

/// `POST /x/v1/stacks/{name}/edit`: returns the stack's files as a form would change them, with their plan.
pub(crate) async fn edit(
    State(ctx): State<HandlerContext>,
    Path(stack): Path<String>,
    caller: Option<Extension<StackJobCaller>>,
    req: ApiRequest,
    body: Bytes,
) -> Result<Response, Error> {
    let request = extract::decode_named(&body, "request body")?;
    ctx.read_to_change().await?;
    let operation = StackJobOperation::Edit { request, salt: ctx.deps.env.entropy.id() };
    let job = AdmittedStackJob::new(&ctx, StackJob { stack, operation }, caller, &req)?;
    match job.run(&ctx, PLAN_TIMEOUT, &drop::<StackJobEvent>).await {
        StackJobEvent::Edited { form } => Ok(json(StatusCode::OK, &form)),
        StackJobEvent::Refused { reason } => Err(Error::bad_request(reason)),
        StackJobEvent::Failed { error } => Err(Error::internal(error)),
        _ => Err(Error::internal("the stack job has returned no files")),
    }
}

/// `POST /x/v1/stacks/{name}/apply`: applies a planned change, and streams its progress. It goes on if the client leaves.
pub(crate) async fn apply(
    State(ctx): State<HandlerContext>,
    Path(stack): Path<String>,
    caller: Option<Extension<StackJobCaller>>,
    req: ApiRequest,
    body: Bytes,
) -> Result<Response, Error> {
    let mut request: ApplyStackChangeRequest = extract::decode_named(&body, "request body")?;
    check_change(&ctx, &stack, &mut request.change).await?;
    let job = StackJob { stack, operation: StackJobOperation::Apply(request) };
    let job = AdmittedStackJob::new(&ctx, job, caller, &req)?;
    let (progress, progress_events) = mpsc::channel(EVENT_QUEUE_LENGTH);
    let (result, last_event) = oneshot::channel();
    ctx.scope.clone().spawn("stack job", async move {
        let report = move |event| drop(progress.try_send(event));
        drop(result.send(job.run(&ctx, APPLY_TIMEOUT, &report).await));
    });
    let last_event = futures::stream::once(async move {
        let error = "the manager has stopped during the change: check the stack's history, and deploy again to continue";
        last_event.await.unwrap_or_else(|_| StackJobEvent::Failed { error: error.to_owned() })
    });
    let lines = ReceiverStream::new(progress_events).chain(last_event);
    let lines = lines.map(|event| Ok::<_, !>(format!("{}\n", serde_json::json!(event))));
    Ok(([(header::CONTENT_TYPE, "application/x-ndjson")], Body::from_stream(lines)).into_response())
}

/// `POST /x/v1/stacks/{name}/cancel`: stops the changes of a stack that this manager is applying, as Ctrl-C stops a command.
pub(crate) async fn cancel(
    State(ctx): State<HandlerContext>,
    Path(stack): Path<String>,
) -> Result<StatusCode, Error> {
    if ctx.stack_jobs.cancel(&stack) {
        return Ok(StatusCode::NO_CONTENT);
    }
    let text = format!(
        "this manager is not changing stack {stack}: the deployment has ended, or runs in a terminal or on another manager"
    );
    Err(Error::new(StatusCode::CONFLICT, text))
}

/// `GET /x/v1/stacks/{name}/history/{number}/changes`: compares a deployment with the one that was in effect before it.
pub(crate) async fn of_deploy(
    State(ctx): State<HandlerContext>,
    Path((stack, number)): Path<(String, String)>,
    caller: Option<Extension<StackJobCaller>>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let (read, number) = (ctx.read(&req).await?, deploy_number(&number)?);
    let deploys: Vec<_> =
        stack_history::deploys(&read.view, &stack)?.into_iter().map(summary).collect();
    let snapshot = |number| stack_history::snapshot(&read.view, &stack, number);
    let (to, earlier) = (snapshot(number)?, last_in_effect(&deploys, number));
    let from = earlier.map(snapshot).transpose()?.unwrap_or_default();
    let mut changed = changed_services(&from, &to);
    let visible = |snapshot: StackSnapshot| {
        if req.by.caller.deploys_stack(&stack) { Ok(snapshot) } else { redacted(&snapshot) }
    };
    let operation = StackJobOperation::Compare { from: visible(from)?, to: visible(to)? };
    let job = StackJob { stack, operation };
    let mut objects = AdmittedStackJob::new(&ctx, job, caller, &req)?.compute(&ctx).await?.objects;
    changed.retain(|name| objects.iter().all(|it| it.name != *name));
    objects.extend(changed.into_iter().map(|name| StackObjectChange {
        kind: "service".to_owned(),
        name,
        action: "update".to_owned(),
        changes: Vec::new(),
        notes: vec![HIDDEN_DIFFERENCE_NOTE.to_owned()],
    }));
    Ok(read.json(&DeployChangesResponse { from: earlier, objects }))
}

/// Refuses the changes that need no job to be refused.
async fn check_change(
    ctx: &HandlerContext,
    stack: &str,
    change: &mut StackChange,
) -> Result<(), Error> {
    let view = ctx.read_to_change().await?.view;
    let StackChange::Deploy { files, .. } = change else { return Ok(()) };
    if view.git_source(stack).is_some() {
        let text = format!(
            "stack {stack} follows a git repository, so its files are changed there: push a commit, or run `swarm stack unfollow {stack}`"
        );
        return Err(Error::new(StatusCode::CONFLICT, text));
    }
    if files.is_empty() || !DeployFile::fit_in_history(files) {
        return Err(Error::bad_request(format!(
            "Files: send at least one file and at most {} KiB, or deploy with `swarm stack deploy -c FILE {stack}`",
            MAX_DEPLOY_FILES_BYTES >> 10
        )));
    }
    Ok(())
}

impl AdmittedStackJob {
    fn new(
        ctx: &HandlerContext,
        job: StackJob,
        caller: Option<Extension<StackJobCaller>>,
        req: &ApiRequest,
    ) -> Result<Self, Error> {
        let Extension(caller) = caller
            .ok_or_else(|| Error::forbidden("a stack job may not start another stack job"))?;
        let permit = ctx.stack_jobs.reserve(&job, req.by.caller.name())?;
        Ok(Self { job, caller, permit })
    }

    /// Runs the job, and returns its last event.
    async fn run(
        self,
        ctx: &HandlerContext,
        timeout: Duration,
        report: &(dyn Fn(StackJobEvent) + Sync),
    ) -> StackJobEvent {
        let Self { job, caller, permit } = self;
        let stack = job.stack.clone();
        let running =
            permit.cancellation.run_until_cancelled(permit.runner.run(job, &caller, report));
        let error = match ctx.deps.env.clock.timeout(timeout, running).await {
            Ok(Some(Ok(event))) => return event,
            Ok(None) => format!(
                "a user has stopped the change of stack {stack}, and nothing was rolled back: deploy again, or roll back"
            ),
            Ok(Some(Err(error))) => format!(
                "the job for stack {stack} has failed, perhaps at its limit of memory or CPU time ({error}): try it on the command line"
            ),
            Err(_) => format!(
                "the job for stack {stack} was stopped after {} s: try it on the command line",
                timeout.as_secs()
            ),
        };
        StackJobEvent::Failed { error }
    }

    /// Runs a job that changes nothing, and returns its plan.
    async fn compute(self, ctx: &HandlerContext) -> Result<StackPlanResponse, Error> {
        match self.run(ctx, PLAN_TIMEOUT, &drop::<StackJobEvent>).await {
            StackJobEvent::Planned { plan } => Ok(*plan),
            StackJobEvent::Failed { error } => Err(Error::internal(error)),
            StackJobEvent::Output { .. }
            | StackJobEvent::Note { .. }
            | StackJobEvent::Progress { .. }
            | StackJobEvent::Edited { .. }
            | StackJobEvent::Refused { .. }
            | StackJobEvent::Succeeded
            | StackJobEvent::Outdated => Err(Error::internal("the stack job has returned no plan")),
        }
    }
}

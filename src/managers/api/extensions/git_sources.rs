//! `/x/v1/git-sources`: the stacks that follow a git repository, and their webhooks.
//!
//! `Status.Finished.MissingPermissions` lists the permissions that a commit lacks. An admin posts that list to `allow`, such as
//! `{"Permissions": [{"Kind": "backup-location", "Value": "/mnt/backup"}, {"Kind": "buildkit"}]}`. `MissingInputs` beside it
//! lists what else the commit lacks, and `Status.RunningOutput` has the output of a running deployment. An admin, or the
//! account that stored a `Spec`, can post it back with its `(hidden)` values, which keeps them.

use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::response::{IntoResponse, Response};
use http::{HeaderMap, StatusCode};
use swarm_api_types::stacks::git_sources::{
    ApiGitSource, GitAllowRequest, GitCheckResponse, GitPauseRequest, GitSourcesResponse,
    GitWebhookSecretResponse,
};
use swarm_app::routes::dashboard_route;
use swarm_app::stacks::git_sources::webhook::{self, GitWebhookProof};
use swarm_app::stacks::git_sources::{self, GitCheckKind};
use swarm_app::{Caller, ReadConsistency};
use swarm_domain::Labels;
use swarm_domain::access::STACK;
use swarm_domain::collections::DynSort as _;
use swarm_domain::container::RegistryAuth;
use swarm_domain::git_source::{GitPauseReason, GitSource, GitSourceStatus, MissingInput};
use swarm_domain::secret::masking::HIDDEN;
use swarm_domain::secret::set_value::name_in_stack;
use swarm_state::View;

use crate::context::{HandlerContext, json};
use crate::error::Error;
use crate::protocol::extract::{self, ApiRequest};
use crate::protocol::json_response::SnapshotResponse as _;

/// The error of a failed deployment for callers who may not read the stack's files, which the real one may quote.
const HIDDEN_ERROR: &str = "the deployment has failed: only deployers of the stack can see why";

fn shown(view: &View, caller: &Caller, source: &GitSource) -> ApiGitSource {
    let (mut spec, mut status) = (source.spec.clone(), source.status.clone());
    spec.variables.values_mut().for_each(|value| HIDDEN.clone_into(value));
    spec.registry_auth.values_mut().for_each(|auth| *auth = RegistryAuth::new(HIDDEN.to_owned()));
    if let Some(finished) = &mut status.finished {
        let limits = view.stack_limits(&source.stack);
        finished.missing_permissions.retain(|it| !limits.allows(it));
        finished.missing_inputs.retain(|it| !is_supplied(view, &source.stack, it));
    }
    if !caller.deploys_stack(&source.stack) {
        status.running_output.clear();
    }
    if let Some(finished) =
        status.finished.as_mut().filter(|_| !caller.deploys_stack(&source.stack))
    {
        finished.output.clear();
        finished.missing_inputs.clear();
        finished.missing_permissions.clear();
        finished.error.iter_mut().for_each(|error| HIDDEN_ERROR.clone_into(error));
    }
    let denial = view.authorize_git_source_owner(source).err();
    ApiGitSource {
        state: state_text(&status, denial.as_deref()),
        stack: source.stack.clone(),
        spec,
        owner: source.owner.clone(),
        denial,
        webhook: source.webhook_secret.is_some(),
        status,
    }
}

/// Whether a stack has by now what its commit has lacked.
fn is_supplied(view: &View, stack: &str, input: &MissingInput) -> bool {
    let variables = view.stack_named(stack).map(|it| &it.variables.0);
    let value = |name: &String| variables.and_then(|it| it.get(name));
    match input {
        MissingInput::RequiredVariable(name) => value(name).is_some_and(|it| !it.is_empty()),
        MissingInput::UnsetVariable(name) => value(name).is_some(),
        MissingInput::EnvFile => variables.is_some_and(|it| !it.is_empty()),
        MissingInput::Secret(name) => view.secrets_named(&name_in_stack(stack, name)).is_some(),
        MissingInput::Config(name) => view.configs_named(&name_in_stack(stack, name)).is_some(),
        MissingInput::BuildNode(architecture) => view.builder_node(architecture, &[]).is_ok(),
    }
}

/// Returns the state of a git source in a few words.
fn state_text(status: &GitSourceStatus, denial: Option<&str>) -> String {
    match (&status.running, status.paused, &status.finished) {
        (_, Some(GitPauseReason::Rollback), _) => "paused by a rollback".to_owned(),
        (_, Some(GitPauseReason::Restore), _) => "paused by a restore".to_owned(),
        (None, Some(GitPauseReason::User), _) => "paused".to_owned(),
        _ if denial.is_some() => "suspended".to_owned(),
        _ if status.fetch_error.is_some() => "unreachable".to_owned(),
        (Some(running), ..) => format!("deploying {}", running.commit.short()),
        (.., Some(last)) if last.error.is_some() => format!("failed {}", last.commit.short()),
        (.., Some(last)) => format!("deployed {}", last.commit.short()),
        (.., None) => "pending".to_owned(),
    }
}

/// `GET /x/v1/git-sources`: lists the git sources of the stacks that the caller may see.
pub(crate) async fn list(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let (read, caller) = (ctx.read(&req).await?, &req.by.caller);
    let all = read.view.git_sources.values();
    let visible =
        all.filter(|it| caller.sees(&Labels::from([(STACK.to_owned(), it.stack.clone())])));
    let mut sources: Vec<_> = visible.map(|it| shown(&read.view, caller, it)).collect();
    sources.dyn_sort_by(|one, other| one.stack.cmp(&other.stack));
    Ok(read.json(&GitSourcesResponse { sources }))
}

/// `GET /x/v1/git-sources/{name}`: returns the git source of a stack.
///
/// `Status.RunningOutput` has the output of a running deployment. A missing input of the kind `unset-variable` is read as empty.
pub(crate) async fn inspect(
    State(ctx): State<HandlerContext>,
    Path(stack): Path<String>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let read = ctx.read(&req).await?;
    Ok(read.json(&shown(&read.view, &req.by.caller, git_sources::find(&read.view, &stack)?)))
}

/// `POST /x/v1/git-sources/{name}`: makes a stack follow a repository.
pub(crate) async fn follow(
    State(ctx): State<HandlerContext>,
    Path(stack): Path<String>,
    req: ApiRequest,
    body: Bytes,
) -> Result<Response, Error> {
    let check = git_sources::follow(&ctx.app, &req.by, &stack, extract::decode(&body)?).await?;
    Ok(json(StatusCode::OK, &GitCheckResponse { check }))
}

/// `DELETE /x/v1/git-sources/{name}`: stops following the repository.
pub(crate) async fn unfollow(
    State(ctx): State<HandlerContext>,
    Path(stack): Path<String>,
    req: ApiRequest,
) -> Result<StatusCode, Error> {
    git_sources::unfollow(&ctx.app, &req.by, &stack).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// `POST /x/v1/git-sources/{name}/pause`: stops deploying new commits.
pub(crate) async fn pause(
    State(ctx): State<HandlerContext>,
    Path(stack): Path<String>,
    req: ApiRequest,
    body: Bytes,
) -> Result<StatusCode, Error> {
    let GitPauseRequest { reason } = extract::decode(&body)?;
    git_sources::pause(&ctx.app, &req.by, &stack, reason).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// `POST /x/v1/git-sources/{name}/resume`: ends a pause.
pub(crate) async fn resume(
    State(ctx): State<HandlerContext>,
    Path(stack): Path<String>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let check = git_sources::resume(&ctx.app, &req.by, &stack).await?;
    Ok(json(StatusCode::OK, &GitCheckResponse { check }))
}

/// `POST /x/v1/git-sources/{name}/check?force=1`: makes the leader check the repository at once.
pub(crate) async fn check(
    State(ctx): State<HandlerContext>,
    Path(stack): Path<String>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let kind =
        if req.params.flag("force") { GitCheckKind::Forced } else { GitCheckKind::NewCommit };
    let check = git_sources::check(&ctx.app, &req.by, &stack, kind).await?;
    Ok(json(StatusCode::OK, &GitCheckResponse { check }))
}

/// `POST /x/v1/git-sources/{name}/allow`: gives the stack permissions that a commit lacks, and deploys the branch again.
///
/// A permission's `Kind` is `backup-location`, `backup-label` with the `Value` `KEY=VALUE`, or `buildkit` without a value.
pub(crate) async fn allow(
    State(ctx): State<HandlerContext>,
    Path(stack): Path<String>,
    req: ApiRequest,
    body: Bytes,
) -> Result<Response, Error> {
    let GitAllowRequest { permissions } = extract::decode(&body)?;
    let check = git_sources::allow(&ctx.app, &req.by, &stack, &permissions).await?;
    Ok(json(StatusCode::OK, &GitCheckResponse { check }))
}

/// `POST /x/v1/git-sources/{name}/webhook-secret`: enables the webhook with a new secret.
pub(crate) async fn enable_webhook(
    State(ctx): State<HandlerContext>,
    Path(stack): Path<String>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let (secret, managers) = webhook::enable(&ctx.app, &req.by, &stack).await?;
    let status = ctx.remote_api_port_status().await;
    let dashboard_host = dashboard_route::published_host(&ctx.app);
    let port = ctx.app.control.access_port();
    let response = GitWebhookSecretResponse { secret, managers, port, dashboard_host, status };
    Ok(json(StatusCode::OK, &response))
}

/// `DELETE /x/v1/git-sources/{name}/webhook-secret`: disables the webhook.
pub(crate) async fn disable_webhook(
    State(ctx): State<HandlerContext>,
    Path(stack): Path<String>,
    req: ApiRequest,
) -> Result<StatusCode, Error> {
    webhook::set_secret(&ctx.app, &req.by, &stack, None).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Returns the proof in the headers that GitHub, Gitea, Forgejo or GitLab send.
fn webhook_proof(headers: &HeaderMap) -> Option<GitWebhookProof<'_>> {
    let header = |name: &str| headers.get(name).map(http::HeaderValue::as_bytes);
    let github = header("x-hub-signature-256").and_then(|it| it.strip_prefix(b"sha256="));
    let signature =
        github.or_else(|| header("x-gitea-signature")).or_else(|| header("x-forgejo-signature"));
    let token = || header("x-gitlab-token").map(GitWebhookProof::Token);
    signature.map(GitWebhookProof::Signature).or_else(token)
}

/// `POST /x/v1/git-sources/{name}/webhook`: wakes the poll. The response to a wrong proof does not reveal whether the stack
/// exists.
pub(crate) async fn receive_webhook(
    State(ctx): State<HandlerContext>,
    Path(stack): Path<String>,
    req: ApiRequest,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, Error> {
    // An unauthenticated request must not cause traffic between the managers.
    let view = ctx.app.read(ReadConsistency::Stale).await?.view;
    if !webhook_proof(&headers).is_some_and(|it| webhook::is_authentic(&view, &stack, it, &body)) {
        drop((view, body));
        let from = req.by.actor.map(|actor| actor.from).unwrap_or_default();
        ctx.rate_limiters.throttle_auth_failure(&from).await;
        let text = "the webhook's signature or token is invalid: enter the secret of `swarm stack git webhook STACK` in the repository's settings";
        return Err(Error::new(StatusCode::UNAUTHORIZED, text));
    }
    if let Some(refusal) = ctx.rate_limiters.limit_webhook(&stack) {
        return Ok(refusal);
    }
    webhook::wake(&ctx.app, &stack).await?;
    Ok(StatusCode::ACCEPTED.into_response())
}

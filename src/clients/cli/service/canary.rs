//! `swarm service update --canary`: canary deployments. The new version runs as a separate service beside the old one,
//! and the reverse proxy sends it a percentage of the old service's clients.

use anyhow::bail;
use swarm_client::awaited_version::AwaitedVersion;
use swarm_client::engine_api::services::ServiceUpdateOptions;
use swarm_client::follow::AwaitedServiceChange;
use swarm_client::is_not_found;
use swarm_client::reply::ApiService;
use swarm_domain::ServiceSpec;
use swarm_domain::network::traffic::TrafficSettings;
use swarm_domain::route::canary::percent;
use swarm_domain::route::has_routing_labels;
use swarm_domain::service::supersession::{Supersession, VersionStatus};
use swarm_values::UsageError;

use super::follow::{self, SubmitAndWaitFlags};
use crate::command_context::CommandContext;

/// The step of a canary deployment that `--canary` requests: set the canary's share of clients, promote the canary, or
/// remove it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CanaryAction {
    /// Sends the given percentage of clients to the canary, which runs the service's new version.
    Share(u32),
    Promote,
    /// Removes the canary, so that all clients get the old version.
    Abort,
}

impl CanaryAction {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        match text {
            "done" => Ok(Self::Promote),
            "back" => Ok(Self::Abort),
            share => percent(share).map(Self::Share).map_err(|error| {
                format!("{error}; or use `done` to promote the canary, or `back` to remove it")
            }),
        }
    }
}

pub(super) async fn find(
    ctx: &CommandContext,
    service: &ServiceSpec,
) -> anyhow::Result<Option<ApiService>> {
    match ctx.client.inspect_service(&service.managed_canary_name()).await {
        Ok(canary) if canary.spec.canary().is_some_and(|it| it.of == service.name) => {
            Ok(Some(canary))
        }
        Ok(canary) => bail!(
            "service {} already exists and is not a canary: rename it first",
            canary.spec.name
        ),
        Err(error) if is_not_found(&error) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Builds the spec of the canary, a separate service that runs the new version, from the updated spec of the main
/// service.
pub(super) fn spec(
    service: &ServiceSpec,
    next: &ServiceSpec,
    share: u32,
) -> anyhow::Result<ServiceSpec> {
    let has_proxied_calls = matches!(TrafficSettings::of(&service.labels), Ok(Some(_)));
    if !has_routing_labels(&service.labels) && !has_proxied_calls {
        let text = "--canary splits the traffic of a route, but the service has none: add one with \
             --route-add, or use --traffic-http-add to split the calls of other services";
        bail!(UsageError(text.to_owned()));
    }
    let Some(replicas) = service.replicas() else {
        bail!(UsageError("--canary requires a replicated service".to_owned()));
    };
    Ok(next.clone().into_managed_canary(share, replicas))
}

/// Starts, adjusts, promotes or aborts a canary deployment. `next` is the service's spec with the new version.
pub(super) async fn run(
    ctx: &mut CommandContext,
    service: &ApiService,
    next: &ServiceSpec,
    step: CanaryAction,
    follow: &SubmitAndWaitFlags,
) -> anyhow::Result<()> {
    let canary = find(ctx, &service.spec).await?;
    let name = &service.spec.name;
    if canary.is_none()
        && step != CanaryAction::Abort
        && next.task_template == service.spec.task_template
    {
        bail!(UsageError(format!(
            "{name} has no canary: to start one, combine --canary 10% with a change such as \
             --image"
        )));
    }
    let auth = follow.registry_auth(next).await?;
    match (step, canary) {
        (CanaryAction::Share(share), canary) => {
            let spec = spec(&service.spec, next, share)?;
            let version = match canary {
                Some(canary) => update(ctx, &canary, &spec, auth.as_deref()).await?,
                None => AwaitedVersion::created(
                    &spec.name,
                    &ctx.client.create_service(&spec, auth.as_deref()).await?,
                ),
            };
            ctx.out.changed(&spec.name, format_args!("Deploying canary {}", spec.name))?;
            follow::wait_for_convergence(ctx, version, follow).await
        }
        (CanaryAction::Promote, canary) => {
            let spec = service.spec.with_version_of(next);
            let version = update(ctx, service, &spec, auth.as_deref()).await?;
            ctx.out.changed(
                name,
                format_args!("Updating service {name} to the version of its canary"),
            )?;
            // The canary keeps serving until the service's tasks run the new version.
            follow::wait_for_convergence(ctx, version, &follow.attached()).await?;
            remove_promoted(ctx, &service.spec, canary).await
        }
        (CanaryAction::Abort, canary) => {
            let Some(canary) = canary else { bail!("{name} has no canary") };
            ctx.client.remove_service(&canary.id).await?;
            Ok(ctx.out.changed(name, format_args!("Removed the canary of service {name}"))?)
        }
    }
}

async fn update(
    ctx: &mut CommandContext,
    service: &ApiService,
    spec: &ServiceSpec,
    auth: Option<&str>,
) -> anyhow::Result<AwaitedVersion> {
    let options = ServiceUpdateOptions { rollback: false, registry_auth: auth };
    let updated = ctx.client.update_service(service, spec, options).await?;
    for warning in updated.warnings.iter().flatten() {
        ctx.out.warn(warning)?;
    }
    Ok(AwaitedVersion::updated(service, &updated, AwaitedServiceChange::Update))
}

/// Removes the canary whose version a service has got, unless someone has removed it or given it another version meanwhile.
async fn remove_promoted(
    ctx: &mut CommandContext,
    service: &ServiceSpec,
    promoted: Option<ApiService>,
) -> anyhow::Result<()> {
    let Some((promoted, canary)) = promoted.zip(find(ctx, service).await?) else { return Ok(()) };
    if let VersionStatus::Superseded(change @ Supersession::Updated(_)) =
        AwaitedVersion::unchanged(&promoted).status(&canary)
    {
        return Ok(ctx
            .out
            .note(format_args!("{} {change} meanwhile, and keeps running", canary.spec.name))?);
    }
    ctx.client.remove_service(&canary.id).await
}

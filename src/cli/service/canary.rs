//! `swarm service update --canary`: canary deployments. The new version runs as a separate service beside the old one,
//! and the reverse proxy sends it a percentage of the old service's clients.

use anyhow::bail;

use super::follow::{self, FollowFlags};
use crate::cli::shell::Shell;
use crate::client::follow::AwaitedChange;
use crate::client::reply::ApiService;
use crate::client::reply::{CreateResponse, UpdateResponse};
use crate::client::{ApiPath, is_not_found};
use crate::domain::ServiceSpec;
use crate::domain::route::canary::{CANARY, Canary, percent};
use crate::domain::route::{ROUTE, has_routing_labels};
use crate::domain::service::mode::Mode;
use crate::values::UsageError;

/// The value of `--canary`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CanaryStep {
    /// Sends this percentage of clients to the canary.
    Share(u32),
    /// Promotes the canary's version to the service, and removes the canary.
    Promote,
    /// Removes the canary, so that all clients get the old version.
    Abort,
}

impl CanaryStep {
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

/// Returns the name of a service's canary.
fn canary_name(service: &ServiceSpec) -> String {
    format!("{}-canary", service.name)
}

/// Returns the canary of a service, if it has one.
pub(super) async fn find(
    shell: &Shell,
    service: &ServiceSpec,
) -> anyhow::Result<Option<ApiService>> {
    let route = ApiPath::new(["services", &canary_name(service)]);
    match shell.client.get::<ApiService>(&route).await {
        Ok(canary) if canary.spec.labels.contains_key(CANARY) => Ok(Some(canary)),
        Ok(canary) => bail!(
            "service {} already exists and is not a canary: rename it first",
            canary.spec.name
        ),
        Err(error) if is_not_found(&error) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Builds the canary's spec from the spec of the new version. The canary publishes no ports and has no routes of its own.
pub(super) fn spec(
    service: &ServiceSpec,
    next: &ServiceSpec,
    share: u32,
) -> anyhow::Result<ServiceSpec> {
    if !has_routing_labels(&service.labels) {
        let text = "--canary splits the traffic of a route, but the service has none: add one with \
             --route-add";
        bail!(UsageError(text.to_owned()));
    }
    let Some(replicas) = service.replicas() else {
        bail!(UsageError("--canary requires a replicated service".to_owned()));
    };
    let mut canary = next.clone();
    canary.name = canary_name(service);
    canary.labels.retain(|label, _| {
        !label.starts_with(ROUTE) && !label.to_ascii_lowercase().starts_with("traefik.")
    });
    Canary { of: service.name.clone(), percent: share }.write(&mut canary.labels);
    let count = (replicas * u64::from(share)).div_ceil(100).max(1);
    canary.mode = Mode::Replicated { replicas: Some(count) };
    if let Some(endpoint) = &mut canary.endpoint_spec {
        endpoint.ports.clear();
    }
    Ok(canary)
}

/// Starts, adjusts, promotes or aborts a canary deployment. `next` is the service's spec with the new version.
pub(super) async fn run(
    shell: &mut Shell,
    service: &ApiService,
    next: &ServiceSpec,
    step: CanaryStep,
    follow: &FollowFlags,
) -> anyhow::Result<()> {
    let canary = find(shell, &service.spec).await?;
    let name = &service.spec.name;
    if canary.is_none()
        && step != CanaryStep::Abort
        && next.task_template == service.spec.task_template
    {
        bail!(UsageError(format!(
            "{name} has no canary: to start one, combine --canary 10% with a change such as \
             --image"
        )));
    }
    let auth = follow.registry_auth(next).await?;
    match (step, canary) {
        (CanaryStep::Share(share), canary) => {
            let spec = spec(&service.spec, next, share)?;
            let id = match canary {
                Some(canary) => {
                    update(shell, &canary, &spec, auth.as_deref()).await?;
                    canary.id
                }
                None => {
                    let route = ApiPath::new(["services", "create"]);
                    let created: CreateResponse =
                        shell.client.post_for(&route, &spec, auth.as_deref()).await?;
                    created.id
                }
            };
            shell.out.line(&spec.name)?;
            follow::wait_for_convergence(shell, &id, follow, AwaitedChange::Update).await
        }
        (CanaryStep::Promote, canary) => {
            let mut spec = service.spec.clone();
            spec.task_template = next.task_template.clone();
            update(shell, service, &spec, auth.as_deref()).await?;
            shell.out.line(name)?;
            // The canary keeps serving until the service's tasks run the new version.
            let follow = follow.attached();
            follow::wait_for_convergence(shell, &service.id, &follow, AwaitedChange::Update)
                .await?;
            remove(shell, canary).await
        }
        (CanaryStep::Abort, canary) => {
            if canary.is_none() {
                bail!("{name} has no canary");
            }
            shell.out.line(name)?;
            remove(shell, canary).await
        }
    }
}

async fn update(
    shell: &mut Shell,
    service: &ApiService,
    spec: &ServiceSpec,
    auth: Option<&str>,
) -> anyhow::Result<()> {
    let route = ApiPath::new(["services", &service.id, "update"]);
    let mut route = route.query("version", &service.version.index.to_string());
    if auth.is_none() {
        route = route.query("registryAuthFrom", "spec");
    }
    let updated: UpdateResponse = shell.client.post_for(&route, spec, auth).await?;
    for warning in updated.warnings.iter().flatten() {
        shell.out.warn(warning)?;
    }
    Ok(())
}

async fn remove(shell: &Shell, canary: Option<ApiService>) -> anyhow::Result<()> {
    match canary {
        Some(canary) => shell.client.delete(&ApiPath::new(["services", &canary.id])).await,
        None => Ok(()),
    }
}

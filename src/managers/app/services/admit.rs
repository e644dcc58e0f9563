//! Admission control for service specs: the rules for canaries and volumes, and the cluster's policy, must permit the spec.

use swarm_domain::admission::{AllowedMountPaths, SpecPolicy};
use swarm_domain::container::{PullOptions, RegistryAuth};
use swarm_domain::text::shell;
use swarm_domain::{ServiceSpec, SpecVersion};
use swarm_state::State;

use super::socket_mounts;
use crate::error::{Error, GrpcStatusCode};
use crate::{cluster_volumes, volumes};

/// Returns the cluster's security policy, which limits the host access that services may request.
pub(crate) fn policy(state: &State) -> SpecPolicy {
    state.cluster.as_ref().map(|it| it.spec.spec_policy()).unwrap_or_default()
}

/// Checks the host access that a service spec requests against the cluster's security policy. A container spec that the
/// service already runs is not checked again, so that a stricter policy does not block scaling. Returns which host paths
/// the spec's bind mounts are allowed to resolve to.
pub(crate) fn admit(
    state: &State,
    spec: &ServiceSpec,
    current: Option<&SpecVersion>,
) -> Result<AllowedMountPaths, Error> {
    check_canary(state, spec, current.map(|it| &*it.spec))?;
    volumes::admission::check(state, spec, current.map(|it| &*it.spec))?;
    cluster_volumes::admission::check(state, spec, current.map(|it| &*it.spec))?;
    if let Some(current) =
        current.filter(|current| has_same_containers_and_networks(&current.spec, spec))
    {
        return Ok(current.mount_scope);
    }
    socket_mounts::check(state, spec)?;
    if let Some(text) = state.volume_options_conflict(spec) {
        return Err(Error::control(GrpcStatusCode::FailedPrecondition, text));
    }
    let policy = policy(state);
    let violations = policy.violations(spec);
    let (never, grantable): (Vec<_>, Vec<_>) =
        violations.iter().partition(|violation| violation.grant.is_none());
    let refused = if never.is_empty() { &grantable } else { &never };
    if refused.is_empty() {
        return Ok(policy.leads());
    }
    let what = refused.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ");
    let mut text = format!("{what} by the policy of this swarm");
    if never.is_empty() {
        let grants = policy.lacks([spec]).iter().map(ToString::to_string).collect::<Vec<_>>();
        let command = format!("swarm policy allow {}", shell::join(grants));
        text = format!("{text}; an administrator can allow it: `{command}`");
        // The Docker CLI sends the services of a stack one by one and stops at the first rejection.
        if let Some(stack) = spec.labels.get("com.docker.stack.namespace") {
            text = format!(
                "{text}; `swarm stack plan -c FILE {stack}` lists what the whole stack needs"
            );
        }
    }
    Err(Error::control(GrpcStatusCode::PermissionDenied, text))
}

/// Validates the spec of a canary service. The spec is rejected if the primary service cannot have that canary, or if a
/// canary that the cluster manages would have too few replicas for its share of the traffic. Problems that the canary's
/// current spec already has do not block an update.
fn check_canary(
    state: &State,
    spec: &ServiceSpec,
    current: Option<&ServiceSpec>,
) -> Result<(), Error> {
    let (Some(canary), name) = (spec.canary(), &spec.name) else { return Ok(()) };
    let (before, of) = (current.and_then(ServiceSpec::canary), &canary.of);
    if let Err(reason) = state.resolve_canary(spec)
        && before.as_ref().is_none_or(|it| it.of != *of)
    {
        let text = format!("{name} cannot be a canary of {of}: {reason}");
        return Err(Error::control(GrpcStatusCode::InvalidArgument, text));
    }
    let is_scaled = before.as_ref() == Some(&canary)
        && current.is_some_and(|current| current.replicas() != spec.replicas());
    let primary = state.primary_of_managed(spec).filter(|it| it.service.autoscale.is_none());
    let share = primary.and_then(|it| it.spec.replicas()).map(|count| canary.share_of(count));
    match share.zip(spec.replicas()) {
        Some((share, requested @ 1..)) if is_scaled && requested < share => {
            let text = format!(
                "{name} gets {}% of the traffic of {of}, so it needs at least {share} replicas: \
                 lower its share with `swarm service update --canary SHARE {of}`",
                canary.percent
            );
            Err(Error::control(GrpcStatusCode::FailedPrecondition, text))
        }
        Some(_) | None => Ok(()),
    }
}

/// Whether two specs run the same containers with the same devices in the same networks.
fn has_same_containers_and_networks(one: &ServiceSpec, other: &ServiceSpec) -> bool {
    let container = |spec: &ServiceSpec| {
        let mut container = spec.task_template.settled().container_spec;
        container.pull_options = None;
        container
    };
    // The role decides what a mount with a socket gives.
    let socket_role = |spec: &ServiceSpec| {
        spec.api_role().filter(|_| spec.mounts_role_socket() || spec.path_with_socket().is_some())
    };
    one.task_template.networks == other.task_template.networks
        && one.task_template.companions == other.task_template.companions
        && one.task_template.device_requests().eq(other.task_template.device_requests())
        && container(one) == container(other)
        && socket_role(one) == socket_role(other)
}

/// Adds registry credentials to a spec, for the nodes that pull the image; the API never returns
/// them.
pub fn set_registry_auth(spec: &mut ServiceSpec, auth: Option<RegistryAuth>) {
    spec.task_template.container_spec.pull_options =
        auth.map(|registry_auth| PullOptions { registry_auth });
}

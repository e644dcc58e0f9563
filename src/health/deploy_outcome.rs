//! Decides from the cluster state whether the services of a stack deployment have converged, have failed or were superseded.

use std::time::Duration;

use swarm_domain::service::UpdateState;
use swarm_domain::service::policy::UpdatePolicy;
use swarm_domain::service::progress::ReplicaState;
use swarm_domain::service::supersession::{
    RollbackOrigin, SpecChange, Supersession, VersionStatus,
};
use swarm_domain::service::versions::ServiceVersionHealth;
use swarm_domain::stack::labels::LABEL_HOOK;
use swarm_domain::stack::{DeployRecord, DeploySource, StackSnapshot};
use swarm_domain::{Service, ServiceSpec, TaskState, Timestamp};
use swarm_state::State;

use super::progress::progress_with_slots;
use super::services::{service_health, stuck_update};

/// The time after which a deployment has failed if tasks of a service fail and none of them has ever served.
const NEVER_SERVED_TIMEOUT: Duration = Duration::from_secs(2 * 60);
/// The time after which a deployment has failed if tasks of a service still fail or cannot start.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(10 * 60);

/// How far the services of a stack deployment have come.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DeployConvergence {
    /// All services have converged, and the changed ones have run for their monitoring period.
    Stable,
    /// All services have converged, but a changed one has not run for its monitoring period yet.
    Monitoring,
    /// A service has not converged yet.
    Pending,
    /// A service will not converge, for this reason.
    Failed(String),
}

/// Returns how far the services of a stack deployment have come. Hooks and cron jobs do not count.
#[must_use]
pub fn deploy_convergence(
    state: &State,
    stack: &str,
    record: &DeployRecord,
    now: Timestamp,
) -> DeployConvergence {
    let is_awaited = |(_, spec): &(&Service, &ServiceSpec)| {
        !spec.labels.contains_key(LABEL_HOOK) && !spec.runs_by_clock(state.format())
    };
    let all: Vec<_> = state
        .stack_services(stack)
        .filter(is_awaited)
        .map(|(service, spec)| service_convergence(state, service, spec, record, now))
        .collect();
    all.into_iter().max().unwrap_or(DeployConvergence::Stable)
}

/// Returns a service that no longer has the version of a deployment, and what has happened to it. `before` and `after` are the
/// stack before and after the deployment's changes.
#[must_use]
pub fn deploy_supersession<'a>(
    state: &State,
    stack: &str,
    before: &StackSnapshot,
    after: &'a StackSnapshot,
) -> Option<(&'a str, Supersession)> {
    let present = state.stack_snapshot(stack);
    after.services.iter().filter(|(_, it)| !it.is_hook()).find_map(|(name, deployed)| {
        let Some(now) = present.services.get(name) else {
            return Some((name.as_str(), Supersession::Removed));
        };
        let change = SpecChange {
            before: before.services.get(name).map(|it| &it.spec),
            after: &deployed.spec,
            is_autoscaled: deployed.autoscale.is_some() || now.autoscale.is_some(),
        };
        let update = state.service_named(name)?.update.as_ref();
        let rollback = update.and_then(|it| RollbackOrigin::of(it.state.as_str(), &it.message));
        match change.status(&now.spec, rollback) {
            VersionStatus::Superseded(found) => Some((name.as_str(), found)),
            VersionStatus::Current | VersionStatus::Reverted => None,
        }
    })
}

fn service_convergence(
    state: &State,
    service: &Service,
    spec: &ServiceSpec,
    record: &DeployRecord,
    now: Timestamp,
) -> DeployConvergence {
    let (name, changes) = (&service.name, &record.changes);
    let failed = |reason: &str| DeployConvergence::Failed(format!("service {name}: {reason}"));
    let is_changed =
        changes.omitted > 0 || changes.created.contains(name) || changes.updated.contains(name);
    let waited = now.since(record.started_at);
    if let Some(update) = service.update.as_ref().filter(|_| is_changed) {
        match update.state {
            UpdateState::Updating | UpdateState::RollbackStarted => {
                if waited < PROGRESS_TIMEOUT {
                    return DeployConvergence::Pending;
                }
                let stuck = stuck_update(state, &state.reached_silent_nodes(), service, now);
                return stuck.map_or(DeployConvergence::Pending, |reason| failed(&reason));
            }
            UpdateState::Completed => {}
            UpdateState::RollbackCompleted
                if record.source == (DeploySource::Rollback { to: None }) => {}
            UpdateState::Paused | UpdateState::RollbackPaused | UpdateState::RollbackCompleted => {
                return failed(&update.message);
            }
        }
    }
    let (counts, slots) = progress_with_slots(state, service);
    if let Some(ReplicaState::GivenUp(error)) =
        slots.values().find(|it| matches!(it, ReplicaState::GivenUp(_)))
    {
        return failed(error);
    }
    if counts.converged() < counts.total {
        let has_never_served = service.trial == ServiceVersionHealth::Failed;
        let timeout = if has_never_served { NEVER_SERVED_TIMEOUT } else { PROGRESS_TIMEOUT };
        let health = service_health(state, service);
        let has_failed = health.is_failing && waited >= timeout;
        return if has_failed { failed(&health.reason) } else { DeployConvergence::Pending };
    }
    let running = || {
        let tasks = state.tasks_of(service.id).filter(move |_| is_changed);
        tasks.filter(|it| it.is_live() && it.status.state == TaskState::Running)
    };
    // The planner may not have begun the update yet.
    if service.update.is_none() && running().any(|task| state.is_outdated(service, task)) {
        return DeployConvergence::Pending;
    }
    let monitor = spec.update_config.as_ref().and_then(|it| it.monitor).filter(|it| it.0 > 0);
    let monitor = monitor.unwrap_or(UpdatePolicy::DEFAULT_MONITOR).duration();
    if running().any(|task| now.since(task.meta.updated_at) < monitor) {
        DeployConvergence::Monitoring
    } else {
        DeployConvergence::Stable
    }
}

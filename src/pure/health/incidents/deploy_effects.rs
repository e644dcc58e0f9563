//! Tells the problems that a deployment has caused from those that have come later.

use std::collections::BTreeSet;
use std::time::Duration;

use swarm_domain::service::UpdateState;
use swarm_domain::service::versions::ServiceVersionHealth;
use swarm_domain::stack::DeployRecord;
use swarm_domain::{Service, Task, TaskState, Timestamp};
use swarm_state::State;

use crate::services::progress::progress;
use crate::services::service_health_at;

/// A task that has lasted this long has worked, even with a health check that takes minutes to fail.
const STABLE_UPTIME: Duration = Duration::from_secs(600);

/// Whether a running deployment may have changed a service. Its record lists the services only once all are changed.
pub(super) fn is_being_deployed(record: &DeployRecord, service: &Service) -> bool {
    service.trial != ServiceVersionHealth::Passed
        || record.changes.updated.contains(&service.name)
        || last_change(service) >= record.started_at
}

/// Whether the last change of a service has not led to a version that works.
pub(super) fn is_unfinished(state: &State, service: &Service) -> bool {
    if state.current_spec(service).is_none_or(|it| it.has_schedule()) {
        return false;
    }
    let has_open_update = service.update.as_ref().is_some_and(|it| {
        !matches!(it.state, UpdateState::Completed | UpdateState::RollbackCompleted)
    });
    let counts = || progress(state, service);
    has_open_update
        || match service.trial {
            ServiceVersionHealth::Passed if service.job.is_none() => false,
            ServiceVersionHealth::Failed if service.job.is_none() => counts().wanted > 0,
            _ => counts().converged() < counts().total,
        }
}

/// Whether a service is still as unfinished as a failed deployment has left it.
pub(super) fn is_left_unfinished(state: &State, record: &DeployRecord, service: &Service) -> bool {
    Some(last_change(service)) <= record.finished_at && is_unfinished(state, service)
}

fn last_change(service: &Service) -> Timestamp {
    let update = service.update.as_ref().map(|it| it.started_at);
    let run = service.job.map(|it| it.started_at);
    update.into_iter().chain(run).fold(service.meta.created_at, Ord::max)
}

/// Whether each replica of a service has a task that serves and is in no crash loop, of whichever version.
pub(super) fn serves_fully(state: &State, service: &Service, now: Timestamp) -> bool {
    let tasks = state.tasks_of(service.id);
    let serving = tasks.filter(|it| it.is_live() && it.status.serves() && !it.is_restarting(now));
    let slots: BTreeSet<_> = serving.map(|it| it.slot).collect();
    let health = service_health_at(state, service, now);
    service.job.is_none()
        && !health.lacks_tasks()
        && u64::try_from(slots.len()).is_ok_and(|count| count >= health.progress.wanted)
}

/// Whether a service has lost a task that still worked when a deployment failed.
pub(super) fn has_lost_tasks(state: &State, record: &DeployRecord, service: &Service) -> bool {
    let is_lost = |task: &Task| match task.status.state {
        TaskState::Complete | TaskState::Failed | TaskState::Rejected => {
            Some(task.status_time()) > record.finished_at
                && (state.is_outdated(service, task)
                    || task.status_time().since(task.began()) >= STABLE_UPTIME)
        }
        _ => task.is_live() && !task.status.serves() && state.is_outdated(service, task),
    };
    service.job.is_none() && state.tasks_of(service.id).any(|task| is_lost(task))
}

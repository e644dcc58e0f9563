//! Decides when a promoted canary can be removed: it serves until its primary service runs the canary's version.

use swarm_domain::service::UpdateState;
use swarm_domain::{ServiceId, ServiceSpec};
use swarm_state::State;

use super::service_health;

/// How far the update of a service to its canary's version has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CanaryPromotion {
    /// The service's tasks are being replaced.
    InProgress,
    /// All tasks of the service run the canary's version.
    Complete,
    /// The update has failed, or one of the two services was changed or removed.
    Interrupted,
}

impl CanaryPromotion {
    /// Returns how far the update of the service `primary` to the version of the service `canary` has come.
    pub fn of(state: &State, primary: ServiceId, canary: ServiceId) -> Self {
        let find = |id| {
            let service = state.service(id).filter(|service| !service.removing)?;
            Some((service, state.current_spec(service)?))
        };
        let Some(((service, spec), (_, canary))) = find(primary).zip(find(canary)) else {
            return Self::Interrupted;
        };
        if !runs_same_version(spec, canary) {
            return Self::Interrupted;
        }
        match service.update.as_ref().map(|update| update.state) {
            None | Some(UpdateState::Completed) => {}
            Some(UpdateState::Updating) => return Self::InProgress,
            Some(
                UpdateState::Paused
                | UpdateState::RollbackStarted
                | UpdateState::RollbackPaused
                | UpdateState::RollbackCompleted,
            ) => return Self::Interrupted,
        }
        let mut tasks = state.tasks_of(primary);
        let has_old_tasks = tasks.any(|task| {
            task.is_live()
                && state.is_outdated(service, task)
                && !state.is_on_unreachable_node(task)
        });
        if has_old_tasks || service_health(state, service).lacks_tasks() {
            Self::InProgress
        } else {
            Self::Complete
        }
    }
}

/// Whether two specs have the same task template, apart from registry credentials and forced restarts.
pub fn runs_same_version(one: &ServiceSpec, other: &ServiceSpec) -> bool {
    let template = |spec: &ServiceSpec| {
        let mut template = spec.task_template.settled();
        template.container_spec.pull_options = None;
        template.force_update = 0;
        template
    };
    template(one) == template(other)
}

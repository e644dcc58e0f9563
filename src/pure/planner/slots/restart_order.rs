//! Orders simultaneous restarts by the services' dependencies. A new password restarts a database together with its clients,
//! which would otherwise start while it is down, and fail their update.

use std::collections::BTreeSet;
use std::time::Duration;

use swarm_domain::service::UpdateState;
use swarm_domain::{Service, ServiceSpec};
use swarm_state::State;

use crate::pass::PlanningPass;
use crate::service_plan::{ServicePlan, ended_itself};

/// The longest time for which a restart waits for its dependencies.
const DEPENDENCY_TIMEOUT: Duration = Duration::from_secs(300);

/// Whether a change of another service can let this one's update continue.
pub(crate) fn may_wait(service: &Service, spec: &ServiceSpec) -> bool {
    service.update.as_ref().is_some_and(|it| it.state == UpdateState::Updating)
        && spec.dependencies().next().is_some()
}

/// Whether a forced update must leave the old tasks running for now.
pub(crate) fn waits(pass: &mut PlanningPass<'_>, plan: &ServicePlan) -> bool {
    let (view, service) = (pass.view, &plan.service);
    let Some(update) = service.update.as_ref().filter(|_| may_wait(service, &plan.spec)) else {
        return false;
    };
    let live = plan.members.iter().filter(|it| it.is_live());
    let mut versions = live.filter_map(|it| view.spec(service.id, it.summary.version));
    let mut dependencies = plan.spec.dependencies().filter_map(|name| view.service_named(name));
    versions.any(|it| it.spec.task_template.force_update < plan.spec.task_template.force_update)
        && dependencies.any(|it| is_replacing_tasks(view, it))
        && !pass.elapsed(update.started_at, DEPENDENCY_TIMEOUT, plan.key())
}

/// Whether a service's update is due or under way, has not failed, and has a slot whose new task does not serve yet.
fn is_replacing_tasks(state: &State, service: &Service) -> bool {
    let live = || state.tasks_of(service.id).filter(|it| it.is_live());
    let is_updating = match service.update.as_ref().filter(|it| it.target == service.current) {
        Some(update) => update.state == UpdateState::Updating,
        None => service.job.is_none() && live().any(|it| state.is_outdated(service, it)),
    };
    let has_failed =
        state.tasks_of(service.id).any(|it| it.spec == service.current && ended_itself(it));
    let ready = live().filter(|it| it.status.serves() && !state.is_outdated(service, it));
    let ready: BTreeSet<_> = ready.map(|it| it.slot).collect();
    is_updating && !has_failed && live().any(|it| !ready.contains(&it.slot))
}

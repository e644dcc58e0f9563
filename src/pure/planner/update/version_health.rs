//! Determines from its tasks and their responses whether the current version of a service works: a rollback never returns to a
//! version that has not worked.

use std::sync::Arc;

use swarm_domain::TaskState;
use swarm_domain::service::UpdateState;
use swarm_domain::service::responses::ResponseCheckState;
use swarm_domain::service::versions::ServiceVersionHealth;

use super::update_slots::policy;
use crate::pass::PlanningPass;
use crate::service_plan::ServicePlan;

pub(crate) fn decide(pass: &mut PlanningPass<'_>, plan: &mut ServicePlan) {
    let responses = plan.service.response_check_state();
    let has_server_errors = responses == Some(ResponseCheckState::Failed);
    // A version that has passed stays so, whatever its tasks do later. Only its responses can take that back.
    if plan.service.removing
        || plan.service.trial == ServiceVersionHealth::Passed && !has_server_errors
    {
        return;
    }
    let update = plan.service.update.as_ref().filter(|it| it.target == plan.service.current);
    let found = match update.map(|it| it.state) {
        _ if has_server_errors => ServiceVersionHealth::Failed,
        _ if responses == Some(ResponseCheckState::Suspect) => ServiceVersionHealth::Open,
        Some(UpdateState::Updating) => ServiceVersionHealth::Open,
        Some(UpdateState::Paused) => ServiceVersionHealth::Failed,
        Some(
            UpdateState::Completed
            | UpdateState::RollbackStarted
            | UpdateState::RollbackPaused
            | UpdateState::RollbackCompleted,
        )
        | None => evaluate(pass, plan),
    };
    if found != ServiceVersionHealth::Open && found != plan.service.trial {
        plan.edit_service(|service| service.trial = found);
    }
}

/// Decides from a service's tasks whether its current spec version works. It works if one task has served for long enough
/// or has completed. It does not work if a task has failed and no other task is serving.
fn evaluate(pass: &mut PlanningPass<'_>, plan: &mut ServicePlan) -> ServiceVersionHealth {
    let (needed, key) = (policy(plan).overlap, plan.key());
    let (mut serves, mut fails) = (false, false);
    for index in 0..plan.members.len() {
        // A cheap pre-check that skips tasks that have not started yet.
        if plan.members[index].summary.state < TaskState::Running {
            continue;
        }
        let task = Arc::clone(&plan.members[index].task);
        if plan.members[index].deleted || plan.is_outdated(pass, &task) {
            continue;
        }
        match task.status.state {
            TaskState::Complete => return ServiceVersionHealth::Passed,
            TaskState::Failed | TaskState::Rejected => fails = true,
            TaskState::Running if task.is_live() && task.status.serves() => {
                if pass.elapsed(task.meta.updated_at, needed, key) {
                    return ServiceVersionHealth::Passed;
                }
                serves = true;
            }
            TaskState::New
            | TaskState::Pending
            | TaskState::Assigned
            | TaskState::Accepted
            | TaskState::Preparing
            | TaskState::Ready
            | TaskState::Starting
            | TaskState::Running
            | TaskState::Shutdown
            | TaskState::Remove
            | TaskState::Orphaned => {}
        }
    }
    if fails && !serves { ServiceVersionHealth::Failed } else { ServiceVersionHealth::Open }
}

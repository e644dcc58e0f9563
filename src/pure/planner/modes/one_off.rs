//! Creates the single task of a one-off run. The task is prepared but not started: the manager that serves its client
//! starts it once the client is attached, so that no output is lost.

use swarm_domain::task::Slot;
use swarm_domain::{TaskState, Timestamp};

use crate::pass::PlanningPass;
use crate::service_plan::ServicePlan;

pub(crate) fn decide(pass: &mut PlanningPass<'_>, plan: &mut ServicePlan) {
    let is_new = plan.service.job.is_some_and(|run| run.started_at.0 == 0);
    if !is_new || plan.service.removing || !plan.spec.is_one_off() {
        return;
    }
    // The start time records that the task exists or has existed, so the command never runs twice.
    let now = pass.now;
    plan.edit_service(|service| service.job.iter_mut().for_each(|run| run.started_at = now));
    if plan.members.is_empty() {
        plan.create(pass, Slot::Number(1), TaskState::Ready, Timestamp::default());
    }
}

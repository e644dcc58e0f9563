//! Lets a rolling update follow the check of its version's responses, which `health/responses` decides. A rollback does not: it
//! returns to the last version that has worked, and stopping it would help no client.
//!
//! No further task is replaced while most requests fail. As in Docker Swarm, the failure action belongs to updates that replace
//! tasks; only `--atomic` and git also undo a change of a label.

use swarm_domain::TaskState;
use swarm_domain::service::UpdateState;
use swarm_domain::service::policy::FailureAction;
use swarm_domain::service::responses::ResponseCheckState;
use swarm_domain::service::update_cause::{UpdateCause, UpdateFailure};

use super::failure_action::{Failure, apply_failure_action, edit_cause};
use super::set_status;
use crate::pass::PlanningPass;
use crate::service_plan::ServicePlan;
use crate::update::update_slots::{SlotUpdateState, is_active, policy};

/// Whether the update must stop no further old task, nor complete, until the check is decided.
pub(super) fn holds_update(plan: &ServicePlan) -> bool {
    plan.service.response_check_state() == Some(ResponseCheckState::Suspect)
        && plan.service.update.as_ref().is_some_and(|it| it.state == UpdateState::Updating)
        && is_active(plan)
        && policy(plan).action != FailureAction::Continue
}

/// Fails an update whose check has failed, and completes it if that passes after all. Returns whether it did either.
pub(super) fn fail_or_recover(
    pass: &mut PlanningPass<'_>,
    plan: &mut ServicePlan,
    slots: &[SlotUpdateState],
) -> bool {
    let update = plan.service.update.as_ref().filter(|it| it.target == plan.service.current);
    let Some((update, check)) = update.zip(plan.service.response_check()) else { return false };
    // A short monitor period can end before the check does. A check that began even later is not about the update.
    let is_checked = update.state == UpdateState::Updating
        || update.state == UpdateState::Completed && Some(check.started_at) <= update.completed_at;
    let is_paused_by_check = update.state == UpdateState::Paused
        && matches!(update.cause.failure, Some(UpdateFailure::ServerErrors(_)));
    match check.state {
        ResponseCheckState::Failed
            if is_checked && policy(plan).action != FailureAction::Continue =>
        {
            let failure = Failure::of_responses(check.responses.clone());
            stop_tasks_beside_old_ones(pass, plan, slots);
            apply_failure_action(pass, plan, &failure);
            true
        }
        ResponseCheckState::Passed
            if is_paused_by_check && slots.iter().all(|it| it.old.is_empty() && !it.is_due) =>
        {
            set_status(plan, UpdateState::Completed, "update completed".to_owned(), Some(pass.now));
            edit_cause(pass, plan, |it| *it = UpdateCause::default());
            true
        }
        ResponseCheckState::Monitoring
        | ResponseCheckState::Suspect
        | ResponseCheckState::Passed
        | ResponseCheckState::AlreadyFailing
        | ResponseCheckState::Failed => false,
    }
}

/// With start-first, a new task would go on failing a share of the requests that its predecessor can serve.
fn stop_tasks_beside_old_ones(
    pass: &mut PlanningPass<'_>,
    plan: &mut ServicePlan,
    slots: &[SlotUpdateState],
) {
    for slot in slots {
        if let Some(new) = slot.new
            && slot.old.iter().any(|it| plan.members[*it].task.status.serves())
        {
            plan.raise_desired_state(pass, new, TaskState::Shutdown);
        }
    }
}

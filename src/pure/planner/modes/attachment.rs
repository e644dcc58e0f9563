//! Removes the service that represents a standalone container's network attachment when that container has exited.

use crate::pass::PlanningPass;
use crate::service_plan::ServicePlan;

pub(crate) fn decide(_pass: &mut PlanningPass<'_>, plan: &mut ServicePlan) {
    let is_over = plan.members.iter().any(|it| !it.deleted && it.summary.state.is_terminal());
    if is_over && plan.spec.is_attachment() && !plan.service.removing {
        plan.edit_service(|service| service.removing = true);
    }
}

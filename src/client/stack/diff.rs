//! The differences between two snapshots of a stack, in the form of a plan that leads from one to the other.

use std::collections::BTreeMap;

use swarm_domain::stack::{RecordedService, StackSnapshot};

use super::plan::{DesiredStackObject, ObjectKind, PlanAction, PlanStep, StackPlan};
use super::scaling::AutoscalePolicyChange;

/// Returns the steps that create, change and remove services to lead from one snapshot of a stack to another.
pub fn between(from: &StackSnapshot, to: &StackSnapshot) -> StackPlan {
    let wanted = to
        .services
        .iter()
        .map(|(name, service)| service_step(from.services.get(name).map(AsRef::as_ref), service));
    let removed = from.services.keys().filter(|name| !to.services.contains_key(*name));
    let removed = removed.map(|name| PlanStep::new(ObjectKind::Service, name, PlanAction::Remove));
    StackPlan { steps: wanted.chain(removed).collect(), ..StackPlan::default() }
}

/// Returns the step that leads from one record of a service, or from none, to another.
pub(super) fn service_step(from: Option<&RecordedService>, to: &RecordedService) -> PlanStep {
    let mut step = PlanStep::new(ObjectKind::Service, &to.spec.name, PlanAction::Create);
    step.wanted = DesiredStackObject::Service(Box::new(to.spec.clone()));
    let autoscale = from.and_then(|it| it.autoscale.clone());
    step.scaling = (autoscale != to.autoscale)
        .then(|| AutoscalePolicyChange { from: autoscale, to: to.autoscale.clone() });
    if let Some(from) = from {
        step.compare(&from.spec, &to.spec, &BTreeMap::new());
    }
    step
}

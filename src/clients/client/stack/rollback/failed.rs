//! Plans the rollback of an atomic deployment that has failed. Its client knows what was there before, and removes only what
//! it has created.
//!
//! An older canary or hook stays, and so do set and generated secrets. A service that has never worked gets its earlier
//! settings back.

use std::collections::{BTreeMap, BTreeSet};

use swarm_domain::collections::CollectMap as _;
use swarm_domain::stack::RecordedService;

use super::previous::{NO_WORKING_VERSION, keep_canary, removal_step, rollback_step};
use super::{deploy_number, keep_job, manual_rule_notes, order};
use crate::reply::ApiService;
use crate::stack::plan::{DesiredStackObject, ObjectKind, PlanAction, PlanStep, StackPlan};
use crate::stack::scaling::AutoscalePolicyChange;
use crate::stack::{diff, hooks};

/// What a failed deployment has done to its stack.
pub(in crate::stack) struct FailedDeploy<'a> {
    pub(in crate::stack) plan: &'a StackPlan,
    /// The stack's services before the deployment.
    pub(in crate::stack) before: &'a [ApiService],
    /// The services that the deployment has removed.
    pub(in crate::stack) removed: &'a [RecordedService],
    /// The services that an interrupted attempt at the deployment has changed.
    pub(in crate::stack) unfinished: &'a BTreeSet<String>,
    /// The services that interrupted and superseded deployments have created.
    pub(in crate::stack) created_earlier: &'a BTreeSet<String>,
}

impl FailedDeploy<'_> {
    /// Computes the steps that undo the deployment. `services` are the stack's services as they are now.
    pub(in crate::stack) fn undo_plan(&self, services: &[ApiService]) -> StackPlan {
        let before: BTreeMap<&str, &ApiService> =
            self.before.iter().map(|it| (it.id.as_str(), it)).collect_map();
        let mut undo = StackPlan::default();
        // A service that this deployment did not reach, or that its own update policy has rolled back, has an earlier number.
        let changed = services.iter().filter(|it| {
            deploy_number(&it.spec) == self.plan.deploy || self.unfinished.contains(&it.spec.name)
        });
        for service in changed {
            let mut step = self.step(service, before.get(service.id.as_str()).copied());
            if step.spec().is_some() {
                undo.unawaited.insert(step.name.clone());
            }
            if step.action == PlanAction::Update {
                step.scaling = self.scaling_undone(&step.name);
            }
            undo.steps.push(step);
        }
        undo.steps.extend(self.removed.iter().map(|it| PlanStep {
            notes: manual_rule_notes(it).collect(),
            ..diff::service_step(None, it)
        }));
        order::schedule(&mut undo, services);
        undo
    }

    fn step(&self, service: &ApiService, before: Option<&ApiService>) -> PlanStep {
        let (name, mut step) = (&service.spec.name, rollback_step(service));
        let Some(before) = before else { return removal_step(service) };
        let is_hook = hooks::is_hook(&service.spec);
        if service.previous_spec.is_some() && !is_hook {
            keep_canary(&mut step);
            return step;
        }
        if self.created_earlier.contains(name) {
            return removal_step(service);
        }
        if is_hook {
            return keep_job(&step);
        }
        if deploy_number(&service.spec) == deploy_number(&before.spec) {
            let notes = vec![NO_WORKING_VERSION.to_owned()];
            return PlanStep {
                notes,
                ..PlanStep::new(ObjectKind::Service, name, PlanAction::Keep)
            };
        }
        // The daemon keeps no spec that has failed.
        PlanStep { wanted: DesiredStackObject::Service(Box::new(before.spec.clone())), ..step }
    }

    /// Returns the reverse of the change that the deployment makes to the autoscaling policy of a service that was there.
    pub(in crate::stack) fn scaling_undone(&self, name: &str) -> Option<AutoscalePolicyChange> {
        let mut steps = self.plan.steps.iter().filter(|it| it.name == name && it.present.is_some());
        let AutoscalePolicyChange { from, to } = steps.find_map(|it| it.scaling.clone())?;
        Some(AutoscalePolicyChange { from: to, to: from })
    }
}

//! Jobs and one-shot services in a stack's plans: which of them run again, and the notes that announce each run.

use swarm_domain::ServiceSpec;
use swarm_manifest::Stack;

use super::plan::{
    DeployedStackState, DesiredStackObject, ObjectKind, PlanAction, PlanStep, StackPlan,
};
use crate::reply::ApiService;

/// The note that a stack's deployment plan shows for a job that the plan runs again.
const RUNS_NOW: &str = "the job runs again now";

/// Changes a stack's deployment plan to rerun each service whose last run has failed, if another service's `depends_on`
/// waits for its completion. Also adds a note to each changed job that tells the user whether the job runs.
pub(super) fn plan_runs(plan: &mut StackPlan, stack: &Stack, present: &DeployedStackState) {
    for step in plan.steps.iter_mut().filter(|step| step.kind == ObjectKind::Service) {
        let Some(existing) = present.services.iter().find(|it| it.spec.name == step.name) else {
            continue;
        };
        let is_awaited = stack.awaited_services().any(|it| it.spec.name == step.name)
            && existing.schedule.is_none()
            && step.spec().is_some_and(|it| !it.has_schedule());
        let has_failed = present.failed_services.contains(&step.name);
        if is_awaited && has_failed && step.action != PlanAction::Restart {
            step.notes.push("its last run failed, so it runs again".to_owned());
        }
        if is_awaited && (has_failed || step.action == PlanAction::Restart) {
            force_run(step, existing, plan.deploy);
        }
        if step.action != PlanAction::Keep && !plan.hooks.contains_key(&step.name) {
            let note = step.spec().and_then(|next| update_note(&existing.spec, next, step.action));
            step.notes.extend(note);
        }
    }
}

/// Changes a step of a deployment plan so that it replaces the tasks of an existing service. The spec's `ForceUpdate`
/// counter gets a value that no earlier version of the spec has had, so that a task from an earlier deployment of the
/// same file is not mistaken for the result of the new run.
pub(super) fn force_run(step: &mut PlanStep, existing: &ApiService, deploy: u64) {
    let DesiredStackObject::Service(spec) = &mut step.wanted else { return };
    let earlier = existing.previous_spec.iter().chain([&existing.spec]);
    let highest = earlier.map(|it| it.task_template.force_update).max().unwrap_or_default();
    spec.task_template.force_update = highest.saturating_add(1).max(deploy);
    step.action = PlanAction::Restart;
}

/// Returns the note for a deployment plan that tells the user whether and when a job runs after it is updated.
fn update_note(current: &ServiceSpec, next: &ServiceSpec, action: PlanAction) -> Option<String> {
    // The daemon fills in the counts that a file omits, so their absence is no change.
    let mut stored = next.clone();
    if next.mode.extent().is_some() && next.mode.extent() == current.mode.extent() {
        stored.mode.clone_from(&current.mode);
    }
    if current.job_runs_on_update(&stored) {
        Some(RUNS_NOW.to_owned())
    } else if next.has_schedule() {
        (action == PlanAction::Restart).then(|| "the change applies from its next run".to_owned())
    } else {
        removed_schedule_note(current, next)
    }
}

fn removed_schedule_note(current: &ServiceSpec, next: &ServiceSpec) -> Option<String> {
    (current.has_schedule() && !next.has_schedule()).then(|| {
        format!(
            "its schedule is removed: the job does not run until it changes, or until `swarm \
             service run {}`",
            next.name
        )
    })
}

//! Has the daemon check a whole deployment against the caller's permissions, the stack's quota and all other rules,
//! before the first change is made.
//!
//! It cannot foresee the warnings that depend on what the nodes do meanwhile: the `VOLUME`s of an image that no node has pulled
//! yet, and the room and the volumes that the tasks of earlier services in the same deployment take.

use serde_json::json;
use swarm_api_types::stacks::{DeployChange, DeployCheckRequest, DeployStep, DeployStepRejection};
use swarm_manifest::StackFormat;

use super::plan::{DesiredStackObject, ObjectKind, PlanAction, PlanStep, StackPlan};
use super::stack_filter;
use crate::{Client, without_grpc_status};

/// Sends the requests of a stack's deployment plan to the daemon as a dry run, to check whether the daemon would reject
/// any. The warnings that the requests would get, and those of the stack's other services, become notes of the plan's steps.
pub(super) async fn check(
    client: &Client,
    stack: &str,
    plan: &mut StackPlan,
) -> anyhow::Result<()> {
    let request = request(stack, plan);
    if request.steps.is_empty() {
        for service in client.list_services(&stack_filter(stack)).await? {
            service.warnings.into_iter().for_each(|it| add_warning(plan, &service.spec.name, it));
        }
        return Ok(());
    }
    let response = client.check_deploy(&request).await?.unwrap_or_default();
    ensure_no_rejections(stack, plan.format, &response.rejections)?;
    response.warnings.into_iter().for_each(|it| add_warning(plan, &it.name, it.message));
    for spec in plan.changing_steps().filter_map(PlanStep::spec) {
        client.check_version_for(spec).await?;
    }
    Ok(())
}

pub(super) fn request(stack: &str, plan: &StackPlan) -> DeployCheckRequest {
    let steps = plan.changing_steps().flat_map(requests).collect();
    DeployCheckRequest { steps, stack: Some(stack.to_owned()), as_deployer: [].into() }
}

/// Adds a warning to the step of a service. A rollback has no steps yet for the services that it leaves alone.
fn add_warning(plan: &mut StackPlan, service: &str, warning: String) {
    match plan.steps.iter_mut().find(|it| it.kind == ObjectKind::Service && it.name == service) {
        Some(step) if step.notes.contains(&warning) => {}
        Some(step) => step.notes.push(warning),
        None => {
            let step = PlanStep::new(ObjectKind::Service, service, PlanAction::Keep);
            plan.steps.push(PlanStep { notes: vec![warning], ..step });
        }
    }
}

/// Turns the steps that the daemon would reject into one error.
pub(super) fn ensure_no_rejections(
    stack: &str,
    format: StackFormat,
    rejections: &[DeployStepRejection],
) -> anyhow::Result<()> {
    let lines: Vec<_> = rejections
        .iter()
        .map(|it| {
            format!("{}: {}", it.name, format.rename_fields(without_grpc_status(&it.message)))
        })
        .collect();
    anyhow::ensure!(
        lines.is_empty(),
        "stack {stack} cannot be deployed, and nothing was changed:\n{}",
        lines.join("\n")
    );
    Ok(())
}

/// Returns the API requests that carry out one step of a deployment plan, for the dry run. Removals of old secrets and
/// configs are left out: they come last, and depend on how far the services have been updated by then.
fn requests(step: &PlanStep) -> impl Iterator<Item = DeployStep> {
    let body = match &step.wanted {
        DesiredStackObject::Nothing => None,
        DesiredStackObject::Body(body) => Some(body.clone()),
        DesiredStackObject::Service(spec)
        | DesiredStackObject::PreviousSpec { current: spec, .. } => Some(json!(spec)),
    };
    let change = match (step.kind, body, step.present.is_some()) {
        (ObjectKind::Service, None, _) => Some(DeployChange::RemoveService),
        (_, None, _) => None,
        (ObjectKind::Network, Some(body), _) => Some(DeployChange::CreateNetwork(body)),
        (ObjectKind::Volume, Some(body), _) => Some(DeployChange::CreateClusterVolume(body)),
        (ObjectKind::Secret, Some(body), false) => Some(DeployChange::CreateSecret(body)),
        (ObjectKind::Secret, Some(body), true) => Some(DeployChange::UpdateSecret(body)),
        (ObjectKind::Config, Some(body), false) => Some(DeployChange::CreateConfig(body)),
        (ObjectKind::Config, Some(body), true) => Some(DeployChange::UpdateConfig(body)),
        (ObjectKind::Service, Some(body), false) => Some(DeployChange::CreateService(body)),
        (ObjectKind::Service, Some(body), true) => Some(DeployChange::UpdateService(body)),
    };
    let scaling = step.scaling.as_ref().map(|it| DeployChange::SetAutoscaling(it.to.clone()));
    change.into_iter().chain(scaling).map(|change| DeployStep {
        name: step.name.clone(),
        change,
        is_rollback: step.is_rollback(),
    })
}

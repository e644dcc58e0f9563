//! Plans a deployment with the changes of the cluster's mutating admission webhooks.
//!
//! The cluster stores a spec as the webhooks have changed it, so a plan must compare the running service with that spec,
//! or an unchanged file would never be up to date. The deployment still sends the spec from the file.

use std::collections::BTreeMap;

use serde_json::json;
use swarm_api_types::admission_webhooks::MutationPreviewRequest;
use swarm_domain::ServiceSpec;
use swarm_domain::cluster::admission_webhook::AdmissionWebhookKind;
use swarm_domain::collections::CollectMap as _;
use swarm_domain::service::changes::changes;
use swarm_manifest::Stack;

use super::dry_run::ensure_no_rejections;
use super::plan::{
    self, DeployedStackState, DesiredStackObject, OrphanedServicePolicy, PlanStep, StackPlan,
};
use super::{mount_notes, preserve};
use crate::{ApiError, Client};

/// Computes the steps that bring the existing objects of a stack to the state that its files and the webhooks describe.
pub(super) async fn plan_with_mutations(
    client: &Client,
    stack: &Stack,
    present: &DeployedStackState,
    orphans: OrphanedServicePolicy,
) -> anyhow::Result<StackPlan> {
    let mut plan = plan::plan_objects(stack, present, orphans)?;
    if has_mutating_webhooks(client).await? {
        let specs = plan.steps.iter().filter_map(PlanStep::spec).map(|it| json!(it)).collect();
        let preview = client.preview_mutations(&MutationPreviewRequest { specs }).await?;
        ensure_no_rejections(&stack.name, stack.format, &preview.rejections)?;
        plan.mutated_specs =
            preview.specs.into_iter().map(|it| (it.name.clone(), it)).collect_map();
        compare_mutated_specs(&mut plan, present);
    }
    plan.schedule_jobs(stack, present);
    Ok(plan)
}

/// Whether the cluster has a mutating webhook. A daemon of an earlier release has none, and does not know the route.
async fn has_mutating_webhooks(client: &Client) -> anyhow::Result<bool> {
    let is_unknown_route = |it: &ApiError| matches!(it.status, 403 | 404);
    match client.list_admission_webhooks().await {
        Err(error) if error.downcast_ref().is_some_and(is_unknown_route) => Ok(false),
        webhooks => Ok(webhooks?.iter().any(|it| it.kind == AdmissionWebhookKind::Mutating)),
    }
}

/// Plans the steps of existing services again, from the specs that the webhooks have changed. The step of a new service
/// gets a note that names the changed fields.
fn compare_mutated_specs(plan: &mut StackPlan, present: &DeployedStackState) {
    let networks: BTreeMap<&str, &str> =
        present.networks.iter().map(|it| (&*it.id, &*it.name)).collect_map();
    let running: BTreeMap<&str, &ServiceSpec> =
        present.services.iter().map(|it| (&*it.spec.name, &it.spec)).collect_map();
    for step in &mut plan.steps {
        let DesiredStackObject::Service(spec) = &mut step.wanted else { continue };
        let Some(mutated) = plan.mutated_specs.get_mut(&step.name) else { continue };
        let Some(running) = running.get(step.name.as_str()) else {
            let fields: Vec<_> =
                changes(spec, mutated, &networks).into_iter().map(|it| it.field).collect();
            if !fields.is_empty() {
                step.notes.push(format!("admission webhooks change {}", fields.join(", ")));
            }
            continue;
        };
        keep_digest_of_renamed_image(spec, mutated, running);
        let outdated = mount_notes::notes(running, spec);
        step.notes.retain(|note| !outdated.contains(note));
        step.notes.extend(mount_notes::notes(running, mutated));
        step.compare(running, mutated, &networks);
    }
}

/// Keeps the digest of an image that was not resolved again, if a webhook has renamed the image, for example to a mirror.
fn keep_digest_of_renamed_image(
    spec: &mut ServiceSpec,
    mutated: &mut ServiceSpec,
    running: &ServiceSpec,
) {
    let Some((name, digest)) = running.task_template.container_spec.image.split_once('@') else {
        return;
    };
    if mutated.task_template.container_spec.image != name
        || spec.task_template.container_spec.image.contains('@')
    {
        return;
    }
    for spec in [spec, mutated] {
        let image = &mut spec.task_template.container_spec.image;
        *image = format!("{image}@{digest}");
        preserve::keep_image_details(spec, running);
    }
}

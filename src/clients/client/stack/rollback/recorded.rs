//! Plans the rollback of a stack to the service specs that its history has recorded.
//!
//! The plan is checked and applied like any other, with the caller's permissions.
//!
//! A network that was removed since is created again, with a new subnet from the default pool.

use std::collections::{BTreeMap, BTreeSet};
use std::str::FromStr;
use std::sync::Arc;

use anyhow::ensure;
use serde_json::json;
use swarm_api_types::stacks::stack_history::{DeploySummary, StackSnapshotResponse};
use swarm_domain::ServiceSpec;
use swarm_domain::access::stack_of;
use swarm_domain::collections::CollectMap as _;
use swarm_domain::stack::labels::{
    LABEL_FIRST_DEPLOY, LABEL_LAST_DEPLOY, LABEL_PREVIOUS_AUTOSCALE,
};
use swarm_domain::stack::{DeployNumber, RecordedNetwork, RecordedService, StackSnapshot};

use super::{keep_job, manual_rule_notes, order};
use crate::filters::FilterArgs;
use crate::observer::ClientWithOutputObserver;
use crate::stack::plan::{
    self, DeployedStackState, DesiredStackObject, ObjectKind, PlanAction, PlanStep, StackPlan,
};
use crate::stack::{
    canaries, checks, diff, dry_run, external_values, mount_notes, preserve, scaling,
};
use crate::{Client, image, reply};

/// Plans the rollback of a stack to a recorded deployment, and checks the plan.
pub(super) async fn plan(
    session: &mut ClientWithOutputObserver<'_>,
    stack: &str,
    number: DeployNumber,
    mut present: DeployedStackState,
    deploys: &[DeploySummary],
) -> anyhow::Result<StackPlan> {
    let client = session.client;
    let StackSnapshotResponse { snapshot: mut target, mut obstacles, .. } =
        client.recorded_snapshot(stack, number).await?;
    present.secrets = client.list_objects(ObjectKind::Secret, &FilterArgs::default()).await?;
    present.configs = client.list_objects(ObjectKind::Config, &FilterArgs::default()).await?;
    let current = client.current_snapshot(stack).await?;
    let specs = target.services.values_mut().map(|it| &mut Arc::make_mut(it).spec);
    preserve::keep_admin_labels(session, specs.collect(), &present.services).await?;
    let mut plan = restore_plan(&target, &current, &present);
    let began = deploys.iter().find(|it| it.number == number).map(|it| it.started_at.as_str());
    let older = canaries::created_before(&present.services, began.unwrap_or_default());
    plan.steps.retain(|it| it.kind != ObjectKind::Service || !older.contains(it.name.as_str()));
    let mut reasons = Vec::new();
    for step in plan.steps.iter().filter(|it| it.action != PlanAction::Keep) {
        let Some(spec) = step.spec() else { continue };
        let mut found = obstacles.remove(&step.name).unwrap_or_default();
        found.extend(missing_images(client, spec, &current).await);
        reasons.extend(found.iter().map(|reason| format!("{}: {reason}", step.name)));
    }
    ensure!(
        reasons.is_empty(),
        "stack {stack} cannot be rolled back to deployment {number}, and nothing was changed:\n{}",
        reasons.join("\n")
    );
    checks::check_policy(&plan, &client.inspect_swarm().await?.spec.spec_policy())?;
    dry_run::check(client, stack, &mut plan).await?;
    Ok(plan)
}

/// Names the images of a spec that the stack does not run now, and that their registry no longer has.
async fn missing_images(
    client: &Client,
    spec: &ServiceSpec,
    current: &StackSnapshot,
) -> Vec<String> {
    let running = current.services.values().flat_map(|it| it.spec.task_template.containers());
    let running: BTreeSet<&String> = running.map(|it| &it.image).collect();
    let images: Vec<&String> = spec.task_template.containers().map(|it| &it.image).collect();
    let mut missing = Vec::new();
    for name in images {
        if !running.contains(name) && image::is_gone_from_registry(client, name).await {
            missing.push(format!("the registry no longer has image {name}: push it again"));
        }
    }
    missing
}

/// Computes the steps that lead from the stack as it is now to a recorded snapshot.
pub fn restore_plan(
    target: &StackSnapshot,
    current: &StackSnapshot,
    present: &DeployedStackState,
) -> StackPlan {
    let deploy = plan::next_deploy_number(&present.services);
    let existing: BTreeMap<&str, &reply::ApiService> =
        present.services.iter().map(|it| (it.spec.name.as_str(), it)).collect_map();
    let removal = |name: &str| PlanStep {
        present: existing.get(name).map(|it| (it.id.clone(), 0)),
        ..PlanStep::new(ObjectKind::Service, name, PlanAction::Remove)
    };
    let is_missing =
        |it: &&RecordedNetwork| present.networks.iter().all(|known| known.name != it.name);
    let mut steps: Vec<_> = target.networks.iter().filter(is_missing).map(network_step).collect();
    // A canary runs a version that the recorded deployment did not have.
    steps.extend(canaries::partition(&present.services).1.iter().map(|it| removal(&it.spec.name)));
    let added = current
        .services
        .iter()
        .filter(|(name, it)| !target.services.contains_key(*name) && !it.is_hook());
    steps.extend(added.map(|(name, _)| removal(name)));
    for recorded in target.services.values() {
        let name = &recorded.spec.name;
        let now = current.services.get(name).map(AsRef::as_ref);
        let mut step = service_step(recorded, now, present, deploy);
        step.present = existing.get(name.as_str()).map(|it| (it.id.clone(), it.version.index));
        steps.push(step);
    }
    let mut plan = StackPlan { steps, deploy, ..StackPlan::default() };
    order::schedule(&mut plan, &present.services);
    plan
}

fn network_step(network: &RecordedNetwork) -> PlanStep {
    let body = json!({
        "Name": network.name,
        "Driver": "overlay",
        "Labels": network.labels,
        "Options": network.options,
        "Internal": network.internal,
        "Attachable": network.attachable,
        "EnableIPv6": network.dual_stack,
    });
    PlanStep {
        notes: vec!["the network is created again, with a subnet from the default pool".to_owned()],
        wanted: DesiredStackObject::Body(body),
        ..PlanStep::new(ObjectKind::Network, &network.name, PlanAction::Create)
    }
}

/// Returns the step that gives a service its recorded spec and autoscaling policy. `now` is the service as it is.
fn service_step(
    recorded: &RecordedService,
    now: Option<&RecordedService>,
    present: &DeployedStackState,
    deploy: u64,
) -> PlanStep {
    let mut wanted = recorded.clone();
    let mut notes = resolve_secrets_and_configs(&mut wanted.spec, present);
    let (labels, number) = (&mut wanted.spec.labels, deploy.to_string());
    labels.retain(|key, _| key != LABEL_FIRST_DEPLOY && key != LABEL_PREVIOUS_AUTOSCALE);
    let since = now.map_or(Some(&number), |it| it.spec.labels.get(LABEL_FIRST_DEPLOY));
    labels.extend(since.map(|it| (LABEL_FIRST_DEPLOY.to_owned(), it.clone())));
    labels.insert(LABEL_LAST_DEPLOY.to_owned(), number);
    if let Some(now) = now {
        // Another value would restart unchanged tasks, and start a run of a cron job.
        wanted.spec.task_template.force_update = now.spec.task_template.force_update;
        notes.extend(mount_notes::notes(&now.spec, &wanted.spec));
    } else {
        notes.extend(manual_rule_notes(recorded));
    }
    let mut step = diff::service_step(now, &wanted);
    let runs_once = |it: &RecordedService| it.runs_once || it.is_hook();
    if runs_once(recorded) || now.is_some_and(runs_once) {
        return keep_job(&step);
    }
    if let DesiredStackObject::Service(spec) = &mut step.wanted {
        scaling::record_in_labels(spec, None, step.scaling.as_ref());
    }
    PlanStep { notes, ..step }
}

/// Points a spec at the secrets and configs that have the recorded names now. Returns a note for each that was replaced.
fn resolve_secrets_and_configs(
    spec: &mut ServiceSpec,
    present: &DeployedStackState,
) -> Vec<String> {
    fn resolve<Id: FromStr + PartialEq>(
        all: &[reply::ApiSecretOrConfig],
        stack: &str,
        id: &mut Id,
        name: &mut String,
    ) -> Option<String> {
        let found = external_values::find(all, stack, name)?;
        name.clone_from(&found.spec.name);
        let recorded = std::mem::replace(id, found.id.parse().ok()?);
        if found.set_value.is_some() {
            return Some(format!("{name} keeps its present value"));
        }
        (recorded != *id).then(|| {
            format!("{name} was created again since then: the service gets its present content")
        })
    }
    let (stack, mut notes) = (stack_of(&spec.labels), BTreeSet::new());
    for container in spec.task_template.containers_mut() {
        for it in &mut container.secrets {
            let note = resolve(&present.secrets, stack, &mut it.secret_id, &mut it.secret_name);
            notes.extend(note.map(|note| format!("secret {note}")));
        }
        for it in &mut container.configs {
            let note = resolve(&present.configs, stack, &mut it.config_id, &mut it.config_name);
            notes.extend(note.map(|note| format!("config {note}")));
        }
    }
    notes.into_iter().collect()
}

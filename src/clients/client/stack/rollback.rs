//! Plans the rollbacks of a stack. A rollback is a deployment without files, and is applied like any other.
//!
//! | target | used by | module |
//! |---|---|---|
//! | a deployment in the stack's history | `stack rollback --to N`, the dashboard | `recorded` |
//! | the previous spec of each service, which needs no history | `stack rollback`, the dashboard | `previous` |
//! | the stack as a failed deployment has found it | `deploy --atomic`, git | `failed` |
//!
//! `order` gives all of them the order and the waits of `depends_on`.
//!
//! A rollback removes nothing that is older than the change that it undoes (`tests/operator/stack_rollbacks.rs`).

pub(super) mod failed;
mod order;
pub(super) mod previous;
mod recorded;

use swarm_api_types::stacks::stack_history::{DeploySummary, last_in_effect};
use swarm_domain::ServiceSpec;
use swarm_domain::stack::{
    DeployNumber, DeployOutcome, DeploySource, RecordedService, ServiceChanges,
};
use swarm_manifest::Stack;

pub use self::recorded::restore_plan;
use super::deploy::PlannedDeploy;
use super::history::HistoryHead;
use super::list_with_canaries;
use super::plan::{DeployedStackState, LABEL_LAST_DEPLOY, ObjectKind, PlanAction, PlanStep};
use crate::filters::FilterArgs;
use crate::observer::ClientWithOutputObserver;

/// Plans the rollback of a stack to the recorded deployment `to`, or else to the state before its last deployment.
pub async fn plan_rollback(
    session: &mut ClientWithOutputObserver<'_>,
    name: &str,
    to: Option<DeployNumber>,
) -> anyhow::Result<PlannedDeploy> {
    let client = session.client;
    let head = HistoryHead::read(client, name).await?;
    let present = DeployedStackState {
        services: list_with_canaries(client, name).await?,
        networks: client.list_networks(&FilterArgs::default()).await?,
        ..DeployedStackState::default()
    };
    let planned_with = present.services.clone();
    let deploys = match head {
        HistoryHead::Deploy(_) => client.stack_history(name).await?,
        HistoryHead::Unavailable | HistoryHead::Empty => Vec::new(),
    };
    let to = to.or_else(|| before_removals(&deploys));
    let plan = match to {
        Some(number) => Box::pin(recorded::plan(session, name, number, present, &deploys)).await?,
        None => previous::plan(client, name, &present).await?,
    };
    let stack = Stack { name: name.to_owned(), ..Stack::default() };
    Ok(PlannedDeploy::new(stack, plan, planned_with, DeploySource::Rollback { to }, head))
}

/// Returns the entry before the last deployment that has changed something, if that has only removed services. No service has
/// its number then, and the previous specs would undo the deployment before it.
fn before_removals(deploys: &[DeploySummary]) -> Option<DeployNumber> {
    let last = deploys.iter().rfind(|it| {
        it.source.is_from_client()
            && it.outcome != DeployOutcome::RolledBack
            && it.changes != ServiceChanges::default()
    })?;
    let ServiceChanges { created, updated, omitted, .. } = &last.changes;
    last_in_effect(deploys, last.number)
        .filter(|_| created.is_empty() && updated.is_empty() && *omitted == 0)
}

/// Returns the notes for a service that is created again, about the rules that went with it.
fn manual_rule_notes(service: &RecordedService) -> impl Iterator<Item = String> {
    let rules = service.manual_rules.iter();
    rules.map(|rule| {
        format!("a rule that was added by hand is not restored: `swarm network {rule}`")
    })
}

/// Replaces the step of a hook, a migration or another job that runs once with a step that leaves the job as it is.
fn keep_job(step: &PlanStep) -> PlanStep {
    let mut kept = PlanStep::new(ObjectKind::Service, &step.name, PlanAction::Keep);
    let note = "not rolled back, because that would run the job again: its effects remain";
    kept.notes.extend((step.action != PlanAction::Keep).then(|| note.to_owned()));
    kept
}

/// Returns the sequence number of the stack deployment that last changed a service spec, which is stored in a label.
pub(crate) fn deploy_number(spec: &ServiceSpec) -> u64 {
    spec.labels.get(LABEL_LAST_DEPLOY).and_then(|number| number.parse().ok()).unwrap_or_default()
}

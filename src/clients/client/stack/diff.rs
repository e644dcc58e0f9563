//! The differences between two snapshots of a stack, in the form of a plan that leads from one to the other.

use std::collections::BTreeMap;

use anyhow::bail;
use swarm_api_types::stacks::stack_history::{DeploySummary, HIDDEN_DIFFERENCE_NOTE};
use swarm_domain::service::changes::FieldChange;
use swarm_domain::stack::{
    DeployNumber, DeployOutcome, DeploySource, RecordedService, StackSnapshot,
};

use super::history::is_history_unavailable;
use super::plan::{DesiredStackObject, ObjectKind, PlanAction, PlanStep, StackPlan};
use super::scaling::AutoscalePolicyChange;
use crate::Client;

/// The state of a stack against which its drift is measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum DriftBaseline {
    /// The last deployment that has taken effect, or else the state in which the stack was taken over.
    Recorded(DeployNumber),
    /// No deployment has taken effect, so the stack should have no services.
    Empty,
    /// The history has no such state.
    Unknown,
}

impl DriftBaseline {
    /// Finds the baseline in a stack's history. An external change is never the baseline, because it is the drift.
    fn of(deploys: &[DeploySummary]) -> Self {
        let is_baseline = |it: &&DeploySummary| {
            it.source != DeploySource::External
                && it.outcome != DeployOutcome::RolledBack
                && !it.is_applying
        };
        match (deploys, deploys.iter().rfind(is_baseline)) {
            // Until a second entry follows, this one is not stored, and always equals the stack as it is now.
            ([only], _) if only.source == DeploySource::TakenOver => Self::Unknown,
            (_, Some(deploy)) => Self::Recorded(deploy.number),
            ([first, ..], None) if first.number == 1 => Self::Empty,
            (_, None) => Self::Unknown,
        }
    }
}

/// Compares the deployment `from`, or else the last one, with the deployment `to`, or else with the stack as it is now.
/// `deploys` is the stack's history.
pub async fn compare(
    client: &Client,
    stack: &str,
    deploys: &[DeploySummary],
    from: Option<DeployNumber>,
    to: Option<DeployNumber>,
) -> anyhow::Result<StackPlan> {
    let from = match from.map_or_else(|| DriftBaseline::of(deploys), DriftBaseline::Recorded) {
        DriftBaseline::Recorded(number) => Some(number),
        DriftBaseline::Empty => None,
        DriftBaseline::Unknown => bail!(
            "the history of stack {stack} has no deployment to compare with: record one with \
             `swarm stack deploy -c FILE {stack}`, or compare the stack with its files by \
             `swarm stack plan -c FILE {stack}`"
        ),
    };
    let before = match from {
        Some(number) => client.recorded_snapshot(stack, number).await?.snapshot,
        None => StackSnapshot::default(),
    };
    let after = client.snapshot_since(stack, to, from).await?;
    let mut plan = between(&before, &after.snapshot);
    for step in &mut plan.steps {
        if step.action == PlanAction::Keep && after.changed_services.contains(&step.name) {
            step.action = PlanAction::Update;
            step.notes.push(HIDDEN_DIFFERENCE_NOTE.to_owned());
        }
    }
    Ok(plan)
}

/// Whether a stack has drifted from its last deployment in more than its replica counts, or has no such deployment. A
/// deployment that finds nothing to change must then be recorded, since its files show that the state is wanted.
pub(super) async fn lacks_deployment(client: &Client, stack: &str) -> anyhow::Result<bool> {
    let compared = async {
        let deploys = client.stack_history(stack).await?;
        if deploys.last().is_none_or(|it| it.is_applying) {
            return anyhow::Ok(false);
        }
        let DriftBaseline::Recorded(number) = DriftBaseline::of(&deploys) else { return Ok(true) };
        let recorded = client.recorded_snapshot(stack, number).await?.snapshot;
        Ok(!recorded.has_same_versions(&client.current_snapshot(stack).await?))
    };
    match compared.await {
        Err(error) if is_history_unavailable(&error) => Ok(false),
        result => result,
    }
}

/// Returns the steps that create, change and remove services to lead from one snapshot of a stack to another.
pub fn between(from: &StackSnapshot, to: &StackSnapshot) -> StackPlan {
    let wanted = to.services.iter().map(|(name, service)| {
        let before = from.services.get(name).map(AsRef::as_ref);
        let mut step = service_step(before, service);
        step.changes.extend(before.into_iter().flat_map(|it| changes_beside_spec(it, service)));
        if step.action == PlanAction::Keep && !step.changes.is_empty() {
            step.action = PlanAction::Update;
        }
        step
    });
    let removed = from.services.keys().filter(|name| !to.services.contains_key(*name));
    let removed = removed.map(|name| PlanStep::new(ObjectKind::Service, name, PlanAction::Remove));
    StackPlan { steps: wanted.chain(removed).collect(), ..StackPlan::default() }
}

/// Returns the differences that the fields of two specs do not show: the network policy rules that were added by command, and
/// the secrets and configs that were created again under their old names.
fn changes_beside_spec(from: &RecordedService, to: &RecordedService) -> Vec<FieldChange> {
    let rules = |it: &RecordedService| Some(it.manual_rules.join(", ")).filter(|it| !it.is_empty());
    let ids = |service: &RecordedService| {
        let mut ids = BTreeMap::new();
        for container in service.spec.task_template.containers() {
            for it in &container.secrets {
                ids.insert(format!("ID of secret {}", it.secret_name), it.secret_id.to_string());
            }
            for it in &container.configs {
                ids.insert(format!("ID of config {}", it.config_name), it.config_id.to_string());
            }
        }
        ids
    };
    let mut earlier_ids = ids(from);
    let secrets_and_configs = ids(to).into_iter().filter_map(|(field, id)| {
        Some(FieldChange { from: Some(earlier_ids.remove(&field)?), to: Some(id), field })
    });
    let field = "Network policy rules".to_owned();
    let all = secrets_and_configs.chain([FieldChange { field, from: rules(from), to: rules(to) }]);
    all.filter(|it| it.from != it.to).collect()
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

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::json;
    use swarm_domain::SecretId;
    use swarm_domain::stack::ServiceChanges;

    use super::*;

    fn baseline(first: DeployNumber, entries: &[(DeploySource, DeployOutcome)]) -> DriftBaseline {
        let deploys = (first..).zip(entries).map(|(number, (source, outcome))| DeploySummary {
            number,
            author: String::new(),
            started_at: String::new(),
            finished_at: None,
            source: source.clone(),
            changes: ServiceChanges::default(),
            outcome: *outcome,
            reason: String::new(),
            is_applying: false,
            has_files: false,
        });
        DriftBaseline::of(&deploys.collect::<Vec<_>>())
    }

    #[test]
    fn drift_is_never_measured_against_an_entry_that_contains_it() {
        use DriftBaseline::{Empty, Recorded, Unknown};
        let deployed = || (DeploySource::CommandLine, DeployOutcome::Succeeded);
        let undone = || (DeploySource::CommandLine, DeployOutcome::RolledBack);
        let external = || (DeploySource::External, DeployOutcome::Unknown);
        let taken_over = || (DeploySource::TakenOver, DeployOutcome::Unknown);
        assert_eq!(baseline(1, &[deployed(), external(), undone()]), Recorded(1));
        assert_eq!(baseline(1, &[deployed(), external(), deployed()]), Recorded(3));
        assert_eq!(baseline(1, &[taken_over()]), Unknown);
        assert_eq!(baseline(1, &[taken_over(), external()]), Recorded(1));
        assert_eq!(baseline(1, &[undone(), external()]), Empty);
        assert_eq!(baseline(2, &[external(), external()]), Unknown);
    }

    #[test]
    fn ports_with_the_same_target_do_not_hide_each_others_changes() {
        let service = |published: [u16; 2]| -> RecordedService {
            let ports = published.map(|it| json!({"TargetPort": 80, "PublishedPort": it}));
            let spec = json!({"Name": "web", "EndpointSpec": {"Ports": ports}});
            serde_json::from_value(json!({"Spec": spec, "ManualRules": [], "RunsOnce": false}))
                .unwrap()
        };
        for changed in [[8000, 8081], [8080, 8082]] {
            let step = service_step(Some(&service([8080, 8081])), &service(changed));
            assert_eq!(step.changes.len(), 1, "{changed:?}");
        }
    }

    #[test]
    fn a_rule_by_command_and_a_secret_that_was_created_again_are_differences() {
        let snapshot = |id: u8, rules: &[&str]| {
            let id = SecretId::from_bytes([id; 16]).to_string();
            let container = json!({"Secrets": [{"SecretID": id, "SecretName": "key"}]});
            let spec = json!({"Name": "web", "TaskTemplate": {"ContainerSpec": container}});
            let service = json!({"Spec": spec, "ManualRules": rules, "RunsOnce": false});
            let service = Arc::new(serde_json::from_value(service).unwrap());
            StackSnapshot { services: [("web".to_owned(), service)].into(), networks: Vec::new() }
        };
        let changed = |to: StackSnapshot| {
            let plan = between(&snapshot(1, &[]), &to);
            let fields = plan.changing_steps().flat_map(|it| &it.changes);
            fields.map(|it| it.field.clone()).collect::<Vec<_>>()
        };
        assert_eq!(changed(snapshot(1, &[])), [""; 0]);
        assert_eq!(changed(snapshot(2, &[])), ["ID of secret key"]);
        assert_eq!(changed(snapshot(1, &["deny outside"])), ["Network policy rules"]);
    }
}

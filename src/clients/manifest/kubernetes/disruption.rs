//! Converts `PodDisruptionBudget` objects to the disruption budgets of services.

use swarm_domain::service::disruption::{
    DisruptionBudget, DisruptionLimit, ReplicaCountOrPercent, UnreadyTaskEvictionPolicy,
};

use super::object::KubeObject;
use super::selector::LabelSelector;
use super::unused_fields;
use super::workload::Workload;
use crate::fields::YamlMappingReader;

/// Applies each PodDisruptionBudget to the replicated workloads whose pods it selects, and warns about budgets that
/// behave differently in a swarm than in Kubernetes.
pub(super) fn apply_all(objects: &[KubeObject<'_>], workloads: &mut [Workload<'_>]) {
    for object in objects.iter().filter(|object| object.kind == "PodDisruptionBudget") {
        let Some(spec) = object.fields.nested("spec") else {
            object.fields.error("spec", "is missing");
            continue;
        };
        let selector = spec.nested("selector").map(|it| LabelSelector::read(&it));
        let budget = read(&spec);
        unused_fields::reject_unknown(&spec);
        unused_fields::reject_unknown(&object.fields);
        let is_selected = |it: &&mut Workload<'_>| {
            it.namespace == object.namespace
                && it.service.spec.replicas().is_some()
                && selector.as_ref().is_some_and(|selector| selector.matches(&it.labels))
        };
        apply(object, budget, workloads.iter_mut().filter(is_selected).collect());
    }
}

fn read(spec: &YamlMappingReader<'_>) -> Option<DisruptionBudget> {
    let amount = |name| spec.parsed(name, str::parse::<ReplicaCountOrPercent>);
    let unready = spec.parsed("unhealthyPodEvictionPolicy", |text| match text {
        "IfHealthyBudget" => Ok(UnreadyTaskEvictionPolicy::IfBudgetMet),
        "AlwaysAllow" => Ok(UnreadyTaskEvictionPolicy::Always),
        _ => Err(format!("{text:?} is not one of IfHealthyBudget or AlwaysAllow")),
    });
    let limit = match (amount("minAvailable"), amount("maxUnavailable")) {
        (Some(amount), None) => DisruptionLimit::MinAvailable(amount),
        (None, Some(amount)) => DisruptionLimit::MaxUnavailable(amount),
        (None, None) => return None,
        (Some(_), Some(_)) => {
            spec.error("maxUnavailable", "cannot be set together with minAvailable: remove one");
            return None;
        }
    };
    Some(DisruptionBudget { limit, unready: unready.unwrap_or_default() })
}

fn apply(
    object: &KubeObject<'_>,
    budget: Option<DisruptionBudget>,
    selected: Vec<&mut Workload<'_>>,
) {
    let warn = |text: &str| {
        object.fields.log.warn(object.fields.position, format!("{} {text}", object.display_name()));
    };
    let Some(budget) = budget else {
        return warn("is ignored: it sets neither minAvailable nor maxUnavailable");
    };
    let names: Vec<&str> = selected.iter().map(|it| it.name.as_str()).collect();
    match names.len() {
        0 => warn("is ignored: it selects no Deployment or StatefulSet in these files"),
        1 => {}
        _ => warn(&format!(
            "applies to each of {} separately: workloads cannot share a budget",
            names.join(", ")
        )),
    }
    for workload in selected {
        if DisruptionBudget::in_effect(&workload.service.spec).is_some() {
            warn(&format!("is ignored for {}, which already has a budget", workload.name));
        } else {
            budget.write(&mut workload.service.spec.labels);
        }
    }
}

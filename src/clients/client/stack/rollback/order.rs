//! Orders the steps of a rollback by the `depends_on` of the versions that it restores.
//!
//! A rollback waits only for services that return to an earlier version too. If one of them fails, it restores the others
//! anyway, and then fails.

use std::collections::{BTreeMap, BTreeSet};

use swarm_domain::ServiceSpec;
use swarm_domain::collections::CollectMap as _;
use swarm_domain::service::UpdateState;
use swarm_manifest::DependencyCondition;

use crate::reply::ApiService;
use crate::stack::plan::{ObjectKind, PlanAction, PlanStep, StackPlan};
use crate::stack::renames;

type Dependencies = Vec<(String, DependencyCondition)>;

/// Sorts the steps of a rollback, and sets what each waits for. `services` are those of the stack.
pub(in crate::stack) fn schedule(plan: &mut StackPlan, services: &[ApiService]) {
    let present: BTreeMap<&str, &ApiService> =
        services.iter().map(|it| (it.spec.name.as_str(), it)).collect_map();
    let mut dependencies: BTreeMap<String, Dependencies> =
        present.values().map(|it| (it.spec.name.clone(), of_spec(&it.spec, None))).collect_map();
    for step in plan.changing_steps().filter(|it| it.kind == ObjectKind::Service) {
        let now = present.get(step.name.as_str());
        let previous = now.filter(|_| step.is_rollback()).and_then(|it| it.previous_spec.as_ref());
        let needed = step.spec().or(previous).map(|it| of_spec(it, now.map(|it| &it.spec)));
        dependencies.insert(step.name.clone(), needed.unwrap_or_default());
    }
    let ranks = ranks(&dependencies);
    plan.steps.sort_by_cached_key(|step| match (step.kind, step.action) {
        // A service that was added since serves until the others are restored, unless one of them may need its ports. A canary
        // must not take the requests of the restored version.
        (ObjectKind::Service, PlanAction::Remove) => {
            let goes_first = present.get(step.name.as_str()).is_some_and(|it| {
                it.spec.canary().is_some()
                    || it.spec.endpoint_spec.iter().any(|it| !it.ports.is_empty())
            });
            (if goes_first { 1 } else { 3 }, 0)
        }
        (ObjectKind::Service, _) => (2, ranks.get(step.name.as_str()).copied().unwrap_or_default()),
        _ => (0, 0),
    });
    renames::remove_predecessors_first(plan, services);
    // Waiting for what the rollback leaves alone would only delay it.
    let mut changing = &plan.changed_services() - &plan.unawaited;
    let reverting = present.values().filter(|it| is_reverting(it) && !is_removed(plan, it));
    changing.extend(reverting.map(|it| it.spec.name.clone()));
    plan.dependencies = dependencies
        .iter()
        .map(|(name, needed)| {
            let is_awaited = |(other, _): &&(String, DependencyCondition)| {
                changing.contains(other) && ranks.get(other.as_str()) < ranks.get(name.as_str())
            };
            (name.clone(), needed.iter().filter(is_awaited).cloned().collect())
        })
        .collect_map();
}

/// Whether a service is on its way back to its previous spec already, as after a failure of its own update.
fn is_reverting(service: &ApiService) -> bool {
    service
        .update_status
        .as_ref()
        .is_some_and(|it| it.state == UpdateState::RollbackStarted.as_str())
}

fn is_removed(plan: &StackPlan, service: &ApiService) -> bool {
    let removes = |it: &PlanStep| it.action == PlanAction::Remove && it.name == service.spec.name;
    plan.steps.iter().any(removes)
}

/// Returns what a spec depends on; a canary also on its primary service. A spec of version 0.8 has no conditions, so those of
/// the spec that it replaces stand in.
fn of_spec(spec: &ServiceSpec, replaced: Option<&ServiceSpec>) -> Dependencies {
    let mut conditions = replaced.map(DependencyCondition::read_label).unwrap_or_default();
    conditions.extend(DependencyCondition::read_label(spec));
    let named = spec.dependencies();
    let named = named.map(|it| (it.to_owned(), conditions.get(it).copied().unwrap_or_default()));
    named.chain(spec.canary().map(|it| (it.of, DependencyCondition::Started))).collect()
}

/// Numbers the services, each higher than those that it depends on. In a cycle, only the dependencies that are waited for count.
fn ranks(dependencies: &BTreeMap<String, Dependencies>) -> BTreeMap<&str, usize> {
    let mut left: BTreeSet<&str> = dependencies.keys().map(String::as_str).collect();
    let mut ranks = BTreeMap::new();
    while !left.is_empty() {
        let ready = |counts: fn(DependencyCondition) -> bool| {
            let is_ready = |name: &&str| {
                let mut needed = dependencies.get(*name).into_iter().flatten();
                !needed.any(|(other, it)| counts(*it) && left.contains(other.as_str()))
            };
            Some(left.iter().copied().filter(is_ready).collect::<Vec<_>>())
                .filter(|it| !it.is_empty())
        };
        let next = ready(|_| true).or_else(|| ready(|it| it != DependencyCondition::Started));
        for name in next.unwrap_or_else(|| left.iter().copied().collect()) {
            left.remove(name);
            ranks.insert(name, ranks.len());
        }
    }
    ranks
}

#[cfg(test)]
mod tests {
    use DependencyCondition::{Completed, Healthy, Started};
    use swarm_domain::stack::labels::LABEL_DEPENDENCY_CONDITIONS;

    use super::*;
    use crate::stack::rollback::previous::rollback_step;

    type Needed<'a> = &'a [(&'a str, DependencyCondition)];

    fn service(name: &str, now: Needed<'_>, before: Needed<'_>) -> ApiService {
        let spec = |needed: Needed<'_>| {
            let mut spec = ServiceSpec { name: name.to_owned(), ..ServiceSpec::default() };
            let needed: Vec<_> =
                needed.iter().map(|(name, it)| ((*name).to_owned(), *it)).collect();
            DependencyCondition::write_labels(&mut spec, &needed);
            spec
        };
        ApiService { spec: spec(now), previous_spec: Some(spec(before)), ..ApiService::default() }
    }

    /// Rolls back the first `count` services, and returns the steps with what they wait for.
    fn scheduled(services: &[ApiService], count: usize) -> String {
        let steps = services[..count].iter().map(rollback_step).collect();
        let mut plan = StackPlan { steps, ..StackPlan::default() };
        schedule(&mut plan, services);
        plan.steps
            .iter()
            .map(|it| format!("{} {:?};", it.name, plan.dependencies[&it.name]))
            .collect()
    }

    #[test]
    fn the_restored_versions_decide_the_order_and_the_conditions() {
        let services = [
            service("app", &[("migrate", Started)], &[("migrate", Completed)]),
            service("migrate", &[], &[("store", Healthy)]),
            service("store", &[("app", Healthy)], &[]),
        ];
        let expected = r#"store [];migrate [("store", Healthy)];app [("migrate", Completed)];"#;
        assert_eq!(scheduled(&services, 3), expected);
        assert_eq!(scheduled(&services, 1), "app [];");
    }

    #[test]
    fn a_version_without_stored_conditions_gets_those_of_its_successor() {
        let mut app = service("app", &[("db", Healthy)], &[("db", Started)]);
        app.previous_spec.as_mut().unwrap().labels.remove(LABEL_DEPENDENCY_CONDITIONS);
        assert_eq!(
            scheduled(&[app, service("db", &[], &[])], 2),
            r#"db [];app [("db", Healthy)];"#
        );
    }

    #[test]
    fn in_a_cycle_no_service_waits_for_a_later_one() {
        let soft = [service("a", &[], &[("b", Healthy)]), service("b", &[], &[("a", Started)])];
        assert_eq!(scheduled(&soft, 2), r#"b [];a [("b", Healthy)];"#);
        let hard = [service("a", &[], &[("b", Healthy)]), service("b", &[], &[("a", Healthy)])];
        assert_eq!(scheduled(&hard, 2), r#"a [];b [("a", Healthy)];"#);
    }
}

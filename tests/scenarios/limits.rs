//! The invariants of disruption budgets and spread constraints, which compare the states before and after a plan.

use std::collections::{BTreeMap, BTreeSet};

use swarm_domain::labels::DISRUPTION_MAX_UNAVAILABLE;
use swarm_domain::node::{Availability, Reachability};
use swarm_domain::service::placement::label_value;
use swarm_domain::service::placement::spread::{SpreadConstraint, SpreadLimit};
use swarm_domain::service::policy::UpdateOrder;
use swarm_domain::task::Slot;
use swarm_domain::{Node, Service, ServiceSpec, Task, TaskState};
use swarm_state::State;

/// Checks the budgets and spread constraints of all services whose spec the plan has not changed.
pub(crate) fn hold(before: &State, after: &State) {
    for service in before.services.values().filter(|it| !it.removing) {
        let is_unchanged =
            after.service(service.id).is_some_and(|it| it.current == service.current);
        if let Some(spec) = before.current_spec(service).filter(|_| is_unchanged) {
            budget_holds(before, after, service, spec);
            for constraint in SpreadConstraint::all_of(spec).unwrap() {
                spread_holds(before, after, service, &constraint);
            }
        }
    }
}

fn node_of<'s>(state: &'s State, task: &Task) -> Option<&'s Node> {
    Some(&**state.node(task.node?)?)
}

fn is_drained(node: &Node) -> bool {
    node.spec.availability == Availability::Drain
}

/// If a plan takes replicas out of service because their nodes are drained, the required number stays available.
fn budget_holds(before: &State, after: &State, service: &Service, spec: &ServiceSpec) {
    let Some(most) = spec.labels.get(DISRUPTION_MAX_UNAVAILABLE) else { return };
    let is_available = |task: &Task| {
        let node = node_of(after, task);
        let is_reachable = node.is_some_and(|it| it.status.reachability == Reachability::Reachable);
        task.is_live() && task.status.serves() && is_reachable
    };
    let is_evicted = |task: &Task| {
        task.spec == service.current
            && service.slot_commands.is_empty()
            && node_of(after, task).is_some_and(is_drained)
            && after.task(task.id).is_some_and(|it| it.desired == TaskState::Shutdown)
    };
    let available = || before.tasks_of(service.id).filter(|task| is_available(task));
    let all: BTreeSet<Slot> = available().map(|task| task.slot).collect();
    let left: BTreeSet<Slot> = available().filter(|it| !is_evicted(it)).map(|it| it.slot).collect();
    let required = service.replicas(spec).unwrap().saturating_sub(most.parse().unwrap());
    assert!(
        left == all || u64::try_from(left.len()).unwrap() >= required,
        "a drain leaves {} only {left:?} of {all:?}",
        service.name
    );
}

/// No domain in which a plan places a task exceeds its limit afterwards.
fn spread_holds(before: &State, after: &State, service: &Service, constraint: &SpreadConstraint) {
    let live = || after.tasks_of(service.id).filter(|task| task.is_live() && task.node.is_some());
    let is_new = |task: &Task| before.task(task.id).is_none_or(|it| it.node.is_none());
    let placed: Vec<&Node> =
        live().filter(|it| is_new(it)).filter_map(|it| node_of(after, it)).collect();
    assert!(!placed.iter().any(|node| constraint.excludes(node)), "a node lacks {constraint}");
    // A start-first update counts old and new tasks separately, and old versions may have other eligible nodes.
    let mut versions = before.specs.range((service.id, 0)..=(service.id, u64::MAX));
    let starts_first = versions.any(|(_, it)| {
        it.spec.update_config.as_ref().is_some_and(|it| it.order == Some(UpdateOrder::StartFirst))
    });
    // Preemption may stop a task after others were placed.
    let may_be_preempted = before.tasks_of(service.id).any(|task| {
        let is_stopped = task.is_live() && after.task(task.id).is_none_or(|it| !it.is_live());
        is_stopped && node_of(after, task).is_some_and(Node::takes_tasks)
    });
    if starts_first || may_be_preempted || live().any(|it| is_new(it) && it.spec != service.current)
    {
        return;
    }
    let placement = after.current_spec(service).unwrap().task_template.placement.as_ref();
    let is_eligible = |node: &Node| {
        placement.is_none_or(|it| it.allows(node))
            && !is_drained(node)
            && !constraint.excludes(node)
    };
    let mut counts: BTreeMap<&str, u64> = BTreeMap::new();
    for node in after.nodes.values().filter(|node| is_eligible(node)) {
        let tasks = live().filter(|task| task.node == Some(node.id)).count();
        let value = label_value(node, &constraint.key).unwrap();
        *counts.entry(value).or_default() += u64::try_from(tasks).unwrap();
    }
    for value in placed.iter().filter_map(|node| label_value(node, &constraint.key)) {
        let most = match constraint.limit {
            SpreadLimit::MaxSkew(skew) => counts.values().min().unwrap() + skew,
            SpreadLimit::MaxReplicas(most) => most,
        };
        assert!(value.is_empty() || counts[value] <= most, "{counts:?} violates {constraint}");
    }
}

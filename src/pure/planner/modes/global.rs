//! Keeps one task of a global service or job on each node that qualifies.
//!
//! A node that goes down keeps its slot and its running task. A task that has ended meanwhile is created again when the
//! node is back.

use std::collections::BTreeMap;
use std::ops::Range;

use swarm_domain::task::Slot;
use swarm_domain::{Node, NodeId, Task, Timestamp};

use crate::facts::SpecVersionSchedulingInfo;
use crate::pass::PlanningPass;
use crate::service_plan::ServicePlan;
use crate::slots::restart::{SlotRestartDecision, is_postponed, refill, slot_need};
use crate::volumes::data;

pub(crate) fn decide(pass: &mut PlanningPass<'_>, plan: &mut ServicePlan) {
    if !plan.spec.mode.is_per_node() || plan.service.removing {
        return;
    }
    if plan.service.is_cron_job(&plan.spec) {
        let open = plan.service.cron_history.active_runs().map(|run| (run.number, Some(run.began)));
        return open
            .collect::<Vec<_>>()
            .into_iter()
            .for_each(|(run, began)| fill(pass, plan, run, began));
    }
    fill(pass, plan, 0, plan.service.job.map(|run| run.started_at));
}

/// Creates a task of a global service on each eligible node that has none. A global job runs only on nodes that existed
/// when its run began.
fn fill(
    pass: &mut PlanningPass<'_>,
    plan: &mut ServicePlan,
    run: u64,
    created_before: Option<Timestamp>,
) {
    plan.run = run;
    let mut slots: BTreeMap<NodeId, Range<usize>> = BTreeMap::new();
    for range in plan.slots() {
        if let (Slot::Node(node), of) = plan.members[range.start].slot_key()
            && of == run
        {
            slots.insert(node, range);
        }
    }
    let facts = plan.facts(pass, plan.service.current);
    for index in 0..pass.nodes.len() {
        let node = pass.nodes.at(index);
        let id = node.id;
        if !qualifies(pass, node, &facts)
            || created_before.is_some_and(|created_before| node.meta.created_at > created_before)
        {
            continue;
        }
        let members = slots.remove(&id).unwrap_or_default();
        let not_before = match slot_need(pass, plan, members.clone()) {
            SlotRestartDecision::Live | SlotRestartDecision::Held => continue,
            SlotRestartDecision::Vacant(not_before) => not_before,
            SlotRestartDecision::Leaving => Task::ADDED,
        };
        if is_postponed(pass, plan, members.clone(), not_before) {
            continue;
        }
        refill(pass, plan, Slot::Node(id), members, not_before);
    }
}

pub(crate) fn qualifies(
    pass: &PlanningPass<'_>,
    node: &Node,
    facts: &SpecVersionSchedulingInfo,
) -> bool {
    let demand = &facts.demand;
    node.takes_tasks()
        && demand.allows(node)
        && demand.runs_on(node)
        && node.spec.is_tolerated_by(&demand.spec)
        && !data::excludes(pass, facts, node.id)
}

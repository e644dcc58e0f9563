//! Resolves conflicts over host ports and devices in start-first updates: if the old tasks hold them on every suitable node,
//! old and new task cannot run side by side, and the old one stops first.

use std::sync::Arc;

use swarm_domain::TaskState;

use super::filter::filter_input;
use super::{PendingTaskGroup, ReservedResources, ServiceTaskCounts};
use crate::nodes::node_loss::is_protected;
use crate::pass::PlanningPass;
use crate::service_plan::ServicePlan;
use crate::update::update_slots::starts_first;

/// The note in a rolling update's status message when old tasks stop first to free their host ports.
const PORTS_MESSAGE: &str = "old tasks stop first, as new ones need their host ports";
/// The note in a rolling update's status message when old tasks stop first to free their devices.
const DEVICES_MESSAGE: &str = "old tasks stop first, as new ones need their devices";

/// Stops old tasks that hold the host ports or the devices which the service's pending tasks need.
pub(super) fn make_room(
    pass: &mut PlanningPass<'_>,
    plan: &mut ServicePlan,
    group: &PendingTaskGroup,
    usage: &ReservedResources,
    counts: &ServiceTaskCounts,
) {
    if group.version != plan.service.current || !starts_first(plan) {
        return;
    }
    let facts = plan.facts(pass, group.version);
    let fits = |index| {
        let node = pass.nodes.at(index);
        facts.demand.allows(node) && facts.demand.runs_on(node)
    };
    // A node whose agent is disconnected for a moment may have room when the agent is back.
    let may_come = (0..pass.nodes.len()).any(|index| usage.is_away(index) && fits(index));
    let needs = &facts.demand.needs;
    if needs.ports.is_empty() && needs.devices.is_empty() || may_come {
        return;
    }
    for waiting in group.members.clone() {
        let slot = plan.members[waiting].task.slot;
        let old = (0..plan.members.len()).find_map(|member| {
            let task = Arc::clone(&plan.members[member].task);
            let is_rival =
                plan.members[member].is_live() && task.slot == slot && !is_protected(pass, &task);
            let index = task.node.filter(|_| is_rival).and_then(|id| pass.nodes.index_of(id))?;
            let (node, found) = (pass.nodes.at(index), usage.at(index));
            let old_facts = plan.facts(pass, task.spec);
            let held = old_facts.demand.needs.holding(&task.devices);
            let lacks_devices = || needs.devices.choose(node, found.taken.devices()).is_err();
            let message = if held.ports.iter().any(|port| needs.ports.contains(port)) {
                PORTS_MESSAGE
            } else if !task.devices.is_empty() && lacks_devices() {
                DEVICES_MESSAGE
            } else {
                return None;
            };
            let kind = usize::from(plan.is_outdated_on(pass, group.version, task.node));
            let count = counts.counted_tasks(index, kind, group.bound);
            let (freed, apart) =
                (found.without(&held), usage.affinity_rules.anti_affine_to(plan.service.id));
            let refusal = facts.demand.refusal(&filter_input(node, &freed, apart, count, None));
            (refusal.is_none() && !node.has_shortage()).then_some((member, message))
        });
        if let Some((old, message)) = old {
            plan.raise_desired_state(pass, old, TaskState::Shutdown);
            report_stop_first(plan, message);
        }
    }
}

/// Notes in a rolling update's status message why old tasks stop before new ones start.
fn report_stop_first(plan: &mut ServicePlan, message: &str) {
    let update = plan.service.update.as_ref();
    if update.is_some_and(|it| !it.message.contains(message)) {
        plan.edit_service(|service| {
            if let Some(status) = &mut service.update {
                status.message = format!("{}; {message}", status.message);
            }
        });
    }
}

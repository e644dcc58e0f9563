//! Holds a stop-first update back while the old task runs on a degraded node, and its replacement could run nowhere else.

use std::sync::Arc;
use std::time::Duration;

use swarm_domain::TaskState;
use swarm_domain::task::Slot;

use super::global::qualifies;
use super::pass::PlanningPass;
use super::service_plan::ServicePlan;
use super::update_slots::{SlotUpdateState, starts_first};

/// A change of another node does not make the planner examine the service, so a timer does.
const RECHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Whether stopping the old task of a slot would leave it without a task until a node is repaired.
pub(super) fn waits_for_repair(
    pass: &mut PlanningPass<'_>,
    plan: &mut ServicePlan,
    slot: &SlotUpdateState,
) -> bool {
    let mut old = slot.old.iter().map(|index| &plan.members[*index].task);
    let on_degraded_node = old.find(|task| {
        let description = task.node.and_then(|id| pass.nodes.get(id)?.description.as_ref());
        task.status.state == TaskState::Running
            && task.status.serves()
            && description.is_some_and(|it| !it.degraded.is_empty())
    });
    let Some(task) = on_degraded_node.filter(|_| !starts_first(plan)).map(Arc::clone) else {
        return false;
    };
    let is_tied = matches!(slot.slot, Slot::Node(_)) || !task.volumes.is_empty();
    let current = plan.service.current;
    let facts = plan.facts(pass, current);
    let has_other_node =
        || (0..pass.nodes.len()).any(|it| qualifies(pass, pass.nodes.at(it), &facts));
    (is_tied || !has_other_node()) && !pass.elapsed(pass.now, RECHECK_INTERVAL, plan.key())
}

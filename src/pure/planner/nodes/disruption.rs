//! Stops the running tasks on drained nodes as far as their service's disruption budget allows. The other tasks stay
//! until enough replicas are available again.
//!
//! A task whose replacement starts first is not stopped here, and neither is one that rebalancing moves: `update` stops
//! it once its replacement is ready, which leaves the number of available replicas unchanged.
//!
//! A budget holds back only drains. But a replica that is unavailable because of a failure, an update, scaling, preemption or a
//! volume move counts against it. While the budget is not met, even a task that is not ready stays by default, since it may be
//! about to recover.

use std::sync::Arc;

use swarm_domain::service::disruption::{DisruptionBudget, DisruptionStatus};
use swarm_domain::task::eviction::EvictionReason;
use swarm_domain::{Node, Task, TaskState};

use super::drain::{is_awaiting_successor, is_on_drained_node};
use super::node_loss::is_protected;
use crate::pass::PlanningPass;
use crate::service_plan::ServicePlan;

/// Whether the service's disruption budget decides when a task leaves its node.
pub(crate) fn applies_to(pass: &PlanningPass<'_>, plan: &ServicePlan, task: &Task) -> bool {
    task.status.state >= TaskState::Starting
        && is_on_drained_node(pass, task)
        && DisruptionBudget::in_effect(&plan.spec).is_some()
}

/// Stops the tasks on drained nodes that the service's disruption budget does not protect. Returns whether any task was
/// stopped.
pub(crate) fn evict(pass: &mut PlanningPass<'_>, plan: &mut ServicePlan) -> bool {
    if !pass.has_drained_node() {
        return false;
    }
    let node_of = |task: &Task| -> Option<&Node> { Some(&**pass.nodes.get(task.node?)?) };
    let live = plan.members.iter().filter(|it| it.is_live());
    let placed = live.filter_map(|it| Some((&*it.task, node_of(&it.task)?)));
    let Some(mut status) = DisruptionStatus::new(&plan.service, &plan.spec, placed) else {
        return false;
    };
    let mut evicted = Vec::new();
    for index in (0..plan.members.len()).filter(|index| plan.members[*index].is_live()) {
        let task = Arc::clone(&plan.members[index].task);
        let is_due = applies_to(pass, plan, &task)
            && !is_awaiting_successor(pass, plan, index)
            && !is_protected(pass, &task);
        if let Some(node) = node_of(&task).filter(|node| is_due && !status.protects(&task, node)) {
            status.remove(&task, node);
            evicted.push(index);
        }
    }
    for index in &evicted {
        plan.evict(pass, *index, EvictionReason::NodeDrained);
    }
    !evicted.is_empty()
}

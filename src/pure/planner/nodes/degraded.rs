//! Decides what becomes of the tasks on a degraded node (docs/operating/failures.md#when-a-task-starts-again).
//!
//! A task that the node cannot start goes to another node. One that serves is not stopped for an update if its successor
//! might not start.
//!
//! On a node with a shortage, that is a task that mounts a volume, belongs to a global service, or has no healthy node to go
//! to. A `swarm.once` task goes elsewhere only after its node has confirmed that it never started.

use std::sync::Arc;
use std::time::Duration;

use swarm_domain::node::degradation::DegradationKind;
use swarm_domain::service::policy::RestartCondition;
use swarm_domain::task::Slot;
use swarm_domain::{Node, Task, TaskState};

use crate::modes::global::qualifies;
use crate::pass::PlanningPass;
use crate::service_plan::ServicePlan;
use crate::update::update_slots::{SlotUpdateState, starts_first};

/// How long a node keeps the tasks that it cannot start after its last report, since its engine may be restarting.
const REPAIR_GRACE: Duration = Duration::from_secs(10);
/// How long it keeps such a task without any progress, if its reports keep changing.
const MAX_REPAIR_GRACE: Duration = Duration::from_secs(60);

/// Stops the tasks that their nodes cannot start. Later steps replace them, and no restart attempt is counted.
pub(crate) fn decide(pass: &mut PlanningPass<'_>, plan: &mut ServicePlan) {
    let mut has_other_node = None;
    for index in 0..plan.members.len() {
        let member = &plan.members[index];
        if !member.is_live()
            || member.summary.state == TaskState::Running
            || !is_stuck(pass, &member.task)
        {
            continue;
        }
        let task = Arc::clone(&member.task);
        let Some(node) = task.node.and_then(|id| pass.nodes.get(id)) else { continue };
        let due = node
            .meta
            .updated_at
            .after(REPAIR_GRACE)
            .min(task.meta.updated_at.after(MAX_REPAIR_GRACE));
        if is_replaceable(pass, plan, &task)
            && pass.elapsed(due, Duration::ZERO, plan.key())
            && *has_other_node.get_or_insert_with(|| has_node(pass, plan, Node::takes_tasks))
        {
            plan.raise_desired_state(pass, index, TaskState::Shutdown);
        }
    }
}

/// Whether a replica's task is on a node that is up, but can neither finish starting nor stopping it.
pub(crate) fn is_stuck(pass: &PlanningPass<'_>, task: &Task) -> bool {
    let Some(id) = task.node.filter(|_| matches!(task.slot, Slot::Number(_))) else { return false };
    let is_stuck = match pass.nodes.summary(id).and_then(|it| it.degradation) {
        Some(DegradationKind::NoEngine) => true,
        Some(DegradationKind::ShuttingDown | DegradationKind::Unusable) => {
            task.status.state < TaskState::Starting
        }
        Some(DegradationKind::Shortage) | None => false,
    };
    is_stuck && pass.nodes.is_reachable(id)
}

/// Whether a task that does not run yet would get a successor, which could start without the task's engine.
fn is_replaceable(pass: &PlanningPass<'_>, plan: &mut ServicePlan, task: &Task) -> bool {
    let facts = plan.facts(pass, task.spec);
    let spec = &facts.demand.spec;
    let may_have_started = task.status.state >= TaskState::Starting;
    let must_stay = spec.is_attachment()
        || spec.is_one_off()
        || spec.restart_policy().condition == Some(RestartCondition::None)
        || !task.volumes.is_empty()
        || may_have_started
            && (spec.is_once() || task.has_self_fencing_volume() || spec.mode.is_job());
    !must_stay
}

/// Whether a node that meets a condition qualifies for the service's current version.
fn has_node(pass: &PlanningPass<'_>, plan: &ServicePlan, condition: fn(&Node) -> bool) -> bool {
    pass.nodes.iter().any(|it| condition(it) && qualifies(pass, it, plan.facts_of_current()))
}

/// Whether stopping the old task of a slot could leave it without a task until a node is repaired.
pub(crate) fn waits_for_repair(
    pass: &PlanningPass<'_>,
    plan: &ServicePlan,
    slot: &SlotUpdateState,
) -> bool {
    let mut old = slot.old.iter().map(|index| &plan.members[*index].task);
    let on_degraded_node = old.find(|task| {
        let description = task.node.and_then(|id| pass.nodes.get(id)?.description.as_ref());
        task.status.state == TaskState::Running
            && task.status.serves()
            && description.is_some_and(|it| !it.degraded.is_empty())
    });
    let Some(task) = on_degraded_node.filter(|_| !starts_first(plan)) else {
        return false;
    };
    let is_tied = matches!(slot.slot, Slot::Node(_)) || !task.volumes.is_empty();
    is_tied
        || plan.is_exclusive && is_stuck(pass, task)
        || !has_node(pass, plan, Node::takes_tasks_without_shortage)
}

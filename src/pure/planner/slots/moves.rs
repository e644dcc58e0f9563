//! Moves slots of a service to other nodes (`swarm rebalance`): a successor starts on the target node, then the current
//! task stops, as `drain` and `update` do for drained nodes. The update parallelism limits how many slots move at a time.
//!
//! The move command of an imported replica, which has no task on any node yet, only chooses the node of its first task.

use swarm_domain::service::slot_command::{ReplicaCommandKind, ReplicaStopStartCommand};
use swarm_domain::{Task, TaskState};

use crate::nodes::drain::create_successor;
use crate::nodes::node_loss::is_lost;
use crate::pass::PlanningPass;
use crate::service_plan::{PlannedTask, PlannedTaskOrigin, ServicePlan};
use crate::update::update_slots::{is_active, policy};

/// Whether a task is being moved by `swarm rebalance`, and so stops once its replacement on the target node works.
pub(crate) fn is_leaving(plan: &ServicePlan, task: &Task) -> bool {
    let to = plan.service.moves_to(task.slot);
    to.is_some() && task.node.is_some() && task.node != to
}

/// Removes the finished moves of replicas to other nodes (`swarm rebalance`), and starts the next ones.
pub(crate) fn decide(pass: &mut PlanningPass<'_>, plan: &mut ServicePlan) {
    if plan.service.slot_commands.is_empty() {
        return;
    }
    remove_finished_moves(pass, plan);
    for slot in plan.slots() {
        let live: Vec<usize> =
            slot.clone().filter(|index| plan.members[*index].is_live()).collect();
        let Some(last) = live.last().copied() else { continue };
        let moves = live.iter().all(|index| is_leaving(plan, &plan.members[*index].task));
        if moves && may_begin(plan) {
            create_successor(pass, plan, last..slot.end);
        }
    }
}

fn remove_finished_moves(pass: &mut PlanningPass<'_>, plan: &mut ServicePlan) {
    let is_in_progress = |order: &ReplicaStopStartCommand| {
        let takes = |id| pass.nodes.get(id).is_some_and(|node| node.takes_tasks());
        let live = plan.members.iter().filter(|it| it.is_live() && it.task.slot == order.slot);
        let is_first_placement = live.clone().map(|it| it.task.node).eq([None]);
        // A move starts the new task first, which is not possible if two tasks of one slot must never run concurrently.
        let is_moving =
            !plan.is_exclusive && live.filter(|it| is_leaving(plan, &it.task)).count() > 0;
        order.to.is_some_and(takes) && (is_first_placement || is_moving)
    };
    let stays = |order: &&ReplicaStopStartCommand| {
        order.action != ReplicaCommandKind::Move || is_in_progress(order)
    };
    let left: Vec<ReplicaStopStartCommand> =
        plan.service.slot_commands.iter().filter(stays).copied().collect();
    if left.len() < plan.service.slot_commands.len() {
        plan.edit_service(|service| service.slot_commands = left);
    }
}

/// Cancels the move of a replica to another node if its replacement task could not be scheduled. The current task stays
/// where it is.
pub(crate) fn cancel_unschedulable(pass: &mut PlanningPass<'_>, plans: &mut [ServicePlan]) {
    for plan in plans.iter_mut().filter(|it| !it.service.slot_commands.is_empty()) {
        for index in 0..plan.members.len() {
            let PlannedTask { task, origin, .. } = &plan.members[index];
            let (slot, is_new) = (task.slot, *origin == PlannedTaskOrigin::New);
            let waits = plan.members[index].is_live() && task.node.is_none();
            if !waits || plan.service.moves_to(slot).is_none() {
                continue;
            }
            let has_other = plan.members.iter().any(|it| {
                it.is_live()
                    && it.task.slot == slot
                    && it.task.node.is_some()
                    && !is_lost(pass, &it.task)
            });
            match (has_other, is_new) {
                (true, true) => plan.delete(pass, index),
                (true, false) => plan.raise_desired_state(pass, index, TaskState::Shutdown),
                (false, _) => {}
            }
            plan.edit_service(|service| service.slot_commands.retain(|order| order.slot != slot));
        }
    }
}

/// Whether one more replica (slot) of a service may start moving to another node.
fn may_begin(plan: &ServicePlan) -> bool {
    let moves =
        plan.service.slot_commands.iter().filter(|order| order.action == ReplicaCommandKind::Move);
    let is_under_way = |order: &&ReplicaStopStartCommand| {
        let live = plan.members.iter().filter(|it| it.is_live() && it.task.slot == order.slot);
        live.count() > 1
    };
    !is_active(plan) && moves.filter(is_under_way).count() < policy(plan).parallelism
}

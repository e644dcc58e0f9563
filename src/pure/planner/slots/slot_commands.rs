//! Applies user commands for individual slots of a service: stop, start, restart and remove.
//!
//! A stopped slot stays stopped across leader changes, updates and node failures until it is started:
//! `ServicePlan::create` creates no task for it, and `update_slots` skips it.

use std::collections::BTreeSet;
use std::ops::Range;

use swarm_domain::service::slot_command::ReplicaCommandKind;
use swarm_domain::task::Slot;
use swarm_domain::{Task, TaskState};

use super::restart::initial_desired_state;
use crate::pass::PlanningPass;
use crate::service_plan::{PlannedTask, ServicePlan};
use crate::update::update_slots::accepts_new_task;

/// Whether a user has asked to remove a task's replica with its containers, which this pass does.
pub(crate) fn is_removed_by_user(pass: &PlanningPass<'_>, task: &Task) -> bool {
    let mut commands = pass.view.service(task.service).into_iter().flat_map(|it| &it.slot_commands);
    commands.any(|it| it.slot == task.slot && it.action == ReplicaCommandKind::Remove)
}

/// Applies users' pending commands for single replicas (slots): stop, start, restart and remove. This runs before the
/// replicas are counted, so that a scale-down removes the replica that the user asked to remove.
pub(crate) fn decide(pass: &mut PlanningPass<'_>, plan: &mut ServicePlan) {
    if plan.service.removing || plan.service.slot_commands.is_empty() {
        return;
    }
    for command in plan.service.slot_commands.clone() {
        match command.action {
            ReplicaCommandKind::Stopped => shut_down(pass, plan, command.slot, TaskState::Shutdown),
            ReplicaCommandKind::Remove => shut_down(pass, plan, command.slot, TaskState::Remove),
            ReplicaCommandKind::Start | ReplicaCommandKind::Restart => {
                start(pass, plan, command.slot, command.action)
            }
            ReplicaCommandKind::Move => {}
        }
    }
    let is_persistent =
        |requested| matches!(requested, ReplicaCommandKind::Stopped | ReplicaCommandKind::Move);
    if plan.service.slot_commands.iter().any(|command| !is_persistent(command.action)) {
        plan.edit_service(|service| {
            service.slot_commands.retain(|command| is_persistent(command.action))
        });
    }
}

/// The tasks of a slot, if it has any that are not being removed; for a job, those of its last run.
fn members(plan: &mut ServicePlan, slot: Slot) -> Option<Range<usize>> {
    let members = plan.slots().into_iter().rfind(|it| plan.members[it.start].task.slot == slot)?;
    plan.members[members.clone()].iter().any(stays).then_some(members)
}

fn stays(member: &PlannedTask) -> bool {
    !member.deleted && member.task.desired < TaskState::Remove
}

fn shut_down(pass: &mut PlanningPass<'_>, plan: &mut ServicePlan, slot: Slot, desired: TaskState) {
    for index in members(plan, slot).unwrap_or_default() {
        plan.raise_desired_state(pass, index, desired);
    }
}

/// Carries out a user's start or restart command for one replica (slot) by creating a task; a restart replaces the
/// current task. A replica that never had a task is left to the later planning steps.
fn start(
    pass: &mut PlanningPass<'_>,
    plan: &mut ServicePlan,
    slot: Slot,
    requested: ReplicaCommandKind,
) {
    let Some(members) = members(plan, slot) else { return };
    let live = members.clone().rev().find(|index| plan.members[*index].is_live());
    if live.is_some() && requested == ReplicaCommandKind::Start
        || !accepts_new_task(pass, plan, slot)
    {
        return;
    }
    let version = live.map_or(plan.service.current, |index| plan.members[index].task.spec);
    for index in members.clone() {
        plan.raise_desired_state(pass, index, TaskState::Shutdown);
    }
    plan.run = plan.members[members.start].task.run;
    let desired = initial_desired_state(pass, plan, members, Task::ADDED);
    let known = plan.members.len();
    plan.create(pass, slot, desired, Task::ADDED);
    if known < plan.members.len() {
        plan.edit(pass, known, |task| task.spec = version);
    }
}

/// Removes users' commands, such as stop or move, for replicas (slots) that the service no longer has.
pub(crate) fn remove_obsolete(pass: &mut PlanningPass<'_>, plan: &mut ServicePlan) {
    if plan.service.removing || plan.service.slot_commands.is_empty() {
        return;
    }
    let taken: BTreeSet<Slot> =
        plan.members.iter().filter(|it| stays(it)).map(|it| it.task.slot).collect();
    let extent = plan.spec.mode.extent().map(|extent| extent.total);
    let total = plan.service.replicas(&plan.spec).or(extent).unwrap_or_default();
    // A slot whose task never found a node has no task any more, and counts among the remaining slots.
    let mut left = total.saturating_sub(u64::try_from(taken.len()).unwrap_or(u64::MAX));
    let mut known = plan.service.slot_commands.clone();
    known.retain(|command| match command.slot {
        Slot::Node(node) => pass.nodes.index_of(node).is_some(),
        Slot::Number(_) if taken.contains(&command.slot) => true,
        Slot::Number(_) => {
            let is_left = left > 0;
            left = left.saturating_sub(1);
            is_left
        }
    });
    if known != plan.service.slot_commands {
        plan.edit_service(|service| service.slot_commands = known);
    }
}

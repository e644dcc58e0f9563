//! Slots that a service lacks and that have no task yet. They get tasks as long as nodes have room; one more task stays
//! pending and reports why, and how many others wait with it. So a replica count beyond the cluster's capacity costs one
//! record, and not one for each task.

use std::cmp::Reverse;
use std::sync::Arc;

use swarm_domain::service::stateful::ReplicaOrderingPolicy;
use swarm_domain::task::Slot;
use swarm_domain::{Task, TaskState};

use super::restart::initial_desired_state;
use crate::networks::addresses;
use crate::pass::PlanningPass;
use crate::service_plan::{PlannedTask, PlannedTaskOrigin, ServicePlan};
use crate::update::update_slots::starts_first;

/// The maximum number of tasks that one run of the planner creates for a service, unless the per-node allowance
/// (`MAX_NEW_TASKS_PER_NODE`) adds up to more. Committing these tasks triggers another run, which creates more. This
/// keeps each run fast, however high the replica count is.
const MAX_NEW_TASKS_PER_PASS: usize = 5_000;
const MAX_NEW_TASKS_PER_NODE: usize = 20;

/// A slot without a task: the run of a job that it belongs to, and its number.
type VacantSlot = (u64, u32);

/// The slots of a service that wait for a task.
#[derive(Debug, Default)]
pub(crate) struct UnfilledReplicaSlots {
    /// The replicas (slots) that get a task next, sorted so that the lowest numbers are at the end. For each job run, the
    /// list holds no more replicas than one run of the planner creates tasks for.
    next: Vec<VacantSlot>,
    /// The total number of the service's replicas (slots) that lack a task.
    count: u64,
    /// The slots for which this planning pass has created a task, in order.
    filled: Vec<VacantSlot>,
}

impl UnfilledReplicaSlots {
    /// Creates the list of replicas (slots) to fill for a service that lacks `count` of them, from its unused slot
    /// numbers.
    pub(crate) fn new(
        pass: &PlanningPass<'_>,
        free: impl Iterator<Item = u32>,
        count: u64,
    ) -> Self {
        let mut all = Self::default();
        all.add(pass, 0, free, count);
        all
    }

    /// Adds the slots to fill for a job run that lacks `count` tasks, from its unused slot numbers.
    pub(crate) fn add(
        &mut self,
        pass: &PlanningPass<'_>,
        run: u64,
        free: impl Iterator<Item = u32>,
        count: u64,
    ) {
        let at_once = MAX_NEW_TASKS_PER_PASS.max(MAX_NEW_TASKS_PER_NODE * pass.nodes.len());
        let limit = usize::try_from(count).unwrap_or(usize::MAX).min(at_once);
        self.next.extend(free.take(limit).map(|number| (run, number)));
        self.next.sort_unstable_by_key(|vacancy| Reverse(*vacancy));
        self.count += count;
    }
}

/// Creates tasks for a service's replicas (slots) that have none, unless one of its existing tasks is already pending for
/// lack of node capacity.
pub(crate) fn create_tasks(
    pass: &mut PlanningPass<'_>,
    plan: &mut ServicePlan,
    vacancies: UnfilledReplicaSlots,
) {
    // A rollback looks for free slots a second time.
    let filled = std::mem::take(&mut plan.vacancies.filled);
    plan.vacancies = UnfilledReplicaSlots { filled, ..vacancies };
    let waiting = waiting(pass, plan);
    if !waiting.into_iter().any(|index| plan.members[index].origin == PlannedTaskOrigin::Stored) {
        fill(pass, plan);
    }
}

fn fill(pass: &mut PlanningPass<'_>, plan: &mut ServicePlan) {
    let next = std::mem::take(&mut plan.vacancies.next);
    if next.is_empty() {
        return;
    }
    // The existing members keep their indexes while others are appended.
    let ranges = plan.slots();
    let slots: Vec<_> = ranges.iter().map(|it| plan.members[it.start].slot_key()).collect();
    plan.members.reserve(next.len());
    for (run, number) in next.into_iter().rev() {
        let slot = Slot::Number(number);
        plan.run = run;
        // After scaling down and up again, the task that had the slot number may still be stopping.
        // With start-first, tasks may run side by side and the new one does not wait.
        let desired = match slots.binary_search(&(slot, run)) {
            Ok(index) if !starts_first(plan) => {
                initial_desired_state(pass, plan, ranges[index].clone(), Task::ADDED)
            }
            Ok(_) | Err(_) => TaskState::Running,
        };
        plan.create(pass, slot, desired, Task::ADDED);
        plan.vacancies.filled.push((run, number));
        plan.vacancies.count -= 1;
    }
    plan.vacancies.filled.sort_unstable();
}

/// Returns the service's tasks that have the current spec and are not assigned to a node yet.
fn waiting(pass: &PlanningPass<'_>, plan: &mut ServicePlan) -> Vec<usize> {
    let all: Vec<usize> =
        (0..plan.members.len()).filter(|index| plan.members[*index].is_unplaced()).collect();
    let is_new = |index: &usize| {
        let task = Arc::clone(&plan.members[*index].task);
        !plan.is_outdated(pass, &task)
    };
    all.into_iter().filter(is_new).collect()
}

/// Adapts the number of new tasks to the cluster's capacity. New tasks that fit on no node are discarded, except for one
/// per service whose status shows the reason. Services whose tasks were all placed get further tasks. Returns whether
/// tasks are left to place.
pub(crate) fn adjust_to_capacity(pass: &mut PlanningPass<'_>, plans: &mut [ServicePlan]) -> bool {
    let (mut has_grown, mut is_returned) = (false, false);
    for plan in plans.iter_mut().filter(|plan| !plan.service.removing) {
        match waiting(pass, plan).len() {
            0 => {
                has_grown |= !plan.vacancies.next.is_empty();
                fill(pass, plan);
            }
            1 => {}
            _ => is_returned |= discard_unplaced(pass, plan),
        }
    }
    let lacks_address = |it: &PlannedTask| it.is_live() && it.summary.state == TaskState::New;
    has_grown || is_returned && plans.iter().flat_map(|it| &it.members).any(lacks_address)
}

/// Discards the tasks that this planning pass has added and that found no node. One is kept if no other task of the
/// service is pending. Returns whether any addresses were released.
fn discard_unplaced(pass: &mut PlanningPass<'_>, plan: &mut ServicePlan) -> bool {
    let waiting = waiting(pass, plan);
    // Stored tasks are never discarded, because this same planning pass may change whether such a task has a history.
    let is_ours = |index: &usize| {
        let PlannedTask { task, origin, .. } = &plan.members[*index];
        let filled = &plan.vacancies.filled;
        *origin == PlannedTaskOrigin::New
            && matches!(task.slot, Slot::Number(number) if filled.binary_search(&(task.run, number)).is_ok())
    };
    let (mut ours, others): (Vec<usize>, Vec<usize>) = waiting.into_iter().partition(is_ours);
    // Prefer to keep a task that has an address, since its error is the most informative.
    ours.sort_by_key(|index| {
        let task = &plan.members[*index].task;
        (Reverse(task.status.state), task.slot)
    });
    let mut is_returned = false;
    for index in ours.into_iter().skip(usize::from(others.is_empty())) {
        let task = Arc::clone(&plan.members[index].task);
        for it in &task.addresses {
            is_returned = true;
            addresses::release(pass, it);
        }
        plan.delete(pass, index);
        plan.vacancies.count += 1;
        if let Slot::Number(number) = task.slot {
            plan.vacancies.next.push((task.run, number));
        }
    }
    plan.vacancies.next.sort_unstable_by_key(|vacancy| Reverse(*vacancy));
    is_returned
}

/// When a service has one pending task that fits on no node, appends to that task's error how many more replicas are also
/// waiting.
pub(crate) fn report_waiting_count(pass: &mut PlanningPass<'_>, plans: &mut [ServicePlan]) {
    for plan in plans {
        let more = match plan.vacancies.count {
            0 => continue,
            // The further replicas of an ordered service wait for their predecessors, not for room.
            _ if plan.spec.replica_management() == Some(ReplicaOrderingPolicy::Ordered) => continue,
            1 => "1 more task waits".to_owned(),
            count => format!("{count} more tasks wait"),
        };
        let first = waiting(pass, plan).into_iter().next();
        if let Some(index) = first {
            plan.edit(pass, index, |task| {
                task.status.error = format!("{}; {more}", task.status.error);
            });
        }
    }
}

//! Deletes ended tasks beyond the history limit, removed tasks and services, and unused spec
//! versions.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use swarm_domain::task::Slot;
use swarm_domain::{Task, TaskState};

use super::restart::ended_at;
use super::retained_failures;
use crate::pass::PlanningPass;
use crate::schedule::FAILURES_WINDOW;
use crate::service_plan::{PlannedTaskOrigin, ServicePlan, ended_itself};
use crate::update::update_slots;

/// The number of failed tasks of a slot that are kept for [`FAILURES_WINDOW`] even under a lower
/// history limit.
const MIN_RECENT_FAILURES: i64 = 5;

pub(crate) fn decide(pass: &mut PlanningPass<'_>, plans: &mut [ServicePlan]) {
    for plan in plans {
        if plan.service.removing {
            remove_service(pass, plan);
            continue;
        }
        for slot in plan.slots() {
            drop_removed(pass, plan, slot.clone());
            trim(pass, plan, slot);
        }
        let retained = retained_failures::decide(pass, plan);
        drop_versions(pass, plan, retained);
    }
}

/// Whether a task has ended or its node no longer exists, so that no container can be left.
fn is_finished(pass: &PlanningPass<'_>, task: &Task) -> bool {
    let gone = task.node.is_none_or(|id| pass.nodes.index_of(id).is_none());
    task.status.state.is_terminal() || gone
}

/// Deletes the tasks of a removed service, and after the last task the service itself. A node that
/// is down does not delay this: when it is back, its agent stops the tasks that it is no longer
/// assigned.
fn remove_service(pass: &mut PlanningPass<'_>, plan: &mut ServicePlan) {
    let mut left = false;
    for index in 0..plan.members.len() {
        plan.raise_desired_state(pass, index, TaskState::Remove);
        if is_finished(pass, &plan.members[index].task) {
            plan.delete(pass, index);
        }
        let task = &plan.members[index].task;
        let waits = task.node.is_some_and(|id| pass.nodes.is_reachable(id));
        left |= !plan.members[index].deleted && waits;
    }
    if left {
        return;
    }
    for index in 0..plan.members.len() {
        plan.delete(pass, index);
    }
    let id = plan.service.id;
    let retained = pass.view.all_tasks_of(id).filter(|task| task.is_retained);
    pass.expired_failures.extend(retained.map(|task| task.id));
    pass.deleted_services.push((id, plan.service.meta.revision));
    let versions = pass.view.specs.range((id, 0)..=(id, u64::MAX));
    pass.deleted_versions.extend(versions.map(|(key, _)| *key));
}

/// Deletes the ended tasks of replicas that were removed, and tasks that were stopped before they were assigned to a
/// node.
fn drop_removed(pass: &mut PlanningPass<'_>, plan: &mut ServicePlan, slot: Range<usize>) {
    for index in slot {
        let member = &plan.members[index];
        // A task that was just placed is on an existing node.
        if member.origin == PlannedTaskOrigin::New && member.is_live() && !member.is_unplaced() {
            continue;
        }
        let task = &member.task;
        let lost_slot = match task.slot {
            Slot::Node(node) => pass.nodes.index_of(node).is_none(),
            Slot::Number(_) => false,
        };
        let removed = (task.desired >= TaskState::Remove || lost_slot) && is_finished(pass, task);
        let never_placed = task.desired > TaskState::Running
            && task.node.is_none()
            && !task.status.state.is_terminal();
        if removed || never_placed {
            plan.delete(pass, index);
        }
    }
}

/// Deletes the ended tasks of a replica (slot) that exceed the task history limit, oldest first. As in Docker, the limit
/// counts the running task too. The newest task and the task that decides an update's outcome are always kept. Tasks that
/// exited on their own have a separate limit, because the restart policy counts them and recent failures reveal bad nodes
/// and crash loops.
fn trim(pass: &mut PlanningPass<'_>, plan: &mut ServicePlan, slot: Range<usize>) {
    if slot.len() < 2 {
        return;
    }
    let history = pass
        .view
        .cluster
        .as_ref()
        .map_or(5, |cluster| cluster.spec.orchestration.task_history_retention_limit);
    // The restart policy of the newest task's own version applies to it.
    let newest = slot.clone().rev().find(|index| !plan.members[*index].deleted);
    let version = newest.map_or(plan.service.current, |index| plan.members[index].task.spec);
    let current = attempts_of(pass, plan, plan.service.current);
    let (attempts, window) = match attempts_of(pass, plan, version) {
        (0, _) => current,
        own if current.0 == 0 => own,
        own => (own.0.max(current.0), own.1.zip(current.1).map(|(a, b)| a.max(b))),
    };
    let newest_from = newest.map(|index| plan.members[index].task.meta.created_at);
    let (update_attempt, old) = update_slots::retained_for_update(pass, plan, slot.clone());
    let spared = old.saturating_add(usize::from(update_attempt.is_some()));
    let kept: Vec<usize> = slot.filter(|index| !plan.members[*index].deleted).collect();
    let is_short = (0..MIN_RECENT_FAILURES).contains(&history);
    let key = plan.key();
    let mut is_try = |at: &usize| {
        let task = &plan.members[*at].task;
        let is_recent =
            |pass: &mut PlanningPass<'_>| !pass.elapsed(task.meta.updated_at, FAILURES_WINDOW, key);
        // When the newest task ends, the policy counts the attempts within its window before that
        // time.
        let counts = window
            .zip(newest_from)
            .is_none_or(|(window, from)| from.since(ended_at(task)) < window);
        ended_itself(task) && (attempts > 0 && counts || is_short && is_recent(pass))
    };
    let (tries, rest): (Vec<usize>, Vec<usize>) = kept.into_iter().partition(&mut is_try);
    let max_failures =
        if is_short { attempts.max(MIN_RECENT_FAILURES.unsigned_abs()) } else { attempts };
    // A negative limit keeps all tasks.
    let limits = [usize::try_from(max_failures.saturating_add(1)), usize::try_from(history)];
    for (indexes, limit) in [tries, rest].into_iter().zip(limits) {
        let limit = limit.unwrap_or(usize::MAX).saturating_add(spared);
        let surplus = indexes.len().saturating_sub(limit);
        let ended = indexes.into_iter().filter(|index| {
            let task = &plan.members[*index].task;
            task.status.state.is_terminal() && task.desired > TaskState::Running
        });
        let ended = ended.filter(|index| Some(*index) != newest && Some(*index) != update_attempt);
        for index in ended.take(surplus).collect::<Vec<_>>() {
            debug_assert!(
                ended_itself(&plan.members[index].task) || !plan.members[index].is_live()
            );
            plan.delete(pass, index);
        }
    }
}

/// Returns the maximum number of restart attempts in the restart policy of a service spec version (0 if there is no
/// limit), and the time window in which attempts are counted (`None` if all attempts count).
fn attempts_of(
    pass: &PlanningPass<'_>,
    plan: &mut ServicePlan,
    number: u64,
) -> (u64, Option<Duration>) {
    let facts = plan.facts(pass, number);
    let policy = facts.demand.spec.restart_policy();
    let window = policy.window.filter(|window| window.0 > 0).map(|window| window.duration());
    (policy.max_attempts.unwrap_or_default(), window)
}

/// Deletes spec versions that neither the service nor any of its tasks refers to. `retained` has those of its retained failures.
fn drop_versions(pass: &mut PlanningPass<'_>, plan: &ServicePlan, retained: Vec<u64>) {
    let service = &plan.service;
    let versions: Vec<_> = pass
        .view
        .specs
        .range((service.id, 0)..=(service.id, u64::MAX))
        .map(|(key, _)| *key)
        .collect();
    if versions.len() < 2 {
        return;
    }
    let mut used: BTreeSet<u64> =
        plan.members.iter().filter(|it| !it.deleted).map(|it| it.task.spec).collect();
    used.insert(service.current);
    used.extend(service.previous);
    used.extend(retained);
    pass.deleted_versions.extend(versions.into_iter().filter(|(_, number)| !used.contains(number)));
}

//! Decides what becomes of the tasks on a node that the managers do not hear (docs/operating/failures.md).
//!
//! Such a task may well be serving, so it is replaced first and stopped later: once its replacement serves, and the node
//! has had the time to return. If the node returns sooner, the replacement is removed. A task that cannot be replaced is not
//! stopped. One that must never run twice has no replacement until its node has certainly stopped it.
//!
//! While other nodes reach the host, a task stays beside its replacement, and `state/network/endpoints/reachability` decides
//! which of them gets the traffic.
//!
//! An update replaces the replicas of a lost host before those that work, unless they are global or have their data there.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use swarm_domain::node::{Availability, Reachability};
use swarm_domain::service::policy::RestartCondition;
use swarm_domain::task::{Slot, TaskOrigin};
use swarm_domain::{Node, Task, TaskState};

use super::drain::is_leaving;
use super::fence;
use super::holds::{is_held, is_task_held};
use crate::pass::PlanningPass;
use crate::service_plan::ServicePlan;
use crate::slots::restart::next_attempt_time_for;
use crate::update::fallback;
use crate::volumes::data;

/// How long a node that has come back gets to report that its containers have ended meanwhile.
const REPORT_DELAY: Duration = Duration::from_secs(3);

/// How a task on a silent node is replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Succession {
    /// The task is stopped at once, and replaced like any task that has ended.
    Immediate,
    /// The task keeps running until its replacement serves.
    StartFirst,
    /// The task is stopped and replaced if its node does not return in time.
    AfterGrace,
    /// The task is replaced once its node has certainly stopped it.
    AfterFencing,
    /// No other task can take its place.
    Never,
}

/// Whether a task's node is down.
pub(crate) fn is_lost(pass: &PlanningPass<'_>, task: &Task) -> bool {
    let node = task.node.and_then(|id| pass.nodes.summary(id));
    node.is_some_and(|it| it.reachability == Reachability::Unreachable)
}

/// Whether a task serves clients, as far as the managers can tell. The last status of a task on a lost host says nothing.
pub(crate) fn works(pass: &PlanningPass<'_>, task: &Task) -> bool {
    let silent = pass.reached_silent_nodes();
    task.status.serves()
        && (!is_lost(pass, task) || silent.runs(task))
        && !silent.is_cut_off(pass.view, task)
}

/// The node of a task, if it is silent and no admin has given it up by draining it.
fn silent_node(pass: &PlanningPass<'_>, task: &Task) -> Option<Arc<Node>> {
    let node = pass.nodes.get(task.node.filter(|_| is_lost(pass, task))?)?;
    (node.is_silent() && node.spec.availability != Availability::Drain).then(|| Arc::clone(node))
}

/// Whether a silent node has had the time to return.
fn is_overdue(pass: &mut PlanningPass<'_>, plan: &ServicePlan, node: &Node) -> bool {
    !is_held(pass, plan, node)
        && pass.elapsed(node.status.since, pass.observed.timing.return_grace, plan.key())
}

fn succession(pass: &PlanningPass<'_>, plan: &mut ServicePlan, task: &Task) -> Succession {
    let spec = Arc::clone(&plan.facts(pass, task.spec).demand.spec);
    let is_exempt =
        task.node.and_then(|id| pass.nodes.get(id)).is_some_and(|it| it.may_exempt(task));
    if is_exempt || data::stays_with_data(pass, plan, task) || spec.is_attachment() {
        Succession::Never
    } else if task.status.state < TaskState::Running {
        Succession::Immediate
    } else if spec.mode.is_job() {
        Succession::AfterGrace
    } else if spec.is_once() || task.has_self_fencing_volume() {
        Succession::AfterFencing
    } else if matches!(task.slot, Slot::Node(_))
        || plan.is_exclusive
        || spec.restart_policy().condition == Some(RestartCondition::None)
    {
        Succession::Never
    } else {
        Succession::StartFirst
    }
}

/// Whether a live task stays although its node is down.
pub(crate) fn stays(pass: &mut PlanningPass<'_>, plan: &mut ServicePlan, task: &Task) -> bool {
    let Some(node) = silent_node(pass, task) else { return false };
    // The client of a one-off task has lost it.
    if task.status.state <= TaskState::Assigned || plan.spec.is_one_off() {
        return false;
    }
    if is_task_held(pass, plan, &node, task) {
        return true;
    }
    match succession(pass, plan, task) {
        Succession::Immediate => false,
        Succession::StartFirst => {
            let is_widespread = node.replacement_hold().is_some_and(|it| it.is_widespread);
            is_widespread
                || pass.reached_silent_nodes().contains(node.id)
                || !is_overdue(pass, plan, &node)
                || !has_serving_sibling(pass, plan, task)
        }
        Succession::AfterGrace => !is_overdue(pass, plan, &node),
        Succession::AfterFencing => {
            let stop_time = plan.facts(pass, task.spec).demand.spec.stop_time();
            !fence::has_fenced_itself(pass, node.id, stop_time, plan.key())
        }
        Succession::Never => true,
    }
}

/// Whether an update or a drain must leave a task running for the sake of a silent node that other nodes reach.
pub(crate) fn is_protected(pass: &PlanningPass<'_>, task: &Task) -> bool {
    pass.reached_silent_nodes().awaited_by(pass.view, task).is_some()
}

/// The other live tasks of a task's slot.
fn siblings<'p>(plan: &'p ServicePlan, task: &'p Task) -> impl Iterator<Item = &'p Arc<Task>> {
    let live = plan.members_of(task.slot).filter(|it| it.is_live()).map(|it| &it.task);
    live.filter(|it| it.id != task.id && it.run == task.run)
}

fn has_serving_sibling(pass: &mut PlanningPass<'_>, plan: &ServicePlan, task: &Task) -> bool {
    siblings(plan, task).any(|it| it.status.serves() && is_status_current(pass, plan, it))
}

/// Whether a task's status can be trusted: its node is up, and has not just come back.
pub(crate) fn is_status_current(
    pass: &mut PlanningPass<'_>,
    plan: &ServicePlan,
    task: &Task,
) -> bool {
    let Some(node) = task.node.and_then(|id| pass.nodes.summary(id)).copied() else { return false };
    node.reachability == Reachability::Reachable
        && (node.since <= task.meta.created_at
            || pass.elapsed(node.since, REPORT_DELAY, plan.key()))
}

/// Whether a task is on a node that is down, and another task stands for its slot meanwhile.
pub(crate) fn is_superseded(pass: &PlanningPass<'_>, plan: &ServicePlan, task: &Task) -> bool {
    is_lost(pass, task) && siblings(plan, task).next().is_some()
}

/// Whether a task stands in for one on a node that is down.
pub(crate) fn is_replacement(pass: &PlanningPass<'_>, plan: &ServicePlan, task: &Task) -> bool {
    pass.has_lost_node() && siblings(plan, task).any(|it| is_lost(pass, it))
}

/// Whether a pending task replaces one that is likely to come back. It then preempts no other task.
pub(crate) fn is_tentative(pass: &mut PlanningPass<'_>, plan: &ServicePlan, task: &Task) -> bool {
    let nodes: Vec<_> = siblings(plan, task).filter_map(|it| silent_node(pass, it)).collect();
    nodes.iter().any(|node| !is_overdue(pass, plan, node))
}

/// Creates the replacements of tasks on silent nodes, and removes those that have become needless.
pub(crate) fn decide(pass: &mut PlanningPass<'_>, plan: &mut ServicePlan) {
    if plan.service.removing || plan.spec.mode.is_job() || !pass.has_lost_node() && plan.is_steady()
    {
        return;
    }
    for slot in plan.slots() {
        let live = || slot.clone().filter(|index| plan.members[*index].is_live());
        match live().rfind(|index| is_lost(pass, &plan.members[*index].task)) {
            Some(lost) => replace(pass, plan, slot, lost),
            None if live().count() > 1 => remove_needless(pass, plan, slot),
            None => {}
        }
    }
}

fn replace(pass: &mut PlanningPass<'_>, plan: &mut ServicePlan, slot: Range<usize>, lost: usize) {
    let task = Arc::clone(&plan.members[lost].task);
    let Some(node) = silent_node(pass, &task) else { return };
    if is_held(pass, plan, &node) || succession(pass, plan, &task) != Succession::StartFirst {
        return;
    }
    let keeps_version = fallback::keeps_version(pass, plan, &task);
    let others: Vec<_> = siblings(plan, &task).filter(|it| !is_lost(pass, it)).cloned().collect();
    // A new version that does not serve yet is no substitute for the old one.
    if others.iter().any(|it| !keeps_version || it.status.serves() || plan.is_outdated(pass, it)) {
        return;
    }
    let version = if keeps_version { task.spec } else { plan.service.current };
    let policy = plan.facts(pass, version).demand.spec.restart_policy();
    let due = next_attempt_time_for(&plan.members[lost + 1..slot.end], version, &policy);
    if due.is_some_and(|at| pass.elapsed(at, Duration::ZERO, plan.key())) {
        let created = plan.members.len();
        plan.create(pass, task.slot, TaskState::Running, Task::ADDED);
        // A stopped slot gets no task.
        if created < plan.members.len() {
            plan.edit(pass, created, |it| it.spec = version);
        }
    }
}

/// Removes the replacements of a task that has come back, or need not leave its node any more. They leave no record, so
/// that the restart policy applies to the task that stays.
fn remove_needless(pass: &mut PlanningPass<'_>, plan: &mut ServicePlan, slot: Range<usize>) {
    let mut live =
        slot.filter(|index| plan.members[*index].is_live()).collect::<Vec<_>>().into_iter();
    let is_original =
        |task: &Task| task.status.state == TaskState::Running && !is_leaving(pass, plan, task);
    let Some(original) = live.find(|index| is_original(&plan.members[*index].task)) else { return };
    let original = Arc::clone(&plan.members[original].task);
    let serves = original.status.serves() && is_status_current(pass, plan, &original);
    for index in live {
        let task = Arc::clone(&plan.members[index].task);
        let is_update = task.status.serves()
            && plan.is_outdated(pass, &original)
            && !plan.is_outdated(pass, &task);
        if task.origin() == TaskOrigin::Added && (task.node.is_none() || serves && !is_update) {
            plan.raise_desired_state(pass, index, TaskState::Remove);
        }
    }
}

//! Cron jobs: starts runs when they are due, and records their outcome.
//!
//! Decisions are recorded in `Service.cron_history`, which is written with the tasks of a run or before them, so that a new
//! leader neither repeats a run nor misses one. After an outage, all missed schedule times result in a single run.
//!
//! An interval counts from when the schedule was set or resumed. A run that still waits for a node, its image or a retry switches
//! to a new version of the service.

use std::collections::BTreeMap;
use std::sync::Arc;

use swarm_domain::service::job::{CronJobHistory, CronJobRun, JobSchedule, OverlapPolicy};
use swarm_domain::task::Slot;
use swarm_domain::{TaskState, Timestamp};

use crate::modes::global::qualifies;
use crate::modes::job;
use crate::pass::PlanningPass;
use crate::service_plan::{PlannedTask, ServicePlan};
use crate::slots::restart::{SlotRestartDecision, ended_before_start, slot_need};

/// The maximum number of concurrent runs of a job; further runs are skipped.
const MAX_CONCURRENT_RUNS: usize = 10;
const RUN_HISTORY_LIMIT: usize = 20;

pub(crate) fn decide(pass: &mut PlanningPass<'_>, plan: &mut ServicePlan) {
    // The labels were checked when the service was written. A job whose schedule was removed only finishes its runs.
    let Ok(schedule) = JobSchedule::of(&plan.spec) else { return };
    replace_unstarted_tasks(pass, plan);
    let mut log = plan.service.cron_history.clone();
    let schedule = schedule.filter(|_| plan.spec.mode.extent().is_none_or(|it| it.total > 0));
    let text = schedule.as_ref().filter(|it| !it.suspended).map_or("", |it| it.text.as_str());
    if log.schedule != text || log.last_scheduled.0 == 0 {
        // Times before the schedule was written or resumed do not count.
        text.clone_into(&mut log.schedule);
        log.last_scheduled = pass.now;
    }
    record_finished_runs(pass, plan, &mut log);
    let begins = schedule.is_some_and(|it| start_run(pass, plan, &it, &mut log));
    if begins {
        record_finished_runs(pass, plan, &mut log);
    }
    let mut surplus = log.runs.len().saturating_sub(RUN_HISTORY_LIMIT);
    log.runs.retain(|run| {
        let stays = surplus == 0 || run.is_active();
        surplus -= usize::from(!stays);
        stays
    });
    if log != plan.service.cron_history {
        let now = pass.now;
        plan.edit_service(|service| {
            service.cron_history = log;
            service.job.iter_mut().filter(|_| begins).for_each(|run| run.started_at = now);
        });
    }
    prune_history(pass, plan);
    let open: Vec<u64> = plan.service.cron_history.active_runs().map(|run| run.number).collect();
    job::fill(pass, plan, &open);
}

/// Shuts down a cron job's tasks that have an outdated spec and still wait for a node, for their image or volumes, or for
/// a retry. Tasks with the current spec, which may have fixed the cause, replace them, so that a run that cannot start
/// does not block later runs.
fn replace_unstarted_tasks(pass: &mut PlanningPass<'_>, plan: &mut ServicePlan) {
    for member in 0..plan.members.len() {
        let task = Arc::clone(&plan.members[member].task);
        let state = task.status.state;
        let is_waiting = state < TaskState::Ready
            || state == TaskState::Ready && task.desired == TaskState::Ready;
        if is_waiting && plan.members[member].is_live() && plan.is_outdated(pass, &task) {
            plan.raise_desired_state(pass, member, TaskState::Shutdown);
        }
    }
}

/// Starts a run of a cron job if one is due or a user has triggered one. Returns whether a run was started.
fn start_run(
    pass: &mut PlanningPass<'_>,
    plan: &ServicePlan,
    schedule: &JobSchedule,
    log: &mut CronJobHistory,
) -> bool {
    // A run that started before the job had a schedule may still be in progress.
    let is_older = |it: &PlannedTask| it.is_live() && it.task.run == 0;
    let open = log.active_runs().count() + usize::from(plan.members.iter().any(is_older));
    let is_free =
        open == 0 || schedule.overlap == OverlapPolicy::Allow && open < MAX_CONCURRENT_RUNS;
    let number = log.runs.last().map_or(0, |run| run.number) + 1;
    let run = CronJobRun { number, began: pass.now, ..CronJobRun::default() };
    let is_triggered = plan.service.job.is_some_and(|run| run.is_requested());
    if is_triggered && is_free {
        log.runs.push(run);
        return true;
    }
    if log.schedule.is_empty() {
        return false;
    }
    let zones = &pass.observed.time_zones;
    if let Some(next) = schedule.times.next(log.last_scheduled, pass.now, zones) {
        pass.wake(next, plan.key());
    }
    let Some(due) = schedule.times.due(log.last_scheduled, pass.now, zones) else { return false };
    let limit = schedule.deadline.map(|deadline| deadline.duration());
    let is_late = limit.is_some_and(|limit| pass.elapsed(due, limit, plan.key()));
    if !is_late && !is_free && schedule.overlap == OverlapPolicy::Queue {
        return false;
    }
    log.last_scheduled = due;
    if is_late || !is_free {
        log.runs.iter_mut().next_back().into_iter().for_each(|last| last.skipped += 1);
        return false;
    }
    log.runs.push(CronJobRun { due, ..run });
    true
}

/// Records the end time and outcome of runs that have finished.
fn record_finished_runs(pass: &PlanningPass<'_>, plan: &mut ServicePlan, log: &mut CronJobHistory) {
    for run in log.runs.iter_mut().filter(|run| run.is_active()) {
        if is_in_progress(pass, plan, run) {
            continue;
        }
        let own = |it: &&PlannedTask| !it.deleted && it.task.run == run.number;
        let changes = plan.members.iter().filter(own).map(|it| it.task.meta.updated_at);
        run.ended = changes.max().unwrap_or(pass.now);
        run.error = failure(plan, run.number);
    }
}

/// Whether a run of a cron job has unfinished tasks, or still needs tasks.
fn is_in_progress(pass: &PlanningPass<'_>, plan: &mut ServicePlan, run: &CronJobRun) -> bool {
    let mut needs = BTreeMap::new();
    for range in plan.slots() {
        let (slot, number) = plan.members[range.start].slot_key();
        if number != run.number {
            continue;
        }
        // A task whose preparation failed before its start time is retried later.
        let waits = plan.members[range.clone()].iter().any(|it| ended_before_start(pass, &it.task));
        let need = slot_need(pass, plan, range);
        if waits || need == SlotRestartDecision::Live {
            return true;
        }
        needs.insert(slot, need);
    }
    let facts = plan.facts(pass, plan.service.current);
    let is_over = |slot: &Slot| {
        plan.service.is_stopped(*slot)
            || needs.get(slot).is_some_and(|it| *it == SlotRestartDecision::Held)
    };
    match plan.spec.mode.extent() {
        Some(extent) => {
            let last = u32::try_from(extent.total).unwrap_or(u32::MAX);
            !(1..=last).map(Slot::Number).all(|slot| is_over(&slot))
        }
        None => pass.nodes.iter().any(|node| {
            let is_eligible = node.meta.created_at <= run.began && qualifies(pass, node, &facts);
            is_eligible && !is_over(&Slot::Node(node.id))
        }),
    }
}

/// Returns the error of a finished run, or the empty string if it succeeded.
fn failure(plan: &mut ServicePlan, run: u64) -> String {
    let mut last: Option<(Timestamp, String)> = None;
    let mut is_empty = true;
    for range in plan.slots() {
        let members = &plan.members[range];
        if members.first().is_none_or(|it| it.task.run != run) {
            continue;
        }
        is_empty = false;
        if members.iter().any(|it| it.task.status.state == TaskState::Complete) {
            continue;
        }
        let Some(task) = members.iter().map(|it| &it.task).max_by_key(|it| it.meta.updated_at)
        else {
            continue;
        };
        let error = match task.status.error.as_str() {
            "" => "stopped before its end".to_owned(),
            error => error.to_owned(),
        };
        last = last.max(Some((task.meta.updated_at, error)));
    }
    match last {
        Some((_, error)) => error,
        None if is_empty => "no node was eligible to run a task of the job".to_owned(),
        None => String::new(),
    }
}

/// Removes the tasks of runs beyond the history limit.
fn prune_history(pass: &mut PlanningPass<'_>, plan: &mut ServicePlan) {
    let limit = pass.cluster().map_or(5, |it| it.spec.orchestration.task_history_retention_limit);
    let limit = usize::try_from(limit).unwrap_or(usize::MAX).max(1);
    let ended = plan.service.cron_history.runs.iter().filter(|run| !run.is_active());
    let Some(oldest) = ended.rev().take(limit).last().map(|run| run.number) else { return };
    for index in 0..plan.members.len() {
        let PlannedTask { task, .. } = &plan.members[index];
        let run = task.run;
        let is_open = plan.service.cron_history.active_runs().any(|it| it.number == run);
        if run < oldest && !is_open && !task.is_live() {
            plan.raise_desired_state(pass, index, TaskState::Remove);
        }
    }
}

//! Jobs: tasks that run to completion, a limited number at a time.
//!
//! The completed task itself records its success and stays until the job runs again or is removed, so that neither a new
//! leader nor a restarted node repeats it. `global` creates the tasks of jobs that run on every node, and `cron` decides
//! when a scheduled job runs.

mod cron;

use std::collections::BTreeMap;
use std::ops::Range;

use swarm_domain::TaskState;
use swarm_domain::service::job::CronJobHistory;
use swarm_domain::service::mode::JobConcurrencyAndCompletions;
use swarm_domain::task::Slot;

use crate::pass::PlanningPass;
use crate::service_plan::ServicePlan;
use crate::slots::restart::{SlotRestartDecision, is_postponed, refill, slot_need};
use crate::slots::vacancies::{self, UnfilledReplicaSlots};

pub(crate) fn decide(pass: &mut PlanningPass<'_>, plan: &mut ServicePlan) {
    let Some(run) = plan.service.job.filter(|_| !plan.service.removing) else { return };
    if plan.spec.is_one_off() {
        return;
    }
    if plan.service.is_cron_job(&plan.spec) {
        return cron::decide(pass, plan);
    }
    if run.started_at.0 == 0 {
        let now = pass.now;
        plan.edit_service(|service| {
            service.job.iter_mut().for_each(|run| run.started_at = now);
            // The job may have had a schedule.
            service.cron_history = CronJobHistory::default();
        });
    }
    for index in 0..plan.members.len() {
        let task = &plan.members[index].task;
        if task.spec < run.since || task.run > 0 {
            plan.raise_desired_state(pass, index, TaskState::Remove);
        }
    }
    fill(pass, plan, &[0]);
}

/// Creates the missing tasks of a replicated job's runs, up to the number that may run concurrently.
pub(crate) fn fill(pass: &mut PlanningPass<'_>, plan: &mut ServicePlan, runs: &[u64]) {
    let Some(extent) = plan.spec.mode.extent() else { return };
    let mut vacancies = UnfilledReplicaSlots::default();
    for run in runs {
        fill_run(pass, plan, *run, extent, &mut vacancies);
    }
    vacancies::create_tasks(pass, plan, vacancies);
}

fn fill_run(
    pass: &mut PlanningPass<'_>,
    plan: &mut ServicePlan,
    run: u64,
    extent: JobConcurrencyAndCompletions,
    vacancies: &mut UnfilledReplicaSlots,
) {
    plan.run = run;
    let mut slots: BTreeMap<u32, (Range<usize>, SlotRestartDecision)> = BTreeMap::new();
    for range in plan.slots() {
        if let (Slot::Number(number), of) = plan.members[range.start].slot_key()
            && of == run
        {
            slots.insert(number, (range.clone(), slot_need(pass, plan, range)));
        }
    }
    let active =
        slots.values().filter(|(_, slot_need)| *slot_need == SlotRestartDecision::Live).count();
    let mut free = extent.at_once.saturating_sub(u64::try_from(active).unwrap_or(u64::MAX));
    let last = u32::try_from(extent.total).unwrap_or(u32::MAX);
    let is_known = |number: &u32| {
        slots.get(number).is_some_and(|(_, slot_need)| *slot_need != SlotRestartDecision::Leaving)
    };
    for (number, (members, slot_need)) in &slots {
        if let SlotRestartDecision::Vacant(not_before) = *slot_need
            && *number <= last
            && free > 0
            && !plan.service.is_stopped(Slot::Number(*number))
        {
            free -= 1;
            if !is_postponed(pass, plan, members.clone(), not_before) {
                refill(pass, plan, Slot::Number(*number), members.clone(), not_before);
            }
        }
    }
    let known = slots.keys().filter(|number| **number <= last && is_known(number)).count();
    let unused = extent.total.saturating_sub(u64::try_from(known).unwrap_or(u64::MAX));
    let is_stopped = |number: &u32| plan.service.is_stopped(Slot::Number(*number));
    let numbers = (1..=last).filter(|number| !is_known(number) && !is_stopped(number));
    vacancies.add(pass, run, numbers, unused.min(free));
}

//! Continues after deployments from git that a newer commit has superseded, or that a change of leader has interrupted.
//!
//! Their changes are not rolled back first. The next deployment takes them over, and undoes them if it fails.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::ensure;
use swarm_domain::stack::{DeployNumber, DeploySource};
use swarm_manifest::Stack;

use super::deploy::DeployOptions;
use super::plan::{ObjectKind, PlanAction, PlanStep, StackPlan};
use super::rollback::plan_rollback;
use crate::filters::FilterArgs;
use crate::follow::POLL_INTERVAL;
use crate::observer::ClientWithOutputObserver;
use crate::os::{self, MonotonicInstant};

/// How long a job of an unfinished deployment may go on before it is replaced.
const JOB_GRACE_PERIOD: Duration = Duration::from_secs(10 * 60);
/// The same for a job that gets another command or environment or is removed, which may be the fix for a run that hangs.
const CORRECTED_JOB_GRACE_PERIOD: Duration = Duration::from_secs(60);
/// The total time for which the return to an earlier deployment waits for the dependencies of services.
const RESTORE_TIMEOUT: Duration = Duration::from_secs(10 * 60);

/// Makes a plan remove those of the `created` services that are no longer in the files, as a rollback would have.
pub(super) fn remove_abandoned(plan: &mut StackPlan, stack: &Stack, created: &BTreeSet<String>) {
    for step in plan.steps.iter_mut().filter(|it| it.kind == ObjectKind::Service) {
        if created.contains(&step.name)
            && stack.services.values().all(|it| it.spec.name != step.name)
        {
            step.action = PlanAction::Remove;
            step.notes = vec!["only a superseded commit had this service".to_owned()];
        }
    }
}

/// Returns how long a running job may delay a step; `None` if the step does not stop the job's tasks.
pub(super) fn job_grace_period(step: &PlanStep) -> Option<Duration> {
    let is_corrected = step
        .changes
        .iter()
        .any(|change| ["Command", "Args", "Env"].iter().any(|it| change.field.starts_with(it)));
    match (step.kind, step.action) {
        (ObjectKind::Service, PlanAction::Restart) if !is_corrected => Some(JOB_GRACE_PERIOD),
        (ObjectKind::Service, PlanAction::Restart | PlanAction::Remove) => {
            Some(CORRECTED_JOB_GRACE_PERIOD)
        }
        _ => None,
    }
}

/// Waits for the running tasks of a job, hook or migration that a step would stop. Tasks that start later are retries of a
/// failed run, and are not waited for.
pub(super) async fn let_job_finish(
    session: &mut ClientWithOutputObserver<'_>,
    stack: &Stack,
    step: &PlanStep,
) -> anyhow::Result<()> {
    let (Some(limit), Some((id, _))) = (job_grace_period(step), &step.present) else {
        return Ok(());
    };
    let (client, name) = (session.client, &step.name);
    let service = client.inspect_service(id).await?;
    let is_job =
        service.spec.mode.is_job() || stack.awaited_services().any(|it| it.spec.name == *name);
    if !is_job || service.schedule.is_some() {
        return Ok(());
    }
    let filter = FilterArgs::default().with("service", id);
    let (began, mut awaited) = (MonotonicInstant::now(), None);
    while began.elapsed() < limit {
        let tasks = client.list_tasks(&filter).await?.into_iter();
        let running: BTreeSet<_> =
            tasks.filter(|it| it.status.state == "running").map(|it| it.id).collect();
        if awaited.is_none() && !running.is_empty() {
            session.out.line(format_args!("Waiting for the current run of {name}"))?;
        }
        if running.is_disjoint(awaited.get_or_insert_with(|| running.clone())) {
            return Ok(());
        }
        os::sleep(POLL_INTERVAL).await;
    }
    let seconds = limit.as_secs();
    Ok(session
        .out
        .note(format_args!("the run of {name} has not ended within {seconds} s, and is stopped"))?)
}

/// Gives a stack the specs of the deployment `to` again, after the successor of a superseded deployment has failed.
/// `changed` names the services that the superseded one has changed. The leader records whether the services converge.
pub async fn restore(
    session: &mut ClientWithOutputObserver<'_>,
    stack: &str,
    to: DeployNumber,
    changed: BTreeSet<String>,
) -> anyhow::Result<()> {
    let history = session.client.stack_history(stack).await?;
    let mut later = history.iter().filter(|it| it.number > to && it.source.is_from_client());
    ensure!(
        later.all(|it| {
            matches!(it.source, DeploySource::Git { .. })
                || it.source == DeploySource::Rollback { to: Some(to) }
        }),
        "a user has deployed the stack meanwhile"
    );
    let mut planned = Box::pin(plan_rollback(session, stack, Some(to))).await?;
    planned.inherited = changed;
    let options =
        DeployOptions { detach: true, timeout: Some(RESTORE_TIMEOUT), ..DeployOptions::default() };
    Box::pin(planned.apply(session, options)).await
}

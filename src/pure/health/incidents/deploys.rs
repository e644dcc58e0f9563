//! Finds the failed deployments: of stacks, of commits, and of single services whose update was rolled back.

use std::collections::BTreeSet;
use std::time::Duration;

use swarm_domain::cluster::alert::Alert;
use swarm_domain::cluster::notification::Incident;
use swarm_domain::service::UpdateState;
use swarm_domain::stack::{DeployOutcome, DeployRecord, DeploySource};
use swarm_domain::{Service, TaskState, Timestamp};
use swarm_state::State;

use super::deploy_effects::{
    has_lost_tasks, is_being_deployed, is_left_unfinished, is_unfinished, serves_fully,
};
use super::observation::{Observation, cause, service_cause};
use crate::AlarmName;
use crate::verdict::service_verdict;

const DEPLOY_FAILED: &str = "deploy-failed";
/// For how long a failed deployment is an incident although all services work, so that a new leader still reports it.
const MIN_DURATION: Duration = Duration::from_secs(120);
/// For how long the problems of the services that a running deployment has changed wait for its outcome.
const OUTCOME_TIMEOUT: Duration = Duration::from_secs(180);

pub(super) fn observe(state: &State, alert: &Alert, now: Timestamp, seen: &mut Observation) {
    let is_covered = |stack: &str| alert.stack.is_empty() || alert.stack == stack;
    let followed = state.git_sources.values().map(|it| it.stack.as_str());
    let stacks: BTreeSet<&str> =
        state.stacks.values().map(|it| it.name.as_str()).chain(followed).collect();
    for stack in stacks.into_iter().filter(|it| is_covered(it)) {
        let failed = failed_deployment(state, stack);
        let current = failed.filter(|it| is_current(state, stack, it, now));
        if let Some(failure) = newest_failure(state, stack, current) {
            seen.add(failure, Duration::ZERO);
        } else if failed.is_some()
            && state.stack_services(stack).any(|it| is_unfinished(state, it.0))
        {
            seen.continuing.insert(cause(DEPLOY_FAILED, stack));
        }
    }
    for service in state.user_services().filter(|it| is_covered(state.stack_of_service(it.id))) {
        let records = history(state, state.stack_of_service(service.id));
        if let Some(record) = records.last() {
            cover_service(state, record, service, now, seen);
        }
        observe_update(state, service, records, seen);
    }
}

fn history<'a>(state: &'a State, stack: &str) -> &'a [DeployRecord] {
    state.stack_named(stack).map_or(&[], |it| it.deploys.as_slice())
}

const fn has_failed(record: &DeployRecord) -> bool {
    matches!(record.outcome, DeployOutcome::Failed | DeployOutcome::RolledBack)
}

/// Keeps the problems that a deployment has caused from being reported a second time.
fn cover_service(
    state: &State,
    record: &DeployRecord,
    service: &Service,
    now: Timestamp,
    seen: &mut Observation,
) {
    let is_covered = if record.outcome == DeployOutcome::Running {
        now.since(record.started_at) < OUTCOME_TIMEOUT && is_being_deployed(record, service)
    } else if !has_failed(record) || !is_left_unfinished(state, record, service) {
        false
    } else if serves_fully(state, service, now) {
        seen.still_serving.insert(service.name.clone());
        false
    } else {
        !has_lost_tasks(state, record, service)
    };
    seen.inhibited.extend(is_covered.then(|| service_cause(&service.name)));
}

/// Returns the newest deployment with a known outcome, if that has failed.
fn failed_deployment<'a>(state: &'a State, stack: &str) -> Option<&'a DeployRecord> {
    let is_decided = |it: &&DeployRecord| has_failed(it) || it.outcome == DeployOutcome::Succeeded;
    let record = history(state, stack).iter().rfind(is_decided).filter(|it| has_failed(it))?;
    // A commit that reverts to what still runs gets no record.
    let commit = state.git_source(stack).and_then(|it| it.status.finished.as_ref());
    let is_reverted =
        commit.is_some_and(|it| it.error.is_none() && Some(it.at) > record.finished_at);
    (!is_reverted).then_some(record)
}

/// Whether a failed deployment is reported, if it has not been yet. Once the services have worked, it never is again.
fn is_current(state: &State, stack: &str, record: &DeployRecord, now: Timestamp) -> bool {
    let is_last = history(state, stack).last().is_some_and(|it| it.number == record.number);
    record.finished_at.is_some_and(|at| now.since(at) < MIN_DURATION)
        || is_last && state.stack_services(stack).any(|it| is_left_unfinished(state, record, it.0))
}

/// A commit that fails after it has changed the stack is both in the history and in the git source's status.
fn newest_failure(state: &State, stack: &str, record: Option<&DeployRecord>) -> Option<Incident> {
    match (record.map(|it| of_record(state, stack, it)), failed_commit(state, stack)) {
        (Some(record), Some(commit)) if record.attempt == commit.attempt => {
            Some(Incident { task: record.task, ..commit })
        }
        (record, commit) => record.into_iter().chain(commit).max_by_key(|it| it.since),
    }
}

fn of_record(state: &State, stack: &str, record: &DeployRecord) -> Incident {
    let DeployRecord { number, source, .. } = record;
    let attempt = match source {
        DeploySource::Git { commit, .. } => format!("{commit:.12}"),
        _ => number.to_string(),
    };
    let undone =
        if record.outcome == DeployOutcome::RolledBack { ", and was rolled back" } else { "" };
    Incident {
        cause: cause(DEPLOY_FAILED, stack),
        attempt,
        title: format!("deployment {number} of {stack} has failed{undone}"),
        is_critical: record.outcome == DeployOutcome::Failed,
        findings: vec![
            state.variable_mask(stack).apply(&record.reason),
            format!("started by {} ({source})", record.made_by()),
        ],
        remedies: vec![format!(
            "fix the cause and deploy again; see `swarm stack history {stack}`"
        )],
        task: newest_failed_task(
            state,
            state.stack_services(stack).map(|it| it.0),
            record.started_at,
        ),
        since: record.finished_at.unwrap_or_default(),
        ..Incident::default()
    }
}

fn failed_commit(state: &State, stack: &str) -> Option<Incident> {
    let source = state.git_source(stack)?;
    let finished = source.status.finished.as_ref()?;
    let error = finished.error.clone()?;
    // A git source that a user has paused has no alarm. Any other alarm of it hides the one about the commit.
    let (name, advice) = crate::git_sources::condition(state, source)?;
    Some(Incident {
        cause: cause(DEPLOY_FAILED, stack),
        attempt: finished.commit.short().to_owned(),
        title: format!("commit {} of {stack} has failed to deploy", finished.commit.short()),
        findings: vec![error],
        remedies: Vec::from_iter((name == AlarmName::GitDeployFailed).then_some(advice)),
        since: finished.at,
        ..Incident::default()
    })
}

/// Reports the automatic rollback of an update that belongs to no recorded deployment, as with Docker's client.
fn observe_update(
    state: &State,
    service: &Service,
    records: &[DeployRecord],
    seen: &mut Observation,
) {
    let Some(update) = service.update.as_ref().filter(|it| it.state != UpdateState::Completed)
    else {
        return;
    };
    let (name, cause) = (&service.name, cause("update-failed", &service.name));
    if update.state != UpdateState::RollbackCompleted {
        seen.continuing.insert(cause);
        return;
    }
    let newest = records.iter().rfind(|it| it.source.is_from_client());
    if let Some(later) = newest.filter(|it| it.finished_at.is_none_or(|at| at >= update.started_at))
    {
        seen.continuing.extend((later.outcome != DeployOutcome::Succeeded).then_some(cause));
        return;
    }
    let verdict = service_verdict(state, service, update.started_at, state.clock);
    let Some(reverted) = verdict.reverted_update else { return };
    let incident = Incident {
        cause,
        attempt: update.target.to_string(),
        title: format!("the update of {name} has failed, and was rolled back"),
        findings: vec![
            state.variable_mask(state.stack_of_service(service.id)).apply(&reverted.message),
        ],
        remedies: vec![format!(
            "fix the cause and update again; see `swarm service ps --no-trunc {name}`"
        )],
        task: reverted
            .task
            .map(|it| it.id.to_string())
            .or_else(|| newest_failed_task(state, [service].into_iter(), Timestamp::default())),
        since: update.started_at,
        ..Incident::default()
    };
    seen.add(incident, Duration::ZERO);
}

fn newest_failed_task<'a>(
    state: &State,
    services: impl Iterator<Item = &'a Service>,
    since: Timestamp,
) -> Option<String> {
    let tasks = services.flat_map(|service| state.all_tasks_of(service.id));
    let failed =
        tasks.filter(|it| it.status.state == TaskState::Failed && it.meta.created_at >= since);
    failed.max_by_key(|it| it.status_time()).map(|it| it.id.to_string())
}

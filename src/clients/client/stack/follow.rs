//! Waits for the services of a stack concurrently, with one progress line each, until the managers have a verdict on them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::bail;
use swarm_domain::collections::DynSort as _;
use swarm_domain::service::verdict::{Convergence, Verdict, VerdictCause, VerdictState};

use super::failure::ServicesFailed;
use super::timeout::{DeployTimeout, unready_reason};
use super::versions::DeployedVersions;
use super::{hooks, stack_filter};
use crate::filters::FilterArgs;
use crate::follow::task_output::TaskOutput;
use crate::follow::{
    AwaitedServiceChange, ObservedServiceState, OtherServicesState, POLL_INTERVAL, ServiceWait,
    WaitClock, how_to_investigate,
};
use crate::observer::ClientWithOutputObserver;
use crate::{Client, os, reply};

/// The maximum number of services whose output is shown after a failed wait.
const MAX_SERVICES_WITH_OUTPUT: usize = 5;

/// The services to wait for, and the condition that ends the wait.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum WaitCondition {
    /// Wait until the named services, and all other services of the stack that had not converged, have converged and
    /// stayed running for their monitoring period.
    Stable(BTreeSet<String>),
    /// Wait until the named services have rolled back to their previous specs and stayed running for their monitoring
    /// period.
    RolledBack(BTreeSet<String>),
    /// Wait until the tasks of the named service are running and healthy.
    Running(String),
    /// Wait until the tasks of the named services are running and healthy, and their rolling updates have finished.
    Updated(BTreeSet<String>),
    /// Wait until the tasks of the named service have run to completion.
    Completed(String),
}

impl WaitCondition {
    fn applies_to(&self, snapshot: &ObservedServiceState) -> bool {
        let name = &snapshot.service.spec.name;
        match self {
            Self::Stable(changed) => {
                let is_unready = match &snapshot.service.verdict {
                    Some(verdict) => verdict.current.concerns_unchanged_service(),
                    None => snapshot.is_unready_for_release_0_8(),
                };
                // A deployment waits for a hook when it runs that hook.
                (changed.contains(name) || is_unready) && !hooks::is_hook(&snapshot.service.spec)
            }
            Self::RolledBack(changed) | Self::Updated(changed) => changed.contains(name),
            Self::Running(one) | Self::Completed(one) => one == name,
        }
    }

    /// Returns the kind of change that brings a service to the deployment's version.
    fn awaited_change(
        &self,
        service: &reply::ApiService,
        reverted: &BTreeSet<String>,
    ) -> AwaitedServiceChange {
        let name = &service.spec.name;
        let is_rollback = match self {
            Self::RolledBack(_) => true,
            // An earlier rollback has restored the version in the files.
            Self::Stable(changed) => {
                service.rollback_origin().is_some()
                    && !changed.contains(name)
                    && !reverted.contains(name)
            }
            Self::Running(_) | Self::Updated(_) | Self::Completed(_) => {
                service.rollback_origin().is_some() && !reverted.contains(name)
            }
        };
        if is_rollback { AwaitedServiceChange::Rollback } else { AwaitedServiceChange::Update }
    }

    fn is_met(&self, verdict: &Verdict) -> bool {
        match self {
            Self::Stable(_) | Self::RolledBack(_) => verdict.state == VerdictState::Succeeded,
            Self::Running(_) => verdict.convergence >= Convergence::Updating,
            Self::Updated(_) => verdict.convergence >= Convergence::Running,
            Self::Completed(_) => verdict.convergence == Convergence::Completed,
        }
    }

    /// Names a service as the subject of a failure's message.
    fn subject(&self, service: &reply::ApiService) -> String {
        match self {
            Self::Completed(name) if !hooks::is_hook(&service.spec) => {
                format!("the migration {name}")
            }
            _ => service.spec.verdict_subject(),
        }
    }
}

/// The error for a deployment that the user has cancelled before it had made all changes.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct DeployInterrupted(String);

/// The state of one service while the client waits for a stack's services to converge.
struct AwaitedServiceState {
    wait: ServiceWait,
    /// The verdict of the last poll before the wait has ended.
    verdict: Verdict,
    end: Option<WaitEnd>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum WaitEnd {
    /// The service has failed in the poll with this number.
    Failed(u64),
    Met,
}

/// Waits for services of a stack. Fails if a service does not converge, after the wait for the other services has finished. A
/// crash loop, a service that needs an operator and the timeout end the wait at once, since the other services may be waiting
/// for the failing one. So do server errors, which clients get meanwhile, and a change that supersedes one of the `versions`.
pub(super) async fn wait_for_stack(
    session: &mut ClientWithOutputObserver<'_>,
    name: &str,
    until: &WaitCondition,
    versions: &mut DeployedVersions,
    timeout: Option<DeployTimeout>,
) -> anyhow::Result<()> {
    let mut awaited: BTreeMap<String, AwaitedServiceState> = BTreeMap::new();
    // One signal listener serves the whole loop, since a Ctrl-C between two listeners would be lost.
    let mut interrupted = session.out.interrupted();
    let mut clock = WaitClock::default();
    for poll in 0.. {
        let client = session.client.clone();
        let next = async {
            os::sleep(if poll == 0 { Duration::ZERO } else { POLL_INTERVAL }).await;
            let services =
                client.list_services_with_verdicts(&stack_filter(name), &mut clock).await?;
            with_tasks(&client, name, services).await
        };
        let snapshots = tokio::select! {
            biased;
            () = &mut interrupted => {
                session.out.wait_finished()?;
                return handle_interrupt(session, name, until);
            }
            snapshots = next => snapshots?,
        };
        let services: Vec<_> = snapshots.iter().map(|it| &it.service).collect();
        let reverted = match versions.check(&client, &services).await {
            Ok(reverted) => reverted,
            Err(error) => {
                session.out.wait_finished()?;
                return Err(error.into());
            }
        };
        if poll == 0 {
            for snapshot in snapshots.iter().filter(|snapshot| until.applies_to(snapshot)) {
                let change = until.awaited_change(&snapshot.service, &reverted);
                awaited
                    .insert(snapshot.service.spec.name.clone(), AwaitedServiceState::new(change));
            }
        }
        if matches!(until, WaitCondition::Stable(_)) {
            await_again(&mut awaited, reverted);
        }
        let others = if snapshots.iter().any(ObservedServiceState::is_starting) {
            OtherServicesState::Starting
        } else {
            OtherServicesState::Settled
        };
        for snapshot in &snapshots {
            if let Some(one) = awaited.get_mut(&snapshot.service.spec.name) {
                one.step(snapshot, until, others, poll);
            }
        }
        // A removed service that is no part of the deployment is not waited for any more.
        awaited
            .retain(|name, _| snapshots.iter().any(|snapshot| snapshot.service.spec.name == *name));
        session.out.progress(&lines(&snapshots, &awaited))?;
        let is_finished = awaited.values().all(|one| one.end.is_some());
        let expired = timeout.filter(|it| !is_finished && it.has_expired());
        if is_finished || expired.is_some() || awaited.values().any(AwaitedServiceState::is_urgent)
        {
            session.out.wait_finished()?;
            let timeout = expired.map(|it| it.message(name));
            return outcome(session, until, &snapshots, &awaited, timeout).await;
        }
    }
    Ok(())
}

/// Waits for reverted services even if they had converged, so that their rollbacks fail the deployment.
fn await_again(awaited: &mut BTreeMap<String, AwaitedServiceState>, reverted: BTreeSet<String>) {
    for name in reverted {
        if awaited.get(&name).is_none_or(|it| it.end == Some(WaitEnd::Met)) {
            awaited.insert(name, AwaitedServiceState::new(AwaitedServiceChange::Update));
        }
    }
}

impl AwaitedServiceState {
    fn new(change: AwaitedServiceChange) -> Self {
        Self { wait: ServiceWait::new(change), verdict: Verdict::default(), end: None }
    }

    fn step(
        &mut self,
        snapshot: &ObservedServiceState,
        until: &WaitCondition,
        others: OtherServicesState,
        poll: u64,
    ) {
        if self.end.is_some() {
            return;
        }
        // A deployment schedules a cron job, and does not depend on its runs.
        if snapshot.service.schedule.is_some() {
            self.end = Some(WaitEnd::Met);
            return;
        }
        self.verdict = self.wait.verdict_in_stack(snapshot, others);
        if self.verdict.is_failure() {
            self.end = Some(WaitEnd::Failed(poll));
        } else if until.is_met(&self.verdict) {
            self.end = Some(WaitEnd::Met);
        }
    }

    /// Whether the service has failed in a way that ends the wait for the others.
    fn is_urgent(&self) -> bool {
        use VerdictCause::{CrashLoop, Obstacle, ServerErrors};
        self.verdict.is_failure()
            && matches!(self.verdict.cause, Some(CrashLoop | Obstacle | ServerErrors))
    }
}

/// Ends a wait: shows the output of failed tasks, and returns the failures in their order, followed by what is not ready yet.
async fn outcome(
    session: &mut ClientWithOutputObserver<'_>,
    until: &WaitCondition,
    snapshots: &[ObservedServiceState],
    awaited: &BTreeMap<String, AwaitedServiceState>,
    mut timeout: Option<String>,
) -> anyhow::Result<()> {
    let all = snapshots.iter().filter_map(|it| Some((it, awaited.get(&it.service.spec.name)?)));
    let (met, mut unmet): (Vec<_>, Vec<_>) =
        all.partition(|(_, one)| one.end == Some(WaitEnd::Met));
    for (_, AwaitedServiceState { verdict, .. }) in met {
        if (verdict.state, verdict.cause)
            == (VerdictState::Succeeded, Some(VerdictCause::ServerErrors))
        {
            session.out.note(format_args!("{}", verdict.message))?;
        }
    }
    unmet.dyn_sort_by_key(|(_, one)| (one.end.is_none(), one.end));
    let (mut failed, mut shown) = (ServicesFailed::default(), 0);
    for (snapshot, AwaitedServiceState { verdict, end, .. }) in unmet {
        let mut output = TaskOutput::default();
        if (end.is_some() || verdict.convergence == Convergence::Partial)
            && shown < MAX_SERVICES_WITH_OUTPUT
        {
            output = TaskOutput::read(session.client, snapshot, verdict).await;
        }
        if let Some(note) = output.note() {
            session.out.note(format_args!("{note}"))?;
            shown += 1;
        }
        if end.is_none() {
            failed.lines.extend(timeout.take());
            failed.lines.push(unready_reason(snapshot));
            continue;
        }
        let subject = until.subject(&snapshot.service);
        failed.lines.push(verdict.describe(&subject, &output.lines));
        if failed.first_cause.is_none() {
            failed.first_failure = without_pause(verdict.clone()).describe(&subject, &output.lines);
            failed.first_cause = verdict.cause;
            failed.advice = how_to_investigate(verdict, &snapshot.service.spec.name);
        }
    }
    if failed.lines.is_empty() { Ok(()) } else { Err(failed.into()) }
}

fn without_pause(mut verdict: Verdict) -> Verdict {
    if let Some(VerdictCause::UpdatePaused | VerdictCause::ServerErrors) = verdict.cause
        && let Some(task) = &mut verdict.task
    {
        task.consequence.clear();
    }
    verdict
}

fn handle_interrupt(
    session: &mut ClientWithOutputObserver<'_>,
    name: &str,
    until: &WaitCondition,
) -> anyhow::Result<()> {
    if let WaitCondition::Running(other) | WaitCondition::Completed(other) = until {
        bail!(DeployInterrupted(format!(
            "interrupted while waiting for {other}: deploy {name} again to continue"
        )));
    }
    if matches!(until, WaitCondition::Updated(_)) {
        bail!(DeployInterrupted(format!(
            "interrupted before the hooks have run: deploy {name} again to continue"
        )));
    }
    session.out.note(format_args!("Operation continuing in background."))?;
    Ok(session.out.note(format_args!("Use `swarm stack ps {name}` to check progress."))?)
}

/// Returns the progress lines, such as `app_web: 2 out of 3 tasks`, each with the error that blocks the service.
fn lines(
    snapshots: &[ObservedServiceState],
    awaited: &BTreeMap<String, AwaitedServiceState>,
) -> Vec<(String, String)> {
    let line = |snapshot: &ObservedServiceState| {
        let name = &snapshot.service.spec.name;
        let one = awaited.get(name)?;
        if snapshot.service.schedule.is_some() {
            return Some((name.clone(), format!("{name}: cron job, done")));
        }
        let progress = &snapshot.progress;
        let error = progress.slots.iter().find(|slot| !slot.error.is_empty());
        let Verdict { cause, message, .. } = &one.verdict;
        let more = match (one.end, one.wait.waiting_reason(snapshot), error) {
            (Some(WaitEnd::Met), ..) if *cause == Some(VerdictCause::NoRequests) => {
                format!(", done: {message}")
            }
            (Some(WaitEnd::Met), ..) => ", done".to_owned(),
            (Some(WaitEnd::Failed(_)), ..) => ", failed".to_owned(),
            (None, Some(reason), _) => format!(", {}", crate::follow::waiting_text(&reason)),
            (None, None, Some(slot)) => format!(": {}", slot.error),
            (None, None, None) if message.is_empty() => String::new(),
            (None, None, None) => format!(", {}", crate::follow::waiting_text(message)),
        };
        let text = format!("{name}: {} out of {} tasks{more}", progress.running, progress.wanted);
        Some((name.clone(), text))
    };
    snapshots.iter().filter_map(line).collect()
}

/// Fetches the current state of all services of a stack and of their tasks.
pub(super) async fn fetch_snapshots(
    client: &Client,
    name: &str,
) -> anyhow::Result<Vec<ObservedServiceState>> {
    with_tasks(client, name, client.list_services(&stack_filter(name)).await?).await
}

async fn with_tasks(
    client: &Client,
    name: &str,
    mut services: Vec<reply::ApiService>,
) -> anyhow::Result<Vec<ObservedServiceState>> {
    let tasks = client.list_tasks(&stack_filter(name).with("_up-to-date", "true")).await?;
    let nodes = client.list_nodes(&FilterArgs::default()).await?;
    services.dyn_sort_by(|a, b| a.spec.name.cmp(&b.spec.name));
    let snapshot = |service: reply::ApiService| {
        let own = tasks.iter().filter(|task| task.service_id == service.id);
        let own: Vec<reply::ApiTask> = own.cloned().collect();
        ObservedServiceState::new(service, &own, &nodes)
    };
    Ok(services.into_iter().map(snapshot).collect())
}

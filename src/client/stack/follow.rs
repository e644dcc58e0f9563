//! Waits for the services of a stack concurrently, with one progress line each and the same rules as for a single
//! service.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{bail, ensure};
use swarm_domain::collections::DynSort as _;

use super::timeout::{DeployTimeout, unready_reason};
use super::versions::DeployedVersions;
use super::{hooks, stack_filter};
use crate::blocked::BlockedError;
use crate::crash_loop::{CrashLoopError, OtherServicesState};
use crate::filters::FilterArgs;
use crate::follow::{
    AwaitedServiceChange, ObservedServiceState, POLL_INTERVAL, ServiceConvergenceTracker,
    UpdatePausedError,
};
use crate::observer::ClientWithOutputObserver;
use crate::{Client, os, reply, task_output};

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
    /// Whether the given service is one of those that this wait condition waits for.
    fn applies_to(&self, snapshot: &ObservedServiceState) -> bool {
        let name = &snapshot.service.spec.name;
        match self {
            Self::Stable(changed) => {
                let is_unready = !snapshot.progress.converged()
                    || snapshot.is_updating()
                    || snapshot.service.route_failure.is_some();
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

    /// Processes the latest polled state of a service, and returns whether the service meets this wait condition.
    ///
    /// # Errors
    /// Fails if the service cannot meet the condition.
    fn is_met(
        &self,
        tracker: &mut ServiceConvergenceTracker,
        snapshot: &ObservedServiceState,
        others: OtherServicesState,
    ) -> anyhow::Result<bool> {
        // A deployment schedules a cron job, and does not depend on its runs.
        if snapshot.service.schedule.is_some() {
            return Ok(true);
        }
        let (is_stable, progress) = (tracker.step_in_stack(snapshot, others)?, &snapshot.progress);
        Ok(match self {
            Self::Stable(_) | Self::RolledBack(_) => is_stable,
            Self::Running(_) => progress.converged(),
            Self::Updated(_) => progress.converged() && !snapshot.is_updating(),
            Self::Completed(name) if snapshot.is_aborted() => bail!(
                "a task of service {name} was stopped before it completed: see `swarm service ps \
                 {name}`, and deploy again to run it again"
            ),
            Self::Completed(_) => {
                progress.converged() && progress.slots.iter().all(|slot| slot.state == "complete")
            }
        })
    }
}

/// The error for a deployment that the user has cancelled before it had made all changes.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct DeployInterrupted(String);

/// The state of one service while the client waits for a stack's services to converge.
struct AwaitedServiceState {
    follower: ServiceConvergenceTracker,
    /// The result of waiting for the service to converge; `None` while the client is still waiting.
    end: Option<anyhow::Result<()>>,
}

/// Waits for services of a stack.
///
/// # Errors
/// Fails if a service does not converge, after the wait for the other services has finished. A crash loop, a service that
/// needs an operator and the timeout end the wait at once, since the other services may be waiting for the failing one.
/// So does a change that supersedes one of the `versions`.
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
    let mut pause = Duration::ZERO;
    let mut is_first = true;
    loop {
        let client = session.client.clone();
        let next = async {
            os::sleep(pause).await;
            fetch_snapshots(&client, name).await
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
        if std::mem::take(&mut is_first) {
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
                one.step(snapshot, until, others);
            }
        }
        // A removed service that is no part of the deployment is not waited for any more.
        awaited
            .retain(|name, _| snapshots.iter().any(|snapshot| snapshot.service.spec.name == *name));
        session.out.progress(&lines(&snapshots, &awaited))?;
        let is_finished = awaited.values().all(|one| one.end.is_some());
        let expired = timeout.filter(|it| !is_finished && it.has_expired());
        let has_crash_loop =
            awaited.values().any(AwaitedServiceState::failed_with::<CrashLoopError>);
        let is_blocked = awaited.values().any(AwaitedServiceState::failed_with::<BlockedError>);
        if is_finished || has_crash_loop || is_blocked || expired.is_some() {
            session.out.wait_finished()?;
            show_task_output(session, &snapshots, &awaited).await?;
            let mut failures = failures(&snapshots, &awaited);
            failures.splice(..0, expired.map(|it| it.message(name)));
            return outcome(&awaited, &failures);
        }
        pause = POLL_INTERVAL;
    }
}

/// Waits for reverted services even if they had converged, so that their rollbacks fail the deployment.
fn await_again(awaited: &mut BTreeMap<String, AwaitedServiceState>, reverted: BTreeSet<String>) {
    for name in reverted {
        if awaited.get(&name).is_none_or(|it| matches!(it.end, Some(Ok(())))) {
            awaited.insert(name, AwaitedServiceState::new(AwaitedServiceChange::Update));
        }
    }
}

impl AwaitedServiceState {
    fn new(change: AwaitedServiceChange) -> Self {
        Self { follower: ServiceConvergenceTracker::new(change), end: None }
    }

    fn step(
        &mut self,
        snapshot: &ObservedServiceState,
        until: &WaitCondition,
        others: OtherServicesState,
    ) {
        if self.end.is_some() {
            return;
        }
        self.end = match until.is_met(&mut self.follower, snapshot, others) {
            Ok(is_met) => is_met.then_some(Ok(())),
            Err(error) => Some(Err(error)),
        };
    }

    fn failed_with<E: std::error::Error + Send + Sync + 'static>(&self) -> bool {
        matches!(&self.end, Some(Err(error)) if error.is::<E>())
    }
}

/// Shows the last output of a failed task for the awaited services that have failed or have not converged.
async fn show_task_output(
    session: &mut ClientWithOutputObserver<'_>,
    snapshots: &[ObservedServiceState],
    awaited: &BTreeMap<String, AwaitedServiceState>,
) -> anyhow::Result<()> {
    let mut outputs = Vec::new();
    for snapshot in snapshots {
        let is_failing = awaited.get(&snapshot.service.spec.name).is_some_and(|one| {
            one.end.as_ref().map_or_else(|| !snapshot.progress.converged(), Result::is_err)
        });
        if is_failing && outputs.len() < MAX_SERVICES_WITH_OUTPUT {
            outputs.extend(task_output::of_failed_task(session.client, snapshot).await);
        }
    }
    Ok(outputs.iter().try_for_each(|output| session.out.note(format_args!("{output}")))?)
}

/// Combines the failures of a wait into one error, whose type decides which next step is advised.
fn outcome(
    awaited: &BTreeMap<String, AwaitedServiceState>,
    failures: &[String],
) -> anyhow::Result<()> {
    let has = |failed_with: fn(&AwaitedServiceState) -> bool| awaited.values().any(failed_with);
    let cause = failures.join("\n");
    ensure!(!has(AwaitedServiceState::failed_with::<CrashLoopError>), CrashLoopError(cause));
    ensure!(!has(AwaitedServiceState::failed_with::<BlockedError>), BlockedError(cause));
    ensure!(
        !has(AwaitedServiceState::failed_with::<UpdatePausedError>),
        UpdatePausedError { cause, advice: String::new() }
    );
    crate::combine_failures(failures)
}

/// Returns one message for each awaited service that has failed or is not ready yet.
fn failures(
    snapshots: &[ObservedServiceState],
    awaited: &BTreeMap<String, AwaitedServiceState>,
) -> Vec<String> {
    let failure =
        |snapshot: &ObservedServiceState| match &awaited.get(&snapshot.service.spec.name)?.end {
            Some(end) => end.as_ref().err().map(|error| {
                error
                    .downcast_ref::<UpdatePausedError>()
                    .map_or_else(|| format!("{error:#}"), |it| it.cause.clone())
            }),
            None => Some(unready_reason(snapshot)),
        };
    snapshots.iter().filter_map(failure).collect()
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
        let more = match (&one.end, one.follower.waiting_reason(snapshot), error) {
            (Some(Ok(())), ..) => ", done".to_owned(),
            (Some(Err(_)), ..) => ", failed".to_owned(),
            (None, Some(reason), _) => format!(", waiting: {reason}"),
            (None, None, Some(slot)) => format!(": {}", slot.error),
            (None, None, None) => {
                let failure = snapshot.service.route_failure.as_ref();
                failure.map(|it| format!(", waiting: {}", it.message)).unwrap_or_default()
            }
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
    let mine = stack_filter(name);
    let mut services = client.list_services(&mine).await?;
    let tasks = client.list_tasks(&mine.with("_up-to-date", "true")).await?;
    let nodes = client.list_nodes(&FilterArgs::default()).await?;
    services.dyn_sort_by(|a, b| a.spec.name.cmp(&b.spec.name));
    let snapshot = |service: reply::ApiService| {
        let own = tasks.iter().filter(|task| task.service_id == service.id);
        let own: Vec<reply::ApiTask> = own.cloned().collect();
        ObservedServiceState::new(service, &own, &nodes)
    };
    Ok(services.into_iter().map(snapshot).collect())
}

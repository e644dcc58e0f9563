//! Waits for the managers' verdict on a change of a service (`health/verdict`).

pub mod progress;
mod release_0_8;
mod snapshot;
pub mod task_output;

use std::time::Duration;

use swarm_domain::Timestamp;
use swarm_domain::service::verdict::{Convergence, Symptom, Verdict, VerdictCause, VerdictState};

use self::release_0_8::ClientSideJudge;
pub(crate) use self::release_0_8::OtherServicesState;
pub use self::snapshot::ObservedServiceState;
pub(crate) use self::snapshot::fetch_snapshot;
use self::task_output::TaskOutput;
use super::awaited_version::AwaitedVersion;
use super::os::{self, MonotonicInstant};
use super::{ApiPath, Client, reply};

/// The interval at which a service's state is polled, as in Docker's client.
pub const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// After this time without progress, a command says what it is waiting for.
const SLOW_PROGRESS: Duration = Duration::from_secs(15);

/// The kind of change to a service whose completion the client waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AwaitedServiceChange {
    /// The client waits for an update to a new service spec, so a rollback counts as a failure.
    Update,
    /// The tasks restart with a new value of a secret or config. This is an update that a rollback would not undo.
    NewValue,
    /// A rollback to the previous spec was requested, so a rollback is the expected result.
    Rollback,
    /// The client waits for a run of a job that the user has started manually.
    JobRun {
        /// The number of the latest manual run of a cron job before the request.
        after: Option<u64>,
    },
}

impl AwaitedServiceChange {
    /// Whether the change has failed if the service's policy rolls it back.
    const fn is_update(self) -> bool {
        matches!(self, Self::Update | Self::NewValue)
    }
}

/// Tells the managers since when a client has been waiting.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct WaitClock(Option<(Timestamp, MonotonicInstant)>);

impl WaitClock {
    pub(crate) fn add_to(self, path: ApiPath) -> ApiPath {
        let Some((since, began)) = self.0 else { return path.query("waited", "0") };
        let waited = began.elapsed().as_millis().to_string();
        path.query("waited", &waited).query("since", &since.0.to_string())
    }

    /// Starts the clock at the managers' time of the first verdict.
    pub(crate) fn start(&mut self, service: &reply::ApiService) {
        if let (None, Some(verdict)) = (self.0, &service.verdict) {
            self.0 = Some((verdict.since, MonotonicInstant::now()));
        }
    }
}

#[derive(Debug)]
pub struct ServiceWait {
    change: AwaitedServiceChange,
    begun: MonotonicInstant,
    /// The number of running tasks, and when it last changed.
    last_progress: (usize, MonotonicInstant),
    /// Whether a poll has seen a run of a cron job that a user has started.
    has_seen_run: bool,
    fallback: ClientSideJudge,
}

impl ServiceWait {
    pub fn new(change: AwaitedServiceChange) -> Self {
        let (begun, fallback) = (MonotonicInstant::now(), ClientSideJudge::default());
        Self { change, begun, last_progress: (0, begun), has_seen_run: false, fallback }
    }

    /// Returns the verdict on the change after a poll.
    pub fn verdict(&mut self, snapshot: &ObservedServiceState) -> Verdict {
        self.verdict_in_stack(snapshot, OtherServicesState::Settled)
    }

    pub(crate) fn verdict_in_stack(
        &mut self,
        snapshot: &ObservedServiceState,
        others: OtherServicesState,
    ) -> Verdict {
        if let Some(verdict) = self.of_ended_run(&snapshot.service) {
            return verdict;
        }
        self.has_seen_run = true;
        if self.last_progress.0 != snapshot.progress.running {
            self.last_progress = (snapshot.progress.running, MonotonicInstant::now());
        }
        let Some(verdict) = &snapshot.service.verdict else {
            return self.fallback.verdict(snapshot, self.change, others, self.begun.elapsed());
        };
        let reverted = verdict.reverted_update.as_ref().filter(|_| self.change.is_update());
        reverted.unwrap_or(&verdict.current).clone()
    }

    /// Returns what the command is waiting for, once that is more than the usual start of tasks.
    pub fn waiting_reason(&self, snapshot: &ObservedServiceState) -> Option<String> {
        let (running, since) = self.last_progress;
        let is_slow = running == snapshot.progress.running && since.elapsed() >= SLOW_PROGRESS;
        let is_unexplained = is_slow
            && !snapshot.progress.converged()
            && snapshot.progress.slots.iter().all(|slot| slot.error.is_empty());
        (snapshot.obstacle().is_some() || is_unexplained).then(|| snapshot.unready_reason())
    }

    /// Returns the recorded result of the awaited run of a cron job. Others may have requested later runs.
    fn of_ended_run(&self, service: &reply::ApiService) -> Option<Verdict> {
        let mut runs = service.schedule.as_ref()?.runs.iter().filter(|it| it.due.is_none());
        let requested = match self.change {
            AwaitedServiceChange::JobRun { after } => runs.find(|it| Some(it.number) > after),
            _ => None,
        };
        if !service.is_cron_job_without_manual_run()
            && requested.is_none_or(|it| it.ended.is_none())
        {
            return None;
        }
        let has_waited =
            matches!(self.change, AwaitedServiceChange::JobRun { .. }) || self.has_seen_run;
        let run = requested.or_else(|| service.last_manual_run());
        let Some(run) = run.filter(|it| has_waited && !it.error.is_empty()) else {
            let (state, convergence) = (VerdictState::Succeeded, Convergence::Completed);
            return Some(Verdict { state, convergence, ..Verdict::default() });
        };
        let message =
            format!("run {} of job {} failed: {}", run.number, service.spec.name, run.error);
        Some(Verdict::new(VerdictState::Failed, VerdictCause::NoMoreAttempts, message))
    }
}

/// Returns the advice where to learn more about a failure, unless its message has its own.
pub fn how_to_investigate(verdict: &Verdict, service: &str) -> Option<String> {
    match (verdict.cause, verdict.task.as_ref().map(|it| it.symptom)) {
        (Some(VerdictCause::Obstacle | VerdictCause::RouteUnreachable), _) => None,
        (_, Some(Symptom::Ended | Symptom::NotReady | Symptom::ServerErrors)) => {
            Some(format!("see `swarm service logs {service}`"))
        }
        (_, Some(Symptom::NotStarted) | None) => {
            Some(format!("see `swarm service ps --no-trunc {service}`"))
        }
    }
}

/// Returns the message of a failure in the task's own words, followed by [`how_to_investigate`].
pub fn describe_failure(
    verdict: &Verdict,
    service: &reply::ApiService,
    output: &TaskOutput,
) -> String {
    let message = verdict.describe(&service.spec.verdict_subject(), &output.lines);
    match how_to_investigate(verdict, &service.spec.name) {
        Some(advice) => format!("{message}; {advice}"),
        None => message,
    }
}

pub async fn wait_until_converged(
    client: &Client,
    mut version: AwaitedVersion,
) -> anyhow::Result<()> {
    let mut wait = ServiceWait::new(version.change);
    loop {
        let snapshot = version.poll(client).await?;
        let verdict = wait.verdict(&snapshot);
        if verdict.is_failure() {
            let output = TaskOutput::read(client, &snapshot, &verdict).await;
            anyhow::bail!(describe_failure(&verdict, &snapshot.service, &output));
        }
        if verdict.state == VerdictState::Succeeded {
            return Ok(());
        }
        os::sleep(POLL_INTERVAL).await;
    }
}

/// Returns the progress text for a reason to wait, which may begin with "waiting" itself.
#[must_use]
pub fn waiting_text(reason: &str) -> String {
    if reason.starts_with("waiting ") { reason.to_owned() } else { format!("waiting: {reason}") }
}

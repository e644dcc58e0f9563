//! Runs the probes of one task (`domain/container/probe`) and publishes their results.
//!
//! The attempts of a task run one after another, and begin at a random moment. A starting program is probed soon and then
//! at growing intervals, so that its readiness is detected quickly; failures count at most once per configured interval.

mod request;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use request::ProbeError;
pub(crate) use request::probe_once;
use swarm_domain::container::probe::{
    ConsecutiveProbeResults, Probe, ProbeHandler, ProbeKind, Probes,
};
use swarm_domain::task::check_output::CheckFailure;
use swarm_domain::task::condition::{TaskCondition, overdue_reason};
use swarm_domain::{TaskId, TaskState, TaskStatus};
use swarm_env::{AsyncTaskScope, Env, Instant};
use swarm_runtime::{Error, Runtime};
use tokio::sync::watch;

/// The delay before the first retry of a probe of a container that is still starting.
const INITIAL_RETRY_DELAY: Duration = Duration::from_millis(100);
/// Minimum interval between two reports of why a task is not ready. The limit is needed because the output of a probe
/// command may differ on every attempt.
pub(crate) const MIN_REPORT_INTERVAL: Duration = Duration::from_secs(60);
/// The reason that is reported for a task whose readiness probe has not succeeded yet.
const NO_SUCCESS: &str = "readiness probe: no success yet";

/// The stage of a task according to its startup and liveness probes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub(crate) enum StartupAndLivenessState {
    /// The startup probe has not succeeded yet.
    Starting,
    /// The task's startup probe has succeeded, or the task has none.
    #[default]
    Started,
    /// The startup probe or the liveness probe has reached its failure threshold.
    Failed,
}

/// The combined result of a task's probes.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub(crate) struct ProbeStatus {
    pub(crate) stage: StartupAndLivenessState,
    /// Why the task has failed or is not ready; empty if it may receive requests.
    pub(crate) reason: String,
    /// What the command of the failed probe has printed.
    pub(crate) output: String,
}

impl ProbeStatus {
    pub(crate) fn initial(probes: &Probes, status: &TaskStatus) -> Self {
        let has_started = status.state >= TaskState::Running;
        let reason = match (&probes.readiness, has_started) {
            (None, _) => String::new(),
            // An agent that restarts leaves ready tasks ready.
            (Some(_), true) => match status.condition() {
                TaskCondition::NotReady(reason) => reason.to_owned(),
                _ => String::new(),
            },
            (Some(_), false) => NO_SUCCESS.to_owned(),
        };
        if has_started || probes.startup.is_none() {
            let output = (has_started && !reason.is_empty()).then(|| status.check_output.clone());
            return Self {
                stage: StartupAndLivenessState::Started,
                reason,
                output: output.unwrap_or_default(),
            };
        }
        Self { stage: StartupAndLivenessState::Starting, ..Self::default() }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct ProbedTask {
    pub(crate) id: TaskId,
    /// The engine's ID of the task's container.
    pub(crate) container: String,
    /// The task's IP address; `None` without a network.
    pub(crate) addr: Option<IpAddr>,
    pub(crate) probes: Arc<Probes>,
    /// How long the probed task has been in its current task state, such as `Running`.
    pub(crate) age: Duration,
}

/// Handle of the async task that probes one task; probing stops when the handle is dropped.
#[derive(Debug)]
pub(crate) struct ProbeTaskHandle {
    pub(crate) status: watch::Receiver<ProbeStatus>,
    scope: AsyncTaskScope,
}

impl Drop for ProbeTaskHandle {
    fn drop(&mut self) {
        self.scope.cancel();
    }
}

impl ProbeTaskHandle {
    /// Starts probing a task, with `known` as the initial probe status.
    pub(crate) fn start(
        env: Env,
        runtime: Arc<dyn Runtime>,
        scope: &AsyncTaskScope,
        task: ProbedTask,
        known: ProbeStatus,
    ) -> Self {
        let (status_sender, status) = watch::channel(known);
        let scope = scope.child("probes");
        let round = ProbeLoop { env, runtime, task, status_sender };
        scope.spawn("prober", async move { round.run().await });
        Self { status, scope }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum ProbeOutcome {
    Success,
    /// The task did not respond as expected.
    Failure(CheckFailure),
    /// The probe could not run, because the engine is not responding or the daemon can open no connection.
    Unknown,
}

struct ProbeLoop {
    env: Env,
    runtime: Arc<dyn Runtime>,
    task: ProbedTask,
    status_sender: watch::Sender<ProbeStatus>,
}

impl ProbeLoop {
    async fn run(&self) {
        let Probes { startup, readiness, liveness } = &*self.task.probes;
        let mut age = self.task.age;
        if let Some(probe) =
            startup.as_ref().filter(|_| self.stage() == StartupAndLivenessState::Starting)
        {
            self.run_probe(ProbeKind::Startup, probe, age).await;
            age = Duration::ZERO;
        }
        if self.stage() == StartupAndLivenessState::Started {
            tokio::join!(
                self.run_optional_probe(ProbeKind::Readiness, readiness.as_ref(), age),
                self.run_optional_probe(ProbeKind::Liveness, liveness.as_ref(), age),
            );
        }
    }

    fn stage(&self) -> StartupAndLivenessState {
        self.status_sender.borrow().stage
    }

    fn publish(
        &self,
        stage: StartupAndLivenessState,
        CheckFailure { reason, output }: CheckFailure,
    ) {
        self.status_sender.send_if_modified(|known| {
            // A failed task is about to be stopped, whatever another probe finds meanwhile.
            let found = ProbeStatus { stage, reason, output };
            known.stage != StartupAndLivenessState::Failed
                && std::mem::replace(known, found.clone()) != found
        });
    }

    async fn run_optional_probe(&self, kind: ProbeKind, probe: Option<&Probe>, age: Duration) {
        if let Some(probe) = probe {
            self.run_probe(kind, probe, age).await;
        }
    }

    /// Repeats a startup, liveness or readiness probe until no further attempt can change its result.
    async fn run_probe(&self, kind: ProbeKind, probe: &Probe, age: Duration) {
        let clock = &self.env.clock;
        let mut holds = self.await_first_probe(kind, probe, age).await;
        let begun = clock.instant();
        let (mut row, mut counted, mut told) =
            (ConsecutiveProbeResults::default(), begun, None::<Instant>);
        // Since when the task has not been ready, and whether that is known to be too long.
        let (mut unready, mut is_overdue) = (begun, false);
        loop {
            let attempt = self.attempt_probe(probe).await;
            let now = clock.instant();
            let is_early = !holds && now.since(counted) < probe.interval;
            let failure = match attempt {
                ProbeOutcome::Success => None,
                ProbeOutcome::Failure(_) | ProbeOutcome::Unknown if is_early => {
                    clock.sleep(now.since(begun).clamp(INITIAL_RETRY_DELAY, probe.interval)).await;
                    continue;
                }
                ProbeOutcome::Failure(it) => Some(it.map_reason(|it| kind.failure_text(it))),
                ProbeOutcome::Unknown => {
                    clock.sleep(probe.interval).await;
                    continue;
                }
            };
            counted = now;
            let mut verdict = row.add(probe, failure.as_ref().map(|it| it.reason.as_str()));
            if verdict == Some(false)
                && (holds || kind == ProbeKind::Startup)
                && self.is_paused().await
            {
                (row, verdict) = (ConsecutiveProbeResults::default(), None);
            }
            let was_overdue = std::mem::replace(
                &mut is_overdue,
                kind == ProbeKind::Readiness && !holds && now.since(unready) >= probe.deadline,
            );
            let is_news = is_overdue != was_overdue
                || told.is_none_or(|told| now.since(told) >= MIN_REPORT_INTERVAL);
            match (kind, verdict, failure) {
                (ProbeKind::Startup, Some(true), _) => return self.mark_started(),
                (ProbeKind::Startup | ProbeKind::Liveness, Some(false), Some(failure)) => {
                    return self.publish(StartupAndLivenessState::Failed, failure);
                }
                (ProbeKind::Startup, None, Some(failure)) => {
                    self.publish(StartupAndLivenessState::Starting, failure)
                }
                (ProbeKind::Readiness, Some(true), _) if !holds => {
                    self.publish(StartupAndLivenessState::Started, CheckFailure::default());
                }
                (ProbeKind::Readiness, _, Some(failure))
                    if verdict == Some(false) && holds || !holds && is_news =>
                {
                    told = Some(now);
                    let it = if is_overdue { failure.map_reason(overdue_reason) } else { failure };
                    self.publish(StartupAndLivenessState::Started, it);
                }
                _ => {}
            }
            let turns = verdict.is_some_and(|verdict| verdict != holds);
            holds ^= turns;
            if turns {
                unready = now;
            }
            let pause = probe.interval;
            clock.sleep(if turns { self.env.entropy.jitter(pause) } else { pause }).await;
        }
    }

    /// Waits until the first attempt of a probe is due. Returns whether the probe counts as passing until then.
    async fn await_first_probe(&self, kind: ProbeKind, probe: &Probe, age: Duration) -> bool {
        let clock = &self.env.clock;
        clock.sleep(probe.delay.saturating_sub(age)).await;
        let holds = match kind {
            ProbeKind::Startup => false,
            ProbeKind::Readiness => self.status_sender.borrow().reason.is_empty(),
            ProbeKind::Liveness => true,
        };
        if holds {
            // Jitter keeps the node's tasks from being probed all at once.
            clock.sleep(self.env.entropy.jitter(probe.interval)).await;
        }
        holds
    }

    /// Records that the startup probe has succeeded.
    fn mark_started(&self) {
        let trouble = if self.task.probes.readiness.is_some() { NO_SUCCESS } else { "" };
        self.publish(StartupAndLivenessState::Started, trouble.to_owned().into());
    }

    /// Whether the container is paused: it cannot respond then, which does not count as a failure.
    async fn is_paused(&self) -> bool {
        self.runtime.is_paused(self.task.id).await == Ok(true)
    }

    async fn attempt_probe(&self, probe: &Probe) -> ProbeOutcome {
        let (container, limit) = (&self.task.container, probe.timeout);
        if let ProbeHandler::Command(words) = &probe.handler {
            return match self.runtime.check(container, words, limit).await {
                Ok(Ok(())) => ProbeOutcome::Success,
                Ok(Err(failure)) => ProbeOutcome::Failure(failure),
                Err(Error::Permanent(reason)) => ProbeOutcome::Failure(reason.into()),
                Err(error) => {
                    tracing::debug!(task.id = %self.task.id, %error, "cannot run a probe");
                    ProbeOutcome::Unknown
                }
            };
        }
        let Some(addr) = self.task.addr else { return ProbeOutcome::Unknown };
        match self.env.clock.timeout(limit, probe_once(addr, probe)).await {
            Ok(Ok(())) => ProbeOutcome::Success,
            Ok(Err(ProbeError::Failed(reason))) => ProbeOutcome::Failure(reason.into()),
            Ok(Err(ProbeError::NotSent(_))) => ProbeOutcome::Unknown,
            Err(_) => {
                let target = request::display_target(&probe.handler);
                ProbeOutcome::Failure(format!("no response from {target} within {limit:?}").into())
            }
        }
    }
}

//! Runs the health checks that Engine 20.10 does not resume after a restart with `live-restore`.
//!
//! Its API does not tell whether it checks a container. So a check runs here whenever an interval has passed without a new entry
//! in the engine's health log, and the first new entry hands the container back.

use std::time::Duration;

use bollard::ClientVersion;
use bollard::models::{
    ContainerInspectResponse, ContainerStateStatusEnum, ContainerSummary, Health, HealthStatusEnum,
    HealthcheckResult,
};
use futures::StreamExt as _;
use swarm_domain::Timestamp;
use swarm_domain::task::check_output::with_output;
use tokio::sync::mpsc;

use super::DockerRuntime;
use super::exec::command;
use crate::docker::models::DEFAULT_HEALTH_RETRIES;
use crate::stream::parse_time;
use crate::{ContainerChangeHint, Error, spec};

/// The API version of Engine 23, which resumes health checks itself.
const RESUMES_CHECKS: ClientVersion = ClientVersion { major_version: 1, minor_version: 42 };
/// The engine's default for a check's interval and timeout.
const DEFAULT_DURATION: Duration = Duration::from_secs(30);

/// A container's health, as the engine would have it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct HealthResult {
    status: HealthStatusEnum,
    failing_streak: i64,
}

/// The last health check that this process has run in a container.
#[derive(Debug)]
pub(super) struct LastHealthCheck {
    result: HealthResult,
    /// Why the check has failed, with its output.
    failure: Option<String>,
}

#[derive(Clone, Debug)]
struct EngineHealthCheck {
    argv: Vec<String>,
    interval: Duration,
    timeout: Duration,
    retries: i64,
    start_period_end: Timestamp,
}

impl EngineHealthCheck {
    fn of(container: &ContainerInspectResponse) -> Option<Self> {
        let config = container.config.as_ref()?;
        let check = config.healthcheck.as_ref()?;
        let (kind, words) = check.test.as_ref()?.split_first()?;
        let shell = config.shell.clone().filter(|it| !it.is_empty());
        let argv = match kind.as_str() {
            "CMD" => words.to_vec(),
            "CMD-SHELL" => {
                [&shell.unwrap_or_else(|| vec!["/bin/sh".into(), "-c".into()]), words].concat()
            }
            _ => return None,
        };
        let duration = |nanos: Option<i64>| {
            nanos.filter(|it| *it > 0).map(|it| Duration::from_nanos(it.unsigned_abs()))
        };
        let started = parse_time(container.state.as_ref()?.started_at.as_ref()?.as_bytes())?;
        Some(Self {
            argv,
            interval: duration(check.interval).unwrap_or(DEFAULT_DURATION),
            timeout: duration(check.timeout).unwrap_or(DEFAULT_DURATION),
            retries: check.retries.filter(|it| *it > 0).unwrap_or(DEFAULT_HEALTH_RETRIES),
            start_period_end: started.after(duration(check.start_period).unwrap_or_default()),
        })
    }

    fn after_failure(&self, before: HealthResult, now: Timestamp) -> HealthResult {
        if before.status == HealthStatusEnum::STARTING && now < self.start_period_end {
            return before;
        }
        let failing_streak = before.failing_streak + 1;
        let is_unhealthy = failing_streak >= self.retries;
        let status = if is_unhealthy { HealthStatusEnum::UNHEALTHY } else { before.status };
        HealthResult { status, failing_streak }
    }
}

fn health_of(container: &ContainerInspectResponse) -> Option<&Health> {
    container.state.as_ref()?.health.as_ref()
}

/// What an inspection means for a container whose health log had stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum HealthCheckAction {
    Run,
    /// The container is paused, or the engine does not respond.
    Skip,
    /// The container has ended, or the engine checks it.
    End,
}

impl DockerRuntime {
    /// Checks the health of containers for as long as the engine does not.
    pub(super) async fn resume_health_checks(
        &self,
        running: &[ContainerSummary],
        hints: &mpsc::Sender<ContainerChangeHint>,
    ) {
        let ids: Vec<_> = running.iter().filter_map(|it| it.id.clone()).collect();
        let is_needed = self.client().await.is_ok_and(|it| it.client_version() < RESUMES_CHECKS);
        let results = || self.health_results.lock();
        results().retain(|id, _| is_needed && ids.contains(id));
        // The status of a container with a check ends with `(healthy)`, `(unhealthy)` or `(health: starting)`.
        let checked = running.iter().filter(|it| {
            is_needed
                && it
                    .status
                    .as_ref()
                    .is_some_and(|it| it.contains("health") || it.contains("Paused"))
        });
        let checked: Vec<_> = checked.filter_map(|it| it.id.clone()).collect();
        let monitor = |id: String| async move {
            self.monitor_health(&id, hints).await;
            results().remove(&id);
        };
        futures::stream::iter(checked).for_each_concurrent(None, monitor).await;
    }

    async fn monitor_health(
        &self,
        id: &str,
        hints: &mpsc::Sender<ContainerChangeHint>,
    ) -> Option<()> {
        let first = loop {
            match self.inspect_raw(id).await {
                Err(Error::Missing) => return None,
                Err(_) => self.env.clock.sleep(DEFAULT_DURATION).await,
                Ok(found) => break found,
            }
        };
        let (check, health) = (EngineHealthCheck::of(&first)?, health_of(&first)?);
        let task = spec::task_of(first.config.as_ref()?.labels.as_ref()?.iter())?;
        let results = || self.health_results.lock();
        let of_engine =
            HealthResult { status: health.status?, failing_streak: health.failing_streak? };
        let mut result = results().get(id).map_or(of_engine, |it| it.result);
        loop {
            self.env.clock.sleep(check.interval).await;
            match self.health_check_action(id, health).await {
                HealthCheckAction::Run => {}
                HealthCheckAction::Skip => continue,
                HealthCheckAction::End => return None,
            }
            let outcome = self.run_check(id, command(&check.argv), check.timeout).await;
            let next = match &outcome {
                Ok(Ok(())) => HealthResult { status: HealthStatusEnum::HEALTHY, failing_streak: 0 },
                Err(Error::Unreachable(_)) => continue,
                // A pause makes a check fail.
                _ if self.health_check_action(id, health).await != HealthCheckAction::Run => {
                    continue;
                }
                _ => check.after_failure(result, self.env.clock.now()),
            };
            let failure = outcome.unwrap_or_else(|error| Err(error.to_string().into())).err();
            let failure = failure.map(|it| with_output(&it.reason, &it.output));
            results().insert(id.to_owned(), LastHealthCheck { result: next, failure });
            if std::mem::replace(&mut result, next).status != next.status {
                hints.send(Some(task)).await.ok()?;
            }
        }
    }

    async fn health_check_action(&self, id: &str, first: &Health) -> HealthCheckAction {
        let found = match self.inspect_raw(id).await {
            Ok(found) => found,
            Err(Error::Missing) => return HealthCheckAction::End,
            Err(_) => return HealthCheckAction::Skip,
        };
        match found.state.as_ref().and_then(|it| it.status) {
            _ if health_of(&found).is_none_or(|it| it.log != first.log) => HealthCheckAction::End,
            Some(ContainerStateStatusEnum::RUNNING) => HealthCheckAction::Run,
            Some(ContainerStateStatusEnum::PAUSED) => HealthCheckAction::Skip,
            _ => HealthCheckAction::End,
        }
    }

    /// Replaces the outdated health in the engine's description of a container.
    pub(super) fn apply_health_result(&self, id: &str, container: &mut ContainerInspectResponse) {
        let results = self.health_results.lock();
        let health = container.state.as_mut().and_then(|it| it.health.as_mut());
        if let Some((health, LastHealthCheck { result, failure })) = health.zip(results.get(id)) {
            let entry = |output| HealthcheckResult { output: Some(output), ..Default::default() };
            health.log = failure.clone().map(|it| vec![entry(it)]);
            (health.status, health.failing_streak) =
                (Some(result.status), Some(result.failing_streak));
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn failures_count_after_the_start_period_or_a_success() {
        let container = json!({
            "Config": { "Healthcheck": { "Test": ["CMD-SHELL", "exit 1"], "Retries": 2, "StartPeriod": 5 } },
            "State": { "StartedAt": "1970-01-01T00:00:00Z" },
        });
        let check = EngineHealthCheck::of(&serde_json::from_value(container).unwrap()).unwrap();
        assert_eq!(check.argv, ["/bin/sh", "-c", "exit 1"]);
        let twice = |status, now| {
            let once =
                check.after_failure(HealthResult { status, failing_streak: 0 }, Timestamp(now));
            assert_eq!(once.status, status);
            check.after_failure(once, Timestamp(now)).status
        };
        assert_eq!(twice(HealthStatusEnum::STARTING, 4), HealthStatusEnum::STARTING);
        assert_eq!(twice(HealthStatusEnum::STARTING, 5), HealthStatusEnum::UNHEALTHY);
        assert_eq!(twice(HealthStatusEnum::HEALTHY, 4), HealthStatusEnum::UNHEALTHY);
    }
}

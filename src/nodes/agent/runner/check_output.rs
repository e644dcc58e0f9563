//! Finds the output of the health check, probe or hook that explains the status of a runner's task.

use swarm_domain::{TaskCondition, TaskState};
use swarm_runtime::{ContainerHealth, ContainerPhase};

use super::TaskRunner;
use crate::runner::probe::MIN_REPORT_INTERVAL;
use crate::step::ObservedContainer;

const AWAITING_CHECK: ContainerPhase = ContainerPhase::Running(ContainerHealth::Starting);

impl TaskRunner {
    /// Returns the output that belongs to a new status with this state and error; empty if there is none.
    pub(super) fn check_output(&self, state: TaskState, error: &str) -> String {
        let is_cause = |reason: &str| !reason.is_empty() && error.ends_with(reason);
        let (probe, hook) = (&self.probes.status, &self.probes.hooks.failure);
        let Some(container) = &self.container else { return String::new() };
        let mut sidecars = container.auxiliaries.iter().filter(|it| it.health_failure.is_some());
        let output = if is_cause(&probe.reason) && !probe.output.is_empty() {
            Some(probe.output.clone())
        } else if is_cause(&hook.reason) {
            Some(hook.output.clone())
        } else if is_cause(&TaskCondition::Unhealthy.to_string()) {
            // Later checks may have failed only because the container was being stopped.
            let is_reported = self.status.condition() == TaskCondition::Unhealthy;
            is_reported
                .then(|| self.status.check_output.clone())
                .or_else(|| container.health_failure.clone())
        } else if state == TaskState::Starting && container.phase == AWAITING_CHECK {
            container.health_failure.clone()
        } else {
            let sidecar = sidecars.find(|it| match it.phase {
                ContainerPhase::Running(ContainerHealth::Unhealthy) => !error.is_empty(),
                phase => phase == AWAITING_CHECK && state == TaskState::Starting,
            });
            sidecar.and_then(|it| Some(format!("{}: {}", it.name, it.health_failure.as_ref()?)))
        };
        output.unwrap_or_default()
    }

    /// Whether the task waits for the result of a health check.
    pub(super) fn awaits_health_check(&self) -> bool {
        let is_own = self.seen == ObservedContainer::Present(AWAITING_CHECK);
        let mut sidecars = self.container.iter().flat_map(|it| &it.auxiliaries);
        match self.status.state {
            TaskState::Starting => is_own || sidecars.any(|it| it.phase == AWAITING_CHECK),
            state => is_own && state == TaskState::Running,
        }
    }

    /// Reports the failed health check that keeps the task in the state `starting`.
    pub(super) async fn report_failing_start(&mut self) {
        let known = &self.status;
        if known.state != TaskState::Starting || !self.awaits_health_check() {
            return;
        }
        let status = self.status_now(known.state, known.message.clone(), known.error.clone());
        let is_due =
            known.check_output.is_empty() || status.at.since(known.at) >= MIN_REPORT_INTERVAL;
        if is_due && status.check_output != known.check_output {
            self.publish(status).await;
        }
    }
}

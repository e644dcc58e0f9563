//! Starts and stops the probes of a runner's task, and applies their results.

use std::sync::Arc;

use swarm_domain::container::probe::{ProbeKind, Probes};
use swarm_domain::{TaskCondition, TaskState, TaskStatus};
use swarm_runtime::{ContainerHealth, ContainerPhase, spec};

use super::TaskRunner;
use super::lifecycle_hooks::TaskHooks;
use crate::runner::probe::{ProbeStatus, ProbeTaskHandle, ProbedTask, StartupAndLivenessState};
use crate::step::{DesiredTaskState, ObservedContainer};
use crate::task_assignment::{TaskAssignment, TaskRunnerInputs};

/// The state of a task's startup, liveness and readiness probes and of its lifecycle hooks.
#[derive(Debug, Default)]
pub(super) struct TaskProbes {
    /// The startup, liveness and readiness probes in the task's spec; `None` until the spec has arrived from a manager.
    wanted: Option<Arc<Probes>>,
    /// Probes the task; `None` while the container is not running or is paused.
    prober: Option<ProbeTaskHandle>,
    pub(super) status: ProbeStatus,
    pub(super) hooks: TaskHooks,
}

impl TaskProbes {
    /// The task error that results from the probes; empty if the task can receive requests.
    pub(super) fn error(&self) -> String {
        match self.status.reason.as_str() {
            "" => String::new(),
            reason => TaskCondition::NotReady(reason).to_string(),
        }
    }

    /// Returns two error messages that say why a task's container is stopped after a failed probe or health check. The
    /// first is reported in the task's status while the container is stopping, the second after it has stopped.
    pub(super) fn reason_to_stop(&self) -> (String, String) {
        match self.status.stage {
            StartupAndLivenessState::Failed => (self.error(), self.status.reason.clone()),
            StartupAndLivenessState::Starting | StartupAndLivenessState::Started => {
                (TaskCondition::Unhealthy.to_string(), TaskCondition::Unhealthy.to_string())
            }
        }
    }

    /// Completes when the probe status changes.
    pub(super) async fn changed(&mut self) {
        let has_ended = match &mut self.prober {
            Some(prober) => prober.status.changed().await.is_err(),
            None => true,
        };
        if has_ended {
            std::future::pending().await
        }
    }
}

/// Returns the liveness probe failure for which a container was stopped, if a previous agent process exited before it
/// could report the task as failed.
pub(super) fn unreported_liveness_failure(status: &TaskStatus) -> Option<String> {
    let TaskCondition::NotReady(reason) = status.condition() else { return None };
    let is_final = reason.starts_with(ProbeKind::Liveness.as_str());
    is_final.then(|| reason.to_owned())
}

impl TaskRunner {
    /// Starts or stops probing as the task's state requires, and fetches the latest probe status.
    pub(super) fn update_probes(&mut self, wanted: &TaskAssignment) {
        let Some(inputs) = &wanted.inputs else { return };
        if self.probes.wanted.is_none() {
            // The labels were checked when the service was written.
            let probes = Probes::of(&inputs.spec).unwrap_or_default();
            self.probes.status = ProbeStatus::initial(&probes, &self.status);
            self.probes.wanted = Some(Arc::new(probes));
        }
        if let Some(prober) = &mut self.probes.prober {
            self.probes.status = prober.status.borrow_and_update().clone();
        }
        let runs = match self.seen {
            // A pending inspection does not restart the probes.
            ObservedContainer::Unknown => self.probes.prober.is_some(),
            ObservedContainer::Present(ContainerPhase::Running(_)) => true,
            ObservedContainer::Present(ContainerPhase::Created | ContainerPhase::Exited { .. })
            | ObservedContainer::Absent => false,
        };
        let is_due = runs
            && !self.has_start_hooks(wanted)
            && !wanted.is_paused
            && wanted.goal <= DesiredTaskState::Run
            && self.status.state >= TaskState::Starting
            && !self.status.state.is_terminal();
        if !is_due {
            self.probes.prober = None;
        } else if self.probes.prober.is_none() {
            self.probes.prober = self.prober(inputs);
        }
    }

    fn prober(&self, inputs: &TaskRunnerInputs) -> Option<ProbeTaskHandle> {
        let probes = self.probes.wanted.as_ref().filter(|it| it.iter().next().is_some())?;
        let context = &self.context;
        let task = ProbedTask {
            id: self.task,
            container: self.container.as_ref()?.id.clone(),
            addr: spec::address(&inputs.task, &inputs.spec),
            probes: Arc::clone(probes),
            age: context.env.clock.now().since(self.status.at),
        };
        let (env, runtime) = (context.env.clone(), Arc::clone(&context.runtime));
        Some(ProbeTaskHandle::start(env, runtime, &context.scope, task, self.probes.status.clone()))
    }

    /// Whether the task's reported error differs from the result of its probes.
    pub(super) fn has_probe_update(&self) -> bool {
        let (told, error) = (&self.status.error, self.probes.error());
        let has_new_output = !self.probes.status.output.is_empty()
            && self.check_output(self.status.state, &error) != self.status.check_output;
        has_new_output
            || *told != error && (!error.is_empty() || self.status.condition().is_not_ready())
    }

    pub(super) async fn report_probe_status(&mut self) {
        let (state, message) = (self.status.state, self.status.message.clone());
        let status = self.status_now(state, message, self.probes.error());
        self.publish(status).await;
    }

    /// Publishes to this node's load balancing whether the task can receive requests.
    pub(super) fn publish_local(&self, wanted: &TaskAssignment) {
        if self.seen == ObservedContainer::Unknown && wanted.goal <= DesiredTaskState::Run {
            return;
        }
        // For a task that was healthy before, `Starting` only means that the engine was restarted
        // and has not probed yet; a task that really starts is not in state `Running`.
        let well = match self.seen {
            ObservedContainer::Present(ContainerPhase::Running(health)) => {
                health != ContainerHealth::Unhealthy
            }
            ObservedContainer::Present(ContainerPhase::Created | ContainerPhase::Exited { .. })
            | ObservedContainer::Absent
            | ObservedContainer::Unknown => false,
        };
        let goes = wanted.goal <= DesiredTaskState::Run && !wanted.is_paused;
        let serving = goes && self.status.serves() && well;
        self.context.channels.tasks.set_local(self.task, Some(serving));
    }
}

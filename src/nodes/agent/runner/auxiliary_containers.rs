//! Starts a task's auxiliary containers in order, restarts its sidecars, and fails the task if an auxiliary container
//! fails.

use std::sync::Arc;
use std::time::Duration;

use swarm_domain::container::auxiliary::AuxiliarySpec;
use swarm_domain::{TaskCondition, TaskState};
use swarm_env::{ExponentialBackoff, Instant};
use swarm_runtime::spec::group::PAUSE_CONTAINER;
use swarm_runtime::{Container, ContainerPhase};

use super::{RunnerLoopControl, TaskRunner};
use crate::step::ObservedContainer;
use crate::step::auxiliary::{self, AuxiliaryContainerAction};
use crate::task_assignment::TaskAssignment;

/// The restart backoff is reset after a sidecar has run for this long.
const BACKOFF_RESET_AFTER: Duration = Duration::from_secs(600);
/// Delay before a sidecar that has exited is restarted.
const RESTART_BACKOFF: ExponentialBackoff =
    ExponentialBackoff::new(Duration::from_secs(1), Duration::from_secs(300));

#[derive(Debug)]
pub(super) struct SidecarRestartBackoff {
    back_off: ExponentialBackoff,
    due: Option<Instant>,
    last: Instant,
}

impl Default for SidecarRestartBackoff {
    fn default() -> Self {
        Self { back_off: RESTART_BACKOFF, due: None, last: Instant::default() }
    }
}

fn auxiliaries(wanted: &TaskAssignment) -> &[AuxiliarySpec] {
    wanted.inputs.as_ref().map_or(&[], |it| &it.spec.task_template.companions)
}

impl TaskRunner {
    /// The next action for the task's auxiliary containers, and whether one of them is running.
    pub(super) fn auxiliary_action(
        &self,
        wanted: &TaskAssignment,
    ) -> (AuxiliaryContainerAction, bool) {
        let Some(container) = &self.container else {
            return (AuxiliaryContainerAction::Nothing, false);
        };
        let runs =
            container.auxiliaries.iter().any(|it| matches!(it.phase, ContainerPhase::Running(_)));
        (auxiliary::next_action(auxiliaries(wanted), &container.auxiliaries, container.phase), runs)
    }

    /// Records the IDs of the task's sidecar and init containers in the agent's shared state, so that their resource
    /// usage is measured.
    pub(super) fn publish_auxiliaries(&self, found: &Container) {
        let auxiliaries = found.auxiliaries.iter().filter(|it| it.name != PAUSE_CONTAINER);
        let ids = auxiliaries.map(|it| it.id.clone()).collect();
        self.context.channels.tasks.set_auxiliary_containers(self.task, ids);
    }

    /// Restarts a sidecar that has exited, with exponential backoff.
    pub(super) async fn restart_sidecar(
        &mut self,
        index: usize,
        wanted: &TaskAssignment,
    ) -> RunnerLoopControl {
        let clock = Arc::clone(&self.context.env.clock);
        let now = clock.instant();
        let SidecarRestartBackoff { back_off, due, last } = &mut self.sidecar_restart;
        let rest = match *due {
            Some(due_at) if now < due_at => due_at.since(now),
            Some(_) => {
                (*due, *last) = (None, now);
                self.start(wanted, Some(index)).await;
                return RunnerLoopControl::Continue;
            }
            None => {
                if now.since(*last) >= BACKOFF_RESET_AFTER {
                    back_off.reset();
                }
                let rest = back_off.advance();
                *due = Some(now.after(rest));
                let failure_reason = self.failure_reason(index, wanted);
                self.report_error(format!("{failure_reason}: restarting in {} s", rest.as_secs()))
                    .await;
                rest
            }
        };
        clock.timeout(rest, self.wait_for_event()).await.unwrap_or(RunnerLoopControl::Continue)
    }

    fn failure_reason(&self, index: usize, wanted: &TaskAssignment) -> String {
        let others = self.container.as_ref().map_or(&[][..], |it| &it.auxiliaries);
        auxiliary::failure_reason(auxiliaries(wanted), others, index)
    }

    pub(super) fn auxiliary_name(wanted: &TaskAssignment, index: usize) -> String {
        auxiliary::name(auxiliaries(wanted), index).to_owned()
    }

    /// Stops the auxiliary containers after the task's main container has exited.
    pub(super) async fn stop_auxiliaries(&mut self, wanted: &TaskAssignment) {
        if self.status.serves() {
            // The task must receive no requests while they stop.
            self.stop_serving(&TaskCondition::NotReady("its container has ended").to_string())
                .await;
        }
        self.stop(wanted).await;
    }

    /// Fails the task because of one of its auxiliary containers.
    pub(super) async fn fail(&mut self, index: usize, wanted: &TaskAssignment) {
        let failure_reason = self.failure_reason(index, wanted);
        if self.status.serves() {
            self.stop_serving(&TaskCondition::NotReady(&failure_reason).to_string()).await;
        }
        let context = Arc::clone(&self.context);
        match context.runtime.stop(self.task, super::operations::grace_period(wanted)).await {
            Ok(()) => {
                self.finish(TaskState::Failed, failure_reason).await;
                self.seen = ObservedContainer::Unknown;
            }
            Err(error) => self.handle_error(error).await,
        }
    }
}

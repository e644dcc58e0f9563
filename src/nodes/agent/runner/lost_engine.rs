//! Reports that a task has ended while its engine hangs or is gone, so that its successor does not wait for the engine.

use std::sync::Arc;
use std::time::Duration;

use swarm_domain::node::Description;
use swarm_domain::node::degradation::DegradationKind;
use swarm_domain::{TaskCondition, TaskState};
use swarm_runtime::{ContainerPhase, Error, FenceAction};

use super::TaskRunner;
use crate::step::{DesiredTaskState, ObservedContainer};

/// How long the agent waits before it reports a container that exited while the engine is unreachable. Within this time
/// the engine may come back and provide the exit code.
const EXIT_CODE_TIMEOUT: Duration = Duration::from_secs(10);
/// How often the kernel is asked about a container's process while the engine does not respond.
const PROCESS_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The exit code that a starting engine gives to the containers whose end it has not seen.
const UNKNOWN_EXIT_CODE: i64 = 255;

impl TaskRunner {
    /// Whether neither a daemon nor the engine has seen the container end, as in a power loss.
    pub(super) const fn has_ended_with_host(&self) -> bool {
        matches!(
            self.first_seen,
            ObservedContainer::Present(ContainerPhase::Exited { code: UNKNOWN_EXIT_CODE, .. })
        )
    }

    /// Whether the process of a running task has exited, according to the kernel: an engine that is stopped stops its
    /// containers too, unless it has `live-restore`.
    pub(super) fn has_vanished(&self) -> bool {
        let container = self.status.container.as_ref();
        let runs = self.status.state == TaskState::Running;
        runs && container.is_some_and(|it| self.context.runtime.has_ended(it))
    }

    /// Waits until the process of a running task has exited while the engine does not respond, and returns the engine's
    /// error. An engine that hangs sends no event.
    pub(super) fn exit_without_engine(&self) -> impl Future<Output = Error> + use<> {
        let context = Arc::clone(&self.context);
        let runs = self.status.state == TaskState::Running;
        let container = self.status.container.clone().filter(|_| runs);
        async move {
            let Some(container) = container else { return std::future::pending().await };
            let mut descriptions = context.channels.reports.description.subscribe();
            loop {
                drop(descriptions.wait_for(|it| engine_error(it.as_ref()).is_some()).await);
                context.env.clock.sleep(PROCESS_POLL_INTERVAL).await;
                let error = engine_error(descriptions.borrow().as_ref());
                if let Some(error) = error.filter(|_| context.runtime.has_ended(&container)) {
                    return error;
                }
            }
        }
    }

    /// Takes a task whose process has exited out of load balancing, and ends it unless the engine returns in time.
    pub(super) async fn report_vanished(&mut self, error: Error) {
        self.seen = ObservedContainer::Unknown;
        self.stop_serving(&TaskCondition::Vanished.to_string()).await;
        let now = self.context.env.clock.instant();
        if now.since(*self.ended_by.get_or_insert(now)) < EXIT_CODE_TIMEOUT {
            return self.handle_error(error).await;
        }
        if self.wanted.borrow().is_once() {
            // A sidecar must not write beside the successor. The kernel is asked first, and the engine will not respond.
            let kill = self.context.runtime.fence(self.task, FenceAction::Kill);
            drop(self.context.env.clock.timeout(self.context.timing.kill_timeout, kill).await);
        }
        if self.wanted.borrow().goal > DesiredTaskState::Run {
            self.report_state(TaskState::Shutdown).await;
        } else {
            self.finish(TaskState::Failed, TaskCondition::Vanished.to_string()).await;
        }
    }

    /// Whether the task was told to stop before anybody asked the engine to start it. That is certain only if no earlier
    /// daemon has had the task, since its last status may be lost.
    pub(super) fn is_stopped_before_start(&self) -> bool {
        self.first_seen == ObservedContainer::Absent
            && self.status.state < TaskState::Starting
            && matches!(
                self.wanted.borrow().goal,
                DesiredTaskState::Stop | DesiredTaskState::Remove
            )
    }
}

fn engine_error(description: Option<&Description>) -> Option<Error> {
    let description =
        description.filter(|it| it.degradation() == Some(DegradationKind::NoEngine))?;
    Some(Error::Unreachable(description.degraded.clone()))
}

//! Reports the state of a runner's task.

use std::time::Duration;

use swarm_domain::task::ContainerStatus;
use swarm_domain::task::exit_status::exit_error;
use swarm_domain::{TaskState, TaskStatus};
use swarm_runtime::ContainerPhase;

use super::TaskRunner;

impl TaskRunner {
    /// Reports a task's new state to the managers, with the status message that Docker uses for that state.
    pub(super) async fn report_state(&mut self, state: TaskState) {
        let message = match state {
            TaskState::Accepted => "accepted",
            TaskState::Preparing => "preparing",
            TaskState::Ready => "prepared",
            TaskState::Starting => "starting",
            TaskState::Running => "started",
            TaskState::Complete => "finished",
            TaskState::Shutdown => "shutdown",
            TaskState::New
            | TaskState::Pending
            | TaskState::Assigned
            | TaskState::Failed
            | TaskState::Rejected
            | TaskState::Remove
            | TaskState::Orphaned => state.as_str(),
        };
        let error = match state {
            TaskState::Shutdown => self.shutdown_error(),
            TaskState::Running => self.probes.error(),
            _ => String::new(),
        };
        let status = self.status_now(state, message.to_owned(), error);
        self.publish(status).await;
    }

    pub(super) fn status_now(
        &self,
        state: TaskState,
        message: String,
        error: String,
    ) -> TaskStatus {
        let container = self.container.as_ref();
        let (exit_code, oom_killed) = match container.map(|container| container.phase) {
            Some(ContainerPhase::Exited { code, oom_killed, .. }) => (Some(code), oom_killed),
            Some(ContainerPhase::Created | ContainerPhase::Running(_)) | None => (None, false),
        };
        // Of two reports of the same state the later one counts, so `at` must grow even if the host's clock was set back.
        let earliest =
            (state <= self.status.state).then(|| self.status.at.after(Duration::from_nanos(1)));
        let at = self.context.env.clock.now().max(earliest.unwrap_or_default());
        let started_at = self.status.container.as_ref().and_then(|it| it.started_at);
        let started_at = started_at.or_else(|| (state == TaskState::Starting).then_some(at));
        TaskStatus {
            state,
            at,
            message,
            check_output: self.check_output(state, &error),
            error,
            container: container.map_or_else(
                || self.status.container.clone(),
                |container| {
                    let (id, pid) = (container.id.clone(), container.pid);
                    let listens = container.listens;
                    Some(ContainerStatus { id, pid, exit_code, oom_killed, listens, started_at })
                },
            ),
            ports: container.map_or_else(Vec::new, |container| container.ports.clone()),
        }
    }

    pub(super) async fn publish(&mut self, status: TaskStatus) {
        self.status = status.clone();
        let (task, state, error) = (self.task, status.state, &status.error);
        tracing::info!(task.id = %task, %state, error, "task changed state");
        self.context.channels.tasks.report(task, status).await;
    }

    /// Reports the task's terminal state to the managers.
    pub(super) async fn finish(&mut self, state: TaskState, error: String) {
        let message = match state {
            TaskState::Complete => "finished".to_owned(),
            _ => self.status.message.clone(),
        };
        let status = self.status_now(state, message, error);
        self.publish(status).await;
    }

    pub(super) async fn report_exit(&mut self, code: i64, cause: Option<&str>) {
        match (code, cause) {
            _ if self.has_ended_with_host() => {
                self.finish(TaskState::Failed, swarm_domain::TaskCondition::Vanished.to_string())
                    .await;
            }
            (0, None) => self.finish(TaskState::Complete, String::new()).await,
            (0, Some(cause)) => self.finish(TaskState::Failed, cause.to_owned()).await,
            (code, None) => self.finish(TaskState::Failed, exit_error(code)).await,
            (code, Some(cause)) => {
                let error = format!("{}: {cause}", exit_error(code));
                self.finish(TaskState::Failed, error).await;
            }
        }
    }
}

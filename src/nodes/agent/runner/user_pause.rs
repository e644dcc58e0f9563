//! Pauses and unpauses a task's container at a user's request.

use std::time::Duration;

use swarm_domain::TaskState;
use swarm_domain::task::PauseReason;
use swarm_runtime::{Error, PauseState};

use super::TaskRunner;
use crate::step::ObservedContainer;
use crate::task_assignment::TaskAssignment;

/// How long a user's pause waits for the end of a volume copy's pause, before the runner decides anew what to do.
const PAUSE_LOCK_TIMEOUT: Duration = Duration::from_millis(500);

impl TaskRunner {
    /// Whether the task's container must be paused or unpaused to match its desired state. The agent notes in the task's
    /// status message when it pauses a container, and unpauses only such containers. So a container that a user paused
    /// directly on this host stays paused.
    pub(super) fn pause_change(&self, wanted: &TaskAssignment) -> Option<PauseState> {
        match (wanted.is_paused, self.status.pause_reason() == Some(PauseReason::User)) {
            (true, false) => Some(PauseState::Paused),
            (false, true) => Some(PauseState::Resumed),
            (true, true) | (false, false) => None,
        }
    }

    pub(super) async fn set_paused(&mut self, motion: PauseState) {
        let id = self.container.as_ref().map_or("", |it| &it.id);
        let lock = self.context.channels.volumes.pauses.lock_of(id);
        let locked = self.context.env.clock.timeout(PAUSE_LOCK_TIMEOUT, lock.lock()).await;
        let Ok(_lock) = locked else { return };
        let done = {
            let _permit = self.context.operation_permits.acquire().await;
            self.context.runtime.set_paused(self.task, motion).await
        };
        match (done, motion) {
            (Ok(()), PauseState::Paused) => {
                let message = PauseReason::User.to_string();
                let status = self.status_now(TaskState::Running, message, String::new());
                self.publish(status).await;
            }
            (Ok(()), PauseState::Resumed) => self.report_state(TaskState::Running).await,
            (Err(Error::Missing), _) => self.seen = ObservedContainer::Unknown,
            // A container that cannot be paused keeps running.
            (Err(error), _) => self.retry_later(error.to_string()).await,
        }
    }
}

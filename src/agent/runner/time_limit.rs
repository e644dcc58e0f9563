//! The time limit of a job's tasks: a container that runs for longer is stopped, and its task has failed.

use std::time::Duration;

use swarm_domain::{TaskCondition, TaskState};

use super::TaskRunner;
use crate::worker::TaskAssignment;

impl TaskRunner {
    /// How long the task may keep running; `None` if it has no limit or is not running. If a previous agent process
    /// started the task, the time counts from its last status report.
    pub(super) fn time_left(&mut self, wanted: &TaskAssignment) -> Option<Duration> {
        let limit = wanted.inputs.as_ref()?.spec.time_limit().ok()??;
        if self.status.state != TaskState::Running {
            return None;
        }
        let began = *self.running_since.get_or_insert(self.status.at);
        let now = self.context.env.clock.now();
        Some(limit.duration().saturating_sub(now.since(began)))
    }

    /// If the task has exceeded its maximum run time, returns two error messages for the task's status: one to report
    /// while the container is stopping, and one to report after it has stopped.
    pub(super) fn time_limit_errors(
        &mut self,
        wanted: &TaskAssignment,
    ) -> Option<(String, String)> {
        self.time_left(wanted).filter(Duration::is_zero)?;
        let limit = wanted.inputs.as_ref()?.spec.time_limit().ok()??;
        let seconds = limit.duration().as_secs();
        let reason = format!("stopped after its time limit of {seconds} s");
        Some((TaskCondition::NotReady(&reason).to_string(), reason))
    }
}

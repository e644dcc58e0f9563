//! The reasons for which the node stops a running container and fails its task, apart from health: the time limit of a job, and
//! the loss of its network interface.

use std::time::Duration;

use swarm_domain::{TaskCondition, TaskState};

use super::TaskRunner;
use crate::task_assignment::TaskAssignment;

/// Whether a task had its network interface before its container was last inspected. A container that exits loses it too, so only
/// a later inspection tells the two apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NetworkInterfaceState {
    Present,
    Removed,
}

impl TaskRunner {
    pub(super) fn current_network_interface(&self) -> NetworkInterfaceState {
        match self.context.channels.network.disconnected_tasks.borrow().contains(&self.task) {
            true => NetworkInterfaceState::Removed,
            false => NetworkInterfaceState::Present,
        }
    }

    /// Returns how long the container may still run; `None` if it has no time limit or does not run.
    pub(super) fn time_left(&mut self, wanted: &TaskAssignment) -> Option<Duration> {
        let limit = wanted.inputs.as_ref()?.spec.time_limit().ok()??;
        if self.status.state != TaskState::Running {
            return None;
        }
        // The wall clock is read once, for the time under an earlier daemon, so that setting it stops no job.
        let clock = &self.context.env.clock;
        let left = || limit.duration().saturating_sub(clock.now().since(self.status.at));
        let end = *self.time_limit_end.get_or_insert_with(|| clock.instant().after(left()));
        Some(end.since(clock.instant()))
    }

    /// If the container must be stopped, returns the task's errors while it stops and afterwards.
    pub(super) fn forced_stop_errors(
        &mut self,
        wanted: &TaskAssignment,
    ) -> Option<(String, String)> {
        let reason = if self.network_interface == NetworkInterfaceState::Removed {
            "another program removed the container's network interface".to_owned()
        } else {
            self.time_left(wanted).filter(Duration::is_zero)?;
            let limit = wanted.inputs.as_ref()?.spec.time_limit().ok()??;
            format!("stopped after its time limit of {} s", limit.duration().as_secs())
        };
        Some((TaskCondition::NotReady(&reason).to_string(), reason))
    }
}

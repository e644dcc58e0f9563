//! A task that replaces a failed one is prepared at once and starts after the restart delay. If the engine refuses to
//! prepare it, for example because a bind path or the image is missing, the delay is used for retries: once the cause is
//! gone, the task may start early.

use std::path::Path;
use std::time::Duration;

use swarm_domain::{ServiceSpec, TaskState};

use super::TaskRunner;
use crate::step::{DesiredTaskState, ObservedContainer, TaskStartCondition};
use crate::task_assignment::TaskAssignment;

/// Returns the first device in a container spec that does not exist on this host. The engine checks devices only when a
/// container starts. The agent checks earlier, so that a task in its restart delay can retry and notice when the device
/// appears.
pub(super) fn missing_device(spec: &ServiceSpec) -> Option<&str> {
    let devices = spec.task_template.containers().flat_map(|it| &it.devices);
    let mut paths = devices.map(|it| it.path_on_host.as_str());
    paths.find(|path| !Path::new(path).exists())
}

impl TaskRunner {
    /// Whether the task must wait before it starts.
    pub(super) fn start_gate(&mut self, wanted: &TaskAssignment) -> TaskStartCondition {
        let Some(inputs) = &wanted.inputs else { return TaskStartCondition::Open };
        if wanted.may_be_duplicate() {
            return TaskStartCondition::AwaitingManager;
        }
        let clock = &self.context.env.clock;
        let task = &inputs.task;
        // The node can wait for a restart delay itself; only the managers can tell when the replaced task has stopped.
        if wanted.goal == DesiredTaskState::Prepare && task.not_before <= task.meta.created_at {
            return TaskStartCondition::AwaitingManager;
        }
        // The clocks of the cluster and this node may differ: the delay counts from the task's
        // arrival at most.
        let due_at = *self.due_at.get_or_insert_with(|| {
            let delay = task.not_before.since(task.meta.created_at);
            clock.instant().after(delay.min(task.not_before.since(clock.now())))
        });
        if clock.instant() < due_at {
            TaskStartCondition::RestartDelay
        } else {
            TaskStartCondition::Open
        }
    }

    /// Waits until the task may start.
    pub(super) async fn wait_for_restart_delay(&mut self) {
        let now = self.context.env.clock.instant();
        let rest = self.due_at.map_or(Duration::ZERO, |due| due.since(now));
        tokio::select! {
            biased;
            _ = self.wanted.changed() => {}
            // `docker system prune` removes a container that has not started yet.
            () = self.hint.notified() => self.seen = ObservedContainer::Unknown,
            () = self.context.env.clock.sleep(rest) => {}
        }
    }

    /// Whether the task's image and container are being prepared while the task waits out its restart delay.
    pub(super) fn is_in_restart_delay(&self) -> bool {
        let now = self.context.env.clock.instant();
        self.status.state < TaskState::Starting && self.due_at.is_some_and(|due| now < due)
    }

    /// Waits briefly before the next attempt to pull the task's image or create its container.
    pub(super) async fn retry_preparation(&mut self, error: String) {
        self.refused = true;
        // The registry is queried once; after that, only an image that appears on this node counts.
        self.image_missing = false;
        self.retry_later(error).await;
    }

    /// Lets a task start without waiting for the rest of its restart delay, if pulling its image or creating its
    /// container failed earlier and has now succeeded. The cause of the failure is then gone.
    pub(super) fn skip_delay_after_recovery(&mut self) {
        if std::mem::take(&mut self.refused) {
            self.due_at = Some(self.context.env.clock.instant());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_device_is_reported() {
        let spec = |paths: &[&str]| {
            let devices = paths.iter().map(|path| serde_json::json!({ "PathOnHost": path }));
            let container = serde_json::json!({ "Devices": devices.collect::<Vec<_>>() });
            let spec = serde_json::json!({ "TaskTemplate": { "ContainerSpec": container } });
            serde_json::from_value::<ServiceSpec>(spec).unwrap()
        };
        assert_eq!(missing_device(&spec(&["/dev/null"])), None);
        assert_eq!(missing_device(&spec(&["/dev/null", "/dev/none"])), Some("/dev/none"));
    }
}

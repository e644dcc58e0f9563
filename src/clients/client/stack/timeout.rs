//! The timeout of a stack's deployment, and the reasons why services are not ready when it expires.

use std::time::Duration;

use swarm_values::units;

use crate::follow::ObservedServiceState;
use crate::os::MonotonicInstant;

/// A limit on the total time for which a deployment waits for its services.
#[derive(Clone, Copy, Debug)]
pub(super) struct DeployTimeout {
    started: MonotonicInstant,
    limit: Duration,
}

impl DeployTimeout {
    /// Starts a timeout that expires after `limit`.
    pub(super) fn start(limit: Duration) -> Self {
        Self { started: MonotonicInstant::now(), limit }
    }

    /// Returns the time until the timeout expires.
    pub(super) fn remaining(self) -> Duration {
        self.limit.saturating_sub(self.started.elapsed())
    }

    /// Whether the time limit has passed.
    pub(super) fn has_expired(self) -> bool {
        self.remaining().is_zero()
    }

    /// Returns the first line of the error message for a stack deployment that has timed out.
    pub(super) fn message(self, stack: &str) -> String {
        let limit = units::go_duration(u64::try_from(self.limit.as_nanos()).unwrap_or(u64::MAX));
        format!("timed out after {limit} waiting for stack {stack}: see `swarm stack ps {stack}`")
    }
}

/// Returns the message that a service of the stack is not ready, with the reason.
pub(super) fn unready_reason(snapshot: &ObservedServiceState) -> String {
    let (service, progress) = (&snapshot.service, &snapshot.progress);
    let reason = snapshot.unready_reason();
    let (name, running, wanted) = (&service.spec.name, progress.running, progress.wanted);
    format!("service {name} is not ready ({running} out of {wanted} tasks): {reason}")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn reason_is_the_tasks_error_or_else_their_state() {
        let reason = |status: serde_json::Value| {
            let service = json!({"Spec": {"Name": "web", "Mode": {"Replicated": {"Replicas": 1}}}});
            let task = json!({"Slot": 1, "DesiredState": "running", "Status": status});
            let tasks = [serde_json::from_value(task).unwrap()];
            unready_reason(&ObservedServiceState::new(
                serde_json::from_value(service).unwrap(),
                &tasks,
                &[],
            ))
        };
        assert_eq!(
            reason(json!({"State": "pending", "Err": "no suitable node"})),
            "service web is not ready (0 out of 1 tasks): no suitable node"
        );
        assert!(reason(json!({"State": "preparing"})).ends_with("its tasks are preparing"));
    }
}

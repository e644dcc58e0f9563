//! Tells a worker, which does its work, exits with 0 and is started again, from a container in a crash loop.

use std::time::Duration;

use super::policy::{RestartCondition, RestartPolicy};
use crate::route::has_routing_labels;
use crate::{ServiceSpec, Task, TaskState};

/// A container that exits sooner has hardly started, and is restarted in a tight loop unless its restart delay is long.
const MIN_RUN_TIME: Duration = Duration::from_secs(10);
/// A restart delay from this length is the interval at which a user wants the work done.
const MIN_INTERVAL: Duration = Duration::from_secs(30);

/// Whether a task has ended as a worker's run does, which is no failure. `spec` is the task's own. A service with a route or a
/// published port is no worker, because its clients get no response between two runs.
pub fn is_finished_run(spec: &ServiceSpec, task: &Task) -> bool {
    if task.status.state != TaskState::Complete {
        return false;
    }
    let policy = spec.restart_policy();
    let delay = policy.delay.unwrap_or(RestartPolicy::DEFAULT_DELAY).duration();
    let has_clients = has_routing_labels(&spec.labels)
        || spec.endpoint_spec.as_ref().is_some_and(|it| !it.ports.is_empty());
    policy.condition.unwrap_or_default() == RestartCondition::Any
        && !has_clients
        && (delay >= MIN_INTERVAL || run_time(task) >= MIN_RUN_TIME)
}

/// If the node has not reported the container's start, this includes the wait for a node and for the image.
fn run_time(task: &Task) -> Duration {
    match task.status.container.as_ref().and_then(|it| it.started_at) {
        Some(started_at) => task.status.at.since(started_at),
        None => task.meta.updated_at.since(task.began()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::fixtures::task;
    use crate::task::ContainerStatus;

    #[test]
    fn only_a_clean_exit_after_some_time_or_before_a_long_delay_is_a_finished_run() {
        let restart = |policy| json!({"TaskTemplate": {"RestartPolicy": policy}});
        for (spec, state, seconds, expected) in [
            (json!({}), TaskState::Complete, 55, true),
            (json!({}), TaskState::Complete, 1, false),
            (json!({}), TaskState::Failed, 55, false),
            (restart(json!({"Delay": 60_000_000_000_u64})), TaskState::Complete, 1, true),
            (restart(json!({"Condition": "on-failure"})), TaskState::Complete, 55, false),
            (json!({"Labels": {"swarm.route": "a.test"}}), TaskState::Complete, 55, false),
            (
                json!({"EndpointSpec": {"Ports": [{"TargetPort": 80}]}}),
                TaskState::Complete,
                55,
                false,
            ),
        ] {
            let mut task = task(1, 1);
            task.status.state = state;
            task.meta.updated_at = task.began().after(Duration::from_secs(seconds));
            let found = is_finished_run(&serde_json::from_value(spec.clone()).unwrap(), &task);
            assert_eq!(found, expected, "{spec} {state} after {seconds} s");
        }
    }

    #[test]
    fn the_time_of_a_pull_is_no_work() {
        for (pull_seconds, expected) in [(59, false), (50, true)] {
            let mut task = task(1, 1);
            let after = |seconds| task.began().after(Duration::from_secs(seconds));
            let (started_at, ended_at) = (Some(after(pull_seconds)), after(60));
            (task.status.state, task.status.at) = (TaskState::Complete, ended_at);
            task.meta.updated_at = ended_at;
            task.status.container = Some(ContainerStatus { started_at, ..Default::default() });
            assert_eq!(is_finished_run(&ServiceSpec::default(), &task), expected);
        }
    }
}

//! Decides when the tasks of a service have failed so often that a command stops waiting for it.
//!
//! Many programs exit until their database accepts connections, so a few failures mean nothing. A replica is in a crash loop
//! once it has failed `MIN_FAILURES` times and still fails after a grace period. A task that its node rejects has failed too.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swarm_domain::ServiceSpec;

use crate::reply::ApiTask;

/// The number of failed tasks of one replica from which it may be in a crash loop.
const MIN_FAILURES: usize = 5;
/// How long a replica may keep failing while no other service of its stack is starting.
const GRACE_PERIOD: Duration = Duration::from_secs(60);
/// How long a replica may keep failing even while other services are starting, since those may be waiting for it.
const MAX_GRACE_PERIOD: Duration = Duration::from_secs(5 * 60);

/// The state of the other services of a stack, which a failing service may need.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OtherServicesState {
    /// One of them is pulling its image, starting or running a job, and has not failed.
    Starting,
    /// Waiting for them would change nothing, or there are none.
    Settled,
}

/// Counts the failures of a service's replicas across the polls of one wait. Times are measured from the start of the wait.
#[derive(Debug, Default)]
pub(crate) struct CrashLoopDetector {
    /// The IDs of the failed tasks that were counted; `None` before the first poll.
    counted: Option<BTreeSet<String>>,
    /// The failures by the names of their replicas.
    replicas: BTreeMap<String, ReplicaFailures>,
}

#[derive(Debug, Default)]
struct ReplicaFailures {
    count: usize,
    /// The time of the first failure during the wait.
    first: Option<Duration>,
    /// The time of the first failure since another service was last starting.
    first_since_settled: Option<Duration>,
}

impl CrashLoopDetector {
    /// Counts the failed tasks of one poll.
    pub(crate) fn check(
        &mut self,
        spec: &ServiceSpec,
        failed_tasks: &[ApiTask],
        others: OtherServicesState,
        now: Duration,
    ) -> Result<(), String> {
        let policy = spec.restart_policy();
        // The user has chosen the number of attempts, and the wait ends after the last one.
        if policy.max_attempts.is_some_and(|it| it > 0) && policy.window.is_none_or(|it| it.0 == 0)
        {
            return Ok(());
        }
        let is_first_poll = self.counted.is_none();
        let counted = self.counted.get_or_insert_default();
        for task in failed_tasks.iter().filter(|task| counted.insert(task.id.clone())) {
            let replica = self.replicas.entry(task.short_name(&spec.name)).or_default();
            replica.count += 1;
            // The command may have removed the cause of earlier failures, so they do not start the grace period.
            if is_first_poll {
                continue;
            }
            let is_overdue = now - *replica.first.get_or_insert(now) >= MAX_GRACE_PERIOD
                || now - *replica.first_since_settled.get_or_insert(now) >= GRACE_PERIOD;
            if is_overdue && replica.count >= MIN_FAILURES {
                return Err(message(&spec.name, task, replica.count));
            }
        }
        if others == OtherServicesState::Starting {
            self.replicas.values_mut().for_each(|it| it.first_since_settled = None);
        }
        Ok(())
    }
}

fn message(service: &str, task: &ApiTask, count: usize) -> String {
    let (replica, reason) = (task.short_name(service), task.status.reason().replace('\n', " "));
    let what = if task.status.state == "rejected" { "could not be started" } else { "has failed" };
    format!("service {service} keeps failing: {replica} {what} {count} times: {reason}")
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// The times at which a program that exits at once fails under the default restart policy, in seconds.
    const BACKOFF: [u64; 12] = [1, 6, 11, 16, 21, 31, 51, 91, 151, 211, 271, 331];

    /// Plays failures, each with its time and slot, while other services start until `settled_at`. Returns the time and the
    /// message of the verdict.
    fn verdict(policy: &Value, failures: &[(u64, u64)], settled_at: u64) -> Option<(u64, String)> {
        let spec = json!({"Name": "web", "TaskTemplate": {"RestartPolicy": policy}});
        let spec: ServiceSpec = serde_json::from_value(spec).unwrap();
        let task = |(id, (_, slot)): (usize, &(u64, u64))| {
            let status = json!({"State": "failed", "Err": "exit 3"});
            serde_json::from_value(json!({"ID": id.to_string(), "Slot": slot, "Status": status}))
        };
        let tasks: Vec<ApiTask> = failures.iter().enumerate().map(|it| task(it).unwrap()).collect();
        let mut detector = CrashLoopDetector::default();
        (0..600).find_map(|second| {
            let ended = failures.partition_point(|(at, _)| *at <= second);
            let others = if second < settled_at {
                OtherServicesState::Starting
            } else {
                OtherServicesState::Settled
            };
            let checked =
                detector.check(&spec, &tasks[..ended], others, Duration::from_secs(second));
            checked.err().map(|error| (second, error))
        })
    }

    fn end_of_wait(times: &[u64], settled_at: u64) -> Option<u64> {
        let failures: Vec<_> = times.iter().map(|at| (*at, 1)).collect();
        verdict(&json!({}), &failures, settled_at).map(|(second, _)| second)
    }

    #[test]
    fn a_replica_that_still_fails_after_a_minute_ends_the_wait() {
        let message = "service web keeps failing: web.2 has failed 8 times: exit 3";
        let found = verdict(&json!({}), &BACKOFF.map(|at| (at, 2)), 0);
        assert_eq!(found, Some((91, message.to_owned())));
    }

    #[test]
    fn brief_few_or_scattered_failures_do_not() {
        assert_eq!(end_of_wait(&Vec::from_iter(1..60), 0), None);
        assert_eq!(end_of_wait(&[30, 60, 90, 120], 0), None);
        assert_eq!(verdict(&json!({}), &BACKOFF.map(|at| (at, at)), 0), None);
    }

    #[test]
    fn the_minute_begins_when_the_other_services_have_started_but_not_indefinitely_late() {
        assert_eq!(end_of_wait(&BACKOFF[..9], 100), None);
        assert_eq!(end_of_wait(&BACKOFF, 100), Some(211));
        assert_eq!(end_of_wait(&BACKOFF, u64::MAX), Some(331));
    }

    #[test]
    fn failures_before_the_wait_count_but_do_not_shorten_the_minute() {
        assert_eq!(end_of_wait(&[0, 0, 0, 0, 0, 61], 0), None);
        assert_eq!(end_of_wait(&[0, 0, 0, 0, 0, 30, 90], 0), Some(90));
    }

    #[test]
    fn a_policy_with_a_last_attempt_decides_instead() {
        let failures = BACKOFF.map(|at| (at, 1));
        assert_eq!(verdict(&json!({"MaxAttempts": 20}), &failures, 0), None);
        assert!(verdict(&json!({"MaxAttempts": 20, "Window": 1}), &failures, 0).is_some());
    }
}

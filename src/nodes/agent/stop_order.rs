//! The order in which containers stop together: dependents before their dependencies, each with its own grace period.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use swarm_domain::collections::CollectMap as _;
use swarm_domain::container::hook::{HookAction, Hooks};
use swarm_domain::service::DEPENDS_ON;
use swarm_domain::{AssignmentSet, Nanos, Task, TaskId};
use swarm_runtime::spec;
use tokio::sync::watch;

/// The time that stopping a container may take in addition to its grace period.
const STOP_OVERHEAD: Duration = Duration::from_secs(5);

/// A task that is about to be stopped, with the data needed to stop it in dependency order.
#[derive(Clone, Debug)]
struct StoppingTask {
    service: String,
    /// The services that this task depends on, whose tasks must keep running until this task has stopped.
    dependencies: Vec<String>,
    grace: Duration,
    /// How long all containers of the task may take to stop.
    stop_time: Duration,
    hooks: Vec<HookAction>,
    addr: Option<IpAddr>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct TaskStopOrdering(BTreeMap<TaskId, StoppingTask>);

impl TaskStopOrdering {
    /// Computes the stop order of the tasks in `set` for which the predicate `stops` is true.
    pub(super) fn of(set: &AssignmentSet, stops: impl Fn(&Task) -> bool) -> Self {
        let tasks = set.tasks().filter(|task| stops(task)).filter_map(|task| {
            let spec = &set.spec(task.service, task.spec)?.spec;
            let dependencies = spec.labels.get(DEPENDS_ON).map(String::as_str).unwrap_or_default();
            let stopping = StoppingTask {
                service: spec.name.clone(),
                dependencies: dependencies.split_whitespace().map(str::to_owned).collect(),
                grace: spec.stop_grace().duration(),
                stop_time: spec.stop_time(),
                hooks: Hooks::of(spec).unwrap_or_default().pre_stop,
                addr: spec::address(task, spec),
            };
            Some((task.id, stopping))
        });
        Self(tasks.collect_map())
    }

    /// The IDs of all tasks that are to be stopped.
    pub(super) fn tasks(&self) -> impl Iterator<Item = TaskId> {
        self.0.keys().copied()
    }

    /// The task's grace period; Docker's default for an unknown task.
    pub(super) fn grace(&self, task: TaskId) -> Duration {
        let usual = || Nanos::from_secs(10).duration();
        self.0.get(&task).map_or_else(usual, |it| it.grace)
    }

    /// The pre-stop hooks of a task and the task's IP address; `None` if it has no such hooks.
    pub(super) fn hooks(&self, task: TaskId) -> Option<(&[HookAction], Option<IpAddr>)> {
        let stopping = self.0.get(&task).filter(|it| !it.hooks.is_empty())?;
        Some((&stopping.hooks, stopping.addr))
    }

    /// The tasks that depend on a task, and therefore stop before it.
    pub(super) fn dependents(&self, task: TaskId) -> impl Iterator<Item = TaskId> {
        let service = self.0.get(&task).map(|it| it.service.as_str());
        let needs_it = move |it: &StoppingTask| {
            service.is_some_and(|name| {
                it.service != name && it.dependencies.iter().any(|need| need == name)
            })
        };
        self.0.iter().filter(move |(_, it)| needs_it(it)).map(|(id, _)| *id)
    }

    /// How long the dependents of a task may take to stop.
    pub(super) fn dependents_timeout(&self, task: TaskId) -> Duration {
        self.longest(task, &mut BTreeSet::new())
    }

    /// How long it may take until all tasks have stopped.
    pub(super) fn total_timeout(&self) -> Duration {
        let ends = self.0.iter().map(|(id, it)| {
            self.dependents_timeout(*id).saturating_add(it.stop_time + STOP_OVERHEAD)
        });
        ends.max().unwrap_or_default()
    }

    fn longest(&self, task: TaskId, seen: &mut BTreeSet<TaskId>) -> Duration {
        // The dependency labels may form a cycle.
        if !seen.insert(task) {
            return Duration::ZERO;
        }
        let mut longest = Duration::ZERO;
        for other in self.dependents(task) {
            let stop_time = self.0.get(&other).map(|it| it.stop_time).unwrap_or_default();
            let until = self.longest(other, seen).saturating_add(stop_time + STOP_OVERHEAD);
            longest = longest.max(until);
        }
        seen.remove(&task);
        longest
    }

    /// Waits until all tasks that depend on the given task have stopped.
    pub(super) async fn wait_for_dependents(
        &self,
        task: TaskId,
        ended: &watch::Sender<BTreeSet<TaskId>>,
    ) {
        let before: BTreeSet<TaskId> = self.dependents(task).collect();
        let mut ended = ended.subscribe();
        // The sender outlives the wait.
        ended.wait_for(|ended| before.is_subset(ended)).await.ok();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn order(tasks: &[(u8, &str, &str, u64)]) -> TaskStopOrdering {
        let tasks = tasks.iter().map(|(id, service, dependencies, grace)| {
            let dependencies = dependencies.split_whitespace().map(str::to_owned).collect();
            let grace = Duration::from_secs(*grace);
            (
                TaskId::from_bytes([*id; 16]),
                StoppingTask {
                    service: (*service).to_owned(),
                    dependencies,
                    grace,
                    stop_time: grace,
                    hooks: Vec::new(),
                    addr: None,
                },
            )
        });
        TaskStopOrdering(tasks.collect())
    }

    #[test]
    fn dependency_stops_last_and_waits_for_grace_periods_of_dependents() {
        let id = |number| TaskId::from_bytes([number; 16]);
        let order = order(&[(1, "db", "", 60), (2, "api", "db", 10), (3, "web", "api x", 30)]);
        assert_eq!(order.dependents(id(1)).collect::<Vec<_>>(), [id(2)]);
        assert_eq!(order.dependents(id(3)).count(), 0);
        assert_eq!(
            order.dependents_timeout(id(1)),
            Duration::from_secs(30 + 10) + 2 * STOP_OVERHEAD
        );
        assert_eq!(order.total_timeout(), Duration::from_secs(100) + 3 * STOP_OVERHEAD);
        assert_eq!(order.grace(id(9)), Duration::from_secs(10));
    }

    #[test]
    fn dependency_cycle_terminates() {
        let order = order(&[(1, "a", "b", 1), (2, "b", "a", 1)]);
        assert!(order.total_timeout() < Duration::from_secs(60));
    }
}

//! A model of the containers that really run, which the state cannot show for partitioned nodes: there, agents stop
//! at-most-once tasks by themselves, as late as their clocks permit.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swarm_domain::cluster::timing::Timing;
use swarm_domain::task::Slot;
use swarm_domain::{NodeId, ServiceId, Task, TaskId, TaskState, Timestamp};
use swarm_planner::NodeLivenessLease;
use swarm_state::State;

/// The containers of all nodes.
#[derive(Default)]
pub(crate) struct Containers {
    running: BTreeMap<TaskId, Container>,
    /// Tasks that their cut-off nodes have stopped, and have not reported yet.
    stopped: BTreeSet<TaskId>,
}

struct Container {
    service: ServiceId,
    slot: Slot,
    node: NodeId,
    /// How long the container keeps running without contact with a manager; `None`: indefinitely.
    limit: Option<Duration>,
}

impl Containers {
    /// Whether the node of a task has stopped it by itself.
    pub(crate) fn has_stopped(&self, task: TaskId) -> bool {
        self.stopped.contains(&task)
    }

    /// Follows the agents, and checks that no slot of an at-most-once service has two containers.
    pub(crate) fn follow(
        &mut self,
        state: &State,
        silent: &BTreeMap<NodeId, NodeLivenessLease>,
        now: Timestamp,
    ) {
        self.stopped.retain(|id| state.task(*id).is_some_and(|it| it.may_run()));
        let stopped = &mut self.stopped;
        self.running.retain(|id, it| {
            let Some(lease) = silent.get(&it.node) else { return false };
            let is_over = it.limit.is_some_and(|limit| now.since(lease.renewed_at) >= limit);
            // These nodes report no lease watchdog, so a container outlives its agent.
            let ends = lease.left || lease.closed_at.is_none() && is_over;
            if ends {
                stopped.insert(*id);
            }
            !ends && state.node(it.node).is_some()
        });
        for task in state.tasks.values().filter(|task| runs(task)) {
            let node = task.node.filter(|id| !silent.contains_key(id) && state.node(*id).is_some());
            if let Some(node) = node.filter(|_| !self.stopped.contains(&task.id)) {
                let limit = limit(state, task);
                let (service, slot) = (task.service, task.slot);
                self.running.insert(task.id, Container { service, slot, node, limit });
            }
        }
        let mut places = BTreeSet::new();
        for it in self.running.values() {
            let Some(service) = state.service(it.service).filter(|it| !it.removing) else {
                continue;
            };
            let is_once = state.current_spec(service).is_some_and(|spec| spec.is_once());
            let is_first = places.insert((it.service, it.slot));
            assert!(is_first || !is_once, "{} runs twice in {:?}", service.name, it.slot);
        }
    }
}

fn runs(task: &Task) -> bool {
    matches!(task.status.state, TaskState::Starting | TaskState::Running)
}

/// How long a container may keep running after its node is partitioned from all managers: its agent's clock may run slow
/// by a twelfth, and the leader's may run fast by as much.
fn limit(state: &State, task: &Task) -> Option<Duration> {
    let spec = &state.spec(task.service, task.spec).unwrap().spec;
    let timing = Timing::DEFAULT;
    let limit = timing.fence_timeout + spec.stop_grace().duration() + timing.kill_timeout;
    (spec.is_once() && !task.is_fencing_exempt).then_some(limit * 7 / 6)
}

//! Describes what becomes of the tasks that must leave their node. The planner moves them (`planner/nodes/drain`).
//!
//! The preview of a drain (`planner/preview`) and the progress of a real one both use this description.

use std::sync::Arc;

use swarm_domain::node::drain::{
    RemainingManagerCounts, TaskRelocationOutcome, blocked_replacement_message, down_message,
    drained_message, replacement_failure,
};
use swarm_domain::node::{Availability, Reachability};
use swarm_domain::service::disruption::unsatisfiable_budget_message;
use swarm_domain::task::Slot;
use swarm_domain::task::eviction::EvictionReason;
use swarm_domain::{Node, NodeId, Task, VolumeClaim};

use crate::State;
use crate::volumes::failover::FailoverGroup;

/// What happens to one task when its node is drained or otherwise updated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TaskRelocation {
    pub task: Arc<Task>,
    /// Whether the task moves, stops or waits.
    pub outcome: TaskRelocationOutcome,
    /// The node of the task's replacement, if the replacement has one.
    pub destination: Option<NodeId>,
    /// The reason for the outcome, with advice; empty if the outcome needs no explanation.
    pub reason: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeDrainProgress {
    /// The tasks that are still on the node, and the evicted tasks whose replacements have no node.
    pub tasks: Vec<TaskRelocation>,
    /// The message that ends the drain; `None` while tasks are left on the node.
    pub completion: Option<String>,
}

type OutcomeWithReason = (TaskRelocationOutcome, String);

impl State {
    /// Returns the progress of a node's drain; `None` if the node is not drained.
    pub fn drain_progress(&self, node: &Node) -> Option<NodeDrainProgress> {
        if node.spec.availability != Availability::Drain {
            return None;
        }
        let is_down = node.status.reachability == Reachability::Unreachable;
        let is_left = |task: &Task| task.may_run() && !is_down;
        let is_displaced = |task: &Task| {
            let is_newest = self.later_tasks_of_slot(task).iter().all(|it| it.node.is_none());
            task.eviction == Some(EvictionReason::NodeDrained)
                && is_newest
                && self.replacement_of(task).is_some()
        };
        let tasks = self.tasks_on(node.id).filter(|task| is_left(task) || is_displaced(task));
        let tasks: Vec<_> = tasks.map(|task| self.task_relocation(task)).collect();
        let completion = if is_down {
            Some(down_message(&node.title()))
        } else {
            let is_pending = |it: &TaskRelocation| {
                is_left(&it.task) || it.outcome == TaskRelocationOutcome::WaitsForReplacement
            };
            let is_empty = !tasks.iter().any(is_pending);
            is_empty.then(|| drained_message(&node.title(), self.managers_without(node)))
        };
        Some(NodeDrainProgress { tasks, completion })
    }

    /// Counts the voters that would be left without a node; `None` if it has no vote, so that no quorum needs it.
    pub fn managers_without(&self, node: &Node) -> Option<RemainingManagerCounts> {
        let others = self.voters().filter(|it| it.id != node.id && it.counts_for_quorum());
        node.is_voter().then(|| RemainingManagerCounts {
            total: self.voters().count(),
            reachable_others: others.count(),
        })
    }

    /// Describes what becomes of a task that was evicted or is on a drained node. The task's record may be gone.
    pub fn task_relocation(&self, task: &Arc<Task>) -> TaskRelocation {
        let replacement = self.replacement_of(task);
        let (outcome, reason) = match self.task(task.id) {
            Some(now) if now.is_live() => self.reason_for_staying(now, replacement),
            Some(now) if now.may_run() && !self.is_on_unreachable_node(now) => {
                (TaskRelocationOutcome::Stopping, String::new())
            }
            Some(_) | None => self.outcome_after_stop(task, replacement),
        };
        let destination = replacement.and_then(|it| it.node);
        TaskRelocation { task: Arc::clone(task), outcome, destination, reason }
    }

    /// Returns the tasks that were created in a task's slot after that task, oldest first.
    fn later_tasks_of_slot(&self, task: &Task) -> Vec<&Task> {
        let later = self.tasks_of(task.service).map(Arc::as_ref).filter(|it| {
            (it.slot, it.run) == (task.slot, task.run)
                && it.id != task.id
                && it.meta.created_at >= task.meta.created_at
        });
        let mut later: Vec<_> = later.collect();
        later.sort_by_key(|it| it.meta.created_at);
        later
    }

    fn replacement_of(&self, task: &Task) -> Option<&Task> {
        self.later_tasks_of_slot(task).into_iter().rfind(|it| it.is_live())
    }

    fn reason_for_staying(&self, task: &Task, replacement: Option<&Task>) -> OutcomeWithReason {
        let service = self.service(task.service);
        if service.and_then(|it| self.current_spec(it)).is_some_and(|it| it.is_attachment()) {
            let reason = "a drain does not stop standalone containers: stop this one on its host";
            return (TaskRelocationOutcome::Stays, reason.to_owned());
        }
        if let Some(node) = self.reached_silent_nodes().awaited_by(self, task) {
            let reason = format!("the drain {}", self.silent_node_wait_message(node));
            return (TaskRelocationOutcome::Blocked, reason);
        }
        if let Some(wait) = self.disruption_budget_wait(task) {
            let never = service.and_then(|service| {
                let it = self.disruption_status(service)?;
                unsatisfiable_budget_message(
                    &service.name,
                    it.available(),
                    it.replicas,
                    it.required,
                )
            });
            return match never {
                Some(reason) => (TaskRelocationOutcome::Blocked, reason),
                None => (TaskRelocationOutcome::WaitsForBudget, wait),
            };
        }
        let later = self.later_tasks_of_slot(task);
        let attempts: Vec<_> =
            later.iter().map(|it| (it.status.state, &*it.status.error)).collect();
        match (replacement_failure(&attempts), replacement) {
            (Some(reason), _) => {
                (TaskRelocationOutcome::Blocked, blocked_replacement_message(reason))
            }
            (None, Some(_)) => {
                let reason = "the task stops once its replacement is ready";
                (TaskRelocationOutcome::WaitsForReplacement, reason.to_owned())
            }
            (None, None) => (TaskRelocationOutcome::Stopping, String::new()),
        }
    }

    fn is_handed_over(&self, claim: &VolumeClaim) -> bool {
        let group = FailoverGroup::of(self, claim.node, &claim.volume);
        group.is_some_and(|it| {
            it.plan(self.clock).is_ok() && it.standby().is_some_and(|it| it.error.is_empty())
        })
    }

    fn outcome_after_stop(&self, task: &Task, replacement: Option<&Task>) -> OutcomeWithReason {
        if matches!(task.slot, Slot::Node(_)) {
            let reason = "a global service has one task for each eligible node";
            return (TaskRelocationOutcome::Stops, reason.to_owned());
        }
        // One pending task may stand for several slots of its service.
        let pending = || {
            let mut tasks = self.tasks_of(task.service).map(Arc::as_ref);
            tasks.find(|it| it.is_live() && it.node.is_none())
        };
        let Some(replacement) = replacement.or_else(pending) else {
            let reason = "the task runs only once, so no other node restarts it";
            return (TaskRelocationOutcome::Stops, reason.to_owned());
        };
        if replacement.node.is_some() {
            return (TaskRelocationOutcome::Moves, String::new());
        }
        match self.data_away(replacement) {
            Some((claim, _)) if self.is_handed_over(&claim) => {
                let reason =
                    format!("the volume {} is being handed over to its standby node", claim.volume);
                (TaskRelocationOutcome::WaitsForReplacement, reason)
            }
            Some((claim, _)) => {
                let (volume, host) = (&claim.volume, &claim.host);
                let copy = self.volume_reference(claim.node, volume);
                let reason = format!(
                    "the volume {volume} is on {host}, so the replica stays down until that node \
                     is active; to move the data: `swarm volume move {copy} NODE`"
                );
                (TaskRelocationOutcome::WaitsForVolume, reason)
            }
            None => (TaskRelocationOutcome::Unschedulable, replacement.status.error.clone()),
        }
    }
}

//! The state of a service's disruption budget, for reports. The planner enforces the budget (`planner/nodes/disruption`).

use swarm_domain::node::Availability;
use swarm_domain::service::disruption::{DisruptionStatus, describe_availability};
use swarm_domain::{Node, Service, Task, TaskId};

use crate::State;

impl State {
    /// Compares a service's available replicas with its disruption budget; `None` if the service has no budget.
    pub fn disruption_status(&self, service: &Service) -> Option<DisruptionStatus> {
        DisruptionStatus::new(service, self.current_spec(service)?, self.placed_tasks(service))
    }

    /// Returns the tasks of a service that its disruption budget keeps a drain from stopping now.
    pub fn protected_tasks(&self, service: &Service, status: &DisruptionStatus) -> Vec<TaskId> {
        let protected = self.placed_tasks(service).filter(|(task, node)| {
            status.protects(task, node) && !self.has_started_replacement(task, node)
        });
        protected.map(|(task, _)| task.id).collect()
    }

    /// Returns the reason why a task still runs on a drained node, if that reason is its service's disruption budget.
    pub fn disruption_budget_wait(&self, task: &Task) -> Option<String> {
        let node = self.node(task.node?).filter(|node| is_drained(node) && task.is_live())?;
        let status = self.disruption_status(self.service(task.service)?)?;
        (status.protects(task, node) && !self.has_started_replacement(task, node)).then(|| {
            let state = describe_availability(status.available(), status.replicas, status.required);
            format!("the drain waits for the disruption budget ({state})")
        })
    }

    fn placed_tasks(&self, service: &Service) -> impl Iterator<Item = (&Task, &Node)> {
        self.tasks_of(service.id).filter_map(|task| {
            let node: &Node = self.node(task.node?)?;
            Some((&**task, node))
        })
    }

    /// Whether a task still runs on a drained node because its replacement must become ready first, rather than because
    /// of its service's disruption budget.
    fn has_started_replacement(&self, task: &Task, node: &Node) -> bool {
        let replaces =
            |other: &Task| other.slot == task.slot && other.node != task.node && other.is_live();
        is_drained(node) && self.tasks_of(task.service).any(|other| replaces(other))
    }
}

fn is_drained(node: &Node) -> bool {
    node.spec.availability == Availability::Drain
}

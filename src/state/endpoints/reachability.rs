//! Which tasks of a service get its traffic while some of their nodes are not heard from.
//!
//! The planner shuts such a task down if another one can replace it. One that stays, because its data is there, may well
//! be running: the daemon may be gone and the container healthy. It gets new connections as long as no task of the service
//! is more likely to answer, as a load balancer does whose backends all fail their checks.

use super::runs_as_wished;
use crate::domain::node::{NodeStatus, Reachability};
use crate::domain::{Service, ServiceSpec, Task};
use crate::state::View;

/// What is known of a task's host, the most promising first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum HostCondition {
    Reachable,
    /// The host closed the daemon's connection, so it was running then.
    DaemonClosed,
    /// The host is dead, or cut off from the managers.
    Silent,
    /// The node has said that its containers end, or was never heard from here.
    Absent,
}

/// The part that a task has in its service's endpoint sets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EndpointRole {
    /// It gets new connections.
    Serving,
    /// It gets only the connections that ask for this very task.
    Unconfirmed,
    /// Its address is routed, so that its connections go on.
    Routed,
    /// Nodes forget its address and reset its connections.
    Withdrawn,
}

/// Decides the roles of one service's tasks.
pub(super) struct EndpointRoles<'a> {
    view: &'a View,
    is_removing: bool,
    is_attachment: bool,
    /// The best condition among the hosts of the tasks that were serving when last heard of.
    best: Option<HostCondition>,
}

impl<'a> EndpointRoles<'a> {
    pub(super) fn of(view: &'a View, service: &Service, spec: &ServiceSpec) -> Self {
        let candidates = view.tasks_of(service.id).filter(|task| runs_as_wished(task));
        let best = candidates.map(|task| condition(view, task)).min();
        Self { view, is_removing: service.removing, is_attachment: spec.is_attachment(), best }
    }

    pub(super) fn role(&self, task: &Task) -> EndpointRole {
        let host = condition(self.view, task);
        let is_candidate = runs_as_wished(task) && !self.is_removing;
        if is_candidate && host != HostCondition::Absent && Some(host) == self.best {
            return EndpointRole::Serving;
        }
        if is_candidate && host == HostCondition::DaemonClosed {
            return EndpointRole::Unconfirmed;
        }
        // Containers attached by hand have no replacement.
        let is_routed = !self.view.is_out_of_sight(task)
            || self.is_attachment
            || (host == HostCondition::DaemonClosed && task.is_live());
        if is_routed { EndpointRole::Routed } else { EndpointRole::Withdrawn }
    }
}

fn condition(view: &View, task: &Task) -> HostCondition {
    let Some(node) = task.node.and_then(|id| view.node(id)) else { return HostCondition::Absent };
    match (node.status.reachability, node.status.message.as_str()) {
        (Reachability::Reachable, _) => HostCondition::Reachable,
        (Reachability::Unreachable, NodeStatus::DAEMON_CLOSED) => HostCondition::DaemonClosed,
        (Reachability::Unreachable, NodeStatus::LEFT) | (Reachability::Unknown, _) => {
            HostCondition::Absent
        }
        (Reachability::Unreachable, _) => HostCondition::Silent,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::domain::TaskState;
    use crate::domain::endpoint::Endpoint;
    use crate::state::fixtures::{commit, network_id, node, placed, put, service_id, small};
    use crate::state::{Expect, State, endpoints};

    const UP: &str = "";
    const SILENT: &str = "heartbeat failure";
    const CLOSED: &str = NodeStatus::DAEMON_CLOSED;

    /// A cluster with one running task on each of the first nodes, and its index, which is updated as managers do it.
    struct Fixture(State, endpoints::EndpointIndex);

    impl Fixture {
        fn new(tasks: u8) -> Self {
            let mut state = small();
            let task = |number| put(placed(number, 1, number, TaskState::Running), Expect::Any);
            commit(&mut state, (1..=tasks).map(task).collect()).0.unwrap();
            let index = endpoints::all(&View::new(state.clone()), None);
            Self(state, index)
        }

        /// The slots in the endpoint set, each with its role, once the nodes have these messages.
        fn with(&mut self, messages: &[&str]) -> Vec<String> {
            for (number, message) in (1..).zip(messages) {
                let mut node = node(number);
                if !message.is_empty() {
                    node.status.reachability = Reachability::Unreachable;
                    node.status.message = (*message).to_owned();
                }
                commit(&mut self.0, vec![put(node, Expect::Any)]).0.unwrap();
            }
            self.1 = endpoints::all(&View::new(self.0.clone()), Some(&self.1));
            let set = self.1.sets.get(&(network_id(1), service_id(1))).unwrap();
            let role = |it: &Endpoint| match (it.serving, it.unconfirmed) {
                (true, _) => EndpointRole::Serving,
                (false, true) => EndpointRole::Unconfirmed,
                (false, false) => EndpointRole::Routed,
            };
            set.endpoints.iter().map(|it| format!("{} {:?}", it.slot, role(it))).collect()
        }
    }

    #[test]
    fn the_only_task_serves_until_it_is_replaced_or_its_host_is_shut_down() {
        assert_eq!(Fixture::new(1).with(&[NodeStatus::LEFT]), [""; 0]);
        for message in [CLOSED, SILENT] {
            let mut cluster = Fixture::new(1);
            assert_eq!(cluster.with(&[message]), ["1 Serving"]);
            let task = Task { desired: TaskState::Shutdown, ..placed(1, 1, 1, TaskState::Running) };
            commit(&mut cluster.0, vec![put(task, Expect::Any)]).0.unwrap();
            assert_eq!(cluster.with(&[message]), [""; 0]);
        }
    }

    #[test]
    fn new_connections_go_to_the_tasks_that_are_most_likely_to_answer() {
        let mut cluster = Fixture::new(3);
        assert_eq!(cluster.with(&[UP, CLOSED, SILENT]), ["1 Serving", "2 Unconfirmed"]);
        assert_eq!(cluster.with(&[SILENT, CLOSED, SILENT]), ["2 Serving"]);
        assert_eq!(cluster.with(&[SILENT, UP, SILENT]), ["2 Serving"]);
    }
}

//! Finds the services whose running tasks cannot take the requests of their routes, from the reports of the tasks' nodes.
//!
//! Routes that only redirect, and routes to external services, are not checked.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use swarm_domain::node::Reachability;
use swarm_domain::node::connectivity::{BackendFailure, BackendFailureCause};
use swarm_domain::{Node, Service, ServiceId, Task};
use swarm_state::State;

use crate::alarm::{Alarm, AlarmName};

/// The running tasks of a service to which the reverse proxy cannot deliver requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailingBackends<'a> {
    service: &'a str,
    /// One example of why the reverse proxy cannot reach the service's tasks. A permanent failure is preferred to a
    /// temporary one.
    example: &'a BackendFailure,
    failing: usize,
    running: usize,
}

impl<'a> FailingBackends<'a> {
    /// Returns the failing tasks of a service; `None` if there are none.
    pub fn of(state: &'a State, service: &'a Service) -> Option<Self> {
        let (mut failures, mut running) = (Vec::new(), 0);
        for task in state.tasks_of(service.id).filter(|task| gets_requests(task)) {
            running += 1;
            let node = task.node.and_then(|id| state.node(id));
            let own = node.into_iter().flat_map(|it| reported(it)).filter(|it| it.task == task.id);
            failures.extend(own.max_by_key(|it| it.is_lasting));
        }
        let example = failures.iter().copied().max_by_key(|it| it.is_lasting)?;
        Some(Self { service: &service.name, example, failing: failures.len(), running })
    }

    /// Whether a task that the reverse proxy cannot reach is misconfigured: its server has started, but listens on
    /// another port or address, so waiting will not help.
    pub const fn is_misconfigured(&self) -> bool {
        self.example.is_lasting
            && matches!(self.example.cause, BackendFailureCause::ListensElsewhere(_))
    }

    /// Whether all of a service's running tasks fail as reverse proxy backends, so that clients get errors. As long as
    /// one task works, the proxy retries requests on that task.
    const fn is_outage(&self) -> bool {
        self.example.is_lasting && self.failing == self.running
    }

    /// Returns a message for users that says why the reverse proxy cannot reach a service's tasks, and what to do.
    pub fn message(&self) -> String {
        let Self { service, example: BackendFailure { port, cause, .. }, failing, running } = self;
        let tasks = format!("{failing} of {running} tasks of {service}");
        match cause {
            BackendFailureCause::NotListening => format!(
                "nothing listens on the route's port {port} in {tasks}: see `swarm service logs \
                 {service}`; if the program starts slowly, give it a health check"
            ),
            BackendFailureCause::ListensElsewhere(listeners) => {
                let advice = match listeners.iter().any(|it| it.port() == *port) {
                    true => "make the program listen on 0.0.0.0",
                    false => {
                        "correct the route's port (--route-port, swarm.route.port or Traefik's \
                         loadbalancer.server.port)"
                    }
                };
                let listeners: Vec<_> = listeners.iter().map(describe_listener).collect();
                format!(
                    "the route's port {port} is closed in {tasks}, which listen on {}: {advice}",
                    listeners.join(", ")
                )
            }
            BackendFailureCause::HealthCheck => format!(
                "the route's health check fails for {tasks}: check its path, and see `swarm service \
                 logs {service}`"
            ),
        }
    }
}

fn describe_listener(at: &SocketAddr) -> String {
    if at.ip().is_unspecified() { format!("port {}", at.port()) } else { at.to_string() }
}

fn gets_requests(task: &Task) -> bool {
    task.is_live() && task.status.serves()
}

/// Returns the failures of reverse proxy backends that a node reports. The reports of a node that is down are stale.
fn reported(node: &Node) -> impl Iterator<Item = &BackendFailure> {
    let is_up = node.status.reachability == Reachability::Reachable;
    node.description.iter().filter(move |_| is_up).flat_map(|it| &it.connectivity.backends)
}

/// Returns the warning for a service whose server listens on only one of its task's addresses. That is no alarm,
/// since servers that form a cluster do so on purpose.
pub fn primary_listener_warning(state: &State, service: &Service) -> Option<String> {
    let (task, port) =
        state.tasks_of(service.id).filter(|it| gets_requests(it)).find_map(|task| {
            let reported = &state.node(task.node?)?.description.as_ref()?.connectivity;
            let listener = reported.primary_listeners.iter().find(|it| it.task == task.id)?;
            (!state.is_outdated(service, task)).then_some((task, listener.port))
        })?;
    let network = state.networks.get(&task.addresses.first()?.network)?;
    Some(format!(
        "service {} listens on port {port} only at its IPv4 address in {}, so clients that use IPv6 or another network are \
         refused: make the program listen on all addresses (with Next.js, set HOSTNAME=::)",
        service.name, network.name
    ))
}

/// Returns the services with a task for which a node reports a lasting failure. Only they can have an alarm or a hint.
pub(crate) fn with_lasting_failure(state: &State) -> BTreeSet<ServiceId> {
    let lasting = state.nodes.values().flat_map(|it| reported(it)).filter(|it| it.is_lasting);
    lasting.filter_map(|it| Some(state.task(it.task)?.service)).collect()
}

/// Returns an alarm for each service for which the reverse proxy cannot deliver requests to any running task.
pub(crate) fn alarms(state: &State) -> Vec<Alarm> {
    let services = with_lasting_failure(state);
    let failing =
        services.into_iter().filter_map(|id| FailingBackends::of(state, state.service(id)?));
    let alarm = |it: FailingBackends<'_>| Alarm {
        name: AlarmName::RouteUnreachable,
        subject: it.service.to_owned(),
        text: it.message(),
    };
    failing.filter(FailingBackends::is_outage).map(alarm).collect()
}

/// Returns advice for the health report if the reverse proxy cannot reach some, but not all, of a service's tasks.
pub(crate) fn hint(state: &State, service: &Service) -> Option<String> {
    let failing = FailingBackends::of(state, service)?;
    (failing.example.is_lasting && !failing.is_outage()).then(|| failing.message())
}

#[cfg(test)]
mod tests {
    use swarm_domain::TaskState;
    use swarm_state::Precondition;
    use swarm_state::fixtures::{commit, node, placed, put, small, task_id};

    use super::*;

    /// Returns the alarm and the hint for a service with one task on each of two nodes. `reports` holds, for each node,
    /// whether its task's failure is lasting; `None` if the node reports nothing.
    fn findings(reports: [Option<bool>; 2], task: TaskState) -> (Option<String>, Option<String>) {
        let (mut state, mut changes) = (small(), Vec::new());
        for (number, report) in (1..).zip(reports) {
            let cause = BackendFailureCause::ListensElsewhere(vec!["0.0.0.0:80".parse().unwrap()]);
            let failure = report.map(|is_lasting| BackendFailure {
                task: task_id(number),
                port: 3000,
                cause,
                is_lasting,
            });
            let mut node = node(number);
            node.description.as_mut().unwrap().connectivity.backends.extend(failure);
            changes.push(put(node, Precondition::Any));
            changes.push(put(placed(number, 1, number, task), Precondition::Any));
        }
        commit(&mut state, changes).0.unwrap();
        let hint = hint(&state, state.service_named("web1").unwrap());
        (alarms(&state).pop().map(|it| it.text), hint)
    }

    #[test]
    fn closed_port_is_an_alarm_for_all_tasks_and_a_hint_for_some() {
        let (alarm, hint) = findings([Some(true), Some(false)], TaskState::Running);
        let expected = "port 3000 is closed in 2 of 2 tasks of web1, which listen on port 80:";
        assert!(alarm.unwrap().contains(expected) && hint.is_none());
        let (alarm, hint) = findings([Some(true), None], TaskState::Running);
        assert!(alarm.is_none() && hint.unwrap().contains("1 of 2 tasks"));
    }

    #[test]
    fn starting_and_stopped_tasks_are_not_reported() {
        assert_eq!(findings([Some(false); 2], TaskState::Running), (None, None));
        assert_eq!(findings([Some(true); 2], TaskState::Shutdown), (None, None));
    }
}

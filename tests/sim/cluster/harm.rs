//! I33, the rule against harm: whatever happens to the managers or to the way to them, a task that serves goes on serving.
//!
//! It fails when a healthy task is stopped or unrouted although its host is up, its peers reach it, and no successor serves.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use swarm_domain::node::{Availability, UnreachableReason};
use swarm_domain::task::eviction::EvictionReason;
use swarm_domain::{AssignmentSet, Task, TaskId, TaskState};
use swarm_runtime::{ContainerHealth, ContainerPhase};

use super::*;

/// How long a node may leave out a task that it can reach: it must notice that a link or a host is back.
const UNROUTED_TOLERANCE: Duration = Duration::from_secs(3);

/// What the rule remembers between two checks.
#[derive(Default)]
pub(super) struct HarmRule {
    /// The tasks that the managers and their engine regarded as serving at the last check.
    serving: BTreeSet<TaskId>,
    /// For each host and each task to which it has sent requests: when it last did, or had a reason not to.
    routed: BTreeMap<(Host, TaskId), Duration>,
}

impl World {
    /// Returns the first harm since the last check.
    pub(super) fn find_harm(
        &mut self,
        view: &View,
        machines: &[MachineSnapshot],
    ) -> Option<String> {
        let mut serving = BTreeSet::new();
        for machine in machines {
            for task in
                machine.containers.iter().filter(|it| is_healthy(it.phase)).map(|it| it.task)
            {
                let Some(task) = view.task(task).filter(|it| it.status.serves()) else { continue };
                if task.desired == TaskState::Running {
                    serving.insert(task.id);
                    if let Some(harm) = self.check_routes(view, task, machine.host) {
                        return Some(harm);
                    }
                } else if self.harm.serving.contains(&task.id)
                    && is_stopped_for_silence(view, task)
                    && !has_successor(view, task)
                {
                    let host = machine.host;
                    return Some(format!(
                        "I33: {} serves on host {host} and is stopped without a successor",
                        task.id
                    ));
                }
            }
        }
        self.harm.routed.retain(|(_, task), _| serving.contains(task));
        self.harm.serving = serving;
        None
    }

    /// Checks that the nodes which have sent requests to a task still do.
    fn check_routes(&mut self, view: &View, task: &Task, host: Host) -> Option<String> {
        // Without its daemon, a task gets requests only if its service has no other.
        let status = &view.node(task.node?)?.status;
        let is_excused =
            has_successor(view, task) || status.reason() == Some(UnreachableReason::DaemonClosed);
        let stride = if self.is_big() { 50 } else { 1 };
        for sender in self.servers.iter().step_by(stride) {
            let key = (sender.host, task.id);
            let Some(routes) = sender.agent().map(|it| Arc::clone(&it.routes().borrow())) else {
                self.harm.routed.remove(&key);
                continue;
            };
            let is_connected =
                self.net.is_open(sender.host, host) && self.net.is_open(host, sender.host);
            // A node that is paused, or has no news from the managers, keeps the routes that it has.
            let is_informed = sender.paused_until <= self.now
                && routes.position.index + 20 > view.position.index
                && sender.agent().is_some_and(|it| it.connected().borrow().is_some());
            if sends_requests(&routes, task) {
                self.harm.routed.insert(key, self.now);
            } else if let Some(at) = self.harm.routed.get_mut(&key) {
                if is_excused || !is_connected || !is_informed {
                    *at = self.now;
                } else if self.now > *at + UNROUTED_TOLERANCE {
                    return Some(format!(
                        "I33: host {} can reach {} on host {host} and sends it no requests",
                        sender.host, task.id
                    ));
                }
            }
        }
        None
    }

    /// Deploys a global, a replicated and a pinned service, and waits until they run.
    pub(super) fn deploy_steady_services(&mut self) {
        let Some((host, _)) = self.leader() else { return };
        let last = format!("node.hostname == host-{}", self.servers.len() - 1);
        let specs = vec![
            steady_spec("global", &json!({"Global": {}}), &[]),
            steady_spec("spread", &json!({"Replicated": {"Replicas": 4}}), &[]),
            steady_spec(
                "workers",
                &json!({"Replicated": {"Replicas": 3}}),
                &["node.role == worker"],
            ),
            steady_spec("pinned", &json!({"Replicated": {"Replicas": 1}}), &[&last]),
        ];
        let count = specs.len();
        self.pass(Duration::from_secs(1));
        let user = self.user(host, 2);
        self.servers[host].spawn(user.deploy(specs));
        self.until(CONVERGENCE_TIMEOUT, "the services did not start", |world| {
            world.view().is_some_and(|it| it.services.len() == count) && world.is_in_desired_state()
        });
    }

    /// Checks that no surplus task stays after the last fault, and that no global or pinned task was ever replaced.
    pub(super) fn check_recovery(&mut self) {
        self.until(CONVERGENCE_TIMEOUT, "the services did not recover", Self::is_in_desired_state);
        let Some(view) = self.view() else { return };
        for service in ["global", "pinned"].iter().filter_map(|it| view.service_named(it)) {
            if let Some(task) =
                view.tasks_of(service.id).find(|it| !it.is_live() && it.node.is_some())
            {
                self.violate(format!("I33: a task of {} was replaced: {task:?}", service.name));
            }
        }
    }
}

fn steady_spec(name: &str, mode: &Value, constraints: &[&str]) -> Value {
    let container =
        json!({"Image": "web:1", "Args": ["serve"], "Healthcheck": {"Test": ["CMD", "true"]}});
    json!({"Name": name, "Mode": mode, "TaskTemplate": {"ContainerSpec": container, "Placement": {"Constraints": constraints}}})
}

const fn is_healthy(phase: ContainerPhase) -> bool {
    matches!(phase, ContainerPhase::Running(ContainerHealth::Healthy | ContainerHealth::Unchecked))
}

/// Whether the managers have stopped a task only because they did not hear its node.
fn is_stopped_for_silence(view: &View, task: &Task) -> bool {
    let node = task.node.and_then(|id| view.node(id));
    task.eviction == Some(EvictionReason::NodeDown)
        && node.is_some_and(|it| it.spec.availability != Availability::Drain)
}

/// Whether another task of the same slot serves, as far as the managers know.
fn has_successor(view: &View, task: &Task) -> bool {
    let mut others =
        view.tasks_of(task.service).filter(|it| it.slot == task.slot && it.id != task.id);
    others.any(|it| it.is_live() && it.status.serves())
}

fn sends_requests(routes: &AssignmentSet, task: &Task) -> bool {
    let sets =
        task.addresses.iter().filter_map(|it| routes.endpoints.get(&(it.network, task.service)));
    sets.flat_map(|set| &set.endpoints).any(|it| it.task == task.id && it.serving)
}

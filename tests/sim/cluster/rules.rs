//! The rules for a cluster, checked while a simulation runs: the engines' containers and the
//! agents' assignments must agree with the managers' newest state. They complement the rules of
//! `oracle`:
//!
//! | | always |
//! |---|---|
//! | I13 | the container of a task starts once; a task that its node reports as ended does not run |
//! | I14 | a task's state only rises; its node and addresses are set once; it runs only there |
//! | I15 | a healthy container whose task is to run is never stopped, except by fencing (`stability`) or a shutdown |
//! | I16 | the reservations and host ports of a node's tasks fit the node |
//! | I17 | an update takes no more slots out of service than its policy permits, and ends |
//! | I18 | an agent's assignments never go back to an older state, not even by restarts and power cuts |
//! | I21 | two running containers never share an address |
//! | I22 | an address is not assigned again while its last task is in its slot's history, nor shortly after |
//! | I26 | a node has the secrets of its own tasks only |
//! | I28 | a removed node receives nothing that is newer than its removal |
//!
//! | | without any fault for [`SETTLE_DELAY`] |
//! |---|---|
//! | P5 | no node is declared down |
//! | P6 | a slot has one container, except where an update starts first |
//!
//! | | at the end (`final_checks`, `roles`, `watch`) |
//! |---|---|
//! | I9 | users who follow events received every change once and in order |
//! | I20 | exactly the desired tasks and managers run; without services nothing is left |
//! | I23 | DNS records on every node resolve to exactly the tasks that run |

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use swarm_domain::cluster::timing::Timing;
use swarm_domain::node::Reachability;
use swarm_domain::node::assignment::AssignmentItemKey;
use swarm_domain::service::policy::UpdateOrder;
use swarm_domain::task::Slot;
use swarm_domain::{
    AssignmentSet, NetworkId, NodeId, Position, ServiceId, Task, TaskId, TaskState, Timestamp,
};
use swarm_runtime::{Container, ContainerPhase};
use swarm_state::View;

use super::engine::ContainerAction;
use crate::net::Host;
use updates::Updates;

mod updates;

/// The time after a fault at which the strict rules apply again.
pub(crate) const SETTLE_DELAY: Duration = Duration::from_secs(20);
/// The tolerance between the cluster's time stamps and the time of a check.
const CLOCK_TOLERANCE: Duration = Duration::from_secs(1);

/// The state of a task at the last check.
#[derive(Clone, Debug)]
struct TaskSnapshot {
    node: Option<NodeId>,
    state: TaskState,
    desired: TaskState,
    addresses: Vec<(NetworkId, IpAddr)>,
    ended_at: Option<Timestamp>,
}

/// The state of a machine that the rules check.
pub(crate) struct MachineSnapshot {
    pub(crate) host: Host,
    pub(crate) node: NodeId,
    pub(crate) containers: Vec<Container>,
    pub(crate) actions: Vec<ContainerAction>,
    /// The assignments of the machine's agent; `None` while the agent does not run.
    pub(crate) set: Option<Arc<AssignmentSet>>,
    /// Whether this machine, its connections and its managers had no fault for [`SETTLE_DELAY`].
    pub(crate) is_calm: bool,
}

/// Everything that the rules have observed so far.
#[derive(Default)]
pub(crate) struct Rules {
    position: Position,
    tasks: BTreeMap<TaskId, TaskSnapshot>,
    /// The host on which each task's container started.
    started: BTreeMap<TaskId, Host>,
    /// The position of each node's assignments at the last check.
    known: BTreeMap<NodeId, Position>,
    reachable: BTreeMap<NodeId, bool>,
    /// The removed nodes, and the log index at which the removal was seen.
    removed: BTreeMap<NodeId, u64>,
    updates: Updates,
    pub(crate) violation: Option<String>,
    pub(crate) counts: Counts,
}

/// How often each event occurred in a run.
#[derive(Clone, Debug, Default)]
pub(crate) struct Counts {
    pub(crate) started: u64,
    pub(crate) stopped: u64,
    pub(crate) lost_nodes: u64,
    pub(crate) strict: u64,
}

impl Rules {
    fn require(&mut self, holds: bool, what: impl FnOnce() -> String) {
        if !holds && self.violation.is_none() {
            self.violation = Some(what());
        }
    }

    /// The number of slots that updates took out of service.
    pub(crate) const fn updated_slots(&self) -> u64 {
        self.updates.turns
    }

    /// Checks all rules that hold at any time.
    pub(crate) fn check(&mut self, view: &View, machines: &[MachineSnapshot]) {
        if view.position < self.position {
            return;
        }
        let before = std::mem::replace(&mut self.position, view.position);
        let problem = self.updates.check(view, before, &self.tasks);
        self.require(problem.is_none(), || problem.clone().unwrap_or_default());
        self.check_container_actions(view, machines);
        self.tasks(view);
        self.nodes(view, machines);
        for machine in machines {
            self.assignments(machine);
            self.containers(view, machine);
        }
        self.slots(view, machines);
        self.addresses(view, machines);
        self.capacity(view);
    }

    /// I13, I15: a container starts once and on its task's node, and is not stopped without a
    /// reason.
    fn check_container_actions(&mut self, view: &View, machines: &[MachineSnapshot]) {
        for machine in machines {
            let host = machine.host;
            for action in &machine.actions {
                match *action {
                    ContainerAction::Started(task) => {
                        self.counts.started += 1;
                        let before = self.started.insert(task, host);
                        self.require(before.is_none(), || {
                            format!("I13: the container of {task} began on host {host} after it had on {before:?}")
                        });
                        let node = view.task(task).and_then(|task| task.node);
                        self.require(node.is_none_or(|node| node == machine.node), || {
                            format!("I14: host {host} runs {task}, which is on {node:?}")
                        });
                    }
                    ContainerAction::Stopped(task) => {
                        self.counts.stopped += 1;
                        let known = view.task(task);
                        let is_wanted = known.is_some_and(|task| {
                            task.desired <= TaskState::Running
                                && !task.status.state.is_terminal()
                                && !view
                                    .spec(task.service, task.spec)
                                    .is_some_and(|it| it.spec.is_once())
                        });
                        self.require(!is_wanted, || {
                            format!("I15: host {host} stopped {task}, which shall run: {known:?}")
                        });
                    }
                }
            }
        }
    }

    /// I14: a task's state only rises, and its node stays the same. I22: addresses are not reused
    /// early.
    fn tasks(&mut self, view: &View) {
        for task in view.tasks.values() {
            let now = seen(task, view);
            match self.tasks.get(&task.id).cloned() {
                Some(before) => self.check_monotonic_state(task, &before, &now),
                None if now.addresses.is_empty() => {}
                None => self.check_address_quarantine(task, view),
            }
            let had_address = self.tasks.get(&task.id).map(|it| !it.addresses.is_empty());
            if had_address == Some(false) && !now.addresses.is_empty() {
                self.check_address_quarantine(task, view);
            }
            let ended_at = self.tasks.get(&task.id).and_then(|it| it.ended_at);
            self.tasks.insert(task.id, TaskSnapshot { ended_at: ended_at.or(now.ended_at), ..now });
        }
        self.tasks.retain(|id, _| view.task(*id).is_some());
    }

    fn check_monotonic_state(&mut self, task: &Task, before: &TaskSnapshot, now: &TaskSnapshot) {
        let id = task.id;
        self.require(before.node.is_none() || before.node == now.node, || {
            format!("I14: {id} went from {:?} to {:?}", before.node, now.node)
        });
        self.require(before.state <= now.state && before.desired <= now.desired, || {
            format!("I14: {id} fell from {before:?} to {now:?}")
        });
        self.require(before.addresses.is_empty() || before.addresses == now.addresses, || {
            format!("I14: {id} changed its address: {before:?}, {now:?}")
        });
    }

    /// I22: no other task had the addresses of a new task until shortly before, as far as records
    /// exist. (A record is deleted only after the node has reported that nothing of the task is
    /// left.) A retained failure counts as deleted: it is kept only for its status and logs.
    fn check_address_quarantine(&mut self, task: &Task, view: &View) {
        let rest = Timing::DEFAULT.address_quarantine - CLOCK_TOLERANCE;
        let mine = seen(task, view).addresses;
        let other = self.tasks.iter().find(|(id, other)| {
            let is_young = other.ended_at.is_some_and(|at| view.clock < at.after(rest));
            **id != task.id
                && is_young
                && view.task(**id).is_some_and(|it| !it.is_retained)
                && mine.iter().any(|it| other.addresses.contains(it))
        });
        let problem = other.map(|(id, other)| {
            format!("I22: {} got an address that {id} had a moment ago: {other:?}", task.id)
        });
        self.require(problem.is_none(), || problem.clone().unwrap_or_default());
    }

    /// P5: a node without faults is not declared down. I28: a removed node receives nothing new.
    fn nodes(&mut self, view: &View, machines: &[MachineSnapshot]) {
        for machine in machines {
            let (host, node) = (machine.host, machine.node);
            let Some(known) = view.node(node) else {
                if self.reachable.remove(&node).is_some() {
                    self.removed.insert(node, view.position.index);
                }
                continue;
            };
            let is_up = known.status.reachability == Reachability::Reachable;
            let was_up = self.reachable.insert(node, is_up).unwrap_or(false);
            if was_up && !is_up {
                self.counts.lost_nodes += 1;
                self.require(!machine.is_calm, || {
                    format!("P5: host {host} is called {:?} and nothing is wrong", known.status)
                });
            }
        }
    }

    /// I18: an agent's assignments never go back, not even by restarts. I26: the agent has the
    /// secrets of its own tasks, and no others.
    fn assignments(&mut self, machine: &MachineSnapshot) {
        let (host, node) = (machine.host, machine.node);
        let Some(set) = &machine.set else { return };
        let before = self.known.insert(node, set.position).unwrap_or_default();
        self.require(before <= set.position, || {
            format!("I18: the agent of host {host} went from {before:?} to {:?}", set.position)
        });
        let removed = self.removed.get(&node).copied();
        self.require(removed.is_none_or(|index| set.position.index < index), || {
            format!("I28: removed at {removed:?}, host {host} was told of {:?}", set.position)
        });
        let mut wanted = BTreeSet::new();
        for task in set.tasks().filter(|task| task.desired <= TaskState::Running) {
            if let Some(version) = set.spec(task.service, task.spec) {
                let secrets = &version.spec.task_template.container_spec.secrets;
                wanted.extend(secrets.iter().map(|it| it.secret_id));
            }
        }
        let mut held = set.items.keys().filter_map(|key| match key {
            AssignmentItemKey::Secret(secret) => Some(*secret),
            _ => None,
        });
        let problem = held.find(|secret| !wanted.contains(secret));
        self.require(problem.is_none(), || {
            format!("I26: host {host} has secret {problem:?}, which no task of its uses")
        });
    }

    /// I13: the container of a task that its node reports as ended does not run.
    fn containers(&mut self, view: &View, machine: &MachineSnapshot) {
        for container in &machine.containers {
            let Some(task) = view.task(container.task) else { continue };
            let says_ended = matches!(task.status.state, TaskState::Shutdown | TaskState::Complete)
                || task.status.error == "dockerexec: container destroyed";
            let runs = matches!(container.phase, ContainerPhase::Running(_));
            self.require(!(says_ended && runs), || {
                format!("I13: host {} says that {task:?} has ended, and it runs", machine.host)
            });
        }
    }

    /// P6, I13: without faults a slot has one container, except in updates that start first. A task
    /// that is to be removed no longer counts: scaling down and up again starts a new task beside
    /// it.
    fn slots(&mut self, view: &View, machines: &[MachineSnapshot]) {
        if !machines.iter().all(|machine| machine.is_calm) {
            return;
        }
        self.counts.strict += 1;
        let mut slots: BTreeMap<(ServiceId, Slot), TaskId> = BTreeMap::new();
        for machine in machines {
            for container in &machine.containers {
                let (ContainerPhase::Running(_), Some(task)) =
                    (container.phase, view.task(container.task))
                else {
                    continue;
                };
                if task.desired >= TaskState::Remove {
                    continue;
                }
                let other = slots.insert((task.service, task.slot), task.id);
                let may_overlap = starts_first(view, task.service);
                self.require(other.is_none() || may_overlap, || {
                    let all = view.tasks_of(task.service).filter(|it| it.slot == task.slot);
                    let story: Vec<_> = all.map(|it| describe(it)).collect();
                    let service = view.service(task.service);
                    let update = service.and_then(|it| it.update.as_ref());
                    format!("P6: {other:?} and {} run in one slot: {story:#?} {update:?}", task.id)
                });
            }
        }
    }

    /// I21: no two running containers share an address, on nodes that belong to the cluster.
    fn addresses(&mut self, view: &View, machines: &[MachineSnapshot]) {
        let mut owners: BTreeMap<(NetworkId, IpAddr), TaskId> = BTreeMap::new();
        for machine in machines.iter().filter(|it| view.node(it.node).is_some()) {
            for container in &machine.containers {
                let ContainerPhase::Running(_) = container.phase else { continue };
                let Some(known) = self.tasks.get(&container.task) else { continue };
                for address in known.addresses.clone() {
                    let other = owners.insert(address, container.task);
                    self.require(other.is_none(), || {
                        format!("I21: {other:?} and {} have {address:?}", container.task)
                    });
                }
            }
        }
    }

    /// I16: the tasks of a node reserve no more than the node has.
    fn capacity(&mut self, view: &View) {
        for node in view.nodes.values() {
            let Some(description) = &node.description else { continue };
            if description.resources.nano_cpus == 0 {
                continue;
            }
            let (mut cpus, mut memory) = (0, 0);
            let (mut ports, mut holders) = (BTreeSet::new(), Vec::new());
            for task in view.tasks_on(node.id).filter(|task| !task.status.state.is_terminal()) {
                let Some(version) = view.spec(task.service, task.spec) else { continue };
                for port in version.spec.host_ports().filter(|port| port.published_port != 0) {
                    let is_free = ports.insert((port.protocol, port.published_port));
                    self.require(is_free, || {
                        format!("I16: {port:?} is given twice on {}", node.id)
                    });
                }
                let resources = version.spec.task_template.resources.as_ref();
                if let Some(wanted) = resources.and_then(|it| it.reservations.as_ref()) {
                    cpus += wanted.nano_cpus;
                    memory += wanted.memory_bytes;
                    holders.push((task, wanted.nano_cpus));
                }
            }
            let has = &description.resources;
            self.require(cpus <= has.nano_cpus && memory <= has.memory_bytes, || {
                let holder = |(task, cpus): &(&Arc<Task>, i64)| {
                    format!("{cpus} of {}: {}", task.service, describe(task))
                };
                let (id, has) = (node.id, has.nano_cpus);
                let holders: Vec<_> = holders.iter().map(holder).collect();
                format!("I16: {id} holds {cpus} of {has}, {memory}: {holders:#?}")
            });
        }
    }
}

/// Describes a task in one line.
fn describe(task: &Task) -> String {
    let (id, version, desired, status) = (task.id, task.spec, task.desired, &task.status);
    let (state, at, made) = (status.state, status.at.0, task.meta.created_at.0);
    format!(
        "{id} of version {version}, made at {made}: {state} of {desired} since {at}, on {:?}",
        task.node
    )
}

fn seen(task: &Task, view: &View) -> TaskSnapshot {
    let is_over = task.status.state.is_terminal();
    TaskSnapshot {
        node: task.node,
        state: task.status.state,
        desired: task.desired,
        addresses: task.addresses.iter().map(|it| (it.network, it.addr)).collect(),
        ended_at: is_over.then_some(view.clock),
    }
}

/// Whether any version of a service's spec starts new tasks first, so that two may share a slot.
fn starts_first(view: &View, service: ServiceId) -> bool {
    view.specs.iter().any(|((owner, _), version)| {
        let policies = [&version.spec.update_config, &version.spec.rollback_config];
        *owner == service
            && policies.into_iter().flatten().any(|it| it.order == Some(UpdateOrder::StartFirst))
    })
}

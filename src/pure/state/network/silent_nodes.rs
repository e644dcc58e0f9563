//! What follows from a host that the managers do not hear, but other nodes still reach.
//!
//! Its tasks serve, and it learns of no change. If one of them has no substitute, such as a database, every other service in its
//! networks may call it or be called by it. Their tasks then work only where they reach that host, and it calls only the
//! addresses that it knew.
//!
//! | for these services | what happens |
//! |---|---|
//! | a task is on a node that does not reach the host | it gets traffic only from nodes that reach no better task |
//! | most of the earlier tasks are on such nodes | they keep their traffic |
//! | a new task is placed | nodes that reach the host come first |
//! | an update or a drain | it replaces the tasks that do not work, and then waits |
//! | a scale-down | replicas that do not work go first, and those that the host calls on other nodes go last |
//!
//! Up to 16 nodes of each network report; the others are assumed to reach the host. Nothing waits before the node is down, nor
//! for a host whose tasks all have substitutes. If the tasks that such a host knew are replaced, its own calls fail, as do
//! requests to its published ports and routes.
//!
//! While a task on a node that is down responds, it keeps its open connections, and until a replacement serves, also its traffic
//! and its own names. One that does not respond gets traffic only if its service has no better task, and none after an announced
//! shutdown.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use swarm_domain::node::{Availability, Reachability};
use swarm_domain::task::Slot;
use swarm_domain::{NetworkId, Node, NodeId, ServiceId, Task, Timestamp};

use crate::State;

/// The silent nodes that other nodes reach, and that no admin has given up by draining them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReachedSilentNodes {
    nodes: BTreeSet<NodeId>,
    /// The nodes that the managers hear; empty without an essential host.
    heard: BTreeSet<NodeId>,
    essential: BTreeMap<NetworkId, BTreeMap<NodeId, EssentialHost>>,
}

/// A silent host that runs tasks without a substitute in one network.
#[derive(Clone, Debug, PartialEq, Eq)]
struct EssentialHost {
    node: NodeId,
    network: NetworkId,
    silent_since: Timestamp,
    services: BTreeSet<ServiceId>,
    /// The nodes whose probes get no response in this network.
    unreached_from: BTreeSet<NodeId>,
    /// Whether the host replies to task addresses that it does not know. Over IPv6, it would need a proxy NDP entry for each.
    replies_to_new_tasks: bool,
}

impl EssentialHost {
    /// The host has no tunnel to a node that has joined the network during its silence.
    fn is_reached_from(&self, state: &State, node: NodeId) -> bool {
        let gateway = state.network_nodes.get(&(self.network, node));
        gateway.is_some_and(|it| it.meta.created_at < self.silent_since)
            && !self.unreached_from.contains(&node)
    }

    fn knows(&self, task: &Task) -> bool {
        task.meta.created_at < self.silent_since
    }

    fn is_reached_by(&self, state: &State, task: &Task) -> bool {
        task.node.is_some_and(|node| self.is_reached_from(state, node))
            && (self.replies_to_new_tasks || self.knows(task))
    }
}

impl ReachedSilentNodes {
    /// Evaluates the probes that the `witnesses` report. `node` looks up a node, which may be newer than that in the state.
    pub fn new<'a>(
        state: &State,
        witnesses: impl Iterator<Item = &'a Arc<Node>>,
        node: impl Fn(NodeId) -> Option<&'a Arc<Node>>,
    ) -> Self {
        let probes: Vec<_> = witnesses
            .filter(|it| is_up(it))
            .flat_map(|it| it.silent_node_probes().iter().map(move |probe| (it.id, probe)))
            .collect();
        let responding = probes.iter().filter(|(_, it)| it.responds).map(|(_, it)| it.node);
        let nodes: BTreeSet<_> =
            responding.filter(|id| node(*id).is_some_and(|it| is_awaited(it))).collect();
        let mut found = Self::default();
        // Only the tasks' status counts, so that the planner's decisions on one service do not change those on another.
        let is_substitute = |task: &&Arc<Task>| {
            task.status.serves() && task.node.and_then(&node).is_some_and(|it| is_up(it))
        };
        let mut substitutes: BTreeMap<ServiceId, BTreeSet<Slot>> = BTreeMap::new();
        for host in nodes.iter().filter_map(|id| node(*id)) {
            for task in state.tasks_on(host.id).filter(|it| is_wanted(state, it)) {
                let slots = substitutes.entry(task.service).or_insert_with(|| {
                    state.tasks_of(task.service).filter(is_substitute).map(|it| it.slot).collect()
                });
                let has_own_data = matches!(task.slot, Slot::Number(_)) && !task.volumes.is_empty();
                if slots.is_empty() || has_own_data && !slots.contains(&task.slot) {
                    found.add_essential(state, host, task);
                }
            }
        }
        for (witness, probe) in probes.into_iter().filter(|(_, it)| !it.responds) {
            let hosts = found.essential.get_mut(&probe.network);
            if let Some(host) = hosts.and_then(|it| it.get_mut(&probe.node)) {
                host.unreached_from.insert(witness);
            }
        }
        if !found.essential.is_empty() {
            let all = state.nodes.iter().filter_map(|(id, _)| node(*id));
            found.heard = all.filter(|it| is_up(it)).map(|it| it.id).collect();
        }
        Self { nodes, ..found }
    }

    fn add_essential(&mut self, state: &State, node: &Node, task: &Task) {
        for network in task.addresses.iter().filter_map(|it| state.networks.get(&it.network)) {
            let hosts = self.essential.entry(network.id).or_default();
            let host = hosts.entry(node.id).or_insert_with(|| EssentialHost {
                node: node.id,
                network: network.id,
                silent_since: node.status.since,
                services: BTreeSet::new(),
                unreached_from: BTreeSet::new(),
                replies_to_new_tasks: network.dual().is_none(),
            });
            host.services.insert(task.service);
        }
    }

    pub fn contains(&self, node: NodeId) -> bool {
        self.nodes.contains(&node)
    }

    pub fn runs(&self, task: &Task) -> bool {
        task.node.is_some_and(|node| self.contains(node))
    }

    /// The silent hosts on which a task may depend, or which may depend on it.
    fn related_hosts<'a>(&'a self, task: &'a Task) -> impl Iterator<Item = &'a EssentialHost> {
        let addresses = if self.essential.is_empty() { &[] } else { task.addresses.as_slice() };
        let networks = addresses.iter().filter_map(|it| self.essential.get(&it.network));
        let hosts = networks.flat_map(BTreeMap::values);
        hosts.filter(|host| host.services.iter().any(|it| *it != task.service))
    }

    /// Whether a task does not reach a silent host on which it may depend.
    pub fn is_cut_off(&self, state: &State, task: &Task) -> bool {
        self.related_hosts(task).any(|host| !host.is_reached_by(state, task)) && !self.runs(task)
    }

    /// Whether a task is older than the silence of all hosts on which it may depend.
    pub(crate) fn is_known(&self, task: &Task) -> bool {
        self.related_hosts(task).all(|host| host.knows(task))
    }

    /// The nodes that do not reach a silent host on which a task may depend.
    pub fn nodes_cut_off_for(&self, state: &State, task: &Task) -> BTreeSet<NodeId> {
        let cut_off = self.related_hosts(task).flat_map(|host| {
            self.heard.iter().copied().filter(move |id| !host.is_reached_from(state, *id))
        });
        cut_off.collect()
    }

    /// The silent node for which an update or a drain must wait before it stops a task that works. Either the task runs there,
    /// or that host would go on calling its address, or no node that is left for its successor reaches that host.
    pub fn awaited_by(&self, state: &State, task: &Task) -> Option<NodeId> {
        if self.nodes.is_empty() || !task.status.serves() || self.is_cut_off(state, task) {
            return None;
        }
        if self.runs(task) {
            return task.node;
        }
        task.node.filter(|node| self.heard.contains(node))?;
        let has_successor_node = |host: &EssentialHost| {
            let mut open = state.nodes.values().filter(|it| {
                it.spec.availability == Availability::Active && self.heard.contains(&it.id)
            });
            open.any(|it| host.is_reached_from(state, it.id))
        };
        let mut hosts = self.related_hosts(task);
        hosts.find(|host| host.knows(task) || !has_successor_node(host)).map(|host| host.node)
    }

    /// The nodes and the networks whose tasks another evaluation may judge differently.
    pub(crate) fn differences(&self, other: &Self) -> (Vec<NodeId>, BTreeSet<NetworkId>) {
        let networks = self.essential.keys().chain(other.essential.keys());
        let networks = networks.filter(|id| self.essential.get(*id) != other.essential.get(*id));
        (
            self.nodes.symmetric_difference(&other.nodes).copied().collect(),
            networks.copied().collect(),
        )
    }
}

impl State {
    /// Says why an update or a drain waits for a silent node, as the rest of a sentence about it.
    pub fn silent_node_wait_message(&self, node: NodeId) -> String {
        let name = self.node(node).map_or_else(|| node.to_string(), |it| self.node_reference(it));
        format!(
            "waits for node {name}, whose tasks still serve but cannot learn of new ones; restore its daemon's \
             connection to the managers, or give its tasks up with `swarm node drain {name}`"
        )
    }

    /// This reads all nodes. The planner asks its pass instead, which caches the result and includes its own changes.
    pub fn reached_silent_nodes(&self) -> ReachedSilentNodes {
        ReachedSilentNodes::new(self, self.nodes.values(), |id| self.nodes.get(&id))
    }
}

fn is_up(node: &Node) -> bool {
    node.status.reachability == Reachability::Reachable
}

fn is_awaited(node: &Node) -> bool {
    node.is_silent() && node.spec.availability != Availability::Drain
}

/// Whether a task was last known to serve, for a service that is meant to go on.
fn is_wanted(state: &State, task: &Task) -> bool {
    let service = state.service(task.service).filter(|it| !it.removing);
    let spec = service.and_then(|it| state.current_spec(it));
    task.status.serves()
        && spec.is_some_and(|it| !it.mode.is_job() && !it.is_one_off() && it.replicas() != Some(0))
}

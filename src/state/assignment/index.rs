//! Tracks which nodes a change of the cluster state concerns, so that the sessions of all other nodes have nothing to
//! compute.

use std::collections::BTreeSet;
use std::sync::Arc;

use swarm_domain::{NetworkId, NodeId};

use crate::endpoints::{self, EndpointIndex};
use crate::{Table, View};

/// Everything from which the assignments of all nodes are derived. It is updated once for each state snapshot, in time
/// proportional to the changes. Cloning is O(1).
#[derive(Clone, Debug, Default)]
pub struct AssignmentIndex {
    view: View,
    endpoints: Arc<EndpointIndex>,
    generation: Generation,
    /// For each node with tasks, the generation in which its tasks or their services' spec versions last changed.
    task_generations: Table<NodeId, Generation>,
    /// The generation in which a secret or config last changed, which may concern any node.
    payload_generation: Generation,
    /// The membership of each node that has a gateway in some network, as of the endpoint index's snapshot.
    memberships: Table<NodeId, NetworkMembership>,
}

/// The number of updates that an [`AssignmentIndex`] has had.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Generation(u64);

/// The properties of a node that decide which of the shared assignment items it gets.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct NetworkMembership {
    /// The networks in which the node takes part, in order.
    pub(super) networks: Vec<NetworkId>,
    /// Whether the node has a WireGuard key, and so can encrypt its traffic.
    pub(super) has_key: bool,
}

impl AssignmentIndex {
    /// Builds the index of a state snapshot.
    #[must_use]
    pub fn new(view: &View) -> Self {
        let mut index = Self::default();
        index.update_tasks(view);
        index.update_endpoints();
        index
    }

    /// The state snapshot from which the nodes' own tasks, secrets and configs are derived.
    #[must_use]
    pub const fn view(&self) -> &View {
        &self.view
    }

    /// The items that nodes share. They may be from an older snapshot than [`Self::view`].
    #[must_use]
    pub const fn endpoints(&self) -> &Arc<EndpointIndex> {
        &self.endpoints
    }

    /// Advances the nodes' own tasks, secrets and configs to a later state snapshot.
    pub fn update_tasks(&mut self, view: &View) {
        let before = std::mem::replace(&mut self.view, view.clone());
        self.generation.0 += 1;
        if !view.secrets.differences(&before.secrets).is_empty()
            || !view.configs.differences(&before.configs).is_empty()
        {
            self.payload_generation = self.generation;
        }
        let generation = Arc::new(self.generation);
        for node in nodes_with_changed_tasks(view, &before) {
            if view.tasks_on(node).next().is_some() {
                self.task_generations.insert(node, Arc::clone(&generation));
            } else {
                self.task_generations.remove(&node);
            }
        }
    }

    /// Advances the items that nodes share to the snapshot of [`Self::view`].
    pub fn update_endpoints(&mut self) {
        let next = Arc::new(endpoints::all(&self.view, Some(&self.endpoints)));
        let before = std::mem::replace(&mut self.endpoints, next);
        for node in nodes_with_changed_membership(&self.endpoints, &before) {
            let membership = NetworkMembership::of(node, &self.endpoints);
            let membership = Some(membership).filter(|it| !it.networks.is_empty());
            self.memberships.set(node, membership);
        }
    }

    /// Returns a value that differs between two versions of the index if the node's own assignments may differ.
    pub(super) fn generation_of(&self, node: NodeId) -> Option<Generation> {
        self.task_generations.get(&node).map(|it| self.payload_generation.max(**it))
    }

    pub(super) fn membership_of(&self, node: NodeId) -> Arc<NetworkMembership> {
        self.memberships.get(&node).cloned().unwrap_or_default()
    }
}

impl NetworkMembership {
    fn of(node: NodeId, index: &EndpointIndex) -> Self {
        let has_key = index.peers.get(&node).is_some_and(|peer| peer.key.is_some());
        let joined = index.networks.values().filter(|network| {
            // A node of an older release would send an encrypted network's traffic in the clear.
            index.view.network_nodes.get(&(network.id, node)).is_some()
                && (has_key || !network.is_encrypted())
        });
        Self { networks: joined.map(|network| network.id).collect(), has_key }
    }
}

fn nodes_with_changed_tasks(view: &View, before: &View) -> BTreeSet<NodeId> {
    let tasks = view.tasks_by_node.differences(&before.tasks_by_node);
    let mut nodes: Vec<_> = tasks.into_iter().map(|(node, _)| *node).collect();
    nodes.dedup();
    // All nodes with tasks are listed already if there were no tasks before.
    if !before.tasks_by_node.is_empty() {
        let mut versions = view.specs.differences(&before.specs);
        versions.dedup_by_key(|(service, _)| *service);
        let tasks = versions.into_iter().flat_map(|(service, _)| view.tasks_of(*service));
        nodes.extend(tasks.filter_map(|task| task.node));
    }
    nodes.into_iter().collect()
}

fn nodes_with_changed_membership(now: &EndpointIndex, before: &EndpointIndex) -> BTreeSet<NodeId> {
    let gateways = now.view.network_nodes.differences(&before.view.network_nodes);
    let networks = now.networks.differences(&before.networks).into_iter();
    let members = networks.flat_map(|network| now.view.nodes_in(*network));
    let peers = now.peers.differences(&before.peers).into_iter().copied();
    let gateways = gateways.into_iter().map(|(_, node)| *node);
    gateways.chain(members.map(|gateway| gateway.node)).chain(peers).collect()
}

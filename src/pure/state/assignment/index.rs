//! Tracks which nodes a change of the cluster state concerns, so that the sessions of all other nodes have nothing to
//! compute.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use swarm_domain::{NetworkId, NodeId};

use super::volume_leases::{self, LeasesByNode};
use super::{SharedItems, as_assigned};
use crate::network::endpoints::{self, EndpointIndex};
use crate::{Table, View};

/// Everything from which the assignments of all nodes are derived. It is updated once for each state snapshot, in time
/// proportional to the changes. Cloning is O(1).
#[derive(Clone, Debug, Default)]
pub struct AssignmentIndex {
    view: View,
    endpoints: Arc<EndpointIndex>,
    shared: Arc<SharedItems>,
    generation: Generation,
    /// For each node with tasks or volume leases, the generation in which they or the tasks' spec versions last changed.
    task_generations: Table<NodeId, Generation>,
    pub(super) volume_leases: LeasesByNode,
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
    pub fn new(view: &View) -> Self {
        let mut index = Self::default();
        index.update_tasks(view);
        index.update_endpoints();
        index
    }

    /// The state snapshot from which the nodes' own tasks, secrets and configs are derived.
    pub const fn view(&self) -> &View {
        &self.view
    }

    /// The items that nodes share. They may be from an older snapshot than [`Self::view`].
    pub const fn shared(&self) -> &Arc<SharedItems> {
        &self.shared
    }

    /// Advances the nodes' own tasks, secrets and configs to a later state snapshot. Returns the nodes whose tasks or
    /// volume leases have changed.
    pub fn update_tasks(&mut self, view: &View) -> BTreeSet<NodeId> {
        let before = std::mem::replace(&mut self.view, view.clone());
        self.generation.0 += 1;
        if !view.secrets.differences(&before.secrets).is_empty()
            || !view.configs.differences(&before.configs).is_empty()
        {
            self.payload_generation = self.generation;
        }
        let generation = Arc::new(self.generation);
        let mut nodes = nodes_with_changed_tasks(view, &before);
        let leases = self.volume_leases.clone();
        volume_leases::update(&mut self.volume_leases, view, &before);
        nodes.extend(self.volume_leases.differences(&leases));
        for &node in &nodes {
            if view.tasks_on(node).next().is_some() || self.volume_leases.get(&node).is_some() {
                self.task_generations.insert(node, Arc::clone(&generation));
            } else {
                self.task_generations.remove(&node);
            }
        }
        nodes
    }

    /// Advances the items that nodes share to the snapshot of [`Self::view`].
    pub fn update_endpoints(&mut self) {
        let next = Arc::new(endpoints::all(&self.view, Some(&self.endpoints)));
        self.shared = Arc::new(self.shared.next(&next));
        let before = std::mem::replace(&mut self.endpoints, next);
        for (node, networks) in changed_memberships(&self.endpoints, &before) {
            let membership = self.membership_of(node).updated(node, networks, &self.endpoints);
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
    /// Returns the membership in a later index, given the networks that the node may have joined or left since.
    fn updated(&self, node: NodeId, mut networks: Vec<NetworkId>, index: &EndpointIndex) -> Self {
        let has_key = index.peers.get(&node).is_some_and(|peer| peer.key.is_some());
        if has_key && !self.has_key {
            networks.extend(index.networks.values().filter(|it| it.is_encrypted()).map(|it| it.id));
        }
        if has_key != self.has_key {
            networks.extend(&self.networks);
        }
        networks.sort_unstable();
        networks.dedup();
        let mut unchanged = self.networks.clone();
        unchanged.retain(|id| networks.binary_search(id).is_err());
        networks.retain(|id| {
            // A node of an older release would send an encrypted network's traffic in the clear.
            index.view.network_nodes.get(&(*id, node)).is_some()
                && index.networks.get(id).is_some_and(|it| has_key || !it.is_encrypted())
        });
        networks.extend(unchanged);
        networks.sort_unstable();
        Self { networks, has_key }
    }
}

fn nodes_with_changed_tasks(view: &View, before: &View) -> BTreeSet<NodeId> {
    let mut nodes = Vec::new();
    for change in view.tasks_by_node.changes_since(&before.tasks_by_node) {
        let (node, _) = change.key;
        if nodes.last() == Some(node) {
            continue;
        }
        // Most changes are the node's own reports.
        let versions = change.now.zip(change.before);
        if versions.is_none_or(|(now, earlier)| as_assigned(now) != as_assigned(earlier)) {
            nodes.push(*node);
        }
    }
    // All nodes with tasks are listed already if there were no tasks before.
    if !before.tasks_by_node.is_empty() {
        let mut versions = view.specs.differences(&before.specs);
        versions.dedup_by_key(|(service, _)| *service);
        let tasks = versions.into_iter().flat_map(|(service, _)| view.all_tasks_of(*service));
        nodes.extend(tasks.filter_map(|task| task.node));
        // An admin's retention concerns every service that mounts the volume.
        let mut stacks = view.stacks.changes_since(&before.stacks);
        if stacks.any(|it| {
            let [now, before] =
                [it.now, it.before].map(|it| it.into_iter().flat_map(|it| &it.retentions));
            now.ne(before)
        }) {
            nodes.extend(view.tasks.values().filter_map(|task| task.node));
        }
    }
    nodes.into_iter().collect()
}

/// The nodes whose membership may have changed, each with the networks that it may have joined or left.
fn changed_memberships(
    now: &EndpointIndex,
    before: &EndpointIndex,
) -> BTreeMap<NodeId, Vec<NetworkId>> {
    let peers = now.peers.differences(&before.peers).into_iter();
    let mut changed: BTreeMap<_, Vec<_>> = peers.map(|node| (*node, Vec::new())).collect();
    let gateways = now.view.network_nodes.differences(&before.view.network_nodes);
    let networks = now.networks.differences(&before.networks).into_iter();
    let members = networks.flat_map(|id| now.view.nodes_in(*id)).map(|it| (it.network, it.node));
    for (network, node) in gateways.into_iter().copied().chain(members) {
        changed.entry(node).or_default().push(network);
    }
    changed
}

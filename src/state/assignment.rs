//! Derives a node's assignments in two parts: its own tasks with their secrets and configs, and the items that it shares
//! with all nodes of its networks. The shared part is the larger one and is never copied per node. Two versions of it are
//! compared by the rows that changed between their state snapshots, so a change costs little per session, however many
//! nodes there are.
//!
//! Changes that do not matter to the node are left out, so that its own reports do not come back to
//! it: a task is sent without revisions, and with the status `Assigned` until it has ended.

mod index;

use std::collections::BTreeSet;
use std::sync::Arc;

pub use self::index::AssignmentIndex;
use self::index::{Generation, NetworkMembership};
use super::View;
use super::endpoints::EndpointIndex;
use crate::domain::backup::plan::BackupPlan;
use crate::domain::network::endpoint::EndpointsChange;
use crate::domain::node::assignment::{AssignmentDiff, AssignmentItem, AssignmentItemKey};
use crate::domain::{
    AssignmentSet, Meta, NetworkId, NodeId, Position, SpecVersion, Task, TaskState, TaskStatus,
};

/// Everything that the managers send to one node's agent, such as its tasks, secrets and network endpoints, derived from
/// one snapshot of the cluster state.
#[derive(Clone, Debug)]
pub struct Assignments {
    node: NodeId,
    /// The Raft log position of the cluster state from which the node's assignments were computed, or of an earlier state
    /// that gave the same assignments.
    position: Position,
    /// The generation of the assignment index in which `own` last changed; `None` for a node without tasks.
    generation: Option<Generation>,
    /// The node's tasks with their spec versions, secrets and configs.
    own: Arc<AssignmentSet>,
    shared: NetworkWideAssignments,
}

/// The assignment items that a node shares with the other nodes of its networks, such as endpoints and peers. They may
/// come from a slightly older state snapshot than the node's own tasks.
#[derive(Clone, Debug, Default)]
pub struct NetworkWideAssignments {
    membership: Arc<NetworkMembership>,
    index: Arc<EndpointIndex>,
}

/// The changes to the assignment items that nodes share. The diff is the same for all nodes that are in the same networks
/// and last received the same state.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct NetworkWideAssignmentDiff {
    /// The shared assignment items, such as endpoint sets and peer nodes, that are new or have changed.
    pub put: Vec<AssignmentItem>,
    /// The keys of the shared assignment items, such as endpoint sets and peer nodes, that were removed.
    pub remove: Vec<AssignmentItemKey>,
    /// Incremental changes to services' endpoint sets in which only the member tasks have changed.
    pub endpoints: Vec<EndpointsChange>,
}

/// Computes a node's assignments.
#[must_use]
pub fn for_node(node: NodeId, index: &AssignmentIndex) -> Assignments {
    Assignments::new(node, Arc::new(own(index.view(), node)), index)
}

/// A node's tasks with their spec versions, configs and secrets, including the credentials for their volumes' backups.
fn own(view: &View, node: NodeId) -> AssignmentSet {
    let mut items = Vec::new();
    for task in view.tasks_on(node).filter(|task| concerns_agent(task)) {
        items.push(AssignmentItem::Task(Arc::new(without_volatile_fields(task))));
        let Some(version) = view.spec(task.service, task.spec) else { continue };
        items.push(AssignmentItem::SpecVersion(Arc::clone(version)));
        if task.desired <= TaskState::Running {
            push_payloads(view, version, &mut items);
            items.extend(view.version_to_prefetch(task).cloned().map(AssignmentItem::SpecVersion));
        }
    }
    AssignmentSet::of(view.position, items)
}

impl View {
    /// Returns the current version of a live task's service, if cluster images are involved in the changes since the task's
    /// version. The task's node gets that version, and may fetch its images before it has a task of it.
    #[must_use]
    pub fn version_to_prefetch(&self, task: &Task) -> Option<&Arc<SpecVersion>> {
        let service =
            self.service(task.service).filter(|it| it.current > task.spec && task.is_live())?;
        // An agent prefetches the newest version that it knows, so it must also learn that such a version was abandoned.
        let mut newer =
            self.specs.range((service.id, task.spec + 1)..=(service.id, service.current));
        let has_images = newer.any(|(_, it)| !it.spec.task_template.cluster_images().is_empty());
        self.spec(service.id, service.current).filter(|_| has_images)
    }
}

impl Assignments {
    fn new(node: NodeId, own: Arc<AssignmentSet>, index: &AssignmentIndex) -> Self {
        let membership = index.membership_of(node);
        let shared = NetworkWideAssignments { membership, index: Arc::clone(index.endpoints()) };
        let (position, generation) = (index.view().position, index.generation_of(node));
        Self { node, position, generation, own, shared }
    }

    /// Recomputes the node's assignments for a later version of the index from which they were computed.
    #[must_use]
    pub fn updated(&self, index: &AssignmentIndex) -> Self {
        if self.generation == index.generation_of(self.node) {
            Self::new(self.node, Arc::clone(&self.own), index)
        } else {
            for_node(self.node, index)
        }
    }

    /// Returns the part of a node's assignments that is the same for other nodes in its networks, such as endpoints and
    /// peers.
    #[must_use]
    pub const fn shared(&self) -> &NetworkWideAssignments {
        &self.shared
    }

    /// Returns the changes to send to a node's agent that has the `earlier` assignments, or all assignment items if it
    /// has none. `others` holds the changes, over the same period, to the items that several nodes share, such as
    /// endpoints and peers.
    #[must_use]
    pub fn since(
        &self,
        earlier: Option<&Self>,
        others: &NetworkWideAssignmentDiff,
    ) -> AssignmentDiff {
        let mut diff = match earlier {
            Some(earlier) => earlier.own.diff(&self.own),
            None => self.own.complete(),
        };
        diff.put.extend_from_slice(&others.put);
        diff.remove.extend_from_slice(&others.remove);
        diff.endpoints.extend_from_slice(&others.endpoints);
        // A secret can be in both the node's own and the shared assignments, if a task and the reverse proxy both need
        // it.
        diff.remove.retain(|key| !self.own.items.contains_key(key) && !self.shares(key));
        AssignmentDiff { from: earlier.map(|it| it.position), to: self.position, ..diff }
    }

    /// Replaces the incremental endpoint changes in a diff with whole endpoint sets, for agents of older releases that do
    /// not support them.
    #[must_use]
    pub fn with_full_endpoint_sets(&self, mut diff: AssignmentDiff) -> AssignmentDiff {
        let changed = std::mem::take(&mut diff.endpoints).into_iter();
        let keys = changed.map(|it| AssignmentItemKey::Endpoints(it.network, it.service));
        diff.put.extend(keys.filter_map(|key| self.shared.item(&key)));
        diff
    }

    /// Returns a node's assignments, labelled with the Raft log position of its `earlier` assignments. This is used when
    /// nothing has changed for the node since its agent received the earlier assignments.
    #[must_use]
    pub fn with_position_of(self, earlier: &Self) -> Self {
        Self { position: earlier.position, ..self }
    }

    /// Whether a key names an assignment item that the nodes of a network share, such as an endpoint set or a peer.
    #[must_use]
    pub fn shares(&self, key: &AssignmentItemKey) -> bool {
        self.shared.item(key).is_some()
    }
}

/// Two values are equal if they have the same networks and encryption support, and their state snapshots have the same
/// Raft log position.
impl PartialEq for NetworkWideAssignments {
    fn eq(&self, other: &Self) -> bool {
        let position = |it: &Self| it.index.view.position;
        position(self) == position(other) && self.is_of_same_networks(other)
    }
}

impl NetworkWideAssignments {
    /// Whether two nodes are in the same networks and have the same encryption support.
    #[must_use]
    pub fn is_of_same_networks(&self, other: &Self) -> bool {
        self.membership == other.membership
    }

    /// Returns the changes since an earlier state to the assignment items that nodes share, such as endpoint sets and
    /// peers; all items if there is no earlier state. If only the tasks of an endpoint set changed, the diff holds just
    /// that incremental change.
    #[must_use]
    pub fn since(&self, earlier: Option<&Self>) -> NetworkWideAssignmentDiff {
        let Some(earlier) = earlier else { return self.since(Some(&Self::default())) };
        let mut diff = NetworkWideAssignmentDiff::default();
        for key in earlier.touched(self) {
            match (earlier.item(&key), self.item(&key)) {
                (Some(item), Some(new)) if item.same(&new) => {}
                (Some(AssignmentItem::Endpoints(set)), Some(AssignmentItem::Endpoints(new))) => {
                    match set.change(&new) {
                        Some(change) => diff.endpoints.push(change),
                        None => diff.put.push(AssignmentItem::Endpoints(new)),
                    }
                }
                (_, Some(new)) => diff.put.push(new),
                (Some(_), None) => diff.remove.push(key),
                (None, None) => {}
            }
        }
        diff
    }

    /// Returns the keys of the shared assignment items that may differ between this state snapshot and `next`.
    fn touched(&self, next: &Self) -> BTreeSet<AssignmentItemKey> {
        let mut keys = self.index.differences(&next.index);
        let (before, now, index) = (&self.membership, &next.membership, &next.index);
        if before == now {
            return keys;
        }
        let [before_networks, now_networks] =
            [before, now].map(|it| it.networks.iter().copied().collect::<BTreeSet<NetworkId>>());
        for &network in before_networks.symmetric_difference(&now_networks) {
            keys.insert(AssignmentItemKey::Network(network));
            let gateways = index.view.nodes_in(network);
            keys.extend(gateways.map(|it| AssignmentItemKey::NetworkNode(network, it.node)));
            let sets = index.sets_in(network);
            keys.extend(sets.map(|it| AssignmentItemKey::Endpoints(network, it.service)));
        }
        if (before.has_key, before.networks.is_empty()) != (now.has_key, now.networks.is_empty()) {
            keys.extend(index.peers.iter().map(|(node, _)| AssignmentItemKey::Peer(*node)));
        }
        keys
    }

    fn item(&self, key: &AssignmentItemKey) -> Option<AssignmentItem> {
        let (NetworkMembership { networks, has_key }, index) = (&*self.membership, &self.index);
        let parts = &index.view.network_nodes;
        let has = |network: &NetworkId| networks.binary_search(network).is_ok();
        match key {
            AssignmentItemKey::Network(id) if has(id) => {
                index.networks.get(id).cloned().map(AssignmentItem::Network)
            }
            AssignmentItemKey::NetworkNode(network, node) if has(network) => {
                parts.get(&(*network, *node)).cloned().map(AssignmentItem::NetworkNode)
            }
            // Every node is a peer, so that the network policy can distinguish hosts from external addresses. But a node
            // of an older release would send in the clear to peers behind NAT.
            AssignmentItemKey::Peer(node) if !networks.is_empty() => {
                let peer = index.peers.get(node);
                let peer = peer.filter(|it| *has_key || it.nat.is_none() || it.key.is_none());
                peer.cloned().map(AssignmentItem::Peer)
            }
            AssignmentItemKey::Endpoints(network, service) if has(network) => {
                index.sets.get(&(*network, *service)).cloned().map(AssignmentItem::Endpoints)
            }
            AssignmentItemKey::Secret(id) => {
                index.proxy_secrets.get(id).cloned().map(AssignmentItem::Secret)
            }
            AssignmentItemKey::Config(id) => {
                index.pages.get(id).cloned().map(AssignmentItem::Config)
            }
            _ => None,
        }
    }
}

/// Whether a task is sent to its node's agent, which it is from its placement until its record is deleted. Ended tasks
/// are still sent, so that their containers and logs remain available until then.
fn concerns_agent(task: &Task) -> bool {
    task.status.state >= TaskState::Assigned
}

fn without_volatile_fields(task: &Task) -> Task {
    let status = if task.status.state.is_terminal() {
        task.status.clone()
    } else {
        TaskStatus { state: TaskState::Assigned, ..TaskStatus::default() }
    };
    let meta = Meta { created_at: task.meta.created_at, ..Meta::default() };
    Task { meta, status, ..task.clone() }
}

fn push_payloads(view: &View, version: &SpecVersion, items: &mut Vec<AssignmentItem>) {
    let containers = || version.spec.task_template.containers();
    for it in containers().flat_map(|it| &it.secrets) {
        if let Some(secret) = view.secrets.get(&it.secret_id) {
            items.push(AssignmentItem::Secret(Arc::clone(secret)));
        }
    }
    for (_, plan) in BackupPlan::all(&version.spec) {
        let secret = view.secrets_named(&plan.credentials);
        items.extend(secret.map(|secret| AssignmentItem::Secret(Arc::clone(secret))));
    }
    for it in containers().flat_map(|it| &it.configs) {
        if let Some(config) = view.configs.get(&it.config_id) {
            items.push(AssignmentItem::Config(Arc::clone(config)));
        }
    }
}

#[cfg(test)]
mod tests;

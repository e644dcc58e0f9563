//! A node's assignments: the objects that its agent needs, and the diffs in which the dispatcher sends them.
//!
//! Diffs obey `a.after(a.diff(b)) = b`. Items are shared (`Arc`) and compared by pointer first. Endpoints change whenever
//! a task starts or ends anywhere, so successive sets share their unchanged parts.

mod peer;

use std::collections::BTreeMap;
use std::sync::Arc;

pub use self::peer::OverlayPeer;
use crate::network::endpoint::{EndpointSet, EndpointsChange};
use crate::service::VersionNumber;
use crate::volume::lease::VolumeLease;
use crate::{
    ClaimId, Config, ConfigId, Network, NetworkId, NetworkNode, NodeId, Position, Secret, SecretId,
    ServiceId, SpecVersion, Table, Task, TaskId,
};

/// All objects that a node's agent needs, as of one Raft log position.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct AssignmentSet {
    /// The Raft log position of the state snapshot from which the set was computed.
    pub position: Position,
    /// The objects assigned to the node, such as tasks, secrets and networks, by key. Service endpoints are stored
    /// separately.
    pub items: Arc<BTreeMap<AssignmentItemKey, AssignmentItem>>,
    pub endpoints: Table<(NetworkId, ServiceId), EndpointSet>,
}

/// The key of an item in a node's assignment set. The variants are in the order of their numbers on the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum AssignmentItemKey {
    Task(TaskId),
    SpecVersion(ServiceId, VersionNumber),
    Secret(SecretId),
    Config(ConfigId),
    Network(NetworkId),
    /// The gateway of any node, including this one, in a network that this node takes part in.
    NetworkNode(NetworkId, NodeId),
    /// A node of the cluster, this one included.
    Peer(NodeId),
    Endpoints(NetworkId, ServiceId),
    /// The lease of a volume whose current copy or standby copy is on this node.
    VolumeLease(ClaimId),
}

/// An object that a node's agent needs, such as a task, secret or network: one item of the node's assignment set.
#[derive(Clone, Debug, PartialEq)]
pub enum AssignmentItem {
    Task(Arc<Task>),
    /// A version of a service's spec that a task of this node runs.
    SpecVersion(Arc<SpecVersion>),
    Secret(Arc<Secret>),
    Config(Arc<Config>),
    Network(Arc<Network>),
    NetworkNode(Arc<NetworkNode>),
    /// A node of the cluster, this one included.
    Peer(Arc<OverlayPeer>),
    Endpoints(Arc<EndpointSet>),
    /// The lease of a volume whose current copy or standby copy is on this node.
    VolumeLease(Arc<VolumeLease>),
}

/// Changes to the assignment items that nodes share.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct NetworkWideAssignmentDiff {
    /// The shared assignment items, such as endpoint sets and peer nodes, that are new or have changed.
    pub put: Vec<AssignmentItem>,
    /// The keys of the shared assignment items, such as endpoint sets and peer nodes, that were removed.
    pub remove: Vec<AssignmentItemKey>,
    /// Incremental changes to services' endpoint sets in which only the member tasks have changed.
    pub endpoints: Vec<EndpointsChange>,
}

/// The difference between two assignment sets.
#[derive(Clone, Debug, PartialEq)]
pub struct AssignmentDiff {
    /// The Raft log position of the assignment set to which the diff applies; `None` if the diff is a complete set that
    /// replaces everything.
    pub from: Option<Position>,
    /// The Raft log position of the assignment set after the diff is applied.
    pub to: Position,
    /// Items that are new or different.
    pub put: Vec<AssignmentItem>,
    /// Keys of items that are gone.
    pub remove: Vec<AssignmentItemKey>,
    /// Incremental endpoint updates for the services of which only the tasks have changed.
    pub endpoints: Vec<EndpointsChange>,
}

impl AssignmentItem {
    /// The key under which this object is stored in a node's assignment set.
    pub fn key(&self) -> AssignmentItemKey {
        match self {
            Self::Task(task) => AssignmentItemKey::Task(task.id),
            Self::SpecVersion(version) => {
                AssignmentItemKey::SpecVersion(version.service, version.number)
            }
            Self::Secret(secret) => AssignmentItemKey::Secret(secret.id),
            Self::Config(config) => AssignmentItemKey::Config(config.id),
            Self::Network(network) => AssignmentItemKey::Network(network.id),
            Self::NetworkNode(part) => AssignmentItemKey::NetworkNode(part.network, part.node),
            Self::Peer(peer) => AssignmentItemKey::Peer(peer.node),
            Self::Endpoints(set) => AssignmentItemKey::Endpoints(set.network, set.service),
            Self::VolumeLease(lease) => AssignmentItemKey::VolumeLease(lease.claim),
        }
    }

    /// Whether two items are equal; shared items are compared by pointer first.
    pub fn same(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Task(a), Self::Task(b)) => Arc::ptr_eq(a, b) || a == b,
            (Self::SpecVersion(a), Self::SpecVersion(b)) => Arc::ptr_eq(a, b) || a == b,
            (Self::Secret(a), Self::Secret(b)) => Arc::ptr_eq(a, b) || a == b,
            (Self::Config(a), Self::Config(b)) => Arc::ptr_eq(a, b) || a == b,
            (Self::Network(a), Self::Network(b)) => Arc::ptr_eq(a, b) || a == b,
            (Self::NetworkNode(a), Self::NetworkNode(b)) => Arc::ptr_eq(a, b) || a == b,
            (Self::Peer(a), Self::Peer(b)) => Arc::ptr_eq(a, b) || a == b,
            (Self::Endpoints(a), Self::Endpoints(b)) => Arc::ptr_eq(a, b) || a == b,
            (a, b) => a.key() == b.key() && a == b,
        }
    }
}

impl AssignmentSet {
    /// Creates an empty assignment set at a Raft log position.
    pub fn at(position: Position) -> Self {
        Self { position, ..Self::default() }
    }

    /// Builds a set from items; a later item replaces an earlier one with the same key. Sorted input is fastest.
    pub fn of(position: Position, items: impl IntoIterator<Item = AssignmentItem>) -> Self {
        let mut endpoints = Table::default();
        let keep = |item| match item {
            AssignmentItem::Endpoints(set) => {
                endpoints.insert((set.network, set.service), set);
                None
            }
            item => Some((item.key(), item)),
        };
        let items = Arc::new(items.into_iter().filter_map(keep).collect());
        Self { position, items, endpoints }
    }

    /// Adds or replaces an item.
    pub fn insert(&mut self, item: AssignmentItem) {
        match item {
            AssignmentItem::Endpoints(set) => {
                self.endpoints.insert((set.network, set.service), set);
            }
            item => {
                Arc::make_mut(&mut self.items).insert(item.key(), item);
            }
        }
    }

    fn remove(&mut self, key: &AssignmentItemKey) {
        match key {
            AssignmentItemKey::Endpoints(network, service) => {
                self.endpoints.remove(&(*network, *service));
            }
            key => {
                Arc::make_mut(&mut self.items).remove(key);
            }
        }
    }

    /// The items of the assignment set within a key range, which selects one kind of object, such as all tasks.
    fn between(
        &self,
        first: AssignmentItemKey,
        last: AssignmentItemKey,
    ) -> impl Iterator<Item = &AssignmentItem> {
        self.items.range(first..=last).map(|(_, item)| item)
    }

    pub fn tasks(&self) -> impl Iterator<Item = &Arc<Task>> {
        let [first, last] = [TaskId::MIN, TaskId::MAX].map(AssignmentItemKey::Task);
        self.between(first, last).filter_map(|item| match item {
            AssignmentItem::Task(task) => Some(task),
            _ => None,
        })
    }

    /// Finds a task by ID among the objects assigned to this node.
    pub fn task(&self, id: TaskId) -> Option<&Arc<Task>> {
        match self.items.get(&AssignmentItemKey::Task(id)) {
            Some(AssignmentItem::Task(task)) => Some(task),
            _ => None,
        }
    }

    pub fn spec(&self, service: ServiceId, number: VersionNumber) -> Option<&Arc<SpecVersion>> {
        match self.items.get(&AssignmentItemKey::SpecVersion(service, number)) {
            Some(AssignmentItem::SpecVersion(version)) => Some(version),
            _ => None,
        }
    }

    /// Finds a secret by ID among the objects assigned to this node.
    pub fn secret(&self, id: SecretId) -> Option<&Arc<Secret>> {
        match self.items.get(&AssignmentItemKey::Secret(id)) {
            Some(AssignmentItem::Secret(secret)) => Some(secret),
            _ => None,
        }
    }

    pub fn secrets(&self) -> impl Iterator<Item = &Arc<Secret>> {
        let [first, last] = [SecretId::MIN, SecretId::MAX].map(AssignmentItemKey::Secret);
        self.between(first, last).filter_map(|item| match item {
            AssignmentItem::Secret(secret) => Some(secret),
            _ => None,
        })
    }

    /// Finds a config by ID among the objects assigned to this node.
    pub fn config(&self, id: ConfigId) -> Option<&Arc<Config>> {
        match self.items.get(&AssignmentItemKey::Config(id)) {
            Some(AssignmentItem::Config(config)) => Some(config),
            _ => None,
        }
    }

    pub fn configs(&self) -> impl Iterator<Item = &Arc<Config>> {
        let [first, last] = [ConfigId::MIN, ConfigId::MAX].map(AssignmentItemKey::Config);
        self.between(first, last).filter_map(|item| match item {
            AssignmentItem::Config(config) => Some(config),
            _ => None,
        })
    }

    pub fn networks(&self) -> impl Iterator<Item = &Arc<Network>> {
        let [first, last] = [NetworkId::MIN, NetworkId::MAX].map(AssignmentItemKey::Network);
        self.between(first, last).filter_map(|item| match item {
            AssignmentItem::Network(network) => Some(network),
            _ => None,
        })
    }

    /// The gateways of all nodes in all networks that the node takes part in.
    pub fn network_nodes(&self) -> impl Iterator<Item = &Arc<NetworkNode>> {
        let first = AssignmentItemKey::NetworkNode(NetworkId::MIN, NodeId::MIN);
        let last = AssignmentItemKey::NetworkNode(NetworkId::MAX, NodeId::MAX);
        self.between(first, last).filter_map(|item| match item {
            AssignmentItem::NetworkNode(part) => Some(part),
            _ => None,
        })
    }

    pub fn gateways_in(&self, network: NetworkId) -> impl Iterator<Item = &Arc<NetworkNode>> {
        let [first, last] =
            [NodeId::MIN, NodeId::MAX].map(|end| AssignmentItemKey::NetworkNode(network, end));
        self.between(first, last).filter_map(|item| match item {
            AssignmentItem::NetworkNode(part) => Some(part),
            _ => None,
        })
    }

    pub fn network_node(&self, network: NetworkId, node: NodeId) -> Option<&Arc<NetworkNode>> {
        match self.items.get(&AssignmentItemKey::NetworkNode(network, node)) {
            Some(AssignmentItem::NetworkNode(part)) => Some(part),
            _ => None,
        }
    }

    /// Finds a cluster node's overlay network addresses and tunnel keys by node ID.
    pub fn peer(&self, node: NodeId) -> Option<&Arc<OverlayPeer>> {
        match self.items.get(&AssignmentItemKey::Peer(node)) {
            Some(AssignmentItem::Peer(peer)) => Some(peer),
            _ => None,
        }
    }

    pub fn peers(&self) -> impl Iterator<Item = &Arc<OverlayPeer>> {
        let [first, last] = [NodeId::MIN, NodeId::MAX].map(AssignmentItemKey::Peer);
        self.between(first, last).filter_map(|item| match item {
            AssignmentItem::Peer(peer) => Some(peer),
            _ => None,
        })
    }

    /// The leases of the volumes whose current copy or standby copy is on this node.
    pub fn volume_leases(&self) -> impl Iterator<Item = &Arc<VolumeLease>> {
        let [first, last] = [ClaimId::MIN, ClaimId::MAX].map(AssignmentItemKey::VolumeLease);
        self.between(first, last).filter_map(|item| match item {
            AssignmentItem::VolumeLease(lease) => Some(lease),
            _ => None,
        })
    }

    pub fn endpoints_in(&self, network: NetworkId) -> impl Iterator<Item = &Arc<EndpointSet>> {
        let [first, last] = [ServiceId::MIN, ServiceId::MAX].map(|end| (network, end));
        self.endpoints.range(first..=last).map(|(_, set)| set)
    }

    pub fn diff(&self, next: &Self) -> AssignmentDiff {
        if std::ptr::eq(self, next) {
            return AssignmentDiff {
                from: Some(self.position),
                to: next.position,
                put: Vec::new(),
                remove: Vec::new(),
                endpoints: Vec::new(),
            };
        }
        // Both sets are in order and mostly equal, so one pass over both is faster than a look-up
        // per item.
        let mut known = self.items.iter().peekable();
        let (mut put, mut remove) = (Vec::new(), Vec::new());
        for (key, item) in &*next.items {
            while let Some((gone, _)) = known.next_if(|(known, _)| *known < key) {
                remove.push(*gone);
            }
            let before = known.next_if(|(known, _)| *known == key);
            if before.is_none_or(|(_, before)| !before.same(item)) {
                put.push(item.clone());
            }
        }
        remove.extend(known.map(|(gone, _)| *gone));
        for key in next.endpoints.differences(&self.endpoints) {
            match next.endpoints.get(key) {
                Some(set) if self.endpoints.get(key) == Some(set) => {}
                Some(set) => put.push(AssignmentItem::Endpoints(Arc::clone(set))),
                None => remove.push(AssignmentItemKey::Endpoints(key.0, key.1)),
            }
        }
        let (from, to) = (Some(self.position), next.position);
        AssignmentDiff { from, to, put, remove, endpoints: Vec::new() }
    }

    /// Converts the whole assignment set to a diff that replaces everything.
    pub fn complete(&self) -> AssignmentDiff {
        let endpoints = self.endpoints.values().cloned().map(AssignmentItem::Endpoints);
        AssignmentDiff {
            from: None,
            to: self.position,
            put: self.items.values().cloned().chain(endpoints).collect(),
            remove: Vec::new(),
            endpoints: Vec::new(),
        }
    }

    pub fn check(&self, diff: &AssignmentDiff) -> Result<(), DiffOutOfSequence> {
        let expected = diff.from.is_none_or(|from| from == self.position);
        let is_known =
            |it: &EndpointsChange| self.endpoints.get(&(it.network, it.service)).is_some();
        if !expected || diff.to < self.position || !diff.endpoints.iter().all(is_known) {
            return Err(DiffOutOfSequence { known: self.position, from: diff.from, to: diff.to });
        }
        Ok(())
    }

    /// Applies an incremental update to this set of objects assigned to a node. Fails, leaving the set unchanged, if the diff
    /// starts at a Raft log position other than this set's, ends at an earlier position, or changes endpoints that are not in
    /// the set.
    pub fn apply(&mut self, diff: AssignmentDiff) -> Result<(), DiffOutOfSequence> {
        self.check(&diff)?;
        if diff.from.is_none() {
            *self = Self::at(self.position);
        }
        diff.remove.iter().for_each(|key| self.remove(key));
        diff.put.into_iter().for_each(|item| self.insert(item));
        for change in &diff.endpoints {
            let key = (change.network, change.service);
            if let Some(set) = self.endpoints.get(&key) {
                let mut set = EndpointSet::clone(set);
                set.apply(change);
                self.endpoints.insert(key, Arc::new(set));
            }
        }
        self.position = diff.to;
        Ok(())
    }

    /// Returns the node's assignment set as it is after an incremental update is applied.
    pub fn after(mut self, diff: AssignmentDiff) -> Result<Self, DiffOutOfSequence> {
        self.apply(diff)?;
        Ok(self)
    }
}

impl AssignmentDiff {
    /// Whether the diff changes nothing except the Raft log position.
    pub fn is_empty(&self) -> bool {
        let is_same = self.put.is_empty() && self.remove.is_empty() && self.endpoints.is_empty();
        self.from.is_some() && is_same
    }
}

/// The error for an assignment diff that cannot be applied at the assignment set's current Raft log position.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the assignment diff from Raft log position {from:?} to {to:?} cannot be applied at the \
     current position {known:?}"
)]
pub struct DiffOutOfSequence {
    /// The current Raft log position of the assignment set.
    pub known: Position,
    /// The Raft log position at which the diff starts.
    pub from: Option<Position>,
    /// The Raft log position at which the diff ends.
    pub to: Position,
}

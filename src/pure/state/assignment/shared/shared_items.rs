//! One version of the assignment items that nodes share. A session keeps the version that it sent last, so this refers to
//! no state snapshot: otherwise each lagging session would keep all tasks of its time in memory.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;

use swarm_domain::network::endpoint::EndpointSet;
use swarm_domain::node::assignment::{AssignmentItemKey, OverlayPeer};
use swarm_domain::{
    Config, ConfigId, Network, NetworkId, NetworkNode, NodeId, Position, Secret, SecretId,
    ServiceId,
};

use super::AssignmentSection;
use crate::Table;
use crate::network::endpoints::EndpointIndex;

/// The tables of an [`EndpointIndex`] that are sent to nodes.
#[derive(Debug, Default)]
pub struct SharedItems {
    /// The position of the state snapshot from which the items were derived.
    pub position: Position,
    pub gateways: Table<(NetworkId, NodeId), NetworkNode>,
    pub(crate) sets: Table<(NetworkId, ServiceId), EndpointSet>,
    pub(crate) networks: Table<NetworkId, Network>,
    pub(crate) peers: Table<NodeId, OverlayPeer>,
    pub(crate) proxy_secrets: Table<SecretId, Secret>,
    pub(crate) pages: Table<ConfigId, Config>,
    /// The position at which each section last changed. A section without one is empty, or belongs to no network.
    pub(crate) versions: Table<AssignmentSection, Position>,
}

impl SharedItems {
    /// Returns the version that follows this one.
    pub(crate) fn next(&self, index: &EndpointIndex) -> Self {
        let mut next = Self {
            position: index.view.position,
            gateways: index.view.network_nodes.clone(),
            sets: index.sets.clone(),
            networks: index.networks.clone(),
            peers: index.peers.clone(),
            proxy_secrets: index.proxy_secrets.clone(),
            pages: index.pages.clone(),
            versions: self.versions.clone(),
        };
        let mut sections: Vec<_> =
            next.differences(self).iter().flat_map(AssignmentSection::of).collect();
        sections.dedup();
        for section in sections {
            let is_gone = matches!(section, AssignmentSection::Network(id) if next.networks.get(&id).is_none());
            next.versions.set(section, (!is_gone).then_some(next.position));
        }
        next
    }

    pub(crate) fn version_of(&self, section: AssignmentSection) -> Option<Position> {
        self.versions.get(&section).map(|it| **it)
    }

    pub fn is_unchanged_since(&self, earlier: &Self) -> bool {
        self.versions == earlier.versions
    }

    /// Returns the keys of a section's items that may differ between two versions. The time does not depend on other sections.
    pub(crate) fn differences_in(
        &self,
        other: &Self,
        section: AssignmentSection,
    ) -> Vec<AssignmentItemKey> {
        use AssignmentItemKey as Key;
        match section {
            AssignmentSection::ReverseProxy => {
                let secrets = self
                    .proxy_secrets
                    .changes_since(&other.proxy_secrets)
                    .map(|it| Key::Secret(*it.key));
                secrets
                    .chain(self.pages.changes_since(&other.pages).map(|it| Key::Config(*it.key)))
                    .collect()
            }
            AssignmentSection::Peers | AssignmentSection::PeersWithoutNat => {
                self.peers.changes_since(&other.peers).map(|it| Key::Peer(*it.key)).collect()
            }
            AssignmentSection::Network(id) => {
                let gateways = differences_in(
                    &self.gateways,
                    &other.gateways,
                    (id, NodeId::MIN)..=(id, NodeId::MAX),
                );
                let sets = differences_in(
                    &self.sets,
                    &other.sets,
                    (id, ServiceId::MIN)..=(id, ServiceId::MAX),
                );
                let mut keys = vec![Key::Network(id)];
                keys.extend(gateways.into_iter().map(|(_, node)| Key::NetworkNode(id, node)));
                keys.extend(sets.into_iter().map(|(_, service)| Key::Endpoints(id, service)));
                keys
            }
        }
    }

    pub(crate) fn sets_in(&self, network: NetworkId) -> impl Iterator<Item = &Arc<EndpointSet>> {
        let [first, last] = [ServiceId::MIN, ServiceId::MAX].map(|end| (network, end));
        self.sets.range(first..=last).map(|(_, set)| set)
    }

    pub(crate) fn gateways_in(
        &self,
        network: NetworkId,
    ) -> impl Iterator<Item = &Arc<NetworkNode>> {
        let [first, last] = [NodeId::MIN, NodeId::MAX].map(|end| (network, end));
        self.gateways.range(first..=last).map(|(_, gateway)| gateway)
    }

    pub(crate) fn has_same_secrets_and_configs(&self, other: &Self) -> bool {
        self.proxy_secrets == other.proxy_secrets && self.pages == other.pages
    }

    /// Returns the keys of the items that may differ between two versions.
    pub fn differences(&self, other: &Self) -> BTreeSet<AssignmentItemKey> {
        use AssignmentItemKey as Key;
        let mut keys = BTreeSet::new();
        let networks = self.networks.differences(&other.networks);
        keys.extend(networks.into_iter().map(|id| Key::Network(*id)));
        let gateways = self.gateways.differences(&other.gateways);
        keys.extend(gateways.into_iter().map(|(network, id)| Key::NetworkNode(*network, *id)));
        keys.extend(self.peers.differences(&other.peers).into_iter().map(|id| Key::Peer(*id)));
        let secrets = self.proxy_secrets.differences(&other.proxy_secrets);
        keys.extend(secrets.into_iter().map(|id| Key::Secret(*id)));
        keys.extend(self.pages.differences(&other.pages).into_iter().map(|id| Key::Config(*id)));
        let sets = self.sets.differences(&other.sets);
        keys.extend(sets.into_iter().map(|(network, id)| Key::Endpoints(*network, *id)));
        keys
    }
}

/// The keys in a range whose rows are not the same in two tables.
fn differences_in<K: Ord + Copy, V>(
    one: &Table<K, V>,
    other: &Table<K, V>,
    range: RangeInclusive<K>,
) -> Vec<K> {
    let (mut others, mut keys) = (other.range(range.clone()).peekable(), Vec::new());
    for (key, row) in one.range(range) {
        while let Some((only_there, _)) = others.next_if(|it| it.0 < key) {
            keys.push(*only_there);
        }
        if others.next_if(|it| it.0 == key).is_none_or(|it| !Arc::ptr_eq(it.1, row)) {
            keys.push(*key);
        }
    }
    keys.extend(others.map(|it| *it.0));
    keys
}

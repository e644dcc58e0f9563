//! One version of the assignment items that nodes share. A session keeps the version that it sent last, so this refers to
//! no state snapshot: otherwise each lagging session would keep all tasks of its time in memory.

use std::collections::BTreeSet;
use std::sync::Arc;

use swarm_domain::network::endpoint::EndpointSet;
use swarm_domain::node::assignment::{AssignmentItemKey, OverlayPeer};
use swarm_domain::{
    Config, ConfigId, Network, NetworkId, NetworkNode, NodeId, Position, Secret, SecretId,
    ServiceId,
};

use crate::Table;
use crate::network::endpoints::EndpointIndex;

/// The tables of an [`EndpointIndex`] that are sent to nodes.
#[derive(Debug, Default)]
pub struct SharedItems {
    /// The position of the state snapshot from which the items were derived.
    pub position: Position,
    /// The gateway of each node in each of its networks.
    pub gateways: Table<(NetworkId, NodeId), NetworkNode>,
    pub(crate) sets: Table<(NetworkId, ServiceId), EndpointSet>,
    pub(crate) networks: Table<NetworkId, Network>,
    pub(crate) peers: Table<NodeId, OverlayPeer>,
    pub(super) proxy_secrets: Table<SecretId, Secret>,
    pub(super) pages: Table<ConfigId, Config>,
}

impl SharedItems {
    pub(crate) fn of(index: &EndpointIndex) -> Self {
        Self {
            position: index.view.position,
            gateways: index.view.network_nodes.clone(),
            sets: index.sets.clone(),
            networks: index.networks.clone(),
            peers: index.peers.clone(),
            proxy_secrets: index.proxy_secrets.clone(),
            pages: index.pages.clone(),
        }
    }

    /// The endpoint sets of all services on a network.
    pub(super) fn sets_in(&self, network: NetworkId) -> impl Iterator<Item = &Arc<EndpointSet>> {
        let [first, last] = [ServiceId::MIN, ServiceId::MAX].map(|end| (network, end));
        self.sets.range(first..=last).map(|(_, set)| set)
    }

    /// The gateways of all nodes in a network.
    pub(super) fn gateways_in(
        &self,
        network: NetworkId,
    ) -> impl Iterator<Item = &Arc<NetworkNode>> {
        let [first, last] = [NodeId::MIN, NodeId::MAX].map(|end| (network, end));
        self.gateways.range(first..=last).map(|(_, gateway)| gateway)
    }

    /// Whether two versions have the same secrets and configs.
    pub(super) fn has_same_secrets_and_configs(&self, other: &Self) -> bool {
        self.proxy_secrets == other.proxy_secrets && self.pages == other.pages
    }

    /// Returns the keys of the items that may differ between two versions.
    #[must_use]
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

//! What the network reconciler tells the task runners and the managers.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use swarm_domain::collections::CollectMap as _;
use swarm_domain::network::tunnel::TunnelEndpoint;
use swarm_domain::node::TakenPorts;
use swarm_domain::{AssignmentSet, NetworkId, NodeId, Position};
use swarm_runtime::DesiredBridgeNetwork;

use super::MtuLimits;

/// State of the cluster's networks on this node.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct NetworkStatus {
    /// Networks that tasks may join.
    pub(crate) ready: BTreeMap<NetworkId, DesiredBridgeNetwork>,
    /// The limits with which the ready networks were set up.
    pub(crate) mtu_limits: MtuLimits,
    /// Networks that the engine refuses to create.
    pub(crate) unusable: BTreeMap<NetworkId, UnusableNetwork>,
    /// Why the node's network does not work, as text for users; empty if the network works.
    pub(crate) problem: String,
    /// Whether another program has removed the engine's firewall rules.
    pub(crate) are_engine_rules_removed: bool,
    /// Published ports that are not open on this node, since other programs listen on them.
    pub(crate) taken: TakenPorts,
    /// A message that says which firewall drops client traffic to published ports on this node; empty if none does.
    pub(crate) shut: String,
    /// The addresses of the node's interfaces, without those of containers' networks.
    pub(crate) addresses: BTreeSet<IpAddr>,
    /// This node's tunnel endpoint for encrypted overlay networks; it may be `None` while the node's networking is not
    /// ready.
    pub(crate) tunnel: Option<TunnelEndpoint>,
    /// Raft log position of the assignments that were last applied to the kernel's network configuration.
    pub(crate) applied: Position,
}

/// A network that this node cannot use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct UnusableNetwork {
    pub(crate) name: String,
    /// The engine's refusal, with the next step.
    pub(crate) reason: String,
}

impl UnusableNetwork {
    /// Returns the reasons by the networks' names.
    pub(crate) fn reasons(all: &BTreeMap<NetworkId, Self>) -> BTreeMap<String, String> {
        all.values().map(|it| (it.name.clone(), it.reason.clone())).collect_map()
    }
}

impl NetworkStatus {
    /// Returns a network that a container may join now. A node that has left a network and joined it again has another gateway,
    /// and the bridge with the old one is about to be replaced. So is one with an outdated MTU, which a container would keep.
    pub(crate) fn joinable(
        &self,
        id: NetworkId,
        set: &AssignmentSet,
        node: NodeId,
    ) -> Option<&DesiredBridgeNetwork> {
        let gateway = set.network_node(id, node)?.gateway;
        let has_current_mtu = self.mtu_limits == MtuLimits::of(set, node);
        self.ready.get(&id).filter(|bridge| bridge.gateway == gateway && has_current_mtu)
    }

    /// Why a network is not ready, as text for users; empty if nothing is wrong.
    pub(crate) fn not_ready_reason(&self) -> &str {
        let tunnel = self.tunnel.as_ref().map_or("", |tunnel| &tunnel.problem);
        if self.problem.is_empty() { tunnel } else { &self.problem }
    }
}

//! Finds the overlay network paths to other nodes, and probes them once.
//!
//! The other host's kernel responds, under every release, so a node whose daemon hangs or has exited responds too.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::time::Duration;

use futures::future::join_all;
use swarm_domain::node::connectivity::{OverlayPath, OverlayTransport};
use swarm_domain::{AssignmentSet, Network, NetworkNode, NodeId};
use swarm_env::Env;

use crate::{OverlayDriver, ProbeOutcome};

/// The timeout of a probe, within which it is repeated many times.
pub(crate) const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// The source and destination of a connectivity probe: the gateway addresses of this node and of the other node in a
/// shared overlay network.
type Gateways = (Ipv4Addr, Ipv4Addr);

/// Probes some paths once, and returns the nodes that have a path and respond on each.
pub(crate) async fn responding(
    env: &Env,
    overlay: &dyn OverlayDriver,
    paths: &BTreeMap<OverlayPath, Gateways>,
    timeout: Duration,
) -> BTreeSet<NodeId> {
    let probes = paths
        .iter()
        .map(|(path, it)| async { (path.node, probe(env, overlay, *it, timeout).await) });
    let outcomes = join_all(probes).await;
    let mut responding: BTreeSet<_> = outcomes.iter().map(|(node, _)| *node).collect();
    for (node, _) in outcomes.iter().filter(|(_, outcome)| *outcome != ProbeOutcome::Response) {
        responding.remove(node);
    }
    responding
}

/// Returns the overlay network paths to some nodes.
pub(crate) fn paths_to(
    set: &AssignmentSet,
    node: NodeId,
    others: &BTreeSet<NodeId>,
) -> BTreeMap<OverlayPath, Gateways> {
    let mut paths = BTreeMap::new();
    for network in set.networks() {
        let parts = others.iter().filter_map(|other| set.network_node(network.id, *other));
        for (path, gateways) in parts.filter_map(|part| path(set, node, network, part)) {
            paths.entry(path).or_insert(gateways);
        }
    }
    paths
}

/// Returns the path to a gateway, if it is another node's and this node is in its network.
pub(super) fn path(
    set: &AssignmentSet,
    node: NodeId,
    network: &Network,
    part: &NetworkNode,
) -> Option<(OverlayPath, Gateways)> {
    let own_part = set.network_node(network.id, node).filter(|_| part.node != node)?;
    let (own, peer) = (set.peer(node)?, set.peer(part.node)?);
    let is_encrypted = network.is_encrypted() || own.nat.is_some() || peer.nat.is_some();
    let transport =
        if is_encrypted { OverlayTransport::WireGuard } else { OverlayTransport::Vxlan };
    Some((OverlayPath { node: part.node, transport }, (own_part.gateway, part.gateway)))
}

async fn probe(
    env: &Env,
    overlay: &dyn OverlayDriver,
    (own, other): Gateways,
    timeout: Duration,
) -> ProbeOutcome {
    env.clock
        .timeout(timeout, overlay.probe_gateway(own, other))
        .await
        .unwrap_or(ProbeOutcome::NoResponse)
}

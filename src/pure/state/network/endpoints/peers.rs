//! Derives the overlay network peer entry of each node, which is sent to all other nodes.

use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use swarm_domain::cluster::DATA_PATH_PORT;
use swarm_domain::cluster::ingress::IngressNodes;
use swarm_domain::network::nat::{self, NatEndpoint};
use swarm_domain::node::Reachability;
use swarm_domain::node::assignment::OverlayPeer;
use swarm_domain::{Node, NodeId};

use crate::{State, Table, View};

impl State {
    /// Whether containers that mount the engine's socket get the API of their node.
    pub fn mounts_node_socket(&self) -> bool {
        self.cluster.as_ref().is_some_and(|it| it.spec.mounts_node_socket())
    }
}

/// Updates the peer entries that may have changed since an earlier state snapshot.
pub(super) fn update(peers: &mut Table<NodeId, OverlayPeer>, view: &View, before: &View) {
    let mut nodes: BTreeSet<_> =
        view.nodes.differences(&before.nodes).into_iter().copied().collect();
    if !nodes.is_empty() {
        // Whether a lost node's address was taken over, and which relay a node uses, depends on the other nodes.
        let depends = |node: &&Arc<Node>| is_lost(node) || nat_addr(node).is_some();
        nodes.extend(view.nodes.values().filter(depends).map(|node| node.id));
    }
    let ingress = view.ingress_nodes();
    let settings = |it: &View| (it.guards_hosts(), it.guards_own_host(), it.mounts_node_socket());
    if settings(view) != settings(before) || ingress != before.ingress_nodes() {
        nodes.extend(view.nodes.iter().map(|(id, _)| *id));
    }
    let all = PeerInputs { view, ingress, live_addrs: OnceCell::new(), relays: OnceCell::new() };
    for id in nodes {
        peers.set(id, view.node(id).and_then(|node| peer(&all, node)));
    }
}

/// The facts about all nodes on which one node's peer entry depends. Each is collected once, when it is first needed.
struct PeerInputs<'a> {
    view: &'a View,
    ingress: IngressNodes,
    live_addrs: OnceCell<BTreeSet<IpAddr>>,
    relays: OnceCell<Vec<&'a Node>>,
}

impl<'a> PeerInputs<'a> {
    /// Whether a node that is neither lost nor behind NAT has this tunnel address.
    fn is_in_use(&self, addr: IpAddr) -> bool {
        let live = self.view.nodes.values().filter(|it| !is_lost(it) && nat_addr(it).is_none());
        self.live_addrs
            .get_or_init(|| live.filter_map(|it| tunnel_addr(it)).collect())
            .contains(&addr)
    }

    /// Returns the node that relays the traffic of a node behind NAT.
    fn relay_for(&self, node: NodeId) -> Option<&'a Node> {
        let nodes = self.view.nodes.values().map(Arc::as_ref);
        let is_eligible = |it: &&Node| nat::select_relay(node, [*it].into_iter()).is_some();
        let relays = self.relays.get_or_init(|| nodes.filter(is_eligible).collect());
        nat::select_relay(node, relays.iter().copied())
    }
}

fn is_lost(node: &Node) -> bool {
    node.status.reachability == Reachability::Unreachable
}

/// Returns the address at which other nodes' tunnels reach this node: its data path address, if it has one.
fn tunnel_addr(node: &Node) -> Option<IpAddr> {
    node.description.as_ref().and_then(|it| it.data_path_addr).or(node.status.addr)
}

fn nat_addr(node: &Node) -> Option<IpAddr> {
    node.description.as_ref().and_then(|it| it.nat_addr)
}

/// Returns, for a node behind NAT, its tunnel endpoint and the node that relays its traffic.
fn nat_endpoint(all: &PeerInputs<'_>, node: &Node, lan: IpAddr) -> NatEndpoint {
    let end = |node: &Node| node.description.as_ref().and_then(|it| it.tunnel.clone());
    let relay = all.relay_for(node.id);
    let seen = relay.and_then(end).and_then(|it| it.relay).zip(end(node));
    let seen = seen.and_then(|(relay, own)| relay.seen.get(&own.key).copied());
    NatEndpoint { lan, seen, relay: relay.map(|node| node.id) }
}

/// Builds a node's overlay network peer entry, which is sent to the other nodes.
fn peer(all: &PeerInputs<'_>, node: &Node) -> Option<OverlayPeer> {
    let port = all.view.cluster.as_ref().map_or(DATA_PATH_PORT, |cluster| cluster.data_path_port);
    let described = node.description.as_ref();
    let hostname = described.map(|it| it.hostname.clone()).unwrap_or_default();
    let outer = tunnel_addr(node)?;
    // A data path address is always one of the host's own.
    let local_addr =
        described.filter(|it| it.data_path_addr.is_none()).and_then(|it| it.local_addr);
    let nat = nat_addr(node).map(|_| nat_endpoint(all, node, local_addr.unwrap_or(outer)));
    let local_addr = local_addr.filter(|_| nat.is_none());
    let addr = if nat.is_some() { nat::tunnel_address(node.id, outer) } else { outer };
    let others = described.into_iter().flat_map(|it| &it.addresses);
    let others = others.copied().filter(|other| *other != addr).collect();
    // A host that has rejoined has a new key, while its former node may still exist.
    let is_former = is_lost(node) && all.is_in_use(addr);
    let tunnel = described.and_then(|it| it.tunnel.as_ref());
    let key = tunnel.map(|it| it.key).filter(|_| !is_former);
    let next_key = tunnel.and_then(|it| it.next).filter(|_| !is_former);
    let relay = tunnel.and_then(|it| it.relay.as_ref()).map(|it| it.key);
    let guards = all.view.guards_hosts();
    Some(OverlayPeer {
        node: node.id,
        hostname,
        addr,
        port,
        others,
        key,
        next_key,
        nat,
        local_addr,
        relay,
        guards,
        is_open_to_tasks: !all.view.guards_own_host(),
        serves_ingress: all.ingress.contains(node),
        mounts_node_socket: all.view.mounts_node_socket(),
    })
}

//! Computes the desired network state of a node from an assignment set. This module does no I/O.
//!
//! The new state is built from the previous one: a service is computed again only if its endpoints
//! have changed, so that a change of one task among ten thousand costs little.

pub(crate) mod published;
mod removed_tasks;
pub(crate) mod service;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;

use swarm_domain::network::endpoint::EndpointSet;
use swarm_domain::network::rule::ProtectedDestinations;
use swarm_domain::network::{DualStackSubnets, Subnet};
use swarm_domain::node::assignment::OverlayPeer;
use swarm_domain::service::Protocol;
use swarm_domain::{AssignmentSet, Network, NetworkId, NodeId, ServiceId, Table, TaskId};

use self::published::{HostPort, PortDestination, PublishedPorts, ReverseProxyPorts};
pub(super) use self::removed_tasks::RemovedTask;
use self::service::OverlayService;
use super::difference::differences;
use super::plan::{DesiredWireGuardTunnel, inner_port, tunnel};
use super::policy::{self, NetworkPolicyInputs};
use super::port_proxy::PortProxyListenPorts;
use super::rules::{self, RulesetFragment, RulesetFragmentKey, RulesetFragments};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct DesiredOverlayNetwork {
    /// The network's name, for messages.
    pub(super) network: String,
    /// The VXLAN network identifier.
    pub(super) vni: u32,
    /// The first address and prefix length of the network.
    pub(super) subnet: (Ipv4Addr, u8),
    /// The network's IPv4 and IPv6 subnets, if it is a dual-stack network.
    pub(super) dual: Option<DualStackSubnets>,
    pub(super) gateway: Ipv4Addr,
    /// This node's tunnel address (`local`), the cluster's VXLAN port (`port`), and this node's address on its physical
    /// network (`outer`).
    pub(super) local: IpAddr,
    pub(super) port: u16,
    pub(super) outer: IpAddr,
    pub(super) mtu: Option<u32>,
    /// The largest packet that the node sends on its physical network.
    pub(super) max_mtu: u32,
    /// Whether the network has no connection to the outside.
    pub(super) is_internal: bool,
    /// Whether the network's tasks reach the programs of this host without a network policy rule.
    pub(super) reaches_host: bool,
    /// The tunnel addresses of the other nodes.
    pub(super) peers: BTreeMap<NodeId, IpAddr>,
    pub(super) gateways: BTreeMap<NodeId, Ipv4Addr>,
    /// Whether all traffic to other nodes goes through WireGuard: because the network is encrypted, or because this node
    /// is behind NAT.
    pub(super) uses_wireguard: bool,
}

/// Identifies a service on one network.
pub(super) type ServiceKey = (NetworkId, ServiceId);
/// The services by network and id.
type Services = Table<ServiceKey, OverlayService>;

/// A service that differs between the previous and the next desired network state, with its value in each.
#[derive(Clone, Copy, Debug)]
pub(super) struct ServiceChange<'a> {
    pub(super) key: ServiceKey,
    pub(super) before: Option<&'a Arc<OverlayService>>,
    pub(super) after: Option<&'a Arc<OverlayService>>,
}

/// Returns the services that differ between two desired network states.
pub(super) fn changed<'a>(
    before: &'a Services,
    after: &'a Services,
) -> impl Iterator<Item = ServiceChange<'a>> {
    let keys = after.differences(before).into_iter();
    keys.map(|key| ServiceChange { key: *key, before: before.get(key), after: after.get(key) })
}

impl ServiceChange<'_> {
    /// Returns the addresses of the service's removed tasks, and the addresses of its added tasks.
    fn tasks(&self) -> (Vec<Ipv4Addr>, Vec<Ipv4Addr>) {
        let only = |one: Option<&Arc<OverlayService>>, other: Option<&Arc<OverlayService>>| {
            let tasks = one.into_iter().flat_map(|one| &one.tasks).copied();
            let is_known = |addr: &Ipv4Addr| other.is_some_and(|other| other.tasks.contains(addr));
            tasks.filter(|addr| !is_known(addr)).collect()
        };
        (only(self.before, self.after), only(self.after, self.before))
    }
}

/// The complete desired network configuration of a node. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(super) struct DesiredNetworkState {
    /// The assignments (tasks, networks and service endpoints sent by the managers) from which the node's desired network
    /// configuration is derived.
    pub(super) source: AssignmentSet,
    /// The VXLAN identifiers of the networks.
    vnis: Arc<BTreeMap<NetworkId, u32>>,
    /// The networks by VXLAN identifier.
    pub(super) segments: Arc<BTreeMap<u32, DesiredOverlayNetwork>>,
    pub(super) tunnel: Option<Arc<DesiredWireGuardTunnel>>,
    /// The addresses of all nodes that may send tunnel packets, this one included.
    pub(super) members: Arc<BTreeSet<IpAddr>>,
    /// All host IP addresses of this node and of the nodes that share an overlay network with it.
    pub(super) hosts: Arc<BTreeSet<IpAddr>>,
    /// The ports of this host that the engine publishes for its tasks.
    pub(super) host_mode_ports: Arc<BTreeSet<(Protocol, u16)>>,
    /// The ports that services publish on every node.
    pub(super) published: Arc<PublishedPorts>,
    is_ingress_node: bool,
    /// The addresses of each task of this node, with the VXLAN identifiers of their networks.
    pub(super) tasks: Arc<BTreeSet<Vec<(u32, Ipv4Addr)>>>,
    pub(super) services: Services,
    /// The number of tasks on other nodes.
    pub(super) neighbours: usize,
    /// The removed tasks whose addresses have not been reassigned since, the newest last.
    pub(super) gone: Vec<RemovedTask>,
    /// The inputs of the network policy, apart from the services.
    pub(super) policy_context: Arc<NetworkPolicyInputs>,
    /// The parts of the nftables ruleset that implement the node's desired network configuration.
    pub(super) fragments: RulesetFragments,
    /// Tasks of this node that receive no new connections, regardless of their status at the managers.
    pub(super) locally_unhealthy: Arc<BTreeSet<TaskId>>,
}

/// The changes of service endpoints that can make conntrack entries stale.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct EndpointChanges {
    /// The addresses of tasks that no longer exist.
    pub(super) gone: BTreeSet<Ipv4Addr>,
    /// The addresses of tasks that no longer receive new connections.
    pub(super) draining: BTreeSet<Ipv4Addr>,
    /// Published ports, other than TCP, that have a task now and had none before.
    pub(super) newly_served_ports: BTreeSet<(Protocol, u16)>,
    /// The addresses of tasks that are new or receive new connections again.
    pub(super) serving_again: BTreeSet<Ipv4Addr>,
}

/// The inputs to a node's desired network configuration that come from the node itself and not from the managers.
#[derive(Clone, Copy, Debug)]
pub(super) struct LocalNetworkInputs<'a> {
    /// Whether each task of this node is ready for traffic, according to the node itself.
    pub(super) serving: &'a BTreeMap<TaskId, bool>,
    /// The ports of the host on which other programs listen.
    pub(super) taken: &'a BTreeSet<HostPort>,
    /// The ports on which the port proxy listens. This userspace proxy forwards the connections of IPv6 clients to
    /// published ports.
    pub(super) proxied: &'a PortProxyListenPorts,
    /// The ports on which the reverse proxy listens; absent if there is none.
    pub(super) reverse_proxy: Option<ReverseProxyPorts>,
    /// The destinations that tasks can reach only if a network policy rule allows them explicitly.
    pub(super) guarded: &'a ProtectedDestinations,
}

impl DesiredNetworkState {
    /// Computes a node's desired network configuration from the assignments that the managers sent. Networks in which the
    /// node has no gateway address yet are omitted, and so are all networks while the node's own address is unknown.
    pub(super) fn next(
        &self,
        set: &AssignmentSet,
        me: NodeId,
        local: LocalNetworkInputs<'_>,
    ) -> Self {
        let Some(own) = set.peer(me) else { return Self::default() };
        // Most changes affect only endpoints.
        let is_same = Arc::ptr_eq(&self.source.items, &set.items);
        let mut next =
            if is_same { self.clone() } else { Self::without_endpoints(set, own, local.guarded) };
        next.source = set.clone();
        let locally_unhealthy = local.serving.iter().filter(|(_, serves)| !**serves);
        next.locally_unhealthy = Arc::new(locally_unhealthy.map(|(task, _)| *task).collect());
        next.services = self.next_services(&next);
        let changed: Vec<_> = changed(&self.services, &next.services).collect();
        let neighbours = |it: Option<&Arc<OverlayService>>| it.map_or(0, |it| it.neighbours.len());
        let [before, after] = [
            changed.iter().map(|it| neighbours(it.before)).sum::<usize>(),
            changed.iter().map(|it| neighbours(it.after)).sum(),
        ];
        next.neighbours = self.neighbours + after - before;
        next.gone = self.next_removed_tasks(&next, &changed);
        next.published = self.next_published_ports(&next, &changed, local);
        next.fragments = self.next_fragments(&next, &changed);
        let key = RulesetFragmentKey::ServiceTraffic;
        let proxy = local.reverse_proxy;
        match proxy.and_then(|proxy| rules::service_traffic(&set.proxied_vip_ports(), proxy)) {
            Some(fragment) => drop(next.fragments.insert(key, Arc::new(fragment))),
            None => drop(next.fragments.remove(&key)),
        }
        next
    }

    /// Computes the part of a node's desired network state that does not depend on service endpoints.
    fn without_endpoints(
        set: &AssignmentSet,
        own: &OverlayPeer,
        guarded: &ProtectedDestinations,
    ) -> Self {
        let (mut segments, mut vnis) = (BTreeMap::new(), BTreeMap::new());
        let mut members = BTreeSet::new();
        for network in set.networks() {
            if let Some(part) = set.network_node(network.id, own.node) {
                let segment = segment(set, own, network, part.gateway);
                members.extend(segment.peers.values());
                members.insert(own.addr);
                segments.insert(network.vni, segment);
                vnis.insert(network.id, network.vni);
            }
        }
        let peers = segments.values().flat_map(|it: &DesiredOverlayNetwork| it.peers.keys());
        let peers = peers.filter_map(|node| set.peer(*node).map(|peer| &**peer)).chain([own]);
        let hosts = peers.flat_map(|peer| {
            let reachable_at = peer.nat.is_none().then_some(peer.addr);
            peer.others.iter().copied().chain([peer.underlay_addr()]).chain(reachable_at)
        });
        Self {
            hosts: Arc::new(hosts.collect()),
            is_ingress_node: own.serves_ingress,
            policy_context: Arc::new(NetworkPolicyInputs::of(set, own, guarded)),
            host_mode_ports: Arc::new(host_mode_ports(set)),
            tasks: Arc::new(tasks(set, &vnis)),
            members: Arc::new(members),
            tunnel: tunnel(set, own, &segments).map(Arc::new),
            segments: Arc::new(segments),
            vnis: Arc::new(vnis),
            ..Self::default()
        }
    }

    fn segment(&self, network: NetworkId) -> Option<&DesiredOverlayNetwork> {
        self.segments.get(self.vnis.get(&network)?)
    }

    /// Returns the services of the next desired network state. Unchanged services are reused from this state.
    fn next_services(&self, next: &Self) -> Services {
        let source = &next.source;
        let touched = source.endpoints.differences(&self.source.endpoints);
        let mut touched: BTreeSet<ServiceKey> = touched.into_iter().copied().collect();
        if !Arc::ptr_eq(&self.segments, &next.segments) {
            let networks: BTreeSet<_> = self.vnis.keys().chain(next.vnis.keys()).collect();
            let differs = |id: &&NetworkId| self.segment(**id) != next.segment(**id);
            let sets = networks.into_iter().filter(differs).flat_map(|id| source.endpoints_in(*id));
            touched.extend(sets.map(|set| (set.network, set.service)));
        }
        let moved: BTreeSet<_> =
            self.locally_unhealthy.symmetric_difference(&next.locally_unhealthy).collect();
        if !moved.is_empty() {
            let has = |set: &EndpointSet| set.endpoints.iter().any(|it| moved.contains(&it.task));
            let keys = source.endpoints.iter().filter(|(_, set)| has(set)).map(|(key, _)| *key);
            touched.extend(keys);
        }
        let mut services = self.services.clone();
        for key in touched {
            match next.segment(key.0).zip(source.endpoints.get(&key)) {
                Some((segment, source)) => {
                    let service = OverlayService::of(source, segment, &next.locally_unhealthy);
                    services.insert(key, Arc::new(service));
                }
                None => drop(services.remove(&key)),
            }
        }
        services
    }

    /// Whether the services in another assignment set publish the same host ports as in this desired network state.
    pub(super) fn has_same_published_ports(&self, set: &AssignmentSet, me: NodeId) -> bool {
        let before = &self.source.endpoints;
        let mut changed = set.endpoints.differences(before).into_iter();
        self.is_ingress_node == published::is_ingress_node(set, me)
            && changed.all(|key| {
                published::opened(before.get(key)) == published::opened(set.endpoints.get(key))
            })
    }

    /// Returns the published ports of the next desired network state, except those on which other programs of the host
    /// listen. A service in several networks is reached through its primary one, if this node is in it.
    fn next_published_ports(
        &self,
        next: &Self,
        changed: &[ServiceChange<'_>],
        LocalNetworkInputs { taken, proxied, reverse_proxy, .. }: LocalNetworkInputs<'_>,
    ) -> Arc<PublishedPorts> {
        let is_same = self.segments == next.segments
            && self.is_ingress_node == next.is_ingress_node
            && (&self.published.taken, &self.published.proxied) == (taken, proxied)
            && changed.iter().all(|change| match (change.before, change.after) {
                (Some(before), Some(after)) => before.has_same_published_ports(after),
                (before, after) => {
                    before.or(after).is_none_or(|it| published::of(&it.source).next().is_none())
                }
            });
        if is_same {
            return Arc::clone(&self.published);
        }
        let mut published = PublishedPorts::new(taken, proxied);
        let is_open = |it: &Arc<OverlayService>| !next.segments[&it.vni].is_internal;
        let open = next.services.iter().filter(|(_, it)| is_open(it));
        let (secondary, primary): (Vec<_>, Vec<_>) = open.partition(|it| it.1.source.is_secondary);
        for (key, local_service) in primary.into_iter().chain(secondary) {
            published.add(*key, local_service);
        }
        let routed = next.services.values().find(|it| is_open(it) && !it.source.routes.is_empty());
        if let Some((reverse_proxy, local_service)) = reverse_proxy.zip(routed) {
            published.add_reverse_proxy(reverse_proxy, &local_service.source.name);
        }
        Arc::new(if next.is_ingress_node { published } else { published.into_served_elsewhere() })
    }

    /// Returns the endpoint changes since an earlier desired network state that require conntrack entries to be deleted.
    pub(super) fn delta_since(&self, before: &Self) -> EndpointChanges {
        let mut delta = EndpointChanges::default();
        for change in changed(&before.services, &self.services) {
            let (gone, added) = change.tasks();
            delta.gone.extend(gone);
            delta.serving_again.extend(added);
            let none = BTreeSet::new();
            let [before, after] =
                [change.before, change.after].map(|it| it.map_or(&none, |it| &it.serving));
            delta.draining.extend(before.difference(after));
            delta.serving_again.extend(after.difference(before));
        }
        let datagrams =
            self.published.ports.keys().filter(|(_, protocol, _)| *protocol != Protocol::Tcp);
        let host_mode_ports = datagrams
            .filter(|host_port| self.has_endpoints(host_port) && !before.has_endpoints(host_port));
        delta.newly_served_ports =
            host_mode_ports.map(|(_, protocol, port)| (*protocol, *port)).collect();
        delta
    }

    /// Whether a published port forwards to at least one task or external endpoint.
    fn has_endpoints(&self, host_port: &HostPort) -> bool {
        let Some(PortDestination::Service(key, _)) = self.published.ports.get(host_port) else {
            return false;
        };
        let is_served = |it: &Arc<OverlayService>| {
            !it.serving.is_empty() || !it.source.external_addrs.is_empty()
        };
        self.services.get(key).is_some_and(is_served)
    }

    /// Returns the nftables ruleset fragments of the next desired network state; unchanged fragments are reused from this
    /// state.
    fn next_fragments(&self, next: &Self, changed: &[ServiceChange<'_>]) -> RulesetFragments {
        let mut fragments = self.fragments.clone();
        let mut put = |key: RulesetFragmentKey, fragment: Option<RulesetFragment>| match fragment {
            Some(fragment) => drop(fragments.insert(key, Arc::new(fragment))),
            None => drop(fragments.remove(&key)),
        };
        if !self.has_same_node_rules(next) {
            let is_there = !next.segments.is_empty();
            put(RulesetFragmentKey::Node, is_there.then(|| rules::node(next)));
        }
        for (vni, _, segment) in
            differences(&self.segments, &next.segments, DesiredOverlayNetwork::eq)
        {
            put(RulesetFragmentKey::Network(*vni), segment.map(rules::network));
        }
        for change in changed {
            let (network, service) = change.key;
            put(
                RulesetFragmentKey::Service(network, service),
                change.after.map(|after| after.rules()),
            );
        }
        if self.gone != next.gone {
            // The later list continues the earlier one, without some of its addresses.
            let mut after = next.gone.iter().peekable();
            let dropped = self.gone.iter().filter(|task| after.next_if_eq(task).is_none());
            dropped.for_each(|task| put(RulesetFragmentKey::RemovedTask(task.addr), None));
            for task in after {
                let ipv6 = next.segments.values().find_map(|it| it.ipv6_of(task.addr));
                put(
                    RulesetFragmentKey::RemovedTask(task.addr),
                    Some(rules::removed_task(*task, ipv6)),
                );
            }
        }
        policy::update_fragments(&mut fragments, self, next, changed);
        fragments
    }

    /// Whether the node-wide nftables rules would be the same for another desired network state.
    fn has_same_node_rules(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.published, &other.published)
            && (&self.members, &self.hosts, &self.host_mode_ports, &self.tasks)
                == (&other.members, &other.hosts, &other.host_mode_ports, &other.tasks)
            && self.segments == other.segments
    }
}

impl DesiredOverlayNetwork {
    /// Returns the IPv6 address that corresponds to an IPv4 address of the network.
    pub(super) fn ipv6_of(&self, addr: Ipv4Addr) -> Option<Ipv6Addr> {
        self.dual?.ipv6_of(addr)
    }

    pub(super) fn contains(&self, addr: Ipv4Addr) -> bool {
        let (base, prefix) = self.subnet;
        Subnet { base, prefix }.offset(addr).is_some()
    }
}

/// The host ports that the engine publishes for tasks of this node. Ports that the engine chooses
/// itself are not known here.
fn host_mode_ports(set: &AssignmentSet) -> BTreeSet<(Protocol, u16)> {
    set.tasks()
        .filter(|task| !task.status.state.is_terminal())
        .filter_map(|task| set.spec(task.service, task.spec))
        .flat_map(|version| version.spec.host_ports())
        .filter(|port| port.published_port != 0)
        .map(|port| (port.protocol, port.published_port))
        .collect()
}

fn tasks(set: &AssignmentSet, vnis: &BTreeMap<NetworkId, u32>) -> BTreeSet<Vec<(u32, Ipv4Addr)>> {
    let live = set.tasks().filter(|task| !task.status.state.is_terminal());
    live.map(|task| {
        let addresses = task.addresses.iter();
        let known = addresses.filter_map(|it| match (vnis.get(&it.network), it.addr) {
            (Some(vni), IpAddr::V4(addr)) => Some((*vni, addr)),
            _ => None,
        });
        known.collect()
    })
    .collect()
}

fn segment(
    set: &AssignmentSet,
    own: &OverlayPeer,
    network: &Network,
    gateway: Ipv4Addr,
) -> DesiredOverlayNetwork {
    let is_encrypted = network.is_encrypted();
    let uses_wireguard = is_encrypted || own.nat.is_some();
    let mut segment = DesiredOverlayNetwork {
        network: network.name.clone(),
        vni: network.vni,
        subnet: (network.subnet.base, network.subnet.prefix),
        dual: network.dual(),
        gateway,
        local: own.addr,
        port: if is_encrypted { inner_port(own.port) } else { own.port },
        outer: own.underlay_addr(),
        mtu: network.chosen_mtu(),
        max_mtu: own.max_mtu(),
        is_internal: network.internal,
        reaches_host: own.is_open_to_tasks && !network.internal,
        peers: BTreeMap::new(),
        gateways: BTreeMap::new(),
        uses_wireguard,
    };
    for part in set.gateways_in(network.id).filter(|part| part.node != own.node) {
        // A tunnel reaches only addresses of its own family (IPv4 or IPv6), so nodes of the other
        // family are left out, without harm to the rest.
        let peer = set.peer(part.node).filter(|peer| peer.addr.is_ipv4() == own.addr.is_ipv4());
        // A peer without a WireGuard key cannot be reached.
        if let Some(peer) =
            peer.filter(|it| it.key.is_some() || !uses_wireguard && it.nat.is_none())
        {
            segment.peers.insert(part.node, peer.addr);
            segment.gateways.insert(part.node, part.gateway);
        }
    }
    segment
}

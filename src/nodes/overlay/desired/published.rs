//! Computes the host ports that the routing mesh publishes on every node. This module does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use swarm_domain::network::endpoint::EndpointSet;
use swarm_domain::network::rule::{ConnectionPeer, ProtectedDestinations, decide};
use swarm_domain::node::TakenPorts;
use swarm_domain::service::{PortConfig, Protocol, PublishMode};
use swarm_domain::{AssignmentSet, NodeId};

use super::ServiceKey;
use super::service::OverlayService;
use crate::checks::listeners::conflicts_with;
use crate::port_proxy::{PortProxyListenPorts, ProxiedPort};
use crate::rules::LoadBalancedService;

/// A port of the host: one address or all (`None`), protocol and number.
pub(crate) type HostPort = (Option<IpAddr>, Protocol, u16);

/// The ports that services publish on every node.
#[derive(Debug, Default)]
pub(crate) struct PublishedPorts {
    pub(crate) ports: BTreeMap<HostPort, PortDestination>,
    /// The same for ports that only other nodes serve, because this is no ingress node.
    pub(crate) elsewhere: BTreeMap<HostPort, PortDestination>,
    /// The published ports that conflict with other programs listening on this host, each with the name of the service
    /// that publishes it.
    pub(crate) conflicts: BTreeSet<(HostPort, String)>,
    /// The ports of the host on which other programs listen.
    pub(crate) taken: BTreeSet<HostPort>,
    /// The listening ports of the port proxy for IPv6 clients.
    pub(crate) proxied: PortProxyListenPorts,
    /// The ports on which the reverse proxy listens; absent if no service has HTTP routes.
    pub(crate) reverse_proxy: Option<ReverseProxyPorts>,
}

/// The ports of the host on which the node's reverse proxy listens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReverseProxyPorts {
    /// The port to which HTTP requests for port 80 are redirected.
    pub http: u16,
    /// The port to which HTTPS requests for port 443 are redirected.
    pub https: u16,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum PortDestination {
    /// The port is not forwarded, because another program on the host listens on it.
    Host,
    /// The published port forwards to a service. The value is the name of the nftables chain that load-balances across
    /// the service's tasks.
    Service(ServiceKey, String),
    /// The published port is redirected to the reverse proxy. The value is the port on which the reverse proxy listens.
    ReverseProxy(u16),
}

impl PublishedPorts {
    /// Whether IPv6 clients are redirected to a port of the host.
    pub(crate) fn redirects_ipv6(&self) -> bool {
        !self.proxied.is_empty() || self.reverse_proxy.is_some()
    }

    /// Creates an empty set of published ports. `taken` holds the ports on which other programs of the host already
    /// listen.
    pub(crate) fn new(taken: &BTreeSet<HostPort>, proxied: &PortProxyListenPorts) -> Self {
        Self { taken: taken.clone(), proxied: proxied.clone(), ..Self::default() }
    }

    /// Closes the ports on a node that is no ingress node.
    pub(crate) fn into_served_elsewhere(self) -> Self {
        Self { elsewhere: self.ports, ..Self::new(&self.taken, &self.proxied) }
    }

    pub(crate) fn destination(&self, port: &HostPort) -> Option<&PortDestination> {
        self.ports.get(port).or_else(|| self.elsewhere.get(port))
    }

    pub(crate) fn add(&mut self, key: ServiceKey, local_service: &OverlayService) {
        for port in ports(&local_service.source) {
            let target = (port.protocol, port.target_port);
            let chain = LoadBalancedService::port_chain(local_service.vni, key.1, target);
            let destination = PortDestination::Service(key, chain);
            self.open(host_port(port), destination, &local_service.source.name);
        }
    }

    /// Redirects ports 80 and 443 to the reverse proxy, unless services publish them. `service` names one service with
    /// routes, for conflict reports.
    pub(crate) fn add_reverse_proxy(&mut self, reverse_proxy: ReverseProxyPorts, service: &str) {
        self.reverse_proxy = Some(reverse_proxy);
        for (host_port, port) in
            WEB_PORTS.into_iter().zip([reverse_proxy.http, reverse_proxy.https])
        {
            self.open(host_port, PortDestination::ReverseProxy(port), service);
        }
    }

    fn open(&mut self, host_port: HostPort, destination: PortDestination, service: &str) {
        let mut is_free = true;
        for listener in self.taken.iter().filter(|listener| conflicts_with(**listener, host_port)) {
            // A program that listens on one address keeps the port there; the service gets the port
            // on all other addresses.
            let keeps_one = listener.0.is_some() && host_port.0.is_none();
            is_free &= keeps_one;
            if keeps_one {
                self.ports.insert(*listener, PortDestination::Host);
            }
            self.conflicts.insert((*listener, service.to_owned()));
        }
        if is_free {
            self.ports.entry(host_port).or_insert(destination);
        }
    }
}

const WEB_PORTS: [HostPort; 2] = [(None, Protocol::Tcp, 80), (None, Protocol::Tcp, 443)];

/// Whether a node serves published ports and routes.
pub(crate) fn is_ingress_node(set: &AssignmentSet, node: NodeId) -> bool {
    set.peer(node).is_none_or(|it| it.serves_ingress)
}

/// The endpoint sets whose ports and routes a node serves.
fn served(set: &AssignmentSet, node: NodeId) -> impl Iterator<Item = &Arc<EndpointSet>> {
    is_ingress_node(set, node).then(|| set.endpoints.values()).into_iter().flatten()
}

/// Returns the host ports that the services of an assignment set publish on a node.
pub(crate) fn all(set: &AssignmentSet, node: NodeId) -> BTreeSet<HostPort> {
    served(set, node).flat_map(|endpoints| of(endpoints)).collect()
}

/// Returns the host ports on which a service is reachable on every node.
pub(crate) fn of(set: &EndpointSet) -> impl Iterator<Item = HostPort> {
    let web = if set.routes.is_empty() { None } else { Some(WEB_PORTS) };
    ports(set).map(host_port).chain(web.into_iter().flatten())
}

/// Returns a service's published ports for IPv4 clients, and those that the port proxy serves for IPv6 clients.
pub(crate) fn opened(set: Option<&Arc<EndpointSet>>) -> (Vec<HostPort>, BTreeSet<ProxiedPort>) {
    set.map(|set| (of(set).collect(), proxied_of(set))).unwrap_or_default()
}

/// Returns the published ports that need the port proxy for IPv6 clients.
pub(crate) fn proxied(set: &AssignmentSet, node: NodeId) -> BTreeSet<ProxiedPort> {
    served(set, node).flat_map(|endpoints| proxied_of(endpoints)).collect()
}

/// Returns the published ports of one service that need the port proxy, which forwards IPv6 clients to IPv4. Two kinds
/// are left out. A port that is bound to one IPv4 address has no IPv6 clients. A port that the network policy restricts
/// admits no IPv6 clients, since policy rules identify clients by IPv4 address.
pub(crate) fn proxied_of(set: &EndpointSet) -> BTreeSet<ProxiedPort> {
    let ends = (ConnectionPeer::Outside(Ipv4Addr::UNSPECIFIED), ConnectionPeer::Service(&set.name));
    let nothing = ProtectedDestinations::default();
    let lets_in = |it: &&PortConfig| {
        decide(&set.rules, ends, Some((it.protocol, it.target_port)), &nothing).permits()
    };
    let open = ports(set).filter(lets_in).map(host_port);
    let open = open.filter(|(host, protocol, _)| host.is_none() && *protocol != Protocol::Sctp);
    open.map(|(_, protocol, port)| (protocol, port)).collect()
}

/// The ports that a service publishes on every node.
pub(crate) fn ports(set: &EndpointSet) -> impl Iterator<Item = &PortConfig> {
    let ports = set.ports.iter();
    ports.filter(|it| it.publish_mode == PublishMode::Ingress && it.published_port != 0)
}

pub(crate) fn host_port(port: &PortConfig) -> HostPort {
    let host = port.host_ip.filter(|addr| addr.is_ipv4() && !addr.is_unspecified());
    (host, port.protocol, port.published_port)
}

/// Published ports on which other programs of this host listen, by service.
pub(crate) fn conflicts(ports: &PublishedPorts) -> TakenPorts {
    let mut taken = TakenPorts::new();
    for ((addr, protocol, port), service) in &ports.conflicts {
        let address = addr.map(|addr| SocketAddr::new(addr, *port).to_string());
        let address = address.unwrap_or_else(|| port.to_string());
        let ports = taken.entry(service.clone()).or_default();
        ports.insert(format!("{address}/{}", protocol.as_str()));
    }
    taken
}

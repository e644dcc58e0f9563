//! Decides which connections of a node's tasks go through its reverse proxy. The nftables rules and the proxy's
//! configuration are both generated from this decision.
//!
//! The proxy connects to tasks from the host, to which network policy does not apply. So it serves a caller only if the
//! policy lets that caller reach every service that may respond. The connections of other callers take the ordinary path
//! to the called service's own tasks, where the policy accepts or refuses them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};

use super::{RequestPolicy, ServiceTraffic};
use crate::collections::CollectMap as _;
use crate::network::DualStackSubnets;
use crate::network::endpoint::EndpointSet;
use crate::network::rule::{ConnectionPeer, ProtectedDestinations, decide};
use crate::service::Protocol;
use crate::{AssignmentSet, NetworkId, ServiceSpec};

/// A TCP port of a virtual IP whose connections go through the reverse proxy.
#[derive(Clone, Debug)]
pub struct ProxiedVipPort<'a> {
    /// The called service, on the network of the virtual IP.
    pub service: &'a EndpointSet,
    /// The virtual IP, and its IPv6 counterpart in a dual-stack network.
    pub vips: Vec<IpAddr>,
    /// The port; `None` stands for all ports of the virtual IP that have no entry of their own.
    pub port: Option<u16>,
    /// What the proxy balances on this port.
    pub protocol: ProxiedProtocol,
    /// The timeout, the retries and the circuit breaker for the calls.
    pub policy: RequestPolicy,
    /// The services that respond to the calls, with their shares.
    pub destinations: Vec<TrafficDestination<'a>>,
    /// The addresses of this node's tasks that the proxy serves, each with the spec of its task.
    pub callers: BTreeMap<IpAddr, &'a ServiceSpec>,
}

/// What the reverse proxy balances on a port.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum ProxiedProtocol {
    /// The proxy balances each HTTP request.
    Http,
    /// The proxy balances each connection, and copies its bytes.
    Tcp,
}

/// A service that responds to a share of the calls to a port.
#[derive(Clone, Copy, Debug)]
pub struct TrafficDestination<'a> {
    pub service: &'a EndpointSet,
    /// The share of the calls, in millionths.
    pub share: u32,
    /// The container port; `None` if it is the port that the caller has used.
    pub target_port: Option<u16>,
}

/// The addresses of a node's tasks on one network, each with the spec of its task.
type LocalTasks<'a> = Vec<(Ipv4Addr, &'a ServiceSpec)>;

impl AssignmentSet {
    /// Returns the ports on this node's networks whose connections go through the reverse proxy.
    pub fn proxied_vip_ports(&self) -> Vec<ProxiedVipPort<'_>> {
        let mut ports = Vec::new();
        let mut networks = BTreeMap::new();
        for service in self.endpoints.values() {
            let Some((vip, traffic)) = service.vip.zip(service.traffic.as_ref()) else { continue };
            let (dual, tasks) = networks.entry(service.network).or_insert_with(|| {
                let network = self.networks().find(|it| it.id == service.network);
                (network.and_then(|it| it.dual()), self.local_tasks(service.network))
            });
            let dual = *dual;
            let responders = self.responders(service.network, traffic);
            for (port, protocol) in vip_ports(service, traffic, &responders) {
                let destinations: Vec<_> =
                    responders.iter().map(|it| it.for_vip_port(service, port)).collect();
                let admitted = tasks.iter().filter(|(_, spec)| may_reach_all(spec, &destinations));
                let callers = admitted
                    .flat_map(|(addr, spec)| both_families(*addr, dual).map(|it| (it, *spec)));
                ports.push(ProxiedVipPort {
                    service,
                    vips: both_families(vip, dual).collect(),
                    port,
                    protocol,
                    policy: traffic.settings.policy,
                    callers: callers.collect_map(),
                    destinations,
                });
            }
        }
        ports
    }

    /// Returns the endpoint sets of the services to which reverse proxies send requests, for routes or for other services.
    pub fn reverse_proxy_backends(&self) -> impl Iterator<Item = &EndpointSet> {
        let traffic = self.endpoints.values().filter_map(|it| it.traffic.as_ref());
        let responders: BTreeSet<_> = traffic.flat_map(|it| it.shares.keys().copied()).collect();
        let sets = self.endpoints.values().map(|it| &**it);
        sets.filter(move |it| {
            !it.routes.is_empty() || it.traffic.is_some() || responders.contains(&it.service)
        })
    }

    fn local_tasks(&self, network: NetworkId) -> LocalTasks<'_> {
        let live = self.tasks().filter(|task| !task.status.state.is_terminal());
        let on_network = live.filter_map(|task| {
            let address = task.addresses.iter().find(|it| it.network == network)?;
            let IpAddr::V4(addr) = address.addr else { return None };
            Some((addr, &*self.spec(task.service, task.spec)?.spec))
        });
        on_network.collect()
    }

    /// Returns the services on a network that respond to a service's calls.
    fn responders(
        &self,
        network: NetworkId,
        traffic: &ServiceTraffic,
    ) -> Vec<TrafficDestination<'_>> {
        let on_network = traffic.shares.iter().filter_map(|(id, share)| {
            let service = &**self.endpoints.get(&(network, *id))?;
            Some(TrafficDestination { service, share: *share, target_port: None })
        });
        on_network.collect()
    }
}

impl TrafficDestination<'_> {
    /// Sets the container port for a port of the called service's virtual IP. The destination's own mapping comes first.
    fn for_vip_port(self, called: &EndpointSet, port: Option<u16>) -> Self {
        let target_port = port.map(|port| {
            let mapped = |it: &EndpointSet| it.port_mappings.get(&(Protocol::Tcp, port)).copied();
            mapped(self.service).or_else(|| mapped(called)).unwrap_or(port)
        });
        Self { target_port, ..self }
    }
}

/// Returns the proxied ports of a service's virtual IP. With least connections, each port that a mapping or a network
/// policy rule names gets an entry of its own, so that all remaining ports can be treated alike.
fn vip_ports(
    called: &EndpointSet,
    traffic: &ServiceTraffic,
    responders: &[TrafficDestination<'_>],
) -> BTreeMap<Option<u16>, ProxiedProtocol> {
    let mut ports = BTreeMap::new();
    if responders.is_empty() {
        return ports;
    }
    if traffic.settings.uses_least_connections {
        let services = responders.iter().map(|it| it.service).chain([called]);
        let named = services.flat_map(|it| {
            it.rules.iter().filter_map(|rule| rule.port).chain(it.port_mappings.keys().copied())
        });
        let named = named.filter(|(protocol, _)| *protocol == Protocol::Tcp);
        let all = named.map(|(_, port)| Some(port)).chain([None]);
        ports.extend(all.map(|port| (port, ProxiedProtocol::Tcp)));
    }
    let http_ports = traffic.settings.http_ports.iter();
    ports.extend(http_ports.map(|port| (Some(*port), ProxiedProtocol::Http)));
    ports
}

fn may_reach_all(caller: &ServiceSpec, destinations: &[TrafficDestination<'_>]) -> bool {
    destinations.iter().all(|it| {
        let ends =
            (ConnectionPeer::Service(&caller.name), ConnectionPeer::Service(&it.service.name));
        let port = it.target_port.map(|port| (Protocol::Tcp, port));
        decide(&it.service.rules, ends, port, &ProtectedDestinations::default()).permits()
    })
}

fn both_families(addr: Ipv4Addr, dual: Option<DualStackSubnets>) -> impl Iterator<Item = IpAddr> {
    let ipv6 = dual.and_then(|net| net.ipv6_of(addr));
    [IpAddr::V4(addr)].into_iter().chain(ipv6.map(IpAddr::V6))
}

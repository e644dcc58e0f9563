//! The data that one node needs about a service on an overlay network. This module does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddrV4};
use std::sync::Arc;

use swarm_domain::TaskId;
use swarm_domain::network::DualStackSubnets;
use swarm_domain::network::endpoint::EndpointSet;

use super::DesiredOverlayNetwork;
use super::published::ports;
use crate::plan::{Mac, mac_of};
use crate::rules::{self, LoadBalancedService, RulesetFragment};

/// A service on one overlay network, with the task addresses and neighbour entries that this node needs for it.
#[derive(Debug)]
pub(crate) struct OverlayService {
    pub(crate) source: Arc<EndpointSet>,
    /// The VXLAN identifier of the network.
    pub(crate) vni: u32,
    /// Both subnets of the network, if it has IPv6 addresses, too.
    pub(crate) dual: Option<DualStackSubnets>,
    /// The service's tasks on other nodes, with the hardware addresses of those nodes' gateways.
    pub(crate) neighbours: BTreeMap<IpAddr, Mac>,
    /// The IPv6 addresses of the service and its tasks, which need proxy NDP entries.
    pub(crate) ndp_proxies: BTreeSet<Ipv6Addr>,
    pub(crate) tasks: BTreeSet<Ipv4Addr>,
    /// The addresses of the tasks that get new connections.
    pub(crate) serving: BTreeSet<Ipv4Addr>,
    /// The addresses of this node's tasks that cannot serve.
    unready: BTreeSet<Ipv4Addr>,
}

impl OverlayService {
    /// Builds this node's data for a service on one of its networks. The tasks in `locally_unhealthy` receive no new
    /// connections.
    pub(crate) fn of(
        source: &Arc<EndpointSet>,
        segment: &DesiredOverlayNetwork,
        locally_unhealthy: &BTreeSet<TaskId>,
    ) -> Self {
        let mut service = Self {
            source: Arc::clone(source),
            vni: segment.vni,
            dual: segment.dual,
            neighbours: BTreeMap::new(),
            ndp_proxies: BTreeSet::new(),
            tasks: BTreeSet::new(),
            serving: BTreeSet::new(),
            unready: BTreeSet::new(),
        };
        for endpoint in &source.endpoints {
            let gateway = segment.gateways.get(&endpoint.node);
            if let Some(gateway) = gateway {
                service.neighbours.insert(endpoint.addr, mac_of(IpAddr::V4(*gateway)));
            }
            let IpAddr::V4(addr) = endpoint.addr else { continue };
            if let Some(other) = segment.ipv6_of(addr) {
                let mac = gateway.map(|gateway| (IpAddr::V6(other), mac_of(IpAddr::V4(*gateway))));
                service.neighbours.extend(mac);
                service.ndp_proxies.insert(other);
            }
            service.tasks.insert(addr);
            if locally_unhealthy.contains(&endpoint.task) {
                service.unready.insert(addr);
            } else if endpoint.serving {
                service.serving.insert(addr);
            }
        }
        service.ndp_proxies.extend(source.vip.and_then(|vip| segment.ipv6_of(vip)));
        service
    }

    /// Whether a later version of the service publishes the same ports under the same name.
    pub(crate) fn has_same_published_ports(&self, next: &Self) -> bool {
        let of = |it: &Self| (it.vni, it.source.routes.is_empty(), it.source.is_secondary);
        let (source, next_source) = (&self.source, &next.source);
        of(self) == of(next)
            && (&source.name, &source.ports) == (&next_source.name, &next_source.ports)
    }

    pub(crate) fn rules(&self) -> RulesetFragment {
        let tasks = self.serving.iter().map(|addr| SocketAddrV4::new(*addr, 0));
        let mut fragment = rules::service(&LoadBalancedService {
            vni: self.vni,
            id: self.source.service,
            vip: self.source.vip,
            balance: self.source.balance,
            targets: ports(&self.source).map(|port| (port.protocol, port.target_port)).collect(),
            port_mappings: self.source.port_mappings.clone(),
            backends: tasks.chain(self.source.external_addrs.iter().copied()).collect(),
            dual: self.dual,
        });
        for addr in &self.unready {
            fragment.member("inet swarm unready", addr.to_string());
        }
        fragment
    }
}

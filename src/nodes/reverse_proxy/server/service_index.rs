//! The proxied ports of virtual IPs in the form that calls between services are matched against. This module does no I/O.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use swarm_domain::collections::CollectMap as _;
use swarm_domain::network::traffic::proxied_ports::ProxiedProtocol;

use super::metrics::{MetricsRegistry, RouteMetrics};
use crate::protocol::ServicePort;

/// The proxied ports by virtual IP and port; `None` stands for all ports that have no entry of their own.
#[derive(Clone, Debug, Default)]
pub(super) struct ServicePortIndex(BTreeMap<(IpAddr, Option<u16>), Arc<CompiledServicePort>>);

/// A proxied port with the callers that may use it.
#[derive(Debug)]
pub(super) struct CompiledServicePort {
    /// The name of the port, and of its backend pool.
    pub(super) name: String,
    pub(super) protocol: ProxiedProtocol,
    /// The request metrics of each caller that the network policy admits, by the caller's address.
    callers: BTreeMap<IpAddr, Arc<RouteMetrics>>,
}

/// The two ends of a connection from a task to a virtual IP.
#[derive(Clone, Copy, Debug)]
pub(super) struct ServiceCall {
    pub(super) caller: IpAddr,
    /// The virtual IP and port that the caller has connected to.
    pub(super) destination: SocketAddr,
}

impl ServicePortIndex {
    pub(super) fn insert(&mut self, name: &str, port: &ServicePort, metrics: &mut MetricsRegistry) {
        let callers = port.callers.iter();
        let callers =
            callers.map(|(addr, caller)| (*addr, metrics.for_call(caller, &port.service)));
        let compiled = Arc::new(CompiledServicePort {
            name: name.to_owned(),
            protocol: port.protocol,
            callers: callers.collect_map(),
        });
        self.0.extend(port.vips.iter().map(|vip| ((*vip, port.port), Arc::clone(&compiled))));
    }

    /// Removes the ports whose names satisfy a predicate.
    pub(super) fn remove(&mut self, is_removed: impl Fn(&str) -> bool) {
        self.0.retain(|_, port| !is_removed(&port.name));
    }

    /// Returns the port that a call goes to, and the caller's metrics; `None` unless the caller may use that port.
    pub(super) fn admit(
        &self,
        call: ServiceCall,
    ) -> Option<(&Arc<CompiledServicePort>, &Arc<RouteMetrics>)> {
        let (vip, number) = (call.destination.ip(), call.destination.port());
        let port = self.0.get(&(vip, Some(number))).or_else(|| self.0.get(&(vip, None)))?;
        Some((port, port.callers.get(&call.caller)?))
    }
}

//! Derives the reverse proxy's configuration for calls between services from a node's assignments. This module does no I/O.

use std::collections::BTreeMap;
use std::net::IpAddr;

use swarm_domain::collections::CollectMap as _;
use swarm_domain::network::traffic::proxied_ports::{ProxiedVipPort, TrafficDestination};
use swarm_domain::{AssignmentSet, ServiceSpec, TaskId};

use super::serving_tasks;
use crate::protocol::{ServicePort, ServicePortBackends, TaskEndpoint};

/// The proxied ports of virtual IPs, by a name that is unique on the node.
pub(crate) type ServicePorts = BTreeMap<String, ServicePort>;

/// Returns the ports that have a caller on this node. `local` holds the health of this node's tasks.
pub(crate) fn of(set: &AssignmentSet, local: &BTreeMap<TaskId, bool>) -> ServicePorts {
    let called = set.proxied_vip_ports().into_iter().filter(|it| !it.callers.is_empty());
    called.map(|it| (name(&it), service_port(it, local))).collect_map()
}

/// Returns the ports that differ between two configurations; `None` for those that were removed.
pub(crate) fn changes(
    before: &ServicePorts,
    after: &ServicePorts,
) -> BTreeMap<String, Option<ServicePort>> {
    let changed = after.iter().filter(|(name, port)| before.get(*name) != Some(port));
    let changed = changed.map(|(name, port)| (name.clone(), Some(port.clone())));
    let removed = before.keys().filter(|name| !after.contains_key(*name));
    changed.chain(removed.map(|name| (name.clone(), None))).collect_map()
}

fn name(it: &ProxiedVipPort<'_>) -> String {
    let port = it.port.map_or_else(|| "*".to_owned(), |port| port.to_string());
    format!("{}.{}:{port}", it.service.service, it.service.network)
}

fn service_port(it: ProxiedVipPort<'_>, local: &BTreeMap<TaskId, bool>) -> ServicePort {
    let backends = |destination: &TrafficDestination<'_>| {
        let port = destination.target_port;
        let tasks = serving_tasks(destination.service, local).into_iter();
        ServicePortBackends {
            service: destination.service.name.clone(),
            share: destination.share,
            tasks: tasks.map(|task| TaskEndpoint { port, ..task }).collect(),
        }
    };
    // The calls of a one-off task count for the service that it copies.
    let caller = |(addr, spec): (&IpAddr, &&ServiceSpec)| {
        (*addr, spec.one_off_template().map_or_else(|| spec.name.clone(), |it| it.service))
    };
    ServicePort {
        service: it.service.name.clone(),
        port: it.port,
        protocol: it.protocol,
        policy: it.policy,
        callers: it.callers.iter().map(caller).collect_map(),
        backends: it.destinations.iter().map(backends).collect(),
        expects_tasks: it.destinations.iter().any(|it| !it.service.endpoints.is_empty()),
        vips: it.vips,
    }
}

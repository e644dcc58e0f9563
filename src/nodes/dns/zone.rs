//! The DNS names that this node resolves, and which clients may resolve them. This module does no I/O.
//!
//! Names are compared without regard to case, and each may be followed by `.<network>`:
//!
//! | name | answer |
//! |---|---|
//! | `web`, its aliases | the service's virtual IP; without one, as `tasks.web` |
//! | `tasks.web`, `tasks.` before an alias | addresses of all serving tasks, or of external endpoints |
//! | `web.1`, `web.<node id>` (global) | the task of that slot |
//! | `web-0.ALIAS` | the first task, as Kubernetes names the members of a StatefulSet |
//! | `web.1.<task id>` | that task (also the answer to PTR, with the network) |
//! | a task's `hostname`, unless it is one of the other names | the tasks that have it |
//! | `_8080._tcp.web`, `_<port name>._tcp.web`, also with an alias | SRV: target port of a published port, per task |
//!
//! A name in `swarm.dns.publish-not-ready`, and the task names below it, resolve to all started tasks, ready or not.
//!
//! A task is serving if the managers report it so and this node has not found it unhealthy. The name of a service without
//! serving tasks still exists: its virtual IP refuses connections, and a service without one gets an empty answer
//! (NOERROR, never NXDOMAIN and never upstream). Answers are built on request: a cluster may have ten thousand tasks, and
//! most are never looked up by name.

mod lookup;
pub(super) mod replica;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use swarm_domain::access::stack_of;
use swarm_domain::collections::CollectMap as _;
use swarm_domain::network::endpoint::{Endpoint, EndpointSet};
use swarm_domain::network::{DualStackSubnets, Subnet};
use swarm_domain::{AssignmentSet, NetworkId, NodeId, ServiceId, Table, Task, TaskId, TaskState};

/// All names that a node resolves, by network. Cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Zone {
    /// The assignments that the records are derived from.
    #[serde(skip)]
    source: AssignmentSet,
    networks: BTreeMap<NetworkId, NetworkRecords>,
    /// The networks whose DNS names each local task may resolve, by the task's address.
    clients: Arc<BTreeMap<IpAddr, BTreeSet<NetworkId>>>,
    /// The stack of each unfinished local task, by the task's address.
    client_stacks: Arc<BTreeMap<IpAddr, String>>,
    /// The addresses of the local tasks that have their own name servers for names outside the cluster.
    with_own_servers: Arc<BTreeSet<IpAddr>>,
    /// The node's own address.
    host: Option<IpAddr>,
    /// The node's gateway addresses: port 53 of these is redirected to this server, whatever port
    /// it listens on.
    gateways: BTreeSet<IpAddr>,
    /// Tasks that this node has found unhealthy, regardless of their status at the managers.
    locally_unhealthy: BTreeSet<TaskId>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct NetworkRecords {
    /// The suffix `.<network>`, in lower case.
    suffix: String,
    subnet: Option<Subnet>,
    /// The network's IPv4 and IPv6 subnets, if it is a dual-stack network.
    dual: Option<DualStackSubnets>,
    /// Whether the network is internal, without a route to the outside.
    is_internal: bool,
    /// The removed services of stacks that still have a stopping task on this node, without addresses. While a stack is removed,
    /// its names must not lead its last tasks to another stack.
    removed: Vec<Arc<EndpointSet>>,
    /// The endpoints of each service, by the service's name in lower case.
    #[serde(skip)]
    services: Table<String, EndpointSet>,
    /// Maps each network alias to the names of the services that have it; all in lower case.
    #[serde(skip)]
    aliases: Arc<BTreeMap<String, BTreeSet<String>>>,
    /// Maps each host name of a task, and each pattern of host names, to the names of the services that have it.
    #[serde(skip)]
    hostnames: Arc<BTreeMap<Arc<str>, BTreeSet<String>>>,
}

/// The DNS records of one name. If it has neither addresses nor SRV targets, the name exists but has no records.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct NameRecords {
    /// The IP addresses that the DNS name resolves to: those of a service or of its tasks.
    pub(super) addresses: BTreeSet<IpAddr>,
    /// The SRV records of the DNS name, each as a port and the name of a task that has this port.
    pub(super) services: BTreeSet<(u16, String)>,
}

/// The networks whose names one DNS client may resolve.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ClientVisibleNetworks<'a> {
    networks: BTreeMap<NetworkId, &'a NetworkRecords>,
    /// The client's stack; empty if it has none.
    stack: &'a str,
    locally_unhealthy: &'a BTreeSet<TaskId>,
    /// Whether all networks of the client are internal: names outside of the cluster are not
    /// resolved for it.
    pub(super) is_internal_only: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ReverseLookup {
    /// The reverse lookup found this name: that of a task or service, in lower case, with its network's name.
    Name(String),
    /// The address is in a cluster network, but has no name that this client may see.
    NotFound,
    /// The address is in no cluster network.
    External,
}

impl Zone {
    /// Returns the DNS zone for a newer assignment set, without the tasks that the health map `local` marks as unhealthy
    /// (`false`).
    pub(super) fn next(
        &self,
        set: &AssignmentSet,
        me: NodeId,
        local: &BTreeMap<TaskId, bool>,
    ) -> Self {
        let mut zone = self
            .update_endpoints(set)
            .unwrap_or_else(|| Self::of(set, me).with_removed_since(self));
        let locally_unhealthy = local.iter().filter(|(_, serves)| !**serves).map(|(task, _)| *task);
        zone.locally_unhealthy = locally_unhealthy.collect();
        zone
    }

    /// Updates the zone incrementally if only the tasks of services have changed. That is the common case, and costs
    /// nothing for the other services.
    fn update_endpoints(&self, set: &AssignmentSet) -> Option<Self> {
        let before = &self.source;
        if !Arc::ptr_eq(&before.items, &set.items) {
            return None;
        }
        let mut zone = self.clone();
        for key in set.endpoints.differences(&before.endpoints) {
            let (before, after) = (before.endpoints.get(key)?, set.endpoints.get(key)?);
            let is_same = (&before.name, &before.aliases) == (&after.name, &after.aliases);
            if !is_same || hostnames(before) != hostnames(after) {
                return None;
            }
            let name = after.name.to_ascii_lowercase();
            let names = zone.networks.get_mut(&key.0);
            // Another service may have the same name in a different case.
            let is_its = |names: &&mut NetworkRecords| {
                names.services.get(&name).is_some_and(|known| Arc::ptr_eq(known, before))
            };
            if let Some(names) = names.filter(is_its) {
                names.services.insert(name, Arc::clone(after));
            }
        }
        zone.source = set.clone();
        Some(zone)
    }

    fn of(set: &AssignmentSet, me: NodeId) -> Self {
        let host = set.peer(me).map(|peer| peer.underlay_addr());
        let mut zone = Self { source: set.clone(), host, ..Self::default() };
        let mut clients = BTreeMap::new();
        for network in set.networks() {
            let suffix = format!(".{}", network.name.to_ascii_lowercase());
            let (subnet, dual) = (Some(network.subnet), network.dual());
            let is_internal = network.internal;
            let names =
                NetworkRecords { suffix, subnet, dual, is_internal, ..NetworkRecords::default() };
            zone.networks.insert(network.id, names);
            let part = set.network_node(network.id, me);
            zone.gateways.extend(part.map(|part| IpAddr::V4(part.gateway)));
        }
        let mut attached: BTreeMap<&str, BTreeSet<NetworkId>> = BTreeMap::new();
        for task in set.tasks() {
            let networks: BTreeSet<_> = task.addresses.iter().map(|addr| addr.network).collect();
            if let Some(container) = container(set, task) {
                attached.entry(container).or_default().extend(&networks);
            }
            for address in &task.addresses {
                clients.insert(address.addr, networks.clone());
            }
        }
        // A standalone container has one task for each of its networks, and may send queries from any of their addresses.
        for task in set.tasks() {
            let networks = container(set, task).and_then(|container| attached.get(container));
            for (address, networks) in task.addresses.iter().zip(networks) {
                clients.insert(address.addr, networks.clone());
            }
        }
        zone.clients = Arc::new(clients);
        zone.client_stacks = Arc::new(client_stacks(set));
        let with_own_servers = set.tasks().filter(|task| has_own_servers(set, task));
        let addresses = with_own_servers.flat_map(|task| &task.addresses);
        zone.with_own_servers = Arc::new(addresses.map(|it| it.addr).collect());
        zone.with_services(&set.endpoints)
    }

    fn with_services(mut self, services: &Table<(NetworkId, ServiceId), EndpointSet>) -> Self {
        let removed: Vec<_> = self.networks.values().flat_map(|it| it.removed.clone()).collect();
        for endpoints in services.values().chain(&removed) {
            if let Some(names) = self.networks.get_mut(&endpoints.network) {
                names.add(endpoints);
            }
        }
        self
    }

    /// Fills [`NetworkRecords::removed`] from the previous zone.
    fn with_removed_since(mut self, before: &Self) -> Self {
        let stopping = self
            .source
            .tasks()
            .filter(|it| it.desired > TaskState::Running && !it.status.state.is_terminal());
        let stacks = stopping.filter_map(|it| self.client_stacks.get(&it.addresses.first()?.addr));
        let stacks: BTreeSet<_> = stacks.map(String::as_str).filter(|it| !it.is_empty()).collect();
        for (name, set) in before.networks.values().flat_map(|it| it.services.iter()) {
            if stacks.contains(set.stack())
                && let Some(names) = self.networks.get_mut(&set.network)
                && names.services.get(name).is_none()
            {
                let (endpoints, external_addrs) = Default::default();
                let set = Arc::new(EndpointSet {
                    vip: None,
                    endpoints,
                    external_addrs,
                    ..EndpointSet::clone(set)
                });
                names.add(&set);
                names.removed.push(set);
            }
        }
        self
    }

    /// Whether the node has an unfinished task in a cluster network.
    pub(super) fn has_clients(&self) -> bool {
        self.source.tasks().any(|it| !it.addresses.is_empty() && !it.status.state.is_terminal())
    }

    /// Returns the networks whose DNS names a client may resolve: for a task, the networks that it is attached to; for
    /// the node itself, all networks; `None` for any other client.
    pub(super) fn view(&self, client: IpAddr) -> Option<ClientVisibleNetworks<'_>> {
        let is_host = self.is_host(client) || self.gateways.contains(&client);
        let seen = |wanted: &dyn Fn(&NetworkId, &NetworkRecords) -> bool| {
            let networks = self.networks.iter().filter(|(id, names)| wanted(id, names));
            let networks = networks.map(|(id, names)| (*id, names)).collect_map();
            let is_internal_only = !is_host && networks.values().all(|names| names.is_internal);
            ClientVisibleNetworks {
                networks,
                stack: self.client_stacks.get(&client).map_or("", String::as_str),
                locally_unhealthy: &self.locally_unhealthy,
                is_internal_only,
            }
        };
        if is_host {
            return Some(seen(&|_, _| true));
        }
        if let Some(networks) = self.clients.get(&client) {
            return Some(seen(&|id, _| networks.contains(id)));
        }
        // An address in a network but without a known task (any more) sees the names of this
        // network only.
        let view = seen(&|_, names| names.contains(client));
        (!view.networks.is_empty()).then_some(view)
    }

    /// Whether a client has its own name servers for names outside the cluster.
    pub(super) fn has_own_servers(&self, client: IpAddr) -> bool {
        self.with_own_servers.contains(&client)
    }

    /// Whether an upstream name server's address is that of this node's own DNS server, which listens on `port`:
    /// forwarding queries to it would loop. A different name server may run on this host.
    pub(super) fn is_own(&self, server: SocketAddr, port: u16) -> bool {
        let addr = server.ip();
        self.gateways.contains(&addr) || (server.port() == port && self.is_host(addr))
    }

    fn is_host(&self, addr: IpAddr) -> bool {
        addr.is_loopback() || self.host == Some(addr)
    }

    /// Looks up the name of an address for a client.
    pub(super) fn reverse(&self, view: &ClientVisibleNetworks<'_>, addr: IpAddr) -> ReverseLookup {
        let holders = view.networks.values().filter(|names| names.contains(addr));
        let mut known = holders.filter_map(|names| Some((names.name_of(addr)?, &names.suffix)));
        let known =
            known.next().map(|(name, suffix)| ReverseLookup::Name(format!("{name}{suffix}")));
        let ours = self.networks.values().any(|names| names.contains(addr));
        known.unwrap_or(if ours { ReverseLookup::NotFound } else { ReverseLookup::External })
    }
}

impl NetworkRecords {
    fn contains(&self, addr: IpAddr) -> bool {
        let inside = |addr: Ipv4Addr| self.subnet.is_some_and(|net| net.offset(addr).is_some());
        match addr {
            IpAddr::V4(addr) => inside(addr),
            IpAddr::V6(addr) => self.dual.is_some_and(|net| net.ipv6.contains(addr)),
        }
    }

    fn add(&mut self, set: &Arc<EndpointSet>) {
        let service = set.name.to_ascii_lowercase();
        for alias in &set.aliases {
            let aliases = Arc::make_mut(&mut self.aliases);
            aliases.entry(alias.to_ascii_lowercase()).or_default().insert(service.clone());
        }
        for name in hostnames(set) {
            let hostnames = Arc::make_mut(&mut self.hostnames);
            hostnames.entry(Arc::clone(name)).or_default().insert(service.clone());
        }
        self.services.insert(service, Arc::clone(set));
    }

    /// The name of the task or service that has an address.
    fn name_of(&self, addr: IpAddr) -> Option<String> {
        let addr = match (addr, self.dual) {
            (IpAddr::V6(addr), Some(net)) => IpAddr::V4(net.ipv4_of(addr)?),
            _ => addr,
        };
        self.services.iter().find_map(|(service, set)| {
            if set.vip.map(IpAddr::V4) == Some(addr) {
                return Some(service.clone());
            }
            let endpoint = set.endpoints.iter().find(|endpoint| endpoint.addr == addr)?;
            Some(names_of(service, endpoint).1)
        })
    }
}

/// Returns the standalone container that a network attachment task represents (such a task reserves the container's
/// address in an overlay network). Returns `None` for any other task, and for one that has ended.
fn container<'s>(set: &'s AssignmentSet, task: &Task) -> Option<&'s str> {
    let is_live = task.desired <= TaskState::Running && !task.status.state.is_terminal();
    set.spec(task.service, task.spec).filter(|_| is_live)?.spec.attached()
}

fn hostnames(set: &EndpointSet) -> BTreeSet<&Arc<str>> {
    set.endpoints
        .iter()
        .filter_map(|it| it.hostname.as_ref())
        .chain(&set.hostname_pattern)
        .collect()
}

fn client_stacks(set: &AssignmentSet) -> BTreeMap<IpAddr, String> {
    let mut stacks = BTreeMap::new();
    for task in set.tasks().filter(|it| !it.status.state.is_terminal()) {
        let stack = set.spec(task.service, task.spec).map_or("", |it| stack_of(&it.spec.labels));
        stacks.extend(task.addresses.iter().map(|it| (it.addr, stack.to_owned())));
    }
    stacks
}

fn has_own_servers(set: &AssignmentSet, task: &Task) -> bool {
    let version = set.spec(task.service, task.spec).filter(|_| !task.status.state.is_terminal());
    version.is_some_and(|it| {
        it.spec.task_template.container_spec.upstream_name_servers().next().is_some()
    })
}

/// Returns the two DNS names of a task: `service.slot` and `service.slot.task-id`.
fn names_of(service: &str, endpoint: &Endpoint) -> (String, String) {
    let slot = format!("{service}.{}", endpoint.slot);
    let task = format!("{slot}.{}", endpoint.task);
    (slot, task)
}

#[cfg(any(test, feature = "test-util"))]
pub(super) mod fixtures;
#[cfg(test)]
mod tests;

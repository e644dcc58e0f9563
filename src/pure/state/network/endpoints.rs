//! Derives the items that the assignments of several nodes share: endpoint sets (one per network and service), networks,
//! peers, and the reverse proxy's secrets and configs. They are computed once per state snapshot, and only for objects
//! that changed. Unchanged items keep their pointer, which makes comparing them cheap.

mod dashboard;
mod pages;
mod peers;
mod reachability;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use swarm_domain::access::stack_of;
use swarm_domain::cluster::stack_limits::StackLimits;
use swarm_domain::network::endpoint::{BalanceAlgorithm, Endpoint, EndpointSet, vip_port_mappings};
use swarm_domain::network::{names, not_ready_names};
use swarm_domain::node::Reachability;
use swarm_domain::node::assignment::OverlayPeer;
use swarm_domain::route::{ProxySpec, TraefikLabelOwner};
use swarm_domain::task::{TaskAddress, template};
use swarm_domain::{
    Config, ConfigId, Format, Labels, Meta, Network, NetworkId, NodeId, Secret, SecretId, Service,
    ServiceId, ServiceSpec, Task, TaskState, certificate,
};

use self::reachability::{EndpointServingStatus, EndpointServingStatusResolver};
use super::silent_nodes::ReachedSilentNodes;
use crate::{Table, View};

/// The longest host name that Linux accepts.
const MAX_HOSTNAME_BYTES: usize = 64;

/// An index of the data that managers send to several nodes' agents alike, such as service endpoints, networks and peer
/// nodes. It is derived from one state snapshot.
#[derive(Clone, Debug, Default)]
pub struct EndpointIndex {
    /// The cluster state snapshot from which the endpoint index was computed.
    pub view: View,
    pub sets: Table<(NetworkId, ServiceId), EndpointSet>,
    /// The networks as they are sent to agents, without the fields that change with every IP address allocation.
    pub networks: Table<NetworkId, Network>,
    /// The overlay network peer entry of each node whose address is known, as it is sent to the other nodes.
    pub peers: Table<NodeId, OverlayPeer>,
    pub proxy_secrets: Table<SecretId, Secret>,
    /// The configs with the reverse proxy's custom error pages.
    pub pages: Table<ConfigId, Config>,
    /// The networks on which each service may have an endpoint set.
    networks_by_service: Table<ServiceId, Vec<NetworkId>>,
    with_error_page: BTreeSet<ServiceId>,
    traefiks: BTreeSet<ServiceId>,
    /// The services whose calls go through the reverse proxy.
    with_proxied_calls: BTreeSet<ServiceId>,
    /// The nodes that report probes of silent nodes.
    witnesses: BTreeSet<NodeId>,
    silent_nodes: Arc<ReachedSilentNodes>,
}

impl EndpointIndex {
    /// Whether Traefik labels are served by the built-in reverse proxy or by a Traefik service.
    pub fn traefik(&self) -> TraefikLabelOwner {
        if self.traefiks.is_empty() {
            TraefikLabelOwner::BuiltInProxy
        } else {
            TraefikLabelOwner::TraefikService
        }
    }
}

/// Computes the endpoint index of a state snapshot, starting from the index of an earlier snapshot if there is one.
///
/// Every service has a set on each network that it joins, even without tasks, so that its name
/// exists.
pub fn all(view: &View, previous: Option<&EndpointIndex>) -> EndpointIndex {
    let mut index = previous.cloned().unwrap_or_default();
    let before = std::mem::replace(&mut index.view, view.clone());
    let changed = if view.encrypts_all() == before.encrypts_all() {
        view.networks.differences(&before.networks).into_iter().copied().collect()
    } else {
        view.networks.iter().map(|(id, _)| *id).collect::<Vec<_>>()
    };
    for id in changed {
        let network =
            view.networks.get(&id).map(|it| without_volatile_fields(&view.effective_network(it)));
        index.networks.set(id, network);
    }
    peers::update(&mut index.peers, view, &before);
    for id in view.secrets.differences(&before.secrets) {
        let secret = view.secrets.get(id).filter(|it| certificate::is_needed_by_proxy(it));
        index.proxy_secrets.set(*id, secret.map(|it| Secret::clone(it)));
    }
    let (mut touched, traefik) = (touched(view, &before), index.traefik());
    for id in &touched {
        if view.service(*id).is_some_and(|service| view.runs_traefik(service)) {
            index.traefiks.insert(*id);
        } else {
            index.traefiks.remove(id);
        }
    }
    pages::update(&mut index, &before, &touched);
    dashboard::update(&mut index, &before);
    if index.traefik() != traefik {
        touched = all_services(view, &before);
    }
    reachability::update_silent_nodes(&mut index, &before, &mut touched);
    update_sets(&mut index, &before, touched);
    index
}

/// Recomputes the endpoint sets of the services that may have changed since an earlier state snapshot.
fn update_sets(index: &mut EndpointIndex, before: &View, mut touched: BTreeSet<ServiceId>) {
    let view = &index.view.clone();
    // The shares of a service's calls depend on the specs of its canaries and of the services in its split.
    let version = |view: &View, id| view.service(id).map(|it| (it.current, it.removing));
    if touched.iter().any(|id| version(view, *id) != version(before, *id)) {
        touched.extend(&index.with_proxied_calls);
    }
    for service in touched {
        let sets = view.service(service).map(|it| sets_of(index, it));
        let sets = sets.unwrap_or_default();
        if sets.iter().any(|it| it.traffic.is_some()) {
            index.with_proxied_calls.insert(service);
        } else {
            index.with_proxied_calls.remove(&service);
        }
        index.replace_sets(service, sets);
    }
}

impl EndpointIndex {
    /// Replaces all endpoint sets of a service. Networks that do not exist have none.
    fn replace_sets(&mut self, service: ServiceId, sets: Vec<EndpointSet>) {
        let networks: Vec<NetworkId> = sets.iter().map(|it| it.network).collect();
        for former in self.networks_by_service.get(&service).into_iter().flat_map(|it| it.iter()) {
            if !networks.contains(former) {
                self.sets.remove(&(*former, service));
            }
        }
        for set in sets {
            let exists = self.view.networks.get(&set.network).is_some();
            self.sets.set((set.network, service), exists.then_some(set));
        }
        self.networks_by_service.set(service, Some(networks).filter(|it| !it.is_empty()));
    }
}

/// The services whose endpoint sets may have changed since an earlier state snapshot.
fn touched(view: &View, before: &View) -> BTreeSet<ServiceId> {
    // The rules of any service may name the service of a canary or one-off task that came or went.
    let primaries = view.primaries_by_canary();
    let Some(networks) = added_networks(view, before) else { return all_services(view, before) };
    if proxy_spec(view) != proxy_spec(before)
        || route_origin_inputs(view) != route_origin_inputs(before)
        || view.has_other_pauses_than(before)
        || primaries != before.primaries_by_canary()
        || !view.one_off_versions.differences(&before.one_off_versions).is_empty()
    {
        return all_services(view, before);
    }
    let mut found: BTreeSet<_> =
        view.services.differences(&before.services).into_iter().copied().collect();
    found.extend(view.specs.differences(&before.specs).into_iter().map(|(id, _)| *id));
    found.extend(networks.into_iter().flat_map(|network| view.services_naming(network)));
    for (canary, primary) in primaries {
        if primary.is_ok_and(|it| it.is_some_and(|id| found.contains(&id))) {
            found.insert(canary);
        }
    }
    if !found.is_empty() {
        found.extend(view.one_offs().map(|(service, _)| service.id));
    }
    for change in view.tasks_by_service.changes_since(&before.tasks_by_service) {
        let (service, _) = change.key;
        if !found.contains(service)
            && change.now.map(|it| endpoint_inputs(it))
                != change.before.map(|it| endpoint_inputs(it))
        {
            found.insert(*service);
        }
    }
    for node in view.nodes.differences(&before.nodes) {
        if node_condition(view, *node) != node_condition(before, *node) {
            found.extend(view.tasks_on(*node).map(|task| task.service));
        }
    }
    found
}

fn node_condition(view: &View, id: NodeId) -> Option<(Reachability, &str, bool)> {
    let status = &view.node(id)?.status;
    Some((status.reachability, &status.message, status.hold.is_some()))
}

fn all_services(view: &View, before: &View) -> BTreeSet<ServiceId> {
    view.services.iter().chain(before.services.iter()).map(|(id, _)| *id).collect()
}

fn proxy_spec(view: &View) -> Option<&ProxySpec> {
    view.cluster.as_ref()?.spec.front.as_ref()
}

/// Adds the reverse proxy's cluster-wide settings to routing labels, unless there are none.
fn add_proxy_settings(view: &View, routes: &mut Labels) {
    let settings = proxy_spec(view).filter(|_| !routes.is_empty());
    if let Some(Ok(settings)) = settings.map(serde_json::to_string) {
        routes.insert(ProxySpec::LABEL.to_owned(), settings);
    }
}

/// Returns the cluster-wide settings that affect the routes of all services: the data format version and the stack
/// limits.
fn route_origin_inputs(view: &View) -> (Format, Option<&[StackLimits]>) {
    (view.format(), view.cluster.as_ref().and_then(|it| it.spec.stacks.as_deref()))
}

/// Returns the networks with new names, or `None` if a name in an unchanged spec may have lost its network.
fn added_networks<'a>(view: &'a View, before: &View) -> Option<Vec<&'a Network>> {
    let default = |view: &View| view.cluster.as_ref().map(|cluster| cluster.default_network);
    let named = |view: &View, name: &String| view.network_names.get(name).map(|id| **id);
    let names = view.network_names.differences(&before.network_names).into_iter();
    let changed = names.filter(|name| named(view, name) != named(before, name));
    let added = changed.map(|name| match named(before, name) {
        Some(_) => None,
        None => view.networks_named(name).map(Arc::as_ref),
    });
    added.collect::<Option<_>>().filter(|_| default(view) == default(before))
}

fn without_volatile_fields(network: &Network) -> Network {
    let revision = network.meta.spec_revision;
    let meta = Meta { revision, updated_at: network.meta.created_at, ..network.meta };
    Network { meta, cursor: 0, removing: false, ..network.clone() }
}

/// Returns the host name under which other containers find a task.
fn hostname_of(index: &EndpointIndex, task: &Task) -> Option<Arc<str>> {
    let view = &index.view;
    let spec = &view.spec(task.service, task.spec)?.spec;
    names::published_hostname(spec)?;
    // A task keeps its name, so its template is expanded only once.
    let set = index.sets.get(&(task.addresses.first()?.network, task.service));
    let known = set.and_then(|set| {
        let at = set.endpoints.binary_search_by_key(&(task.slot, task.id), Endpoint::sort_key);
        set.endpoints[at.ok()?].hostname.clone()
    });
    known.or_else(|| {
        let name = template::hostname(task, spec, view.node(task.node?)?)?;
        (name.len() <= MAX_HOSTNAME_BYTES).then(|| name.to_ascii_lowercase().into())
    })
}

fn sets_of(index: &EndpointIndex, service: &Service) -> Vec<EndpointSet> {
    let (view, traefik) = (&index.view, index.traefik());
    let Some(version) = view.spec(service.id, service.current) else { return Vec::new() };
    let spec = &version.spec;
    let mut endpoints: BTreeMap<NetworkId, Vec<Endpoint>> = BTreeMap::new();
    let joined = view.networks_of(spec);
    for network in &joined {
        endpoints.entry(*network).or_default();
    }
    let roles = EndpointServingStatusResolver::of(index, service, spec);
    let publishes_not_ready = !not_ready_names::read(&spec.labels).is_empty() && !service.removing;
    for task in view.tasks_of(service.id).filter(|task| !task.status.state.is_terminal()) {
        let role = roles.role(task);
        let Some(node) = task.node.filter(|_| role != EndpointServingStatus::Removed) else {
            continue;
        };
        let (serving, unconfirmed) =
            (role == EndpointServingStatus::Serving, role == EndpointServingStatus::Unconfirmed);
        let (started, suspect) = (publishes_not_ready && is_started(task), roles.is_suspect(task));
        let hostname = hostname_of(index, task);
        for it in &task.addresses {
            let (slot, addr) = (task.slot, it.addr);
            let port = task.status.container.as_ref().and_then(|it| it.listens);
            let port = port.filter(|_| serving || unconfirmed);
            let endpoint = Endpoint {
                task: task.id,
                slot,
                node,
                addr,
                serving,
                unconfirmed,
                suspect,
                started,
                port,
                hostname: hostname.clone(),
            };
            endpoints.entry(it.network).or_default().push(endpoint);
        }
    }
    let serving = view.tasks_of(service.id).filter(|it| is_eligible_for_traffic(it));
    let primary =
        (endpoints.len() > 1).then(|| view.primary_network_in_use(spec, serving)).flatten();
    let set = |(network, endpoints): (NetworkId, Vec<Endpoint>)| {
        let mut set = endpoint_set(view, service, spec, network, endpoints);
        set.is_secondary = primary.is_some_and(|it| it != network);
        if view.resolve_canary(spec).is_ok() && !view.is_canary_without_routes(spec) {
            set.routes = view.route_table_labels(version, traefik);
        }
        add_proxy_settings(view, &mut set.routes);
        if !set.routes.is_empty() && service.replicas(spec) == Some(0) {
            set.routes.insert(ProxySpec::OFF.to_owned(), String::new());
        }
        // Published ports do not use a network that the service has left, even while some of its
        // tasks are still there.
        if !joined.contains(&set.network) {
            set.ports.clear();
            set.routes.clear();
        }
        set
    };
    endpoints.into_iter().map(set).collect()
}

/// Returns the fields of a task that its service's endpoints depend on. Most task status reports change none of them.
fn endpoint_inputs(task: &Task) -> (Option<NodeId>, &[TaskAddress], [bool; 5]) {
    let stage = [
        task.status.state.is_terminal(),
        task.is_live(),
        is_eligible_for_traffic(task),
        is_started(task),
        task.desired == TaskState::Remove,
    ];
    (task.node, &task.addresses, stage)
}

/// Whether a task has been told to start and not to stop. This holds before its container exists, so that a program can
/// resolve its own name as soon as it runs. A task that waits for its predecessor to stop has not started.
fn is_started(task: &Task) -> bool {
    task.is_live()
        && (task.desired == TaskState::Running || task.status.state >= TaskState::Starting)
}

/// Whether a task that served in an earlier state must get no more traffic.
pub fn has_withdrawn_task(view: &View, before: &View) -> bool {
    let serves = |task: Option<&Arc<Task>>| task.is_some_and(|it| is_eligible_for_traffic(it));
    view.tasks_by_service
        .changes_since(&before.tasks_by_service)
        .any(|it| serves(it.before) && !serves(it.now))
}

fn is_eligible_for_traffic(task: &Task) -> bool {
    task.status.serves() && task.desired == TaskState::Running && !task.paused
}

fn endpoint_set(
    view: &View,
    service: &Service,
    spec: &ServiceSpec,
    network: NetworkId,
    mut endpoints: Vec<Endpoint>,
) -> EndpointSet {
    endpoints.sort_by_key(Endpoint::sort_key);
    let template = &spec.task_template.networks;
    let attachments = if template.is_empty() { &spec.networks } else { template };
    let aliases = attachments
        .iter()
        .filter(|it| view.network_by_target(&it.target) == Some(network))
        .flat_map(|it| it.aliases.iter().cloned())
        .filter(|alias| view.serves_alias(spec, alias))
        .collect();
    EndpointSet {
        network,
        service: service.id,
        name: service.name.clone(),
        stack: Some(stack_of(&spec.labels).to_owned()),
        hostname_pattern: names::hostname_pattern(spec).map(Into::into),
        is_secondary: false,
        is_at_most_once: spec.is_once(),
        aliases,
        not_ready_names: not_ready_names::read(&spec.labels),
        mode: spec.endpoint_mode(),
        ports: service.published(spec),
        endpoints,
        vip: vip_of(service, network),
        balance: BalanceAlgorithm::of(&spec.labels).in_kernel(),
        external_addrs: service.healthy().map(|it| it.at).collect(),
        routes: Labels::new(),
        // Specs with an invalid label are never accepted.
        port_mappings: vip_port_mappings(&spec.labels).unwrap_or_default(),
        rules: view.enforced_rules(service),
        traffic: view.traffic_of(service),
    }
}

/// The service's virtual IP on a network.
fn vip_of(service: &Service, network: NetworkId) -> Option<Ipv4Addr> {
    let addr = service.virtual_ips.iter().find(|it| it.network == network)?.addr;
    match addr {
        IpAddr::V4(addr) => Some(addr),
        IpAddr::V6(_) => None,
    }
}

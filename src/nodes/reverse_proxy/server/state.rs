//! Stores the configuration from the agent, and builds the immutable snapshot that requests read.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use ipnet::IpNet;
use swarm_domain::network::traffic::RequestPolicy;
use swarm_domain::route::{BackendScheme, DEFAULT_BACKEND_PORT, PoolMember, RouteBackendPool};
use swarm_env::Instant;
use tokio::sync::Notify;

use super::matcher::{CompiledRoute, RouteIndex, parse_ip_range};
use super::metrics::MetricsRegistry;
use super::pools::{Backend, BackendOptions, BackendPool};
use super::service_index::ServicePortIndex;
use crate::protocol::{ProxySettings, ServicePort, TaskEndpoint};

/// An immutable snapshot of the reverse proxy's configuration, which request handlers read. It is replaced atomically as
/// a whole.
#[derive(Clone, Debug, Default)]
pub(super) struct ConfigSnapshot {
    pub(super) routes: Arc<RouteIndex>,
    /// The backend pools with their tasks, by pool name.
    pub(super) backend_pools: BTreeMap<String, Arc<BackendPool>>,
    /// The ports of virtual IPs that this node's tasks call through the proxy.
    pub(super) service_ports: Arc<ServicePortIndex>,
    /// The backend pools of those ports, by port name. They are apart from the routes' pools, so that no route can name one.
    service_pools: Arc<BTreeMap<String, Arc<BackendPool>>>,
    /// The responses to ACME HTTP-01 challenges, by token.
    pub(super) challenges: Arc<BTreeMap<String, String>>,
    pub(super) settings: Arc<ParsedSettings>,
    /// The address of the daemon's socket for the dashboard's requests.
    pub(super) dashboard_socket: Arc<str>,
    /// The custom error pages, by config name.
    pages: Arc<BTreeMap<String, String>>,
}

/// The name of a backend pool.
#[derive(Clone, Copy, Debug)]
pub(super) enum PoolName<'a> {
    Route(&'a str),
    /// The pool of a port of a virtual IP.
    Service(&'a str),
}

impl ConfigSnapshot {
    pub(super) fn pool(&self, name: PoolName<'_>) -> Option<&Arc<BackendPool>> {
        match name {
            PoolName::Route(name) => self.backend_pools.get(name),
            PoolName::Service(name) => self.service_pools.get(name),
        }
    }

    pub(super) fn backends(&self) -> impl Iterator<Item = &Arc<Backend>> {
        let pools = self.backend_pools.values().chain(self.service_pools.values());
        pools.flat_map(|pool| &pool.members).map(|(backend, _)| backend)
    }

    /// Returns the custom page for errors that the proxy generates: the route's page, or else the default page.
    pub(super) fn page(&self, route: Option<&CompiledRoute>) -> Option<&str> {
        let of_route = route.into_iter().flat_map(|it| &it.pages);
        let names = of_route.chain([&self.settings.page]);
        names.filter_map(|name| self.pages.get(name)).next().map(String::as_str)
    }
}

/// The proxy's settings, with parsed address ranges.
#[derive(Debug, Default)]
pub(super) struct ParsedSettings {
    trusted: Vec<IpNet>,
    proxy_protocol: Vec<IpNet>,
    pub(super) access_log: bool,
    /// The name of the config with the default error page; empty if there is none.
    page: String,
}

/// The configuration from the agent, and the removed tasks that still have requests in flight.
#[derive(Debug)]
pub(super) struct ProxyState {
    snapshot: ConfigSnapshot,
    /// The tasks by service name; `None` for services that are scaled to zero.
    services: BTreeMap<String, Option<Vec<TaskEndpoint>>>,
    /// The backends by pool, task and address.
    backends: BTreeMap<(String, String, SocketAddr), Arc<Backend>>,
    /// The backends that were removed while they had requests in flight.
    draining: Vec<Arc<Backend>>,
    threads: usize,
    released: Arc<Notify>,
    /// The request metrics of all routes.
    pub(super) metrics_registry: MetricsRegistry,
}

impl ParsedSettings {
    /// Parses the settings. Also returns an error message for each invalid range.
    pub(super) fn new(settings: &ProxySettings) -> (Self, Vec<String>) {
        let mut errors = Vec::new();
        let mut ranges = |texts: &[String]| {
            let ranges =
                texts.iter().map(|it| parse_ip_range(it).map_err(|problem| errors.push(problem)));
            ranges.filter_map(Result::ok).collect()
        };
        let (trusted, proxy_protocol) =
            (ranges(&settings.trusted), ranges(&settings.proxy_protocol));
        let (access_log, page) = (settings.access_log, settings.page.clone());
        (Self { trusted, proxy_protocol, access_log, page }, errors)
    }

    /// Whether a peer's `X-Forwarded-*` headers are trusted.
    pub(super) fn trusts(&self, sender: IpAddr) -> bool {
        self.trusted.iter().any(|it| it.contains(&sender))
    }

    /// Whether a peer must send a PROXY protocol header.
    pub(super) fn requires_proxy_protocol(&self, sender: IpAddr) -> bool {
        self.proxy_protocol.iter().any(|it| it.contains(&sender))
    }
}

impl ProxyState {
    /// Creates an empty state. `released` is notified when a removed task has no more requests in flight.
    pub(super) fn new(threads: usize, released: Arc<Notify>) -> Self {
        let (snapshot, services, backends) =
            (ConfigSnapshot::default(), BTreeMap::new(), BTreeMap::new());
        Self {
            snapshot,
            services,
            backends,
            draining: Vec::new(),
            threads,
            released,
            metrics_registry: MetricsRegistry::new(threads),
        }
    }

    pub(super) fn snapshot(&self) -> ConfigSnapshot {
        self.snapshot.clone()
    }

    /// Returns the IDs of the tasks in backend pools where every task fails the health check.
    pub(super) fn tasks_of_unhealthy_pools(&self) -> BTreeSet<String> {
        let pools = self.snapshot.backend_pools.values().map(|pool| &pool.members);
        let unhealthy =
            pools.filter(|all| !all.iter().any(|(it, _)| it.is_healthy.load(Ordering::Relaxed)));
        unhealthy.flatten().map(|(it, _)| it.task.clone()).collect()
    }

    /// Replaces the route table. Returns an error message for each invalid route.
    pub(super) fn set_routes(
        &mut self,
        table: &swarm_domain::route::RouteTable,
        now: Instant,
    ) -> Vec<String> {
        let (routes, errors) = RouteIndex::new(table, &mut self.metrics_registry);
        self.snapshot.routes = Arc::new(routes);
        self.rebuild_pools(|_| true, now);
        errors
    }

    pub(super) fn set_tasks(
        &mut self,
        service: &str,
        tasks: Option<Vec<TaskEndpoint>>,
        now: Instant,
    ) {
        self.services.insert(service.to_owned(), tasks);
        self.rebuild_pools(|pool| pool.members.iter().any(|it| it.service == service), now);
    }

    /// Adds or replaces proxied ports of virtual IPs, and removes those that are `None`.
    pub(super) fn set_service_ports(
        &mut self,
        changes: &BTreeMap<String, Option<ServicePort>>,
        now: Instant,
    ) {
        let mut index = ServicePortIndex::clone(&self.snapshot.service_ports);
        let mut pools = BTreeMap::clone(&self.snapshot.service_pools);
        index.remove(|name| changes.contains_key(name));
        for (name, port) in changes {
            let waiting = pools.remove(name).map(|it| Arc::clone(&it.waiting)).unwrap_or_default();
            let Some(port) = port else { continue };
            index.insert(name, port, &mut self.metrics_registry);
            let pool = BackendPool {
                pool: RouteBackendPool::default(),
                service_protocol: Some(port.protocol),
                policy: port.policy,
                members: self.service_port_members(name, port, now),
                expects_tasks: port.expects_tasks,
                waiting,
            };
            pools.insert(name.clone(), Arc::new(pool));
        }
        self.snapshot.service_ports = Arc::new(index);
        self.snapshot.service_pools = Arc::new(pools);
        self.retire_unused_backends();
    }

    /// Returns the backends of a port of a virtual IP with their weights. Port 0 stands for the port that a caller has used.
    fn service_port_members(
        &mut self,
        name: &str,
        port: &ServicePort,
        now: Instant,
    ) -> Vec<(Arc<Backend>, u32)> {
        let (threads, released) = (self.threads, Arc::clone(&self.released));
        let options = BackendOptions { threads, has_health_check: false, released };
        let mut members = Vec::new();
        for backends in &port.backends {
            let member = PoolMember { share: Some(backends.share), ..PoolMember::default() };
            for task in &backends.tasks {
                let addr = SocketAddr::new(task.addr, task.port.unwrap_or_default());
                let new = || {
                    let (id, service) = (task.id.clone(), backends.service.clone());
                    Arc::new(Backend::new(id, service, addr, now, &options))
                };
                let key = (name.to_owned(), task.id.clone(), addr);
                let backend = Arc::clone(self.backends.entry(key).or_insert_with(new));
                members.push((backend, member.weight(1, backends.tasks.len())));
            }
        }
        members
    }

    /// Replaces the settings. Returns an error message for each invalid one.
    pub(super) fn set_settings(&mut self, settings: &ProxySettings) -> Vec<String> {
        let (rules, errors) = ParsedSettings::new(settings);
        self.snapshot.settings = Arc::new(rules);
        errors
    }

    /// Sets the address of the daemon's socket for the dashboard's requests.
    pub(super) fn set_dashboard_socket(&mut self, address: &str) {
        self.snapshot.dashboard_socket = address.into();
    }

    pub(super) fn set_pages(&mut self, pages: BTreeMap<String, String>) {
        self.snapshot.pages = Arc::new(pages);
    }

    /// Replaces the responses to ACME challenges.
    pub(super) fn set_challenges(&mut self, challenges: BTreeMap<String, String>) {
        self.snapshot.challenges = Arc::new(challenges);
    }

    /// Rebuilds the backend pools that a change may have affected.
    fn rebuild_pools(&mut self, touched: impl Fn(&RouteBackendPool) -> bool, now: Instant) {
        let routes = Arc::clone(&self.snapshot.routes);
        let mut before = std::mem::take(&mut self.snapshot.backend_pools);
        for (name, pool) in &routes.pools {
            let backend_pool = match before.remove(name) {
                Some(backend_pool) if !touched(pool) => backend_pool,
                before => Arc::new(self.build_pool(name, pool, before.as_deref(), now)),
            };
            self.snapshot.backend_pools.insert(name.clone(), backend_pool);
        }
        self.retire_unused_backends();
    }

    /// Moves the backends that are in no pool any more to those that drain.
    fn retire_unused_backends(&mut self) {
        let serving: BTreeSet<*const Backend> = self.snapshot.backends().map(Arc::as_ptr).collect();
        let draining = &mut self.draining;
        self.backends.retain(|_, backend| {
            let stays = serving.contains(&Arc::as_ptr(backend));
            if !stays {
                draining.push(Arc::clone(backend));
            }
            stays
        });
    }

    fn build_pool(
        &mut self,
        name: &str,
        pool: &RouteBackendPool,
        before: Option<&BackendPool>,
        now: Instant,
    ) -> BackendPool {
        let (has_health_check, released) = (pool.check.is_some(), Arc::clone(&self.released));
        let backend_options = BackendOptions { threads: self.threads, has_health_check, released };
        let mut members = Vec::new();
        let mut expects_tasks = false;
        // The daemon selects the manager, so the pool has one backend, whose address is not used.
        let managers = (pool.scheme == BackendScheme::ManagerApi).then(|| {
            let addr = Ipv4Addr::UNSPECIFIED.into();
            vec![TaskEndpoint { id: "manager".to_owned(), addr, port: Some(0), weight: 1 }]
        });
        for member in &pool.members {
            let PoolMember { service, port, .. } = member;
            let known =
                if managers.is_some() { Some(&managers) } else { self.services.get(service) };
            let tasks = match known {
                Some(Some(tasks)) => tasks.as_slice(),
                Some(None) => continue,
                // The agent has not sent this service's tasks yet.
                None => &[],
            };
            expects_tasks = true;
            for task in tasks {
                let addr =
                    SocketAddr::new(task.addr, port.or(task.port).unwrap_or(DEFAULT_BACKEND_PORT));
                let new = || {
                    Arc::new(Backend::new(
                        task.id.clone(),
                        service.clone(),
                        addr,
                        now,
                        &backend_options,
                    ))
                };
                let key = (name.to_owned(), task.id.clone(), addr);
                let backend = Arc::clone(self.backends.entry(key).or_insert_with(new));
                members.push((backend, member.weight(task.weight, tasks.len())));
            }
        }
        let waiting =
            before.map_or_else(|| Arc::new(AtomicUsize::new(0)), |it| Arc::clone(&it.waiting));
        let mut policy = RequestPolicy::default();
        policy.timeout = pool.response_timeout.unwrap_or(policy.timeout);
        let pool = pool.clone();
        BackendPool { pool, service_protocol: None, policy, members, expects_tasks, waiting }
    }

    /// Starts draining the removed tasks, and returns the IDs of the removed tasks that still have requests in flight.
    /// Call this after the new configuration snapshot is published.
    pub(super) fn drain_removed(&mut self) -> Vec<String> {
        self.draining.iter().filter(|it| !it.is_removed()).for_each(|it| it.start_draining());
        self.draining.retain(|it| it.is_busy());
        let busy: BTreeSet<&String> = self.draining.iter().map(|it| &it.task).collect();
        busy.into_iter().cloned().collect()
    }
}

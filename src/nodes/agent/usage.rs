//! Measures the resource usage of this node and its tasks from files of the kernel: every ten
//! seconds, and on request.
//!
//! Readings are sent only on request: a manager queries current or past readings (`history`) over the session.

mod billing;
mod connection_rates;
mod files;
mod history;
mod kernel;
mod recent;
pub(crate) mod responses;
mod routes;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use swarm_domain::collections::CollectMap as _;
use swarm_domain::node::usage::{Disk, NodeUsage, Usage, UsageQuery, UsageReportKind, UsageTotals};
use swarm_domain::{NodeId, ServiceId, TaskId};
use swarm_env::{AsyncTaskScope, Env, Instant};
use swarm_wire::node::agent_message::Kind;
use swarm_wire::node::{AgentMessage, UsageReport, UsageRequest};
use tokio::sync::mpsc;

use super::channels::UsageInputs;
use super::network::driver::OverlayDriver;
use billing::CumulativeUsageStore;
use connection_rates::ServiceConnectionRates;
use history::UsageHistory;
use kernel::{CgroupMounts, ContainerCgroups};
use recent::RecentReadings;
use routes::{RouteTrafficWindow, TrafficDelta};

/// Interval between two periodic readings of resource usage. A reading costs about 150 µs per task.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(10);
/// A resource usage measurement younger than this is reused, because averages over shorter times are not meaningful.
const READING_TTL: Duration = Duration::from_millis(500);
/// Interval between the resource usage measurements that are stored in the on-disk usage history.
const HISTORY_INTERVAL: Duration = Duration::from_secs(60);
pub(super) const QUEUE_CAPACITY: usize = 16;
const SEND_TIMEOUT: Duration = Duration::from_secs(2);

/// A manager's usage query, and the session that it came from.
#[derive(Debug)]
pub(super) struct PendingUsageQuery {
    pub(super) request: UsageRequest,
    /// The session's channel for the response. The sender is weak so that it does not keep the session open: a session
    /// ends when its last sender is dropped.
    pub(super) to: mpsc::WeakSender<AgentMessage>,
}

#[derive(Debug)]
struct UsageResponse {
    id: u64,
    readings: Vec<NodeUsage>,
    to: mpsc::WeakSender<AgentMessage>,
}

/// Measures resource usage, and responds to the managers' usage queries.
#[derive(Debug)]
pub(super) struct UsageCollector {
    env: Env,
    channels: Arc<UsageInputs>,
    node: NodeId,
    mounts: CgroupMounts,
    host: LastUsageReading,
    tasks: BTreeMap<TaskId, (ContainerCgroups, LastUsageReading)>,
    /// When the resource usage of all tasks on this node was last measured.
    read_at: Instant,
    /// When the last periodic reading was taken. Queries do not delay the next one, or the history would have gaps.
    sampled_at: Instant,
    recent: RecentReadings,
    /// The reading that was last written to the usage history.
    last_recorded: NodeUsage,
    history: UsageHistory,
    /// Usage by service since this process started.
    services: BTreeMap<String, Usage>,
    /// Usage per hour, for billing.
    bills: CumulativeUsageStore,
    overlay_driver: Arc<dyn OverlayDriver>,
    requests: ServiceConnectionRates,
    routes: RouteTrafficWindow,
    disk: Option<Disk>,
}

/// The last resource usage measurement of the host or of a task, and the time at which it was taken.
#[derive(Clone, Copy, Debug, Default)]
struct LastUsageReading {
    at: Instant,
    usage: Usage,
}

impl LastUsageReading {
    /// Records a resource usage reading, and computes the average rates since the previous reading. Returns the resources
    /// consumed between the two readings.
    fn update(&mut self, usage: Usage, now: Instant) -> Usage {
        let before = self.usage;
        *self = Self { at: now, usage: usage.since(&before, now.since(self.at)) };
        usage.delta_since(&before)
    }
}

impl UsageCollector {
    pub(super) fn new(
        env: Env,
        channels: Arc<UsageInputs>,
        node: NodeId,
        folder: PathBuf,
        overlay_driver: Arc<dyn OverlayDriver>,
    ) -> Self {
        let mounts = env.machine.kernel_file("/proc/self/mountinfo").unwrap_or_default();
        let now = env.clock.instant();
        let host = kernel::host(&*env.machine).unwrap_or_default();
        let mut meter = Self {
            disk: kernel::disk(&*env.machine, &folder),
            bills: CumulativeUsageStore::new(
                Arc::clone(&env.device),
                folder.clone(),
                env.clock.now(),
            ),
            history: UsageHistory::new(Arc::clone(&env.device), folder),
            requests: ServiceConnectionRates {
                at: now,
                opened: overlay_driver.forwarded_connections(),
                ..ServiceConnectionRates::default()
            },
            overlay_driver,
            env,
            channels,
            node,
            mounts: CgroupMounts::parse(&mounts),
            host: LastUsageReading { at: now, usage: host },
            tasks: BTreeMap::new(),
            read_at: now,
            sampled_at: now,
            recent: RecentReadings::default(),
            routes: RouteTrafficWindow::default(),
            last_recorded: NodeUsage::default(),
            services: BTreeMap::new(),
        };
        meter.sync_containers();
        // Usage before this process started does not count.
        let auxiliaries = meter.channels.tasks.auxiliary_containers();
        for (task, (group, seen)) in &mut meter.tasks {
            let auxiliaries = auxiliaries.get(task).map_or(&[][..], Vec::as_slice);
            seen.usage = group.usage_with(&*meter.env.machine, auxiliaries).unwrap_or_default();
        }
        meter.last_recorded = meter.reading();
        meter
    }

    /// Periodically measures the resource usage of the host and its tasks, and responds to the managers' usage queries.
    pub(super) async fn run(
        mut self,
        mut queries: mpsc::Receiver<PendingUsageQuery>,
        scope: AsyncTaskScope,
    ) {
        let clock = Arc::clone(&self.env.clock);
        loop {
            let rest = SAMPLE_INTERVAL.saturating_sub(clock.instant().since(self.sampled_at));
            let pending = tokio::select! {
                biased;
                pending = queries.recv() => match pending {
                    Some(pending) => Some(pending),
                    None => return,
                },
                () = clock.sleep(rest) => None,
            };
            let Some((meter, answer)) = scope.blocking(move || self.work(pending)).await else {
                return;
            };
            self = meter;
            if let Some(answer) = answer {
                let clock = Arc::clone(&clock);
                // The response is dropped if the session is stalled or has ended.
                let send = async move {
                    clock.timeout(SEND_TIMEOUT, answer.send()).await.ok();
                };
                scope.spawn("usage-response", send);
            }
        }
    }

    /// Takes the periodic resource usage readings, or responds to a manager's usage query. Blocks the calling thread.
    fn work(mut self, pending: Option<PendingUsageQuery>) -> (Self, Option<UsageResponse>) {
        let Some(PendingUsageQuery { request, to }) = pending else {
            self.sampled_at = self.env.clock.instant();
            self.read(&BTreeSet::new());
            self.disk = kernel::disk(&*self.env.machine, self.history.folder());
            self.record_history();
            return (self, None);
        };
        let readings = match UsageQuery::try_from(request.query.unwrap_or_default()) {
            Ok(query) => self.respond(&query),
            Err(error) => {
                tracing::debug!(%error, "received an invalid usage query");
                Vec::new()
            }
        };
        (self, Some(UsageResponse { id: request.id, readings, to }))
    }

    fn respond(&mut self, query: &UsageQuery) -> Vec<NodeUsage> {
        let about = NodeUsage { node: self.node, at: self.env.clock.now(), ..NodeUsage::default() };
        match query.about {
            UsageReportKind::ServiceTotals => {
                let service_totals = self.bills.since(query.since.unwrap_or_default());
                return vec![NodeUsage { service_totals, ..about }];
            }
            UsageReportKind::Connections => {
                let calls = self.last_minute().calls;
                return vec![NodeUsage { links: self.links(), calls, ..about }];
            }
            UsageReportKind::Refusals => {
                return vec![NodeUsage { refused: self.refused(), ..about }];
            }
            UsageReportKind::Routes => {
                return vec![NodeUsage { routes: self.last_minute().routes, ..about }];
            }
            UsageReportKind::Responses => {
                let (mut responses, now) = (Vec::new(), self.env.clock.instant());
                self.channels.proxy.responses.send_modify(|log| responses = log.take(now));
                return vec![NodeUsage { responses, ..about }];
            }
            UsageReportKind::Series => {
                let readings = self.recent.after_history(self.history.read(query.series_start()));
                return vec![NodeUsage { series: query.series(readings), ..about }];
            }
            UsageReportKind::Nodes if query.since.is_none() => {
                self.read_host(self.env.clock.instant())
            }
            UsageReportKind::Tasks | UsageReportKind::Nodes => self.read(&query.tasks),
        }
        let mut now = self.reading();
        let Some(since) = query.since else {
            query.select(&mut now);
            now.directories = self.channels.reports.directories.borrow().clone();
            return vec![now];
        };
        let mut readings: Vec<_> = self.history.read(since).collect();
        readings.push(now);
        query.downsample(readings)
    }

    /// Returns the requests that the reverse proxy has handled in the last minute.
    fn last_minute(&mut self) -> TrafficDelta {
        let traffic = Arc::clone(&self.channels.proxy.traffic.borrow());
        self.routes.update(traffic, self.env.clock.instant())
    }

    /// Returns the latest resource usage measurements of the host and of all its tasks.
    fn reading(&self) -> NodeUsage {
        let tasks = self.tasks.iter().map(|(task, (_, seen))| (*task, seen.usage)).collect_map();
        NodeUsage {
            node: self.node,
            at: self.env.clock.now(),
            host: self.host.usage,
            tasks,
            disk: self.disk,
            requests: self.requests.rates.clone(),
            ..NodeUsage::default()
        }
    }

    /// Counts connections by source and destination service. Two kinds are counted, both of which pass through this node:
    /// connections to this node's tasks, and connections from this node's tasks to service instances outside the cluster.
    fn links(&self) -> BTreeMap<(Option<ServiceId>, ServiceId), u64> {
        let assignments = self.channels.assignments.set.borrow().clone();
        let (mut owners, mut own) = (BTreeMap::new(), BTreeSet::new());
        let mut outside = BTreeMap::new();
        for set in assignments.endpoints.values() {
            outside.extend(set.external_addrs.iter().map(|at| (*at, set.service)));
            for endpoint in &set.endpoints {
                let IpAddr::V4(addr) = endpoint.addr else { continue };
                owners.insert(addr, set.service);
                if endpoint.node == self.node {
                    own.insert(addr);
                }
            }
        }
        let asked = outside.keys().map(|at| *at.ip()).chain(own.iter().copied()).collect();
        let mut links = BTreeMap::new();
        for ((from, to), count) in self.overlay_driver.tracked_connections(&asked) {
            let service = if own.contains(to.ip()) {
                owners.get(to.ip())
            } else {
                outside.get(&to).filter(|_| own.contains(&from))
            };
            if let Some(to) = service {
                *links.entry((owners.get(&from).copied(), *to)).or_default() += count;
            }
        }
        links
    }

    /// The packets that this node's network policy has denied, with IP addresses replaced by service names where these
    /// are known.
    fn refused(&self) -> BTreeMap<(String, String), u64> {
        let assignments = self.channels.assignments.set.borrow().clone();
        let mut names: BTreeMap<IpAddr, &str> = BTreeMap::new();
        for set in assignments.endpoints.values() {
            names.extend(set.endpoints.iter().map(|it| (it.addr, &*set.name)));
        }
        let name = |addr: IpAddr| {
            names.get(&addr).map_or_else(|| addr.to_string(), |name| (*name).to_owned())
        };
        let mut refused = BTreeMap::new();
        for (call, count) in self.overlay_driver.denied_packets() {
            let to = match call.port {
                Some((protocol, port)) => {
                    format!("{}:{port}/{}", name(call.to), protocol.as_str())
                }
                None => name(call.to),
            };
            *refused.entry((name(call.from), to)).or_default() += count;
        }
        refused
    }

    /// Updates the set of containers whose usage is measured: adds those that have started, and removes those that have
    /// exited.
    fn sync_containers(&mut self) {
        let containers = self.channels.tasks.containers();
        self.tasks.retain(|task, (group, _)| {
            containers.get(task).is_some_and(|container| container.pid == group.pid())
        });
        for (task, container) in containers {
            if !self.tasks.contains_key(&task)
                && let Some(group) = self.mounts.group(&*self.env.machine, &container)
            {
                // The container has started since the last reading, so all of its usage is new.
                let seen = LastUsageReading { at: self.read_at, usage: Usage::default() };
                self.tasks.insert(task, (group, seen));
            }
        }
    }

    /// Returns how many connections and reverse proxy requests this node has forwarded to each service so far.
    fn opened(&self) -> BTreeMap<ServiceId, u64> {
        let mut opened = self.overlay_driver.forwarded_connections();
        let traffic = Arc::clone(&self.channels.proxy.traffic.borrow());
        if traffic.services.is_empty() {
            return opened;
        }
        let assignments = Arc::clone(&self.channels.assignments.set.borrow());
        let sets = assignments.reverse_proxy_backends();
        let ids: BTreeMap<&str, ServiceId> = sets.map(|it| (&*it.name, it.service)).collect_map();
        for (name, count) in &traffic.services {
            if let Some(service) = ids.get(&**name) {
                *opened.entry(*service).or_default() += count;
            }
        }
        opened
    }

    /// Measures the host's resource usage and the connections that it has forwarded, unless the last measurement is very
    /// recent.
    fn read_host(&mut self, now: Instant) {
        if now.since(self.host.at) >= READING_TTL
            && let Some(usage) = kernel::host(&*self.env.machine)
        {
            self.host.update(usage, now);
            let opened = self.opened();
            self.requests.update(opened, now);
            self.routes.update(Arc::clone(&self.channels.proxy.traffic.borrow()), now);
        }
    }

    /// Measures the resource usage of the host and of the given tasks (all tasks if `only` is empty). Those that were
    /// measured very recently are skipped.
    fn read(&mut self, only: &BTreeSet<TaskId>) {
        let now = self.env.clock.instant();
        self.read_host(now);
        self.sync_containers();
        let (machine, auxiliaries) =
            (&*self.env.machine, self.channels.tasks.auxiliary_containers());
        let is_old = |seen: &LastUsageReading| now.since(seen.at) >= READING_TTL;
        let mut growth = Vec::new();
        for (task, (group, seen)) in &mut self.tasks {
            if (only.is_empty() || only.contains(task))
                && is_old(seen)
                && let Some(usage) =
                    group.usage_with(machine, auxiliaries.get(task).map_or(&[][..], Vec::as_slice))
            {
                let span = now.since(seen.at);
                growth.push((*task, seen.update(usage, now), span));
            }
        }
        if only.is_empty() {
            self.read_at = now;
        }
        self.add_to_totals(&growth);
    }

    /// Keeps the latest measurements in memory, and once a minute also in the history on disk.
    fn record_history(&mut self) {
        let mut reading = self.reading();
        let has_kernel = reading.host != Usage::default();
        if !has_kernel {
            return;
        }
        let assignments = Arc::clone(&self.channels.assignments.set.borrow());
        let version = |id: &TaskId| assignments.task(*id).map(|it| (*id, (it.service, it.spec)));
        reading.task_versions = reading.tasks.keys().filter_map(version).collect_map();
        let traffic = Arc::clone(&self.channels.proxy.traffic.borrow());
        let routes = Arc::clone(&self.channels.proxy.status.borrow().routes);
        reading.service_requests = self.recent.new_requests(traffic, &routes, &assignments);
        self.recent.push(reading.clone());
        if reading.at.since(self.last_recorded.at) >= HISTORY_INTERVAL || self.recent.is_overdue() {
            reading.service_requests = self.recent.end_minute();
            self.last_recorded = reading.since(&self.last_recorded);
            self.history.record(&self.last_recorded);
        }
    }

    /// Adds the resources that tasks have consumed since their previous readings to the totals of their services.
    fn add_to_totals(&mut self, growth: &[(TaskId, Usage, Duration)]) {
        let assignments = self.channels.assignments.set.borrow().clone();
        let spec = |task: &TaskId| {
            let task = assignments.task(*task)?;
            Some(&assignments.spec(task.service, task.spec)?.spec)
        };
        let name = |task: &TaskId| Some(spec(task)?.name.clone());
        let bill = |(task, grown, span): &(TaskId, Usage, Duration)| {
            let (spec, held) = (spec(task)?, u128::from(grown.memory) * span.as_millis());
            Some(UsageTotals {
                service: spec.name.clone(),
                labels: spec.labels.clone(),
                cpu: grown.cpu,
                memory: u64::try_from(held / (1_000 << 10)).unwrap_or(u64::MAX),
                received: grown.received,
                sent: grown.sent,
            })
        };
        let bills: Vec<UsageTotals> = growth.iter().filter_map(bill).collect();
        if !bills.is_empty() {
            self.bills.add(self.env.clock.now(), bills);
        }
        // Only services with a task on this node are kept; memory and process counts are present
        // values, not sums.
        let mut sums: BTreeMap<String, Usage> = BTreeMap::new();
        for (task, (_, seen)) in &self.tasks {
            let Some(name) = name(task) else { continue };
            let known = self.services.get(&name).copied().unwrap_or_default();
            let Usage { memory, pids, nano_cpus, .. } = seen.usage;
            let sum =
                sums.entry(name).or_insert(Usage { memory: 0, pids: 0, nano_cpus: 0, ..known });
            *sum = sum.plus(&Usage { memory, pids, nano_cpus, ..Usage::default() });
        }
        for (task, grown, _) in growth {
            if let Some(sum) = name(task).and_then(|name| sums.get_mut(&name)) {
                *sum = sum.plus(&Usage { memory: 0, pids: 0, nano_cpus: 0, ..*grown });
            }
        }
        self.services = sums;
        self.channels.reports.usage.send_replace(Arc::new(self.services.clone()));
    }
}

impl UsageResponse {
    /// Sends each usage reading in a message of its own, so that heartbeats can be sent in between.
    async fn send(self) {
        let last = self.readings.len().saturating_sub(1);
        let report = |(index, reading): (usize, &NodeUsage)| UsageReport {
            id: self.id,
            reading: Some(reading.into()),
            end: index == last,
        };
        let none = UsageReport { id: self.id, reading: None, end: true };
        let is_empty = self.readings.is_empty();
        let reports = self.readings.iter().enumerate().map(report);
        for report in reports.chain(is_empty.then_some(none)) {
            let message = AgentMessage { kind: Some(Kind::Usage(report)) };
            let Some(session) = self.to.upgrade() else { return };
            if session.send(message).await.is_err() {
                return;
            }
        }
    }
}

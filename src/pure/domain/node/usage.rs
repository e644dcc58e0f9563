//! The resource usage of nodes, tasks and services.

pub mod series;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::route::responses::RouteResponses;
use crate::service::VersionNumber;
use crate::{Labels, NodeId, ServiceId, TaskId, Timestamp};
use series::{RequestCounts, UsagePoint};

/// The free space in bytes below which a disk counts as full. The Raft log also stops accepting writes at this point.
pub const DISK_FULL_THRESHOLD: u64 = 64 << 20;

/// The resource usage of a machine or task. `memory` and `pids` are current values, `nano_cpus` is
/// an average, and all others are totals since the start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct Usage {
    /// The average CPU usage since the previous reading, in billionths of a CPU.
    pub nano_cpus: u64,
    /// Time on CPUs, in nanoseconds.
    pub cpu: u64,
    /// Bytes of memory, without caches that the kernel can drop at once.
    pub memory: u64,
    /// Bytes received over the network.
    pub received: u64,
    /// Bytes sent over the network.
    pub sent: u64,
    /// Bytes read from block devices.
    pub read: u64,
    /// Bytes written to block devices.
    pub written: u64,
    /// Processes and threads.
    pub pids: u64,
}

impl Usage {
    /// Returns this usage sample with its average CPU usage computed over the time since an earlier sample.
    #[must_use]
    pub fn since(self, before: &Self, span: Duration) -> Self {
        let spent = u128::from(self.cpu.saturating_sub(before.cpu)) * 1_000_000_000;
        let nano_cpus = u64::try_from(spent / span.as_nanos().max(1)).unwrap_or(u64::MAX);
        Self { nano_cpus, ..self }
    }

    /// The sum of two usages.
    #[must_use]
    pub const fn plus(self, other: &Self) -> Self {
        Self {
            nano_cpus: self.nano_cpus.saturating_add(other.nano_cpus),
            cpu: self.cpu.saturating_add(other.cpu),
            memory: self.memory.saturating_add(other.memory),
            received: self.received.saturating_add(other.received),
            sent: self.sent.saturating_add(other.sent),
            read: self.read.saturating_add(other.read),
            written: self.written.saturating_add(other.written),
            pids: self.pids.saturating_add(other.pids),
        }
    }

    /// Returns this reading with its cumulative counters reduced by those of an earlier reading. The memory and process
    /// counts keep their current values.
    #[must_use]
    pub const fn delta_since(self, before: &Self) -> Self {
        Self {
            cpu: self.cpu.saturating_sub(before.cpu),
            received: self.received.saturating_sub(before.received),
            sent: self.sent.saturating_sub(before.sent),
            read: self.read.saturating_sub(before.read),
            written: self.written.saturating_sub(before.written),
            ..self
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct NodeUsage {
    /// The node whose resource usage was measured.
    pub node: NodeId,
    /// The time of the reading, by the node's own clock.
    pub at: Timestamp,
    /// The usage of the whole machine.
    pub host: Usage,
    pub tasks: BTreeMap<TaskId, Usage>,
    /// The fullest file system to which tasks or this program write; absent if unknown.
    pub disk: Option<Disk>,
    /// The file systems of the engine's and the daemon's directories. Only the current reading has them, and nodes of
    /// earlier releases report none.
    pub directories: Vec<DirectoryDiskSpace>,
    /// The rate of new connections that the node forwards to each service, in connections per 1000 seconds.
    pub requests: BTreeMap<ServiceId, u64>,
    /// The accumulated usage of each service on the node.
    pub service_totals: Vec<UsageTotals>,
    /// The number of connections to the node's tasks in the kernel's connection tracking table, keyed by client service
    /// and server service. The client is `None` if it is outside the cluster.
    pub links: BTreeMap<(Option<ServiceId>, ServiceId), u64>,
    /// The requests that the node's reverse proxy served in the last minute, by route and service.
    pub routes: BTreeMap<(String, String), RouteTraffic>,
    /// The calls that the node's reverse proxy forwarded in the last minute, by the names of the calling service and of
    /// the responding service.
    pub calls: BTreeMap<(String, String), RequestCounts>,
    /// The packets that the network policy denied on the node in the last hour, by source and destination.
    pub refused: BTreeMap<(String, String), u64>,
    /// The service and spec version of each task. Nodes keep them in their history, which outlasts the tasks' records.
    pub task_versions: BTreeMap<TaskId, (ServiceId, VersionNumber)>,
    /// The requests that the node's reverse proxy has handled for each service since the previous reading in the history.
    pub service_requests: BTreeMap<ServiceId, RequestCounts>,
    /// The node's response to a query of the kind [`UsageReportKind::Series`].
    pub series: Vec<UsagePoint>,
    /// The node's response to a query of the kind [`UsageReportKind::Responses`].
    pub responses: Vec<RouteResponses>,
}

/// The reverse proxy's request metrics for one route.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct RouteTraffic {
    /// The response counts by status class, from 1xx to 5xx.
    pub statuses: [u64; 5],
    /// A histogram of the time to first byte: up to 1, 4, 16, 64, 256, 1024 and 4096 milliseconds, and longer.
    pub times: [u64; 8],
    /// The sum of the times to first byte of all requests, in microseconds.
    pub total_us: u64,
    /// The bytes of request bodies received from clients.
    pub received: u64,
    /// The bytes of response bodies sent to clients.
    pub sent: u64,
}

impl RouteTraffic {
    pub fn requests(&self) -> u64 {
        self.statuses.iter().sum()
    }

    /// Adds the request metrics of another period or node to these.
    pub fn add(&mut self, other: &Self) {
        let sum = |own: &mut [u64], more: &[u64]| {
            own.iter_mut().zip(more).for_each(|(own, more)| *own = own.saturating_add(*more));
        };
        sum(&mut self.statuses, &other.statuses);
        sum(&mut self.times, &other.times);
        self.total_us = self.total_us.saturating_add(other.total_us);
        self.received = self.received.saturating_add(other.received);
        self.sent = self.sent.saturating_add(other.sent);
    }

    /// The request metrics accumulated since an earlier sample.
    #[must_use]
    pub fn delta_since(self, before: &Self) -> Self {
        let mut rest = self;
        let less = |own: &mut [u64], less: &[u64]| {
            own.iter_mut().zip(less).for_each(|(own, less)| *own = own.saturating_sub(*less));
        };
        less(&mut rest.statuses, &before.statuses);
        less(&mut rest.times, &before.times);
        rest.total_us = self.total_us.saturating_sub(before.total_us);
        rest.received = self.received.saturating_sub(before.received);
        rest.sent = self.sent.saturating_sub(before.sent);
        rest
    }
}

/// The reverse proxy's request metrics since the daemon started.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct ProxyTraffic {
    /// The metrics by route name and service name.
    pub routes: BTreeMap<(String, String), RouteTraffic>,
    /// The metrics of calls between services, by the names of the calling service and of the responding service.
    pub calls: BTreeMap<(String, String), RouteTraffic>,
    /// The number of requests that tasks have served, by service name.
    pub services: BTreeMap<String, u64>,
}

/// The size and free space of a file system.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct Disk {
    /// Bytes that files can occupy, used and free.
    pub size: u64,
    /// Bytes that are free.
    pub free: u64,
}

impl Disk {
    /// The used share in percent, rounded up as in `df`.
    pub const fn percent(&self) -> u64 {
        let (taken, size) = (self.size.saturating_sub(self.free), self.size);
        if size == 0 { 0 } else { taken.saturating_mul(100).div_ceil(size) }
    }
}

/// The size and free space of the file system that holds one of a node's data directories.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DirectoryDiskSpace {
    /// What the node keeps in the directory.
    pub kind: DataDirectoryKind,
    pub path: String,
    /// The size and free space of the directory's file system.
    pub disk: Disk,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DataDirectoryKind {
    Engine,
    Volumes,
    /// The daemon's state, with the Raft log and the blobs of cluster images.
    Daemon,
}

/// The accumulated resource usage of a service over a period, with the labels that the service had.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct UsageTotals {
    /// The service's name.
    pub service: String,
    pub labels: Labels,
    /// Time on CPUs, in nanoseconds.
    pub cpu: u64,
    /// The memory usage integrated over time, in kibibyte-seconds.
    pub memory: u64,
    /// Bytes received over the network.
    pub received: u64,
    /// Bytes sent over the network.
    pub sent: u64,
}

impl UsageTotals {
    /// Adds the usage of the same service at another time or on another node.
    pub const fn add(&mut self, other: &Self) {
        self.cpu = self.cpu.saturating_add(other.cpu);
        self.memory = self.memory.saturating_add(other.memory);
        self.received = self.received.saturating_add(other.received);
        self.sent = self.sent.saturating_add(other.sent);
    }

    /// Sums the totals per service and set of labels.
    pub fn sum(service_totals: impl IntoIterator<Item = Self>) -> Vec<Self> {
        let mut sums: BTreeMap<(String, Labels), Self> = BTreeMap::new();
        for totals in service_totals {
            let key = (totals.service.clone(), totals.labels.clone());
            let sum = sums.entry(key).or_insert_with(|| Self {
                service: totals.service.clone(),
                labels: totals.labels.clone(),
                ..Self::default()
            });
            sum.add(&totals);
        }
        sums.into_values().collect()
    }
}

impl NodeUsage {
    /// Returns this reading with the CPU usage averaged over the time since an earlier reading. Tasks that are missing
    /// from the earlier reading keep their existing averages.
    #[must_use]
    pub fn since(mut self, before: &Self) -> Self {
        let span = self.at.since(before.at);
        self.host = self.host.since(&before.host, span);
        for (task, usage) in &mut self.tasks {
            if let Some(before) = before.tasks.get(task) {
                *usage = usage.since(before, span);
            }
        }
        self
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct UsageQuery {
    /// The tasks to report, and the nodes that run them; all tasks if empty.
    pub tasks: BTreeSet<TaskId>,
    /// The start of the period to report; only the current usage if absent.
    pub since: Option<Timestamp>,
    /// The time between two usage readings in the reported history.
    pub step: Duration,
    pub about: UsageReportKind,
    /// The service whose usage a series shows. Without one, it shows that of `tasks`, or of the host if there are none.
    pub service: Option<ServiceId>,
    /// The only node to ask; all nodes if absent.
    pub node: Option<NodeId>,
}

/// Selects the metrics that a usage query returns, such as the resource usage of tasks or the requests of each route.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum UsageReportKind {
    #[default]
    Tasks,
    /// The usage of nodes, and the connections that they forward to services.
    Nodes,
    ServiceTotals,
    Connections,
    Routes,
    /// The packets that the network policy has denied.
    Refusals,
    /// The average usage of one service, task or host in each step since the query's start.
    Series,
    /// The responses of each route since the last such query. Only the leader asks for them.
    Responses,
}

impl UsageQuery {
    /// Downsamples readings, given in time order, to one per step plus the last one, with averages over the steps.
    pub fn downsample(&self, readings: Vec<NodeUsage>) -> Vec<NodeUsage> {
        let mut kept: Vec<NodeUsage> = Vec::new();
        let count = readings.len();
        for (index, mut reading) in readings.into_iter().enumerate() {
            let is_due = kept.last().is_none_or(|last| reading.at.since(last.at) >= self.step);
            if is_due || index + 1 == count {
                self.select(&mut reading);
                kept.push(match kept.last() {
                    Some(last) => reading.since(last),
                    None => reading,
                });
            }
        }
        kept
    }

    /// Removes from a node's usage reading the tasks that this query does not select, and what only a series needs.
    pub fn select(&self, reading: &mut NodeUsage) {
        reading.task_versions.clear();
        reading.service_requests.clear();
        if self.about == UsageReportKind::Nodes {
            reading.tasks.clear();
        } else if !self.tasks.is_empty() {
            reading.tasks.retain(|task, _| self.tasks.contains(task));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn history_is_downsampled_with_averages_per_step() {
        let (one, other) = (TaskId::from_bytes([1; 16]), TaskId::from_bytes([2; 16]));
        let second = 1_000_000_000;
        let reading = |minute: u64| {
            let busy = Usage { cpu: minute * minute * second, ..Usage::default() };
            let at = Timestamp(minute * 60 * second);
            NodeUsage {
                at,
                host: busy,
                tasks: [(one, busy), (other, busy)].into(),
                ..NodeUsage::default()
            }
        };
        let step = Duration::from_secs(120);
        let query = UsageQuery { tasks: [one].into(), step, ..UsageQuery::default() };
        let told = query.downsample((0..=5).map(reading).collect());
        let minutes: Vec<_> = told.iter().map(|it| it.at.0 / second / 60).collect();
        assert_eq!(minutes, [0, 2, 4, 5]);
        assert!(told.iter().all(|it| it.tasks.len() == 1 && it.tasks.contains_key(&one)));
        // The task uses 4, 12 and 9 seconds of CPU time in steps of 120, 120 and 60 seconds.
        let shares: Vec<_> = told.iter().map(|it| it.tasks[&one].nano_cpus / 1_000_000).collect();
        assert_eq!(shares, [0, 33, 100, 150]);
    }
}

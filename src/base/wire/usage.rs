//! Converts the resource usage of nodes and tasks to and from messages.

use std::time::Duration;

use swarm_domain::collections::CollectMap as _;
use swarm_domain::node::usage::series::{RequestCounts, ResourceRates, UsagePoint};
use swarm_domain::node::usage::{
    DataDirectoryKind, DirectoryDiskSpace, Disk, NodeUsage, RouteTraffic, Usage, UsageQuery,
    UsageReportKind, UsageTotals,
};
use swarm_domain::route::responses::{
    ErrorCount, PathHistory, RequestSource, ResponseSample, RouteResponses, SourceResponses,
};
use swarm_domain::{NodeId, ServiceId, TaskId, Timestamp};

use super::parts::{ProtobufEnum, id, numbered, time_opt};
use super::{DecodeError, types};

numbered!(UsageReportKind { Tasks = 0, Nodes = 1, ServiceTotals = 2, Connections = 3, Routes = 4, Refusals = 5, Series = 190, Responses = 230 });
numbered!(PathHistory { Unknown = 0, NeverWorked = 1, Worked = 2 });
numbered!(DataDirectoryKind { Engine = 0, Volumes = 1, Daemon = 2 });

impl From<&Usage> for types::Usage {
    fn from(it: &Usage) -> Self {
        let Usage { nano_cpus, cpu, memory, received, sent, read, written, pids } = *it;
        Self { nano_cpus, cpu, memory, received, sent, read, written, pids }
    }
}

impl From<types::Usage> for Usage {
    fn from(it: types::Usage) -> Self {
        let types::Usage { nano_cpus, cpu, memory, received, sent, read, written, pids } = it;
        Self { nano_cpus, cpu, memory, received, sent, read, written, pids }
    }
}

impl From<&NodeUsage> for types::NodeUsage {
    fn from(it: &NodeUsage) -> Self {
        let task = |(task, usage): (&TaskId, &Usage)| {
            let version = it.task_versions.get(task);
            types::TaskUsage {
                task: task.encode(),
                usage: Some(usage.into()),
                service: version.map(|(id, _)| id.encode()).unwrap_or_default(),
                spec: version.map_or(0, |(_, number)| *number),
            }
        };
        Self {
            node: it.node.encode(),
            at: it.at.0,
            host: Some((&it.host).into()),
            tasks: it.tasks.iter().map(task).collect(),
            disk_size: it.disk.unwrap_or_default().size,
            disk_free: it.disk.unwrap_or_default().free,
            directories: it.directories.iter().map(encode_directory).collect(),
            requests: it.requests.iter().map(requests).collect(),
            bills: it.service_totals.iter().map(types::Bill::from).collect(),
            links: it.links.iter().map(link).collect(),
            routes: it.routes.iter().map(route).collect(),
            calls: it.calls.iter().map(encode_calls).collect(),
            refused: it.refused.iter().map(refusal).collect(),
            service_requests: it.service_requests.iter().map(service_requests).collect(),
            series: it.series.iter().map(types::UsagePoint::from).collect(),
            responses: it.responses.iter().map(encode_responses).collect(),
        }
    }
}

fn encode_responses(it: &RouteResponses) -> types::RouteResponses {
    let source = |it: &SourceResponses| types::SourceResponses {
        hash: it.source.hash,
        path: it.source.path,
        requests: it.count.requests,
        errors: it.count.errors,
        history: it.history.number(),
    };
    types::RouteResponses {
        route: it.route.clone(),
        task: it.task.map(TaskId::encode).unwrap_or_default(),
        requests: it.sample.total.requests,
        errors: it.sample.total.errors,
        sources: it.sample.sources().iter().map(source).collect(),
    }
}

fn decode_responses(it: types::RouteResponses) -> RouteResponses {
    let source = |it: types::SourceResponses| SourceResponses {
        source: RequestSource { hash: it.hash, path: it.path },
        count: ErrorCount { requests: it.requests, errors: it.errors },
        history: PathHistory::numbered("history", it.history).unwrap_or(PathHistory::Unknown),
    };
    let total = ErrorCount { requests: it.requests, errors: it.errors };
    let sample = ResponseSample::new(total, it.sources.into_iter().map(source));
    RouteResponses { route: it.route, task: TaskId::from_slice(&it.task), sample }
}

fn encode_directory(it: &DirectoryDiskSpace) -> types::DirectoryDiskSpace {
    let Disk { size, free } = it.disk;
    types::DirectoryDiskSpace { kind: it.kind.number(), path: it.path.clone(), size, free }
}

/// Returns `None` for a kind of directory that only a newer release knows.
fn decode_directory(it: types::DirectoryDiskSpace) -> Option<DirectoryDiskSpace> {
    let kind = DataDirectoryKind::numbered("kind", it.kind).ok()?;
    Some(DirectoryDiskSpace { kind, path: it.path, disk: Disk { size: it.size, free: it.free } })
}

fn service_requests((id, counts): (&ServiceId, &RequestCounts)) -> types::ServiceRequestCounts {
    types::ServiceRequestCounts { service: id.encode(), counts: Some(counts.into()) }
}

impl From<&RequestCounts> for types::RequestCounts {
    fn from(it: &RequestCounts) -> Self {
        Self { requests: it.requests, errors: it.errors, times: it.times.to_vec() }
    }
}

impl From<types::RequestCounts> for RequestCounts {
    fn from(it: types::RequestCounts) -> Self {
        Self { requests: it.requests, errors: it.errors, times: padded_array(&it.times) }
    }
}

impl From<&UsagePoint> for types::UsagePoint {
    fn from(it: &UsagePoint) -> Self {
        let resources = it.resources.map(|ResourceRates { nano_cpus, memory, received, sent }| {
            types::ResourceRates { nano_cpus, memory, received, sent }
        });
        let requests = Some(&it.request_rates).filter(|rates| rates.requests > 0).map(Into::into);
        Self { at: it.at.0, resources, requests, newest_spec: it.newest_spec }
    }
}

impl From<types::UsagePoint> for UsagePoint {
    fn from(it: types::UsagePoint) -> Self {
        let resources =
            it.resources.map(|types::ResourceRates { nano_cpus, memory, received, sent }| {
                ResourceRates { nano_cpus, memory, received, sent }
            });
        let request_rates = it.requests.unwrap_or_default().into();
        Self { at: Timestamp(it.at), resources, request_rates, newest_spec: it.newest_spec }
    }
}

fn requests((service, rate): (&ServiceId, &u64)) -> types::Requests {
    types::Requests { service: service.encode(), rate: *rate }
}

fn route(((route, service), it): (&(String, String), &RouteTraffic)) -> types::RouteTraffic {
    types::RouteTraffic {
        service: service.clone(),
        route: route.clone(),
        statuses: it.statuses.to_vec(),
        times: it.times.to_vec(),
        total_us: it.total_us,
        received: it.received,
        sent: it.sent,
    }
}

fn encode_calls(
    ((caller, service), counts): (&(String, String), &RequestCounts),
) -> types::ServiceCalls {
    types::ServiceCalls {
        caller: caller.clone(),
        service: service.clone(),
        counts: Some(counts.into()),
    }
}

fn decode_calls(it: types::ServiceCalls) -> ((String, String), RequestCounts) {
    ((it.caller, it.service), it.counts.unwrap_or_default().into())
}

fn refusal(((from, to), count): (&(String, String), &u64)) -> types::Refusal {
    types::Refusal { from: from.clone(), to: to.clone(), count: *count }
}

/// The first `N` numbers of a list, padded with zeros.
fn padded_array<const N: usize>(numbers: &[u64]) -> [u64; N] {
    std::array::from_fn(|index| numbers.get(index).copied().unwrap_or_default())
}

fn link(((from, to), count): (&(Option<ServiceId>, ServiceId), &u64)) -> types::Link {
    let from = from.map(ServiceId::encode).unwrap_or_default();
    types::Link { from, to: to.encode(), count: *count }
}

impl From<&UsageTotals> for types::Bill {
    fn from(it: &UsageTotals) -> Self {
        let UsageTotals { service, labels, cpu, memory, received, sent } = it.clone();
        Self { service, labels, cpu, memory, received, sent }
    }
}

impl From<types::Bill> for UsageTotals {
    fn from(it: types::Bill) -> Self {
        let types::Bill { service, labels, cpu, memory, received, sent } = it;
        Self { service, labels, cpu, memory, received, sent }
    }
}

impl TryFrom<types::NodeUsage> for NodeUsage {
    type Error = DecodeError;

    fn try_from(it: types::NodeUsage) -> Result<Self, DecodeError> {
        let task = |it: types::TaskUsage| {
            Ok((id("task", &it.task, TaskId::from_slice)?, it.usage.unwrap_or_default().into()))
        };
        let service = |bytes: &bytes::Bytes| id("service", bytes, ServiceId::from_slice);
        let link = |it: types::Link| {
            let from = (!it.from.is_empty()).then(|| service(&it.from)).transpose()?;
            Ok(((from, service(&it.to)?), it.count))
        };
        let requests = |it: types::Requests| Ok((service(&it.service)?, it.rate));
        let traffic = |it: types::RouteTraffic| {
            let (statuses, times) = (padded_array(&it.statuses), padded_array(&it.times));
            let types::RouteTraffic { route, service, total_us, received, sent, .. } = it;
            ((route, service), RouteTraffic { statuses, times, total_us, received, sent })
        };
        let version = |it: &types::TaskUsage| {
            Some((TaskId::from_slice(&it.task)?, (ServiceId::from_slice(&it.service)?, it.spec)))
        };
        let task_versions = it.tasks.iter().filter_map(version).collect_map();
        let counts = |it: types::ServiceRequestCounts| {
            Ok((service(&it.service)?, it.counts.unwrap_or_default().into()))
        };
        let service_requests = it.service_requests.into_iter().map(counts);
        let disk = Disk { size: it.disk_size, free: it.disk_free };
        Ok(Self {
            node: id("node", &it.node, NodeId::from_slice)?,
            at: Timestamp(it.at),
            host: it.host.unwrap_or_default().into(),
            tasks: it.tasks.into_iter().map(task).collect::<Result<_, DecodeError>>()?,
            disk: (disk.size > 0).then_some(disk),
            directories: it.directories.into_iter().filter_map(decode_directory).collect(),
            requests: it.requests.into_iter().map(requests).collect::<Result<_, DecodeError>>()?,
            service_totals: it.bills.into_iter().map(UsageTotals::from).collect(),
            links: it.links.into_iter().map(link).collect::<Result<_, DecodeError>>()?,
            routes: it.routes.into_iter().map(traffic).collect_map(),
            calls: it.calls.into_iter().map(decode_calls).collect_map(),
            refused: it.refused.into_iter().map(|it| ((it.from, it.to), it.count)).collect_map(),
            task_versions,
            service_requests: service_requests.collect::<Result<_, DecodeError>>()?,
            series: it.series.into_iter().map(UsagePoint::from).collect(),
            responses: it.responses.into_iter().map(decode_responses).collect(),
        })
    }
}

impl From<&UsageQuery> for types::UsageQuery {
    fn from(it: &UsageQuery) -> Self {
        Self {
            tasks: it.tasks.iter().map(|task| task.encode()).collect(),
            since: it.since.unwrap_or_default().0,
            step: it.step.as_secs(),
            about: it.about.number(),
            service: it.service.map(ServiceId::encode).unwrap_or_default(),
            node: it.node.map(NodeId::encode).unwrap_or_default(),
        }
    }
}

impl TryFrom<types::UsageQuery> for UsageQuery {
    type Error = DecodeError;

    fn try_from(it: types::UsageQuery) -> Result<Self, DecodeError> {
        let task = |bytes: &bytes::Bytes| id("tasks", bytes, TaskId::from_slice);
        Ok(Self {
            tasks: it.tasks.iter().map(task).collect::<Result<_, _>>()?,
            since: time_opt(it.since),
            step: Duration::from_secs(it.step),
            about: UsageReportKind::numbered("about", it.about)?,
            service: ServiceId::from_slice(&it.service),
            node: NodeId::from_slice(&it.node),
        })
    }
}

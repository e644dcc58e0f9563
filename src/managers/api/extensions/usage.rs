//! `GET /x/v1/usage`: the current or historical resource usage of nodes and tasks, queried from the nodes on demand.
//!
//! The parameters `service`, `since` (Unix time) and `step` (seconds; by default about 60 samples) are optional.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use axum::extract::State;
use axum::response::Response;
use swarm_api_types::usage::{
    CumulativeUsageResponse, CumulativeUsageRow, NodeUsageReadings, ResourceUsageValues,
    ServiceCallMetrics, ServiceConnectionRate, ServiceConnectionsResponse, ServiceRequestRate,
    TaskUsageReadings, UsageReading, UsageResponse,
};
use swarm_domain::container::resources::Limits;
use swarm_domain::node::usage::series::RequestCounts;
use swarm_domain::node::usage::{NodeUsage, Usage, UsageQuery, UsageReportKind, UsageTotals};
use swarm_domain::{Node, NodeId, ServiceId, Task, TaskId, Timestamp};
use swarm_health::name_of;
use swarm_state::State as Replicated;

use crate::context::HandlerContext;
use crate::docker::events::timestamp;
use crate::error::Error;
use crate::lookup;
use crate::protocol::extract::{ApiRequest, QueryParams};
use crate::protocol::json_response::SnapshotResponse as _;

/// The default number of historical resource usage samples that are returned per node and task. It applies unless the
/// client sets the interval between samples.
const DEFAULT_READING_COUNT: u32 = 60;

/// `GET /x/v1/usage`: returns the current or historical resource usage of nodes and tasks.
///
/// It takes `service`, `since` (Unix time) and `step` (seconds). `NanoCPUs` is the average since the previous sample, memory and
/// PIDs are current values, and other fields are totals since the task started. `Silent` lists the nodes that did not respond.
pub(crate) async fn usage(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let read = ctx.read(&req).await?;
    let query = query(&read.view, &req.params, ctx.deps.env.clock.now())?;
    if let Some(text) = req.params.get("service") {
        req.by.caller.authorize_read(&read.view, lookup::service(&read.view, text)?.id)?;
    }
    let is_empty = req.params.get("service").is_some() && query.tasks.is_empty();
    let readings = if is_empty { Vec::new() } else { ctx.deps.usage.usage(&query).await };
    // Connections to a service arrive at any node, not only at those that run its tasks.
    let nodes = match query.tasks.is_empty() || query.since.is_some() {
        true => None,
        false => {
            let all = UsageQuery { about: UsageReportKind::Nodes, ..UsageQuery::default() };
            Some(ctx.deps.usage.usage(&all).await)
        }
    };
    let mut response = usage_response(&read.view, &query, &readings);
    let mut rates = requests(&read.view, &query, nodes.as_ref().unwrap_or(&readings));
    let sees = |service: &str| req.by.caller.sees_service_named(&read.view, service);
    rates.retain(|rate| sees(&rate.name));
    response.tasks.retain(|task| sees(&task.service));
    response.services = Some(rates);
    Ok(read.json(&response))
}

/// Returns the rate of new connections per second to each service, summed over all nodes.
fn requests(
    state: &Replicated,
    query: &UsageQuery,
    readings: &[NodeUsage],
) -> Vec<ServiceRequestRate> {
    let selected: BTreeSet<ServiceId> =
        query.tasks.iter().filter_map(|id| Some(state.task(*id)?.service)).collect();
    let mut newest: BTreeMap<NodeId, &NodeUsage> = BTreeMap::new();
    newest.extend(readings.iter().map(|reading| (reading.node, reading)));
    let mut rates: BTreeMap<ServiceId, u64> = BTreeMap::new();
    for (service, rate) in newest.values().flat_map(|reading| &reading.requests) {
        if selected.is_empty() || selected.contains(service) {
            *rates.entry(*service).or_default() += rate;
        }
    }
    let shown = rates.into_iter().filter_map(|(id, rate)| {
        #[expect(clippy::cast_precision_loss, reason = "people read it")]
        let rate = rate as f64 / 1_000.0;
        Some(ServiceRequestRate {
            name: state.service(id)?.name.clone(),
            requests_per_second: rate,
        })
    });
    shown.collect()
}

/// `GET /x/v1/usage/bills`: returns the resources that each service has used since a given time, broken down by node and
/// by the labels that the service had when it used them.
pub(crate) async fn bills(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let read = ctx.read(&req).await?;
    let since = req.params.get("since").map(timestamp).transpose()?;
    let since = since.or(Some(Timestamp(1)));
    let query =
        UsageQuery { about: UsageReportKind::ServiceTotals, since, ..UsageQuery::default() };
    let readings = ctx.deps.usage.usage(&query).await;
    let of_node = |reading: &NodeUsage| {
        let node = read.view.node(reading.node).map(|node| name_of(node)).unwrap_or_default();
        reading.service_totals.iter().map(|it| bill(&node, it)).collect::<Vec<_>>()
    };
    let bills =
        readings.iter().flat_map(of_node).filter(|it| req.by.caller.sees(&it.labels)).collect();
    let responded: BTreeSet<NodeId> = readings.iter().map(|reading| reading.node).collect();
    let silent = read.view.nodes.values().filter(|node| !responded.contains(&node.id));
    let silent: Vec<String> = silent.map(|node| name_of(node)).collect();
    Ok(read.json(&CumulativeUsageResponse { bills, silent }))
}

fn bill(node: &str, bill: &UsageTotals) -> CumulativeUsageRow {
    CumulativeUsageRow {
        service: bill.service.clone(),
        node: node.to_owned(),
        labels: bill.labels.clone(),
        cpu_nanoseconds: bill.cpu,
        memory_kib_seconds: bill.memory,
        received_bytes: bill.received,
        sent_bytes: bill.sent,
    }
}

/// `GET /x/v1/usage/links`: returns the number of network connections for each pair of client service and destination
/// service, and the metrics of the calls that went through the reverse proxy.
pub(crate) async fn links(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let read = ctx.read(&req).await?;
    let query = UsageQuery { about: UsageReportKind::Connections, ..UsageQuery::default() };
    let mut sums: BTreeMap<(Option<ServiceId>, ServiceId), (u64, RequestCounts)> = BTreeMap::new();
    for reading in ctx.deps.usage.usage(&query).await {
        for (ends, count) in reading.links {
            sums.entry(ends).or_default().0 += count;
        }
        for ((caller, service), counts) in &reading.calls {
            let ends = read.view.service_named(caller).zip(read.view.service_named(service));
            if let Some((from, to)) = ends {
                sums.entry((Some(from.id), to.id)).or_default().1.add(counts);
            }
        }
    }
    let links = sums.into_iter().filter(|((_, to), _)| read.view.service(*to).is_some());
    let sees = |service| req.by.caller.sees_service(&read.view, service);
    let links = links.filter(|((from, to), _)| sees(*to) && from.is_none_or(sees));
    let links = links.map(|((from, to), (count, calls))| ServiceConnectionRate {
        from: from.map(|from| from.to_string()),
        to: to.to_string(),
        count,
        last_minute: (calls.requests > 0).then(|| call_metrics(&calls)),
    });
    Ok(read.json(&ServiceConnectionsResponse { links: links.collect() }))
}

fn call_metrics(calls: &RequestCounts) -> ServiceCallMetrics {
    let [p50_microseconds, p95_microseconds] = [50, 95].map(|percent| {
        let latency = calls.latency_percentile(percent).unwrap_or_default();
        u64::try_from(latency.as_micros()).unwrap_or(u64::MAX)
    });
    let RequestCounts { requests, errors, .. } = *calls;
    ServiceCallMetrics { requests, errors, p50_microseconds, p95_microseconds }
}

pub(crate) fn query(
    state: &Replicated,
    params: &QueryParams,
    now: Timestamp,
) -> Result<UsageQuery, Error> {
    let mut query = UsageQuery::default();
    if let Some(text) = params.get("service") {
        let service = lookup::service(state, text)?;
        let placed = state.tasks_of(service.id).filter(|task| task.node.is_some());
        query.tasks = placed.map(|task| task.id).collect();
    }
    let since = params.get("since").filter(|text| !matches!(*text, "" | "0"));
    if let Some(since) = since.map(timestamp).transpose()? {
        query.since = Some(since);
        query.step = now.since(since) / DEFAULT_READING_COUNT;
    }
    if let Some(text) = params.get("step") {
        let seconds = text.parse().map_err(|_| {
            Error::bad_request(format!("step: {text:?} is not a number of seconds, such as 60"))
        })?;
        query.step = Duration::from_secs(seconds);
    }
    Ok(query)
}

pub(crate) fn usage_response(
    state: &Replicated,
    query: &UsageQuery,
    readings: &[NodeUsage],
) -> UsageResponse {
    let mut nodes: BTreeMap<NodeId, Vec<UsageReading>> = BTreeMap::new();
    let mut tasks: BTreeMap<TaskId, Vec<UsageReading>> = BTreeMap::new();
    for reading in readings {
        nodes.entry(reading.node).or_default().push(usage_reading(reading.at, &reading.host));
        for (task, usage) in &reading.tasks {
            tasks.entry(*task).or_default().push(usage_reading(reading.at, usage));
        }
    }
    let is_selected = |node: &Node| {
        let on = |task: &TaskId| state.task(*task).and_then(|task| task.node) == Some(node.id);
        query.tasks.is_empty() || query.tasks.iter().any(on)
    };
    let silent =
        state.nodes.values().filter(|node| is_selected(node) && !nodes.contains_key(&node.id));
    let silent = silent.map(|node| name_of(node)).collect();
    let nodes = nodes.into_iter().filter_map(|(id, usage)| {
        let node = state.node(id)?;
        let has = node.description.as_ref().map(|it| it.resources.clone()).unwrap_or_default();
        Some(NodeUsageReadings {
            id: id.to_string(),
            hostname: name_of(node),
            nano_cpus: has.nano_cpus,
            memory_bytes: has.memory_bytes,
            usage,
        })
    });
    let nodes = nodes.collect();
    let tasks = tasks.into_iter().filter_map(|(id, usage)| task(state, state.task(id)?, usage));
    UsageResponse { nodes, tasks: tasks.collect(), silent, services: None }
}

fn task(state: &Replicated, task: &Task, usage: Vec<UsageReading>) -> Option<TaskUsageReadings> {
    let service = state.service(task.service)?;
    let spec = &state.spec(task.service, task.spec)?.spec;
    let limit =
        |of: fn(&Limits) -> i64| spec.task_template.together(|it| it.limits.as_ref().map_or(0, of));
    let container = task.status.container.as_ref().map(|it| it.id.clone());
    let node = task.node.and_then(|id| state.node(id)).map(|node| name_of(node));
    Some(TaskUsageReadings {
        id: task.id.to_string(),
        name: format!("{}.{}", service.name, task.slot),
        service: service.name.clone(),
        node,
        container_id: container,
        limit_nano_cpus: limit(|it| it.nano_cpus),
        limit_memory_bytes: limit(|it| it.memory_bytes),
        usage,
    })
}

fn usage_reading(at: Timestamp, usage: &Usage) -> UsageReading {
    let values = ResourceUsageValues {
        nano_cpus: usage.nano_cpus,
        cpu_nanoseconds: usage.cpu,
        memory_bytes: usage.memory,
        received_bytes: usage.received,
        sent_bytes: usage.sent,
        read_bytes: usage.read,
        written_bytes: usage.written,
        pids: usage.pids,
    };
    UsageReading { at: at.to_string(), values }
}

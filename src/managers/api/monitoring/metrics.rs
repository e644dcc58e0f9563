//! `GET /metrics`: the metrics of this node for Prometheus.
//!
//! Counters come from `env::Metrics`; gauges are computed on request from the state that this node
//! has. No label names a task or container, and services are labels only up to a limit, so that the
//! number of series stays small.
//!
//! A node has series for the first 200 services by name, and the first 200 pairs of a route and a service. While its proxy gets
//! requests, the series of a removed route or service end within ten minutes.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::extract::State;
use axum::response::{IntoResponse, Response};
use http::header;
use swarm_domain::collections::DynSort as _;
use swarm_domain::node::usage::{ProxyTraffic, Usage};
use swarm_domain::{TaskState, Timestamp};
use swarm_env::{MetricsPage, process};
use swarm_health::report::node_state;
use swarm_health::services::service_health;
use swarm_health::{AlarmName, ClusterSummary};
use swarm_raft::{Leadership, RaftMemberHealth as RaftVitals};

use super::alarms::{self, AlarmCheckResult};
use crate::context::HandlerContext;

/// The maximum number of services that get their own Prometheus time series. The first services in name order are chosen.
const MAX_SERVICES: usize = 200;
const NODE_STATES: [&str; 4] = ["ready", "degraded", "down", "unknown"];

/// `GET /metrics`: returns this node's metrics in the Prometheus text format.
pub(crate) async fn page(State(ctx): State<HandlerContext>) -> Response {
    let text = text(&ctx);
    ([(header::CONTENT_TYPE, MetricsPage::MEDIA_TYPE)], text).into_response()
}

fn text(ctx: &HandlerContext) -> String {
    let check = alarms::check(ctx);
    let store = ctx.deps.store.borrow().clone();
    let now = ctx.deps.env.clock.now();
    let mut page = MetricsPage::default();
    node(&mut page, &check, now);
    raised(&mut page, &check);
    if let Some(store) = store {
        raft(&mut page, *store.leadership().borrow(), check.diagnostics.raft.as_ref());
        cluster(&mut page, &check);
        ctx.deps.env.metrics.write_manager(&mut page);
    }
    ctx.deps.env.metrics.write_node(&mut page);
    this_process(&mut page);
    page.text()
}

fn seconds(at: Timestamp) -> f64 {
    Duration::from_nanos(at.0).as_secs_f64()
}

fn node(page: &mut MetricsPage, check: &AlarmCheckResult, now: Timestamp) {
    let local = &check.diagnostics.local;
    let info = vec![env!("CARGO_PKG_VERSION")];
    page.gauges("swarm_build_info", "The version of this daemon.", &["version"], [(info, 1)]);
    let part = format!("{:?}", local.phase).to_lowercase();
    page.gauges(
        "swarm_node_info",
        "The role or phase of this node: starting, outside, joining, worker, manager, locked or \
         broken.",
        &["part"],
        [(vec![part.as_str()], 1)],
    );
    let flag = |value: bool| u8::from(value);
    page.gauge(
        "swarm_agent_connected",
        "Whether this node's agent has a session with a manager.",
        flag(local.is_connected == Some(true)),
    );
    page.gauge(
        "swarm_node_degraded",
        "Whether this node cannot run tasks, or is short of a resource.",
        flag(!local.degraded.is_empty()),
    );
    let tasks = &check.diagnostics.tasks;
    page.gauges(
        "swarm_agent_tasks",
        "Tasks assigned to this node's agent, by state.",
        &["state"],
        TaskState::ALL
            .iter()
            .map(|state| (vec![state.as_str()], tasks.get(state).copied().unwrap_or_default())),
    );
    service_usage(page, &check.diagnostics.usage);
    routes(page, &check.diagnostics.traffic);
    let expiry = local.certificate.map(|valid| (vec!["node"], seconds(valid.until)));
    page.gauges(
        "swarm_certificate_expiry_timestamp_seconds",
        "Expiry time of a certificate, in seconds since the Unix epoch.",
        &["certificate"],
        expiry,
    );
    page.gauge("swarm_clock_timestamp_seconds", "This node's wall clock.", seconds(now));
}

/// The resources that services use on this node; the sum over all nodes is the use in the cluster.
fn service_usage(page: &mut MetricsPage, services: &BTreeMap<String, Usage>) {
    let of = |number: fn(&Usage) -> u64| {
        let first = services.iter().take(MAX_SERVICES);
        first.map(move |(service, usage)| (vec![service.as_str()], number(usage)))
    };
    let seconds = |(service, nanos)| (service, Duration::from_nanos(nanos).as_secs_f64());
    page.counters(
        "swarm_service_cpu_seconds_total",
        "CPU time used by a service's tasks on this node.",
        &["service"],
        of(|it| it.cpu).map(seconds),
    );
    page.gauges(
        "swarm_service_memory_bytes",
        "Memory of a service's tasks on this node.",
        &["service"],
        of(|it| it.memory),
    );
    let sums: [(&str, &str, UsageSelector); 4] = [
        ("network_received", "received over the network", |it| it.received),
        ("network_sent", "sent over the network", |it| it.sent),
        ("disk_read", "read from disks", |it| it.read),
        ("disk_written", "written to disks", |it| it.written),
    ];
    for (name, what, number) in sums {
        page.counters(
            &format!("swarm_service_{name}_bytes_total"),
            &format!("Bytes that a service's tasks on this node have {what}."),
            &["service"],
            of(number),
        );
    }
}

/// Writes the request metrics of this node's reverse proxy, by route.
fn routes(page: &mut MetricsPage, traffic: &ProxyTraffic) {
    const CODES: [&str; 5] = ["1xx", "2xx", "3xx", "4xx", "5xx"];
    let first = || traffic.routes.iter().take(MAX_SERVICES);
    let requests = first().flat_map(|((route, service), it)| {
        let codes = CODES.into_iter().zip(it.statuses).filter(|(_, count)| *count > 0);
        codes.map(move |(code, count)| (vec![route.as_str(), service.as_str(), code], count))
    });
    page.counters(
        "swarm_route_requests_total",
        "Requests handled by this node's reverse proxy, by status class.",
        &["route", "service", "code"],
        requests,
    );
    let waits = first().map(|((route, service), it)| {
        let time = Duration::from_micros(it.total_us).as_secs_f64();
        (vec![route.as_str(), service.as_str()], time)
    });
    page.counters(
        "swarm_route_wait_seconds_total",
        "Total time to first byte of a route's responses.",
        &["route", "service"],
        waits,
    );
}

/// A function that selects one value from a resource usage reading.
type UsageSelector = fn(&Usage) -> u64;

fn raised(page: &mut MetricsPage, check: &AlarmCheckResult) {
    let count = |name: AlarmName| check.raised.iter().filter(|it| it.alarm.name == name).count();
    page.gauges(
        "swarm_alarm",
        "Alarms raised on this node, by name.",
        &["name", "severity"],
        AlarmName::ALL
            .iter()
            .map(|name| (vec![name.as_str(), name.severity().as_str()], count(*name))),
    );
}

fn raft(page: &mut MetricsPage, leadership: Leadership, vitals: Option<&RaftVitals>) {
    let (led, leads) = (leadership.leader.is_some(), leadership.is_self);
    page.gauge("swarm_raft_has_leader", "Whether this manager has a Raft leader.", u8::from(led));
    page.gauge("swarm_raft_is_leader", "Whether this manager is the Raft leader.", u8::from(leads));
    page.gauge("swarm_raft_term", "The current Raft term of this manager.", leadership.term);
    let Some(vitals) = vitals else { return };
    let progress = vitals.progress;
    for (name, help, value) in [
        ("last", "Index of the last entry in this manager's Raft log.", progress.last),
        (
            "applied",
            "Index of the last Raft log entry that this manager has applied.",
            progress.applied,
        ),
        (
            "snapshot",
            "Index of the last Raft log entry in this manager's newest snapshot.",
            progress.snapshot,
        ),
        ("purged", "Index of the last entry purged from this manager's Raft log.", progress.purged),
    ] {
        page.gauge(&format!("swarm_raft_{name}_index"), help, value);
    }
    page.gauge(
        "swarm_raft_log_bytes",
        "Size of the Raft log's entries in bytes.",
        vitals.log_bytes,
    );
    page.gauge(
        "swarm_raft_disk_free_bytes",
        "Free bytes on the disk of the Raft log.",
        vitals.free,
    );
    page.gauge(
        "swarm_raft_fit",
        "Whether this manager is healthy enough to be the Raft leader (disk, log apply, \
         planner, free space).",
        u8::from(vitals.unfit_reasons.is_empty()),
    );
}

fn cluster(page: &mut MetricsPage, check: &AlarmCheckResult) {
    let report = check.report();
    let (Some(view), Some(summary)) = (&check.view, &report.cluster) else { return };
    let mut nodes: BTreeMap<&str, usize> = NODE_STATES.map(|state| (state, 0)).into();
    for node in view.nodes.values() {
        *nodes.entry(node_state(node)).or_default() += 1;
    }
    let states = nodes.into_iter().map(|(state, count)| (vec![state], count));
    page.gauges("swarm_nodes", "Nodes of the swarm, by state.", &["state"], states);
    let reachable = summary.managers_reachable;
    page.gauges(
        "swarm_managers",
        "Managers of the swarm, by reachability.",
        &["state"],
        [
            (vec!["reachable"], reachable),
            (vec!["unreachable"], summary.managers.saturating_sub(reachable)),
        ],
    );
    let mut tasks: BTreeMap<TaskState, usize> = BTreeMap::new();
    for task in view.tasks.values() {
        *tasks.entry(task.status.state).or_default() += 1;
    }
    page.gauges(
        "swarm_tasks",
        "Tasks of the swarm by state, including terminated tasks in the history.",
        &["state"],
        TaskState::ALL
            .iter()
            .map(|state| (vec![state.as_str()], tasks.get(state).copied().unwrap_or_default())),
    );
    services(page, check, summary);
    for (name, what, count) in [
        ("networks", "Networks", view.networks.len()),
        ("secrets", "Secrets", view.secrets.len()),
        ("configs", "Configs", view.configs.len()),
    ] {
        page.gauge(&format!("swarm_{name}"), &format!("{what} of the swarm."), count);
    }
}

fn services(page: &mut MetricsPage, check: &AlarmCheckResult, summary: &ClusterSummary) {
    let Some(view) = &check.view else { return };
    page.gauge("swarm_services", "Services of the swarm.", summary.services);
    page.gauge(
        "swarm_services_behind",
        "Services that are not in their desired state.",
        summary.behind_count,
    );
    page.gauge("swarm_tasks_wanted", "Desired tasks of all services.", summary.wanted);
    page.gauge("swarm_tasks_running", "Desired tasks that are running.", summary.running);
    let mut all: Vec<_> = view.user_services().collect();
    all.dyn_sort_by(|a, b| a.name.cmp(&b.name));
    all.truncate(MAX_SERVICES);
    let statuses: Vec<_> = all.into_iter().map(|service| service_health(view, service)).collect();
    let wanted = statuses.iter().map(|it| (vec![it.service.as_str()], it.progress.wanted));
    page.gauges(
        "swarm_service_tasks_wanted",
        "Desired tasks of a service (the first 200 services by name).",
        &["service"],
        wanted,
    );
    let running = statuses.iter().map(|it| (vec![it.service.as_str()], it.progress.running));
    page.gauges(
        "swarm_service_tasks_running",
        "Running tasks of a service (the first 200 services by name).",
        &["service"],
        running,
    );
}

fn this_process(page: &mut MetricsPage) {
    let Some(usage) = process::usage() else { return };
    page.counter(
        "process_cpu_seconds_total",
        "CPU time used by this process.",
        usage.cpu.as_secs_f64(),
    );
    for (name, help, value) in [
        ("resident_memory_bytes", "Resident memory of this process.", usage.resident),
        ("virtual_memory_bytes", "Address space of this process.", usage.virtual_memory),
        ("open_fds", "File descriptors that are open.", usage.open_fds),
        ("max_fds", "Maximum number of open file descriptors.", usage.max_fds),
        ("threads", "Threads of this process.", usage.threads),
        (
            "start_time_seconds",
            "Start time of this process, in seconds since the Unix epoch.",
            usage.started,
        ),
    ] {
        page.gauge(&format!("process_{name}"), help, value);
    }
}

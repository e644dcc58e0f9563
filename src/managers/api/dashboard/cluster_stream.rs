//! `GET /x/v1/map`: streams the nodes, services, tasks and alerts that the dashboard displays, followed by their changes,
//! as newline-delimited JSON.
//!
//! Serving a client is cheap: the parts that two state snapshots share are skipped, and changes that are close in time
//! are sent as one line. A client that reconnects soon with `?since=REVISION`, the revision of its last line, gets only
//! the changes since then. With `?health=true`, every line also has the health report on the same state.
//!
//! The longer a report takes, the longer the stream pauses, up to 3 s.

use std::collections::BTreeSet;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use futures::StreamExt as _;
use http::header;
use serde_json::json;
use swarm_api_types::map::{
    ClusterOverviewAlert, ClusterOverviewExternalInstance, ClusterOverviewNode,
    ClusterOverviewRows, ClusterOverviewService, ClusterOverviewTask, ClusterOverviewUpdate,
    ServicePermission,
};
use swarm_app::Caller;
use swarm_app::access::authorization::{self, PermissionScope, ResourceKind};
use swarm_domain::access::Permission;
use swarm_domain::collections::CollectMap as _;
use swarm_domain::node::Role;
use swarm_domain::service::instance::ExternalInstance;
use swarm_domain::service::job::LABEL_SCHEDULE;
use swarm_domain::task::Slot;
use swarm_domain::{Node, Service, ServiceId, Task};
use swarm_health::facts::name_of;
use swarm_health::indicators::Indicators;
use swarm_health::services::service_health;
use swarm_state::{State as Replicated, View};
use tokio::sync::watch;

use super::health_report::CallerReport;
use crate::context::HandlerContext;
use crate::error::Error;
use crate::instances;
use crate::protocol::extract::ApiRequest;

/// The minimum interval between two updates in the stream of `GET /x/v1/map`.
const MIN_UPDATE_INTERVAL: Duration = Duration::from_millis(250);
/// The idle time after which an empty JSON object is sent on the stream, in order to detect a client that has
/// disconnected.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(15);
/// The longest interval between two health reports, which also change without a commit.
const REPORT_INTERVAL: Duration = Duration::from_secs(3);
/// A stream pauses for this multiple of the time that its last report took, which limits its load on a large cluster.
const REPORT_PAUSE_FACTOR: u32 = 50;

/// `GET /x/v1/map`: streams the nodes, services, tasks and alerts that the dashboard displays, followed by their changes.
pub(crate) async fn stream(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let read = ctx.read(&req).await?;
    // The grants of an account with a limited scope may have changed since that revision, and with them its rows.
    let since = req.params.get("since").filter(|_| req.by.caller.sees_everything());
    let follower = ClusterMapStream {
        views: read.store.watch(),
        seen: since.and_then(|revision| ctx.maps.find(revision)),
        has_begun: false,
        indicators: req.params.flag("health").then(Indicators::default),
        pause: MIN_UPDATE_INTERVAL,
        ctx,
        caller: req.by.caller.clone(),
    };
    let lines = futures::stream::unfold(follower, ClusterMapStream::next);
    let body = Body::from_stream(lines.map(Ok::<_, !>));
    Ok(([(header::CONTENT_TYPE, "application/x-ndjson")], body).into_response())
}

struct ClusterMapStream {
    views: watch::Receiver<View>,
    /// The snapshot of the cluster state that was last sent to this client of the dashboard's update stream.
    seen: Option<View>,
    has_begun: bool,
    /// The indicators that the client has; `None` if it wants no health reports.
    indicators: Option<Indicators>,
    /// The time from a change to its update, in which further changes are collected.
    pause: Duration,
    ctx: HandlerContext,
    caller: Caller,
}

impl ClusterMapStream {
    async fn next(mut self) -> Option<(Bytes, Self)> {
        if self.has_begun {
            let clock = &self.ctx.deps.env.clock;
            let idle = if self.indicators.is_some() { REPORT_INTERVAL } else { KEEPALIVE_INTERVAL };
            match clock.timeout(idle, self.views.changed()).await {
                Ok(Ok(())) => clock.sleep(self.pause).await,
                // The store is closing: a client that reconnects is served from the next one.
                Ok(Err(_)) => return None,
                Err(_) if self.indicators.is_some() => {}
                Err(_) => return Some((Bytes::from_static(b"{}\n"), self)),
            }
        }
        let (mut view, mut health) = (self.views.borrow_and_update().clone(), None);
        if let Some(sent) = &mut self.indicators {
            let (ctx, caller, clock) =
                (self.ctx.clone(), self.caller.clone(), &self.ctx.deps.env.clock);
            let start = clock.now();
            let report =
                self.ctx.scope.blocking(move || CallerReport::new(&ctx, &caller)).await??;
            self.pause = (clock.now().since(start) * REPORT_PAUSE_FACTOR)
                .clamp(MIN_UPDATE_INTERVAL, REPORT_INTERVAL);
            (view, health) = (report.view.clone(), Some(report.into_update(sent)));
        }
        let mut line = match &self.seen {
            Some(seen) if !has_visibility_changed(&self.caller, &view, seen) => {
                changes(&view, seen)
            }
            Some(_) | None => snapshot(&view),
        };
        adapt_to_caller(&mut line, &self.caller, &view);
        line.health = health;
        self.ctx.maps.remember(&view);
        (self.seen, self.has_begun) = (Some(view), true);
        Some((format!("{}\n", json!(line)).into(), self))
    }
}

/// Removes from a dashboard update what the caller may not see, and adds the caller's permissions to each service.
pub(crate) fn adapt_to_caller(line: &mut ClusterOverviewUpdate, caller: &Caller, view: &View) {
    keep_visible(line, caller, view);
    for (id, row) in line.services.iter_mut().flatten() {
        let Some(row) = row else { continue };
        let checks = [
            (ServicePermission::Deploy, PermissionScope::One(ResourceKind::Service), id.as_str()),
            (ServicePermission::Exec, PermissionScope::Exec, row.name.as_str()),
        ];
        let allowed = checks.into_iter().filter(|(_, scope, service)| {
            authorization::is_allowed(view, caller, Permission::Deploy, *scope, service)
        });
        row.allowed = allowed.map(|(permission, ..)| permission).collect();
    }
}

/// Removes from a dashboard update the rows of services that the caller may not see.
fn keep_visible(line: &mut ClusterOverviewUpdate, caller: &Caller, view: &View) {
    if caller.sees_everything() {
        return;
    }
    let sees = |service: &str| {
        let service: Option<ServiceId> = service.parse().ok();
        service.is_some_and(|id| caller.sees_service(view, id))
    };
    if let Some(rows) = &mut line.services {
        rows.retain(|id, row| row.is_none() || sees(id));
    }
    if let Some(rows) = &mut line.tasks {
        rows.retain(|_, row| row.as_ref().is_none_or(|task| sees(&task.service)));
    }
    line.alerts = None;
}

/// Whether a service has become visible or invisible to the caller between two snapshots of the cluster state, according
/// to the caller's role grants.
fn has_visibility_changed(caller: &Caller, view: &View, before: &View) -> bool {
    let mut relabelled = view.relabelled_services(before);
    relabelled.any(|(_, old, new)| caller.sees(old) != caller.sees(new))
}

/// Returns a full snapshot of the cluster state for the dashboard, which is sent as one JSON line.
pub(crate) fn snapshot(view: &View) -> ClusterOverviewUpdate {
    ClusterOverviewUpdate { whole: true, ..changes(view, &View::default()) }
}

/// Returns the dashboard update between two snapshots of the cluster state: the changed objects by ID, with `null` for
/// removed objects.
fn changes(view: &View, before: &View) -> ClusterOverviewUpdate {
    let mut nodes = ClusterOverviewRows::new();
    for id in view.nodes.differences(&before.nodes) {
        nodes.insert(id.to_string(), view.node(*id).map(|it| node(it)));
    }
    let mut tasks = ClusterOverviewRows::new();
    let mut touched: BTreeSet<ServiceId> =
        view.services.differences(&before.services).into_iter().copied().collect();
    for id in view.tasks.differences(&before.tasks) {
        let (now, earlier) = (view.task(*id), before.task(*id));
        touched.extend(now.or(earlier).map(|task| task.service));
        tasks.insert(id.to_string(), now.map(|it| task(it)));
    }
    // A task stops counting when its node is lost, although the task does not change.
    for id in view.nodes.differences(&before.nodes) {
        let reachability = |state: &View| state.node(*id).map(|it| it.status.reachability);
        if reachability(view) != reachability(before) {
            touched.extend(view.tasks_on(*id).map(|task| task.service));
        }
    }
    let users = |id: &ServiceId| {
        let service = view.service(*id).filter(|service| !service.removing)?;
        let is_internal = view.current_spec(service).is_none_or(|spec| spec.is_internal());
        (!is_internal).then_some(service)
    };
    let services =
        touched.iter().map(|id| (id.to_string(), users(id).and_then(|it| self::service(view, it))));
    let alerts = alerts(view);
    ClusterOverviewUpdate {
        revision: Some(view.position.index),
        nodes: non_empty(nodes),
        services: non_empty(services.collect_map()),
        tasks: non_empty(tasks),
        alerts: (alerts != self::alerts(before)).then_some(alerts),
        health: None,
        whole: false,
    }
}

fn non_empty<T>(rows: ClusterOverviewRows<T>) -> Option<ClusterOverviewRows<T>> {
    (!rows.is_empty()).then_some(rows)
}

fn node(node: &Node) -> ClusterOverviewNode {
    let has = node.description.as_ref().map(|it| it.resources.clone()).unwrap_or_default();
    ClusterOverviewNode {
        name: name_of(node),
        state: node.status.reachability.as_str().to_owned(),
        availability: node.spec.availability.as_str().to_owned(),
        manager: node.spec.role == Role::Manager,
        addr: node.status.addr.map(|addr| addr.to_string()),
        nano_cpus: has.nano_cpus,
        memory_bytes: has.memory_bytes,
        labels: node.spec.labels.clone(),
    }
}

fn service(state: &Replicated, service: &Service) -> Option<ClusterOverviewService> {
    let spec = state.current_spec(service)?;
    let health = service_health(state, service);
    let progress = &health.progress;
    let outside = service.is_external().then(|| instances::addresses(service));
    let ports = service.published(spec).into_iter().map(|port| {
        let protocol = port.protocol.as_str();
        format!("{}:{}/{protocol}", port.published_port, port.target_port)
    });
    let networks = state.networks_of(spec);
    let networks = networks.iter().filter_map(|id| Some(state.networks.get(id)?.name.clone()));
    Some(ClusterOverviewService {
        name: service.name.clone(),
        mode: outside.as_ref().map_or_else(|| spec.mode.as_str(), |_| "external").to_owned(),
        replicas: service.replicas(spec).filter(|_| outside.is_none()),
        image: outside.unwrap_or_else(|| spec.task_template.container_spec.image.clone()),
        running: progress.running,
        wanted: progress.wanted,
        completed: progress.is_job.then_some([progress.completed, progress.total]),
        progress: progress.to_string(),
        reason: health.reason,
        failing: health.is_failing,
        update: service.update.as_ref().map(|it| it.state.as_str().to_owned()),
        message: service.update.as_ref().map(|it| it.message.clone()),
        ports: ports.collect(),
        networks: networks.collect(),
        stack: spec.labels.get("com.docker.stack.namespace").cloned(),
        schedule: spec.labels.get(LABEL_SCHEDULE).cloned(),
        canary_of: state.primary_of(spec).map(|primary| primary.service.name.clone()),
        depends_on: spec.dependencies().map(str::to_owned).collect(),
        instances: service.instances.iter().map(instance).collect(),
        allowed: Vec::new(),
    })
}

pub(crate) fn instance(instance: &ExternalInstance) -> ClusterOverviewExternalInstance {
    ClusterOverviewExternalInstance {
        address: instance.at.to_string(),
        health: instance.health.as_str().to_owned(),
        message: instance.message.clone(),
    }
}

/// Returns the alerts that are currently firing, as JSON.
fn alerts(view: &View) -> Vec<ClusterOverviewAlert> {
    let firing = view.cluster.iter().flat_map(|cluster| &cluster.firing);
    let firing = firing.filter(|it| it.ended.is_none()).map(|it| {
        let (name, kind) = (&it.cause.alert, it.cause.kind.as_str());
        ClusterOverviewAlert {
            name: name.clone(),
            subject: format!("{kind} {}", it.name),
            text: it.text.clone(),
        }
    });
    firing.collect()
}

fn task(task: &Task) -> ClusterOverviewTask {
    let slot = match task.slot {
        Slot::Number(number) => Some(number),
        Slot::Node(_) => None,
    };
    ClusterOverviewTask {
        service: task.service.to_string(),
        node: task.target_node().map(|node| node.to_string()),
        slot,
        state: task.status.state.as_str().to_owned(),
        live: task.is_live(),
        paused: task.paused,
        error: task.status.error_with_output(),
        at: task.status_time().0 / 1_000_000,
    }
}

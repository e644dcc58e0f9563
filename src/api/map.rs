//! `GET /x/v1/map`: streams the nodes, services, tasks and alerts that the dashboard displays, followed by their changes,
//! as newline-delimited JSON.
//!
//! Serving a client is cheap: the parts that two state snapshots share are skipped, and changes that are close in time
//! are sent as one line. A client that reconnects soon with `?since=REVISION`, the revision of its last line, gets only
//! the changes since then.

use std::collections::{BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use futures::StreamExt as _;
use http::header;
use serde_json::{Map, Value, json};
use tokio::sync::watch;

use super::context::Ctx;
use super::error::Error;
use super::extract::ApiRequest;
use super::instances;
use crate::app::Caller;
use crate::domain::access::{Account, Permission};
use crate::domain::node::Role;
use crate::domain::service::DEPENDS_ON;
use crate::domain::service::instance::ExternalInstance;
use crate::domain::task::Slot;
use crate::domain::{Node, Service, ServiceId, Task};
use crate::env::Env;
use crate::health::facts::name_of;
use crate::health::services::service_health;
use crate::state::{State as Replicated, View};

/// The minimum interval between two updates in the stream of `GET /x/v1/map`.
const MIN_UPDATE_INTERVAL: Duration = Duration::from_millis(250);
/// The idle time after which an empty JSON object is sent on the stream, in order to detect a client that has
/// disconnected.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(15);

/// The number of cluster state snapshots that are kept for clients that reconnect to the stream. The snapshots share
/// their unchanged parts in memory.
const HISTORY_SIZE: usize = 64;

/// The cluster state snapshots that were most recently sent to clients of `GET /x/v1/map`, from which a reconnecting
/// client can resume.
#[derive(Clone, Debug, Default)]
pub(super) struct ViewHistory(Arc<Mutex<VecDeque<View>>>);

impl ViewHistory {
    fn views(&self) -> MutexGuard<'_, VecDeque<View>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn remember(&self, view: &View) {
        let mut views = self.views();
        if views.back().is_none_or(|last| last.position < view.position) {
            views.push_back(view.clone());
            if views.len() > HISTORY_SIZE {
                views.pop_front();
            }
        }
    }

    fn find(&self, revision: &str) -> Option<View> {
        let revision = revision.parse::<u64>().ok()?;
        self.views().iter().find(|view| view.position.index == revision).cloned()
    }
}

/// `GET /x/v1/map`.
pub(super) async fn stream(State(ctx): State<Ctx>, req: ApiRequest) -> Result<Response, Error> {
    let read = ctx.read(&req).await?;
    let follower = ClusterMapStream {
        env: ctx.deps.env.clone(),
        views: read.store.watch(),
        seen: req.params.get("since").and_then(|revision| ctx.maps.find(revision)),
        has_begun: false,
        history: ctx.maps.clone(),
        caller: req.by.caller.clone(),
    };
    let lines = futures::stream::unfold(follower, ClusterMapStream::next);
    let body = Body::from_stream(lines.map(Ok::<_, std::convert::Infallible>));
    Ok(([(header::CONTENT_TYPE, "application/x-ndjson")], body).into_response())
}

struct ClusterMapStream {
    env: Env,
    views: watch::Receiver<View>,
    /// The state that was last sent to this client.
    seen: Option<View>,
    has_begun: bool,
    history: ViewHistory,
    caller: Caller,
}

impl ClusterMapStream {
    async fn next(mut self) -> Option<(Bytes, Self)> {
        if self.has_begun {
            match self.env.clock.timeout(KEEPALIVE_INTERVAL, self.views.changed()).await {
                Ok(Ok(())) => self.env.clock.sleep(MIN_UPDATE_INTERVAL).await,
                // The store is closing: a client that reconnects is served from the next one.
                Ok(Err(_)) => return None,
                Err(_) => return Some((Bytes::from_static(b"{}\n"), self)),
            }
        }
        let view = self.views.borrow_and_update().clone();
        let mut line = match &self.seen {
            None => snapshot(&view),
            Some(seen) => changes(&view, seen),
        };
        if let Caller::Account(account) = &self.caller {
            keep_visible(&mut line, account, &view);
        }
        self.history.remember(&view);
        (self.seen, self.has_begun) = (Some(view), true);
        Some((format!("{line}\n").into(), self))
    }
}

/// Removes the rows of services that an account may not see.
fn keep_visible(line: &mut Value, account: &Account, view: &View) {
    if account.may(Permission::See, None, None).is_ok() {
        return;
    }
    let sees = |service: Option<&str>| {
        let service: Option<ServiceId> = service.and_then(|id| id.parse().ok());
        service.is_some_and(|id| {
            account.may(Permission::See, Some(view.labels_of_service(id)), None).is_ok()
        })
    };
    if let Some(rows) = line.get_mut("Services").and_then(Value::as_object_mut) {
        rows.retain(|id, row| row.is_null() || sees(Some(id)));
    }
    if let Some(rows) = line.get_mut("Tasks").and_then(Value::as_object_mut) {
        rows.retain(|_, row| row.is_null() || sees(row["Service"].as_str()));
    }
    if let Some(members) = line.as_object_mut() {
        members.remove("Alerts");
    }
}

/// Returns a full snapshot of the state as one line.
pub(super) fn snapshot(view: &View) -> Value {
    let mut line = changes(view, &View::default());
    line["Whole"] = true.into();
    line
}

/// The difference between two states: rows by id, `null` for removed objects.
fn changes(view: &View, before: &View) -> Value {
    let mut nodes = Map::new();
    for id in view.nodes.differences(&before.nodes) {
        nodes.insert(id.to_string(), view.node(*id).map_or(Value::Null, |it| node(it)));
    }
    let mut tasks = Map::new();
    let mut touched: BTreeSet<ServiceId> =
        view.services.differences(&before.services).into_iter().copied().collect();
    for id in view.tasks.differences(&before.tasks) {
        let (now, earlier) = (view.task(*id), before.task(*id));
        touched.extend(now.or(earlier).map(|task| task.service));
        tasks.insert(id.to_string(), now.map_or(Value::Null, |it| task(it)));
    }
    let users = |id: &ServiceId| {
        let service = view.service(*id).filter(|service| !service.removing)?;
        let is_attachment = view.current_spec(service).is_none_or(|spec| spec.is_attachment());
        (!is_attachment).then_some(service)
    };
    let services = touched
        .iter()
        .map(|id| (id.to_string(), users(id).map_or(Value::Null, |it| self::service(view, it))));
    let services: Map<String, Value> = services.collect();
    let mut line = json!({ "Revision": view.position.index });
    for (name, rows) in [("Nodes", nodes), ("Services", services), ("Tasks", tasks)] {
        if !rows.is_empty() {
            line[name] = Value::Object(rows);
        }
    }
    let alerts = alerts(view);
    if alerts != self::alerts(before) {
        line["Alerts"] = alerts.into();
    }
    line
}

fn node(node: &Node) -> Value {
    let has = node.description.as_ref().map(|it| it.resources.clone()).unwrap_or_default();
    json!({
        "Name": name_of(node),
        "State": node.status.reachability.as_str(),
        "Availability": node.spec.availability.as_str(),
        "Manager": node.spec.role == Role::Manager,
        "Addr": node.status.addr.map(|addr| addr.to_string()),
        "NanoCPUs": has.nano_cpus,
        "MemoryBytes": has.memory_bytes,
        "Labels": node.spec.labels,
    })
}

fn service(state: &Replicated, service: &Service) -> Value {
    let Some(spec) = state.current_spec(service) else { return Value::Null };
    let health = service_health(state, service);
    let progress = &health.progress;
    let outside = service.is_external().then(|| instances::addresses(service));
    let ports = service.published(spec).into_iter().map(|port| {
        let protocol = port.protocol.as_str();
        format!("{}:{}/{protocol}", port.published_port, port.target_port)
    });
    let needs = spec.labels.get(DEPENDS_ON).into_iter().flat_map(|names| names.split_whitespace());
    let networks = state.networks_of(spec);
    let networks = networks.iter().filter_map(|id| Some(state.networks.get(id)?.name.clone()));
    json!({
        "Name": service.name,
        "Mode": outside.as_ref().map_or_else(|| spec.mode.as_str(), |_| "external"),
        "Replicas": service.replicas(spec).filter(|_| outside.is_none()),
        "Image": outside.as_deref().unwrap_or(&spec.task_template.container_spec.image),
        "Running": progress.running,
        "Wanted": progress.wanted,
        "Completed": progress.is_job.then_some([progress.completed, progress.total]),
        "Progress": progress.to_string(),
        "Reason": health.reason,
        "Failing": health.is_failing,
        "Update": service.update.as_ref().map(|it| it.state.as_str()),
        "Message": service.update.as_ref().map(|it| it.message.as_str()),
        "Ports": ports.collect::<Vec<_>>(),
        "Networks": networks.collect::<Vec<_>>(),
        "Stack": spec.labels.get("com.docker.stack.namespace"),
        "DependsOn": needs.collect::<Vec<_>>(),
        "Instances": service.instances.iter().map(instance).collect::<Vec<_>>(),
    })
}

fn instance(instance: &ExternalInstance) -> Value {
    json!({
        "Address": instance.at.to_string(),
        "Health": instance.health.as_str(),
        "Message": instance.message,
    })
}

/// Returns the alerts that are currently firing, as JSON.
fn alerts(view: &View) -> Vec<Value> {
    let firing = view.cluster.iter().flat_map(|cluster| &cluster.firing);
    let firing = firing.filter(|it| it.ended.is_none()).map(|it| {
        let (name, kind) = (&it.cause.alert, it.cause.kind.as_str());
        json!({ "Name": name, "Subject": format!("{kind} {}", it.name), "Text": it.text })
    });
    firing.collect()
}

fn task(task: &Task) -> Value {
    let slot = match task.slot {
        Slot::Number(number) => Some(number),
        Slot::Node(_) => None,
    };
    json!({
        "Service": task.service.to_string(),
        "Node": task.target_node().map(|node| node.to_string()),
        "Slot": slot,
        "State": task.status.state.as_str(),
        "Live": task.is_live(),
        "Paused": task.paused,
        "Error": task.status.error,
        "At": task.status.at.0 / 1_000_000,
    })
}

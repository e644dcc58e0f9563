//! Alerts: the leader measures usage, stores the alerts that fire, and posts them to webhooks.
//!
//! ```text
//!   usage, state ─▶ health::alerts ─▶ state (fires, or has ended) ─▶ webhook ─▶ state (posted)
//! ```
//!
//! Firing alerts are part of the replicated state. That bounds the queue of webhook notifications, and a new leader sends
//! those that the old one has not. A notification may be sent twice if the old leader could not record that it was sent.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde_json::json;
use swarm_dispatcher::Dispatcher;
use swarm_domain::cluster::alert::{AlertKey, FiringAlert};
use swarm_domain::node::usage::{UsageQuery, UsageReportKind};
use swarm_domain::service::autoscale::ServiceUsage;
use swarm_domain::text::hex;
use swarm_domain::{Cluster, Format, ServiceId, TaskState, Timestamp};
use swarm_env::{Env, ExponentialBackoff, Instant, crypto};
use swarm_health::alerts::{self, AlertEvaluator, UsageSample};
use swarm_raft::{Store, while_leading};
use swarm_state::{Change, Object, Precondition, View};
use swarm_transport::post_json;

/// The interval at which alert rules are evaluated. Agents measure the resource usage of their machines at the same
/// interval.
const EVALUATION_INTERVAL: Duration = Duration::from_secs(10);
/// How long the Raft commit of a change to the stored alerts may take.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// The backoff after a failed webhook request.
const BACK_OFF: ExponentialBackoff =
    ExponentialBackoff::new(Duration::from_secs(5), Duration::from_secs(600));
/// How often an idle leader checks for alerts to send; a state change wakes it earlier.
const IDLE_POLL_INTERVAL: Duration = Duration::from_secs(600);

/// Evaluates the alert rules periodically while this manager leads.
pub(crate) async fn evaluate_alerts(env: Env, store: Store, dispatcher: Dispatcher) {
    while_leading(&store, |_| evaluate_in_term(&env, &store, &dispatcher)).await;
}

async fn evaluate_in_term(env: &Env, store: &Store, dispatcher: &Dispatcher) {
    let mut watch = AlertEvaluator::default();
    loop {
        env.clock.tick(EVALUATION_INTERVAL).await;
        // A manager of the previous release would drop the firing alerts from the state.
        if !store.view().format().has(Format::ALERTS) {
            continue;
        }
        let measured = measure(store, dispatcher).await;
        let (view, now) = (store.view(), env.clock.now());
        let firing = watch.evaluate(&view, &measured, now);
        write(store, &view, firing).await;
    }
}

async fn measure(store: &Store, dispatcher: &Dispatcher) -> UsageSample {
    let usage = dispatcher.usage();
    let all = UsageQuery { about: UsageReportKind::Nodes, ..UsageQuery::default() };
    let mut measured = UsageSample::default();
    measured.nodes.extend(usage.query(&all).await.into_iter().map(|it| (it.node, it)));
    let view = store.view();
    let watched = alerts::monitored_services(&view);
    let tasks = watched.iter().flat_map(|service| view.tasks_of(*service));
    let tasks = tasks.filter(|task| task.status.state == TaskState::Running).map(|task| task.id);
    let query = UsageQuery { tasks: tasks.collect(), ..UsageQuery::default() };
    if !query.tasks.is_empty() {
        let readings = usage.query(&query).await;
        let used = readings.iter().flat_map(|reading| &reading.tasks);
        let used = used.filter_map(|(id, usage)| Some((view.task(*id)?.service, usage)));
        let mut loads: BTreeMap<ServiceId, ServiceUsage> = BTreeMap::new();
        for (service, usage) in used {
            let load = loads.entry(service).or_default();
            load.tasks += 1;
            load.nano_cpus = load.nano_cpus.saturating_add(usage.nano_cpus);
            load.memory = load.memory.saturating_add(usage.memory);
        }
        measured.services = loads;
    }
    measured
}

/// Writes the firing alerts to the cluster state if they have changed. Returns whether they are stored; the write can
/// fail if the cluster object was changed concurrently.
async fn write(store: &Store, view: &View, firing: Vec<FiringAlert>) -> bool {
    let Some(cluster) = view.cluster.as_ref().filter(|cluster| cluster.firing != firing) else {
        return true;
    };
    let expect = Precondition::At(cluster.meta.revision);
    let object = Object::Cluster(Arc::new(Cluster { firing, ..Cluster::clone(cluster) }));
    let written = store.propose(None, vec![Change::Put { object, expect }], PROPOSE_TIMEOUT).await;
    if let Err(error) = &written {
        tracing::debug!(%error, "cannot store the firing alerts; retrying at the next evaluation");
    }
    written.is_ok()
}

/// The webhooks that failed, each with the time of its next attempt.
type WebhookBackoffs = BTreeMap<String, (Instant, ExponentialBackoff)>;

/// Posts alerts to their webhooks while this manager leads. A request is not cancelled when the leadership ends: if its
/// delivery were not recorded, the next leader would send it again.
pub(crate) async fn send_notifications(env: Env, store: Store) {
    let (mut leadership, mut views) = (store.leadership(), store.watch());
    let mut failing = WebhookBackoffs::new();
    loop {
        if leadership.wait_for(|now| now.is_self).await.is_err() {
            return;
        }
        let now = env.clock.instant();
        let is_due = |url: &String| failing.get(url).is_none_or(|(again, _)| *again <= now);
        let view = store.view();
        let next = pending_notifications(&view).into_iter().find(|(url, _)| is_due(url));
        if let Some((url, firing)) = next {
            let posted = post_json(&env, &url, body(&firing)).await;
            match posted {
                Ok(()) => {
                    failing.remove(&url);
                    while !mark_posted(&store, &firing, env.clock.now()).await
                        && leadership.borrow().is_self
                    {
                        env.clock.sleep(env.entropy.jitter(Duration::from_millis(500))).await;
                    }
                }
                Err(error) => {
                    let mut back_off =
                        failing.get(&url).map_or(BACK_OFF, |(_, back_off)| *back_off);
                    let pause = back_off.advance_with_jitter(&env);
                    let alert = firing.cause.alert.as_str();
                    tracing::warn!(
                        alert,
                        error,
                        ?pause,
                        "cannot deliver an alert to its webhook; retrying"
                    );
                    failing.insert(url, (env.clock.instant().after(pause), back_off));
                }
            }
            continue;
        }
        let pause = failing.values().map(|(again, _)| again.since(now)).min();
        let changed = env.clock.timeout(pause.unwrap_or(IDLE_POLL_INTERVAL), views.changed()).await;
        if matches!(changed, Ok(Err(_))) {
            return;
        }
        let used: Vec<String> =
            pending_notifications(&store.view()).into_iter().map(|(url, _)| url).collect();
        failing.retain(|url, _| used.contains(url));
    }
}

/// Returns the alerts whose firing or resolution has not been posted yet, each with its webhook URL.
fn pending_notifications(view: &View) -> Vec<(String, FiringAlert)> {
    let Some(cluster) = &view.cluster else { return Vec::new() };
    let unsent = cluster.firing.iter().filter(|it| it.posted == it.ended.is_some());
    unsent.filter_map(|it| Some((alerts::webhook_url(cluster, it)?, it.clone()))).collect()
}

/// Records that an alert was delivered to its webhook, or removes the alert if the notification said that it is resolved.
/// An alert that was resolved during the webhook request is added again, so that its resolution is delivered too.
async fn mark_posted(store: &Store, sent: &FiringAlert, now: Timestamp) -> bool {
    let view = store.view();
    let mut firing = view.cluster.as_ref().map(|it| it.firing.clone()).unwrap_or_default();
    let is_it = |it: &FiringAlert| it.cause == sent.cause && it.since == sent.since;
    match sent.ended {
        Some(_) => firing.retain(|it| !is_it(it)),
        None => match firing.iter_mut().find(|it| is_it(it)) {
            Some(known) => known.posted = true,
            None => firing.push(FiringAlert { posted: true, ended: Some(now), ..sent.clone() }),
        },
    }
    write(store, &view, firing).await
}

/// Builds the body of a webhook request in the format of Prometheus Alertmanager and Grafana, with an additional `text`
/// field for chat services.
fn body(firing: &FiringAlert) -> Vec<u8> {
    let FiringAlert { cause, name, text, since, ended, .. } = firing;
    let AlertKey { alert, measure, kind, id } = cause;
    let status = if ended.is_some() { "resolved" } else { "firing" };
    let labels = json!({ "alertname": alert, kind.as_str(): name, "measure": measure });
    let annotations = json!({ "summary": text });
    let print = crypto::digest(format!("{alert}\0{measure:?}\0{id}").as_bytes());
    let fingerprint = hex::encode(&print[..8]);
    let ended = ended.map_or_else(|| "0001-01-01T00:00:00Z".to_owned(), |at| at.to_string());
    let body = json!({
        "version": "4",
        "receiver": "swarm",
        "status": status,
        "text": format!("[{status}] {alert}: {} {name}: {text}", kind.as_str()),
        "groupKey": alert,
        "groupLabels": { "alertname": alert },
        "commonLabels": labels,
        "commonAnnotations": annotations,
        "externalURL": "",
        "truncatedAlerts": 0,
        "alerts": [{
            "status": status,
            "labels": labels,
            "annotations": annotations,
            "startsAt": since.to_string(),
            "endsAt": ended,
            "generatorURL": "",
            "fingerprint": fingerprint,
        }],
    });
    body.to_string().into_bytes()
}

#[cfg(test)]
mod tests;

//! Alerts: the leader stores the alerts that fire and the incidents, and sends their messages.
//!
//! ```text
//!   usage, state ─▶ health::{alerts, incidents} ─▶ state (has begun, or ended) ─▶ address ─▶ state (posted)
//! ```
//!
//! The queue of messages is part of the replicated state. That bounds it, and a new leader sends those that the old one has
//! not. A message may be sent twice if the old leader could not record that it was sent.

mod address_pause;
pub(crate) mod delivery;
mod heartbeats;
mod sender;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use swarm_app::App;
use swarm_dispatcher::Dispatcher;
use swarm_domain::cluster::alert::Alert;
use swarm_domain::cluster::notification::NotificationLog;
use swarm_domain::node::usage::{UsageQuery, UsageReportKind};
use swarm_domain::service::autoscale::ServiceUsage;
use swarm_domain::{Cluster, ServiceId, TaskState};
use swarm_env::Env;
use swarm_health::HealthInputs;
use swarm_health::alerts::{self, AlertEvaluator, UsageSample};
use swarm_health::incidents::IncidentTracker;
use swarm_raft::{Store, while_leading};
use swarm_state::{Change, Object, Precondition, View};

pub(crate) use self::heartbeats::send_heartbeats;
pub(crate) use self::sender::send_notifications;
use crate::periodic::run_while_leading;

/// The interval at which alert rules are evaluated. Agents measure the resource usage of their machines at the same
/// interval.
const EVALUATION_INTERVAL: Duration = Duration::from_secs(10);
/// How long the Raft commit of a change to the stored alerts may take.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);
const INCIDENT_INTERVAL: Duration = Duration::from_secs(5);

/// Stores the beginning and the end of incidents while this node leads.
pub(crate) async fn track_incidents(app: App) {
    run_while_leading(&app, |store| track_in_term(&app, store)).await;
}

async fn track_in_term(app: &App, store: Store) {
    let mut tracker = IncidentTracker::default();
    loop {
        app.env.clock.tick(INCIDENT_INTERVAL).await;
        let view = store.view();
        let has_work = view.cluster.as_ref().is_some_and(|it| {
            it.spec.alerts.iter().flatten().any(Alert::reports_incidents)
                || it.notifications != NotificationLog::default()
        });
        if !has_work {
            tracker = IncidentTracker::default();
            continue;
        }
        let (state, now, mut local) =
            (view.clone(), app.env.clock.now(), app.control.diagnostics().local);
        local.has_leader = Some(true);
        let evaluated = app.scope.blocking(move || {
            let log = tracker.evaluate(&HealthInputs { now, local: &local, state: Some(&state) });
            (tracker, log)
        });
        let Some((next, log)) = evaluated.await else { return };
        tracker = next;
        write(&store, &view, |cluster| cluster.notifications = log).await;
    }
}

/// Evaluates the alert rules periodically while this manager leads.
pub(crate) async fn evaluate_alerts(env: Env, store: Store, dispatcher: Dispatcher) {
    while_leading(&store, |_| evaluate_in_term(&env, &store, &dispatcher)).await;
}

async fn evaluate_in_term(env: &Env, store: &Store, dispatcher: &Dispatcher) {
    let mut watch = AlertEvaluator::default();
    loop {
        env.clock.tick(EVALUATION_INTERVAL).await;
        let measured = measure(store, dispatcher).await;
        let (view, now) = (store.view(), env.clock.now());
        let firing = watch.evaluate(&view, &measured, now);
        write(store, &view, |cluster| cluster.firing = firing).await;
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

/// Stores an edit of the cluster object, if it changes anything. Returns whether it is stored; the write fails if the cluster
/// object was changed concurrently.
async fn write(store: &Store, view: &View, edit: impl FnOnce(&mut Cluster)) -> bool {
    let Some(cluster) = &view.cluster else { return true };
    let mut changed = Cluster::clone(cluster);
    edit(&mut changed);
    if changed == **cluster {
        return true;
    }
    let (object, expect) =
        (Object::Cluster(Arc::new(changed)), Precondition::At(cluster.meta.revision));
    let written = store.propose(None, vec![Change::Put { object, expect }], PROPOSE_TIMEOUT).await;
    if let Err(error) = &written {
        tracing::debug!(%error, "cannot store the state of the alerts; retrying");
    }
    written.is_ok()
}

#[cfg(test)]
mod tests;

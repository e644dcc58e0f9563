//! The queue of the alerts' messages: which are due, what they say, and what changes once they are sent.

use std::collections::BTreeSet;

use swarm_domain::cluster::alert::{Alert, AlertKey, FiringAlert};
use swarm_domain::cluster::notification::{AlertChannel, Incident, Notification, NotificationItem};
use swarm_domain::text::shell;
use swarm_domain::{Cluster, TaskId, Timestamp};
use swarm_state::State;

use super::{Alarm, AlarmName, Severity, name_of};

/// If more incidents begin or end together, they share one message.
const MAX_SEPARATE_MESSAGES: usize = 3;

/// A message that has not been sent yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PendingMessage {
    /// An alert with a condition fires, or has resolved.
    Condition(FiringAlert),
    /// These incidents have all begun, or have all ended.
    Incidents(Vec<Incident>),
}

/// Returns the messages that an alert has yet to send. They are about different causes, so their order does not matter.
pub fn pending_messages(cluster: &Cluster, alert: &Alert) -> Vec<PendingMessage> {
    let mut causes = BTreeSet::new();
    let firing = cluster.firing.iter().filter(|it| {
        it.cause.alert == alert.name
            && it.posted == it.ended.is_some()
            && causes.insert(it.cause.clone())
    });
    let mut pending = Vec::from_iter(firing.cloned().map(PendingMessage::Condition));
    let incidents = cluster.notifications.incidents.iter().filter(|it| it.alert == alert.name);
    let unsent = incidents.filter(|it| !it.posted || it.ended.is_some()).cloned();
    let (begun, ended): (Vec<_>, Vec<_>) = unsent.partition(|it| it.ended.is_none());
    for incidents in [begun, ended] {
        let size = if incidents.len() > MAX_SEPARATE_MESSAGES { incidents.len() } else { 1 };
        pending.extend(incidents.chunks(size).map(|it| PendingMessage::Incidents(it.to_vec())));
    }
    pending
}

impl PendingMessage {
    /// Returns the message without the output of its failed task.
    pub fn notification(&self, state: &State, alert: &Alert) -> Notification {
        let items = match self {
            Self::Condition(firing) => vec![of_condition(firing)],
            Self::Incidents(incidents) => {
                incidents.iter().map(|it| of_incident(state, it)).collect()
            }
        };
        notification(state, alert, items)
    }

    /// The task whose last lines belong to the message's only item.
    pub fn failed_task(&self) -> Option<TaskId> {
        let Self::Incidents(incidents) = self else { return None };
        let [only] = incidents.as_slice() else { return None };
        only.task.as_ref()?.parse().ok()
    }

    /// Records that the message was sent, or removes what it has reported as ended.
    pub fn mark_sent(&self, cluster: &mut Cluster, now: Timestamp) {
        match self {
            Self::Condition(sent) => mark_condition(&mut cluster.firing, sent, now),
            Self::Incidents(sent) => {
                sent.iter().for_each(|it| mark_incident(&mut cluster.notifications.incidents, it))
            }
        }
    }
}

/// An alert that has resolved during the request is added again, so that its resolution is sent too.
fn mark_condition(firing: &mut Vec<FiringAlert>, sent: &FiringAlert, now: Timestamp) {
    let is_it = |it: &FiringAlert| it.cause == sent.cause && it.since == sent.since;
    match sent.ended {
        Some(_) => firing.retain(|it| !is_it(it)),
        None => match firing.iter_mut().find(|it| is_it(it)) {
            Some(known) => known.posted = true,
            None => firing.push(FiringAlert { posted: true, ended: Some(now), ..sent.clone() }),
        },
    }
}

fn mark_incident(incidents: &mut Vec<Incident>, sent: &Incident) {
    let is_it =
        |it: &Incident| it.alert == sent.alert && it.cause == sent.cause && it.since == sent.since;
    if sent.ended.is_some() {
        incidents.retain(|it| !is_it(it));
    } else if let Some(known) = incidents.iter_mut().find(|it| is_it(it)) {
        (known.posted, known.task) = (true, None);
        known.findings.clear();
        known.remedies.clear();
    }
}

fn of_condition(firing: &FiringAlert) -> NotificationItem {
    let FiringAlert { cause: AlertKey { alert, measure, kind, id }, name, .. } = firing;
    NotificationItem {
        identity: format!("{alert}\0{measure:?}\0{id}"),
        labels: [(kind.as_str(), name.clone()), ("measure", format!("{measure:?}").to_lowercase())]
            .into(),
        object: Some(format!("{alert}: {} {name}", kind.as_str())),
        summary: firing.text.clone(),
        since: firing.since,
        ended: firing.ended,
        ..NotificationItem::default()
    }
}

fn of_incident(state: &State, incident: &Incident) -> NotificationItem {
    let Incident { alert, cause, .. } = incident;
    let severity = if incident.is_critical { Severity::Critical } else { Severity::Warning };
    let task = incident.task.as_ref().and_then(|id| state.task(id.parse().ok()?));
    let task = task.and_then(|it| Some(format!("{}.{}", state.service(it.service)?.name, it.slot)));
    let labels = [
        ("cause", cause.kind.as_str()),
        ("subject", cause.subject.as_str()),
        ("severity", severity.as_str()),
    ];
    NotificationItem {
        identity: format!("{}\0{alert}\0{}\0{}", cluster_id(state), cause.kind, cause.subject),
        labels: labels.map(|(name, value)| (name, value.to_owned())).into(),
        summary: incident.title.clone(),
        is_critical: incident.is_critical,
        findings: incident.findings.clone(),
        remedies: if incident.ended.is_none() { incident.remedies.clone() } else { Vec::new() },
        task: task.unwrap_or_default(),
        since: incident.since,
        ended: incident.ended,
        ..NotificationItem::default()
    }
}

pub fn test_notification(state: &State, alert: &Alert, now: Timestamp) -> Notification {
    let item = NotificationItem {
        identity: format!("{}\0test", alert.name),
        labels: [("cause", "test".to_owned())].into(),
        summary: format!("test of the alert {}", alert.name),
        findings: vec!["messages of this alert arrive here; nothing needs to be done".to_owned()],
        since: now,
        ..NotificationItem::default()
    };
    notification(state, alert, vec![item])
}

fn cluster_id(state: &State) -> String {
    state.cluster.as_ref().map(|it| it.id.to_string()).unwrap_or_default()
}

/// Every cluster has the name `default`, so messages name it after its dashboard, or else after its oldest manager.
fn notification(state: &State, alert: &Alert, items: Vec<NotificationItem>) -> Notification {
    let cluster = state.cluster.as_ref();
    let oldest = state.nodes.values().min_by_key(|it| (it.manager.is_none(), it.meta.created_at));
    let name = cluster
        .and_then(|it| it.spec.dashboard_host.clone())
        .or_else(|| oldest.map(|it| name_of(it)));
    Notification {
        alert: alert.name.clone(),
        cluster_name: name.unwrap_or_default(),
        cluster_id: cluster_id(state),
        items,
    }
}

/// Returns an alarm for each address whose last delivery has failed.
pub(super) fn alarms(cluster: &Cluster) -> impl Iterator<Item = Alarm> {
    let addresses = cluster
        .spec
        .alerts
        .iter()
        .flatten()
        .flat_map(|it| AlertChannel::ALL.map(|channel| (it, channel)));
    addresses.filter_map(|(alert, channel)| {
        let error = cluster.last_delivery(alert, channel)?.error.as_ref()?;
        let subject = match channel {
            AlertChannel::Messages => alert.name.clone(),
            AlertChannel::Heartbeat => format!("{}/heartbeat", alert.name),
        };
        let text = format!(
            "the last delivery failed ({error}): repair the receiver, or set the alert again with another address; then run `swarm alert test {}`",
            shell::quote(&alert.name)
        );
        Some(Alarm { name: AlarmName::AlertUndelivered, subject, text })
    })
}

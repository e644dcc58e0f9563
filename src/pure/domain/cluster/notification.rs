//! The messages of alerts, and the replicated record of what has been sent.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::Cluster;
use super::alert::Alert;
use crate::Timestamp;

/// What a new leader needs to continue the notifications of the old one. The API never returns it as it is.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct NotificationLog {
    /// The incidents that last, or whose end has not been sent yet; the oldest first.
    pub incidents: Vec<Incident>,
    /// The last delivery to each address; read it with [`Cluster::last_delivery`].
    pub deliveries: Vec<Delivery>,
}

/// The cause of an incident. An alert has at most one incident for each.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct IncidentCause {
    /// The label `cause` of the message, such as the name of an alarm.
    pub kind: String,
    /// The name of the node, service, stack or other object.
    pub subject: String,
}

/// A problem or failed deployment that an alert without a condition reports.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Incident {
    /// The alert's name.
    pub alert: String,
    pub cause: IncidentCause,
    /// Tells one failed deployment from the next; empty for other causes.
    pub attempt: String,
    pub title: String,
    pub is_critical: bool,
    /// What is known about the cause and its effects. Like the remedies, it is kept only until it is sent.
    pub findings: Vec<String>,
    pub remedies: Vec<String>,
    /// The ID of the failed task whose last lines are read when the message is sent.
    pub task: Option<String>,
    pub since: Timestamp,
    pub ended: Option<Timestamp>,
    /// Whether the beginning has been sent.
    pub posted: bool,
}

/// One of the two addresses of an alert.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AlertChannel {
    Messages,
    Heartbeat,
}

impl AlertChannel {
    pub const ALL: [Self; 2] = [Self::Messages, Self::Heartbeat];
}

/// The outcome of the last delivery to an address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Delivery {
    alert: String,
    channel: AlertChannel,
    /// The outcome no longer counts once the alert has another address.
    address: String,
    /// When the last message was accepted; for errors and heartbeats, since when the outcome has been the same.
    pub at: Timestamp,
    /// Why the delivery failed, without any part of the address.
    pub error: Option<String>,
}

impl Delivery {
    /// Whether this is about a present address of an alert.
    pub fn belongs_to(&self, alert: &Alert) -> bool {
        self.alert == alert.name && alert.address(self.channel) == Some(self.address.as_str())
    }
}

impl Cluster {
    /// The outcome of the last delivery to an address of an alert.
    pub fn last_delivery(&self, alert: &Alert, channel: AlertChannel) -> Option<&Delivery> {
        self.notifications
            .deliveries
            .iter()
            .find(|it| it.channel == channel && it.belongs_to(alert))
    }

    /// Records the outcome of a delivery. Retries and heartbeats with the same outcome change nothing.
    pub fn record_delivery(
        &mut self,
        alert: &Alert,
        channel: AlertChannel,
        outcome: &Result<(), String>,
        at: Timestamp,
    ) {
        let error = outcome.clone().err();
        let is_repeated = self.last_delivery(alert, channel).is_some_and(|it| it.error == error)
            && (error.is_some() || channel == AlertChannel::Heartbeat);
        if is_repeated {
            return;
        }
        let address = alert.address(channel).unwrap_or_default().to_owned();
        let deliveries = &mut self.notifications.deliveries;
        deliveries.retain(|it| it.channel != channel || !it.belongs_to(alert));
        deliveries.push(Delivery { alert: alert.name.clone(), channel, address, at, error });
    }
}

/// What is sent to an address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AlertPayload {
    Message(Notification),
    Heartbeat,
}

/// One message, before it has a format.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Notification {
    /// The alert's name.
    pub alert: String,
    pub cluster_name: String,
    pub cluster_id: String,
    /// At least one. Either all have ended, or none.
    pub items: Vec<NotificationItem>,
}

/// The beginning or the end of one incident or firing alert.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NotificationItem {
    /// The same for the beginning and the end, and different for everything else.
    pub identity: String,
    /// The labels for programs, besides the names of the alert and the cluster.
    pub labels: BTreeMap<&'static str, String>,
    /// The object that `summary` is about, unless that names it.
    pub object: Option<String>,
    pub summary: String,
    pub is_critical: bool,
    pub findings: Vec<String>,
    pub remedies: Vec<String>,
    /// The name of the failed task.
    pub task: String,
    /// The last lines of the failed task.
    pub output: Vec<String>,
    pub since: Timestamp,
    pub ended: Option<Timestamp>,
}

//! The bodies of `/x/v1/alerts`. No response has an alert's address.

use serde::{Deserialize, Serialize};
use swarm_domain::Nanos;

/// The body of `POST /x/v1/alerts`, with the settings of `swarm alert set`. Responses have placeholders for the addresses,
/// which keep the stored ones when they are sent back.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase", deny_unknown_fields)]
pub struct AlertSettings {
    pub name: String,
    pub webhook: String,
    pub heartbeat: String,
    pub stack: String,
    #[serde(rename = "CPU")]
    pub cpu: Option<u32>,
    pub memory: Option<u32>,
    pub disk: Option<u32>,
    pub unhealthy: bool,
    pub node: String,
    pub service: String,
    #[serde(rename = "For")]
    pub lasting: Option<Nanos>,
}

/// What an alert reports, and whether that arrives (`GET /x/v1/alerts`).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct AlertStatusResponse {
    pub name: String,
    /// Only the dashboard reads this field.
    #[serde(skip_deserializing)]
    pub settings: AlertSettings,
    /// Whether this is a default alert that no user has replaced.
    pub is_built_in: bool,
    /// The titles of the problems and failed deployments that have not ended.
    pub incidents: Vec<String>,
    /// The last deliveries.
    #[serde(flatten)]
    pub deliveries: AlertDeliveries,
}

/// The outcome for each address of an alert that has been tried (`POST /x/v1/alerts/{name}/test`).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct AlertDeliveries {
    pub message: Option<AlertDelivery>,
    pub heartbeat: Option<AlertDelivery>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct AlertDelivery {
    /// When the message was accepted; for errors and heartbeats, since when the outcome has been the same (RFC 3339).
    pub at: String,
    /// Why the delivery failed.
    pub error: Option<String>,
}

//! The messages of the stream `GET /x/v1/events`. The dashboard reads it; the client library reads Docker's `/events`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// A line of the stream `GET /x/v1/events`. The first line has the recent events, and a keepalive line has none.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ClusterEventBatch {
    /// The events, oldest first.
    pub events: Vec<ClusterEvent>,
}

/// A change of a service, node, secret, config, network or alarm.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ClusterEvent {
    /// The time of the event, in RFC 3339 format.
    pub at: String,
    /// The kind of object, as the `Type` of Docker's events.
    pub kind: String,
    /// What happened to the object, such as `create`, `update`, `evict` or `raise`.
    pub action: String,
    #[serde(rename = "ID")]
    pub id: String,
    /// The stack of the object; empty if it has none.
    pub stack: String,
    /// The name of the object and the details of the change, as in Docker's events.
    pub attributes: BTreeMap<String, String>,
}

//! Conversion of domain values to Docker's JSON. The JSON structure follows responses that were recorded from Docker
//! Engine 20.10.

mod cluster;
mod defaults;
pub(crate) mod event;
mod job;
mod network;
mod node;
mod secrets_and_configs;
mod service;
mod service_summary;
mod task;

pub(crate) use self::secrets_and_configs::{config, secret};
pub(crate) use cluster::{cluster, tls_info};
pub(crate) use defaults::insert_defaults;
pub(crate) use job::show_cron_job_update;
pub(crate) use network::{
    assigned_peers, network, network_attachment, network_members, network_services, predefined,
};
pub(crate) use node::NodeConverter;
pub(crate) use service::{
    created_service, service, service_status, show_new_rollback, show_obstacle, spec_json,
};
pub(crate) use service_summary::ServiceSummary;
pub(crate) use task::{add_eviction, add_restart_info, task, task_error, task_name};

use serde::Serialize;
use serde_json::{Map, Value, json};
use swarm_domain::{Meta, Revision};

use crate::protocol::member_names::{self, Schema};

/// Serializes a domain value; no domain type can fail to serialize.
fn value(of: &impl Serialize) -> Value {
    serde_json::to_value(of).unwrap_or_default()
}

/// Serializes a user's spec to JSON, omitting fields whose type Docker clients could not decode.
fn spec_value(spec: &impl Serialize, schema: Schema) -> Value {
    let mut shown = value(spec);
    member_names::remove_mistyped_members(&mut shown, schema);
    shown
}

/// Returns the JSON fields that all Docker swarm objects have in common, such as the ID and the version.
fn common_members(id: String, meta: &Meta, version: Revision) -> Map<String, Value> {
    let mut members = Map::new();
    members.insert("ID".to_owned(), Value::String(id));
    members.insert("Version".to_owned(), json!({ "Index": version.0 }));
    members.insert("CreatedAt".to_owned(), Value::String(meta.created_at.to_string()));
    members.insert("UpdatedAt".to_owned(), Value::String(meta.updated_at.to_string()));
    members
}

fn put(members: &mut Map<String, Value>, name: &str, member: Value) {
    members.insert(name.to_owned(), member);
}

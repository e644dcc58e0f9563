//! The request and response bodies of the routes below `/x/v1`, which extend the Docker Engine API, and of `membership`.
//!
//! The server serializes and the client deserializes the same type, so the compiler checks that both agree. A field that
//! an older daemon does not send needs `#[serde(default)]`; any other missing field is an error.

pub mod accounts;
pub mod admission_webhooks;
pub mod alerts;
pub mod audit;
pub mod cluster_backups;
pub mod cluster_images;
pub mod cluster_volumes;
pub mod errors;
pub mod events;
pub mod images;
pub mod logs;
pub mod map;
pub mod membership;
pub mod network_rules;
pub mod nodes;
pub mod routes;
pub mod secrets_and_configs;
pub mod services;
pub mod stacks;
pub mod status;
pub mod tasks;
pub mod usage;
pub mod volumes;

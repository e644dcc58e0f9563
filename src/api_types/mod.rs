//! The request and response bodies of the routes below `/x/v1`, which extend the Docker Engine API.
//!
//! The server serializes and the client deserializes the same type, so the compiler checks that both agree. A field that
//! an older daemon does not send needs `#[serde(default)]`; any other missing field is an error.

pub(crate) mod accounts;
pub(crate) mod admission_webhooks;
pub(crate) mod audit;
pub(crate) mod browser;
pub(crate) mod cluster_backups;
pub(crate) mod cluster_images;
pub(crate) mod cluster_volumes;
pub(crate) mod events;
pub(crate) mod git_sources;
pub(crate) mod images;
pub(crate) mod login;
#[cfg(feature = "daemon")]
pub(crate) mod logs;
pub(crate) mod map;
pub(crate) mod network_rules;
pub(crate) mod nodes;
pub(crate) mod one_off;
pub(crate) mod payloads;
pub(crate) mod routes;
pub(crate) mod service_actions;
pub(crate) mod service_detail;
pub(crate) mod services;
pub(crate) mod stack_history;
pub(crate) mod stack_jobs;
pub(crate) mod stacks;
pub(crate) mod status;
#[cfg(feature = "daemon")]
pub(crate) mod tasks;
#[cfg(feature = "daemon")]
pub(crate) mod terminal;
pub(crate) mod usage;
pub(crate) mod volumes;

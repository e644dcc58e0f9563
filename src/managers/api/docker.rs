//! The routes of Docker's Engine API, and the connections to the engines.

pub(crate) mod account_exec;
pub(crate) mod attachments;
mod cluster_settings;
pub(crate) mod container_list;
pub(crate) mod convert;
pub(crate) mod engine;
pub(crate) mod engines;
pub(crate) mod event_hub;
pub(crate) mod events;
pub(crate) mod exec_sessions;
pub(crate) mod network_spec;
pub(crate) mod networks;
pub(crate) mod nodes;
pub(crate) mod preserved_fields;
pub(crate) mod secret_masking;
pub(crate) mod secrets_and_configs;
pub(crate) mod service_logs;
pub(crate) mod service_spec;
pub(crate) mod services;
pub(crate) mod swarm;
pub(crate) mod system;
pub(crate) mod task_containers;
pub(crate) mod tasks;
pub(crate) mod translation;
mod verdict;

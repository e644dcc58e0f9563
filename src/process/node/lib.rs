//! This node's membership in a cluster, and the components that the membership requires.
//!
//! `record` stores the membership. `membership` runs the components, and changes them on init, join, leave and a role
//! change: `worker` runs on every node, and `manager` on managers as well. `node_control`, `logs`, `remote_api` and
//! `container_api` connect the API to the components that currently run.

mod address;
mod address_change;
pub mod alarm_reports;
mod api_tunnel;
mod attachments;
mod backup_verification;
mod backups;
pub mod bootstrap;
pub mod container_api;
pub mod engine_swarm_mode;
mod group;
mod join;
mod keyring;
mod locked;
pub mod logs;
mod manager;
pub mod manager_services;
mod membership;
mod node_control;
mod record;
mod recover;
pub mod remote_api;
pub mod resources;
mod resume;
mod role;
mod settings;
mod trust;
mod vitals;
mod worker;

pub use backup_verification::{VerifiedBackup, verify_backup};
pub use container_api::relay;
pub use membership::{NodeHandle, start};
pub use settings::BackupSchedule;
pub use settings::{NODE_PORT, NodeSettings};
pub use swarm_agent::fencing::watchdog::run as run_lease_watchdog;
pub use swarm_dns::run_fallback as run_dns_fallback;
pub use worker::ShutdownKind;

//! This node's membership in a cluster, and the components that the membership requires.
//!
//! `record` stores the membership. `membership` runs the components, and changes them on init, join, leave and a role
//! change: `worker` runs on every node, and `manager` on managers as well. `node_control`, `logs`, `remote_api` and
//! `container_api` connect the API to the components that currently run.

mod address;
pub mod alarm_reports;
mod api_tunnel;
mod attachments;
mod backups;
pub mod container_api;
pub mod engine_swarm_mode;
mod keyring;
pub mod logs;
pub mod manager;
pub mod membership;
mod node_control;
mod recover;
pub mod resources;
mod settings;
mod trust;
mod vitals;
mod worker;

pub use backups::backup_verification::{VerifiedBackup, verify_backup};
pub use container_api::relay;
pub use membership::{NodeHandle, start};
pub use settings::{BackupSchedule, NODE_PORT, NodeSettings};
pub use swarm_agent::fencing::watchdog::run as run_lease_watchdog;
pub use swarm_dns::run_fallback as run_dns_fallback;
pub use worker::ShutdownKind;

//! Health checks of the swarm: turns a snapshot of its state into alarms and a report with advice.
//!
//! All functions are pure. Their inputs are this node's copy of the replicated state and its local status; `api` collects
//! the inputs, runs the checks periodically and notifies users.

mod accounts;
pub mod alarm;
mod alarm_owner;
pub mod alerts;
pub mod backends;
mod balance;
pub mod canary_promotion;
mod cluster_images;
mod cluster_volumes;
mod copies;
mod dashboard_route;
pub mod data;
mod disks;
mod drains;
pub mod facts;
mod failover;
pub mod git_sources;
mod hints;
mod holds;
mod image_volumes;
pub mod images;
pub mod incidents;
pub mod indicators;
mod ingress;
mod jobs;
pub mod lineage;
mod nodes;
pub mod notifications;
pub mod overlay;
pub mod precautions;
pub mod problems;
pub mod progress;
mod quorum;
pub mod reasons;
pub mod registries;
pub mod report;
mod reported;
pub mod responses;
mod route_conflicts;
mod route_findings;
pub mod routes;
pub mod services;
pub mod shortage;
mod socket_mounts;
pub mod task_failures;
pub mod tracker;
mod tunnels;
mod unmounted_data;
pub mod verdict;
pub mod volumes;
mod votes;
pub mod waits;
mod web_ports;
mod workers;

#[cfg(test)]
mod tests;

pub use alarm::{Alarm, AlarmName, REMOVED, Severity, alarms};
pub use facts::{
    CertificateValidity, DataDiskFreeSpace, HealthInputs, LocalNodeStatus, NodeLifecyclePhase,
    RaftLogDiskSpace, name_of,
};
pub use image_volumes::image_volume_warnings;
pub use images::LocalImageIndex;
pub use nodes::raised_alarms_of_node;
pub use quorum::{SelfFencingTasks, why_no_commits};
pub use report::{ClusterSummary, HealthRecommendation, HealthReport, report, report_on_services};
pub use reported::alarms_to_report;
pub use route_conflicts::RouteConflictWarnings;
pub use services::ServiceHealth;
pub use tracker::{AlarmTracker, AlarmTransition, RaisedAlarm};
pub use unmounted_data::{mount_change_warnings, unmounted_data_warning};
pub use web_ports::web_port_conflicts;

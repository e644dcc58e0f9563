//! Health checks of the swarm: turns a snapshot of its state into alarms and a report with advice.
//!
//! All functions are pure. Their inputs are this node's copy of the replicated state and its local status; `api` collects
//! the inputs, runs the checks periodically and notifies users.

mod accounts;
pub mod alarm;
mod alarm_owner;
pub mod alerts;
pub mod facts;
pub mod git_sources;
mod hints;
pub mod images;
pub mod incidents;
pub mod indicators;
pub mod nodes;
pub mod notifications;
pub mod precautions;
pub mod problems;
pub mod report;
pub mod responses;
pub mod routes;
pub mod services;
pub mod tracker;
pub mod verdict;
pub mod volumes;
pub mod waits;

#[cfg(test)]
mod tests;

pub use alarm::{Alarm, AlarmName, REMOVED, Severity, alarms};
pub use facts::{
    CertificateValidity, DataDiskFreeSpace, HealthInputs, LocalNodeStatus, NodeLifecyclePhase,
    RaftLogDiskSpace, name_of,
};
pub use images::LocalImageIndex;
pub use nodes::quorum::{SelfFencingTasks, why_no_commits};
pub use nodes::raised_alarms_of_node;
pub use nodes::reported::alarms_to_report;
pub use report::{ClusterSummary, HealthRecommendation, HealthReport, report, report_on_services};
pub use routes::route_conflicts::RouteConflictWarnings;
pub use routes::web_ports::web_port_conflicts;
pub use services::ServiceHealth;
pub use tracker::{AlarmTracker, AlarmTransition, RaisedAlarm};
pub use volumes::image_volumes::image_volume_warnings;
pub use volumes::unmounted_data::{mount_change_warnings, unmounted_data_warning};

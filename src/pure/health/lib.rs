//! Health checks of the swarm: turns a snapshot of its state into alarms and a report with advice.
//!
//! All functions are pure. Their inputs are this node's copy of the replicated state and its local status; `api` collects
//! the inputs, runs the checks periodically and notifies users.
//!
//! Invariants, with their tests:
//!
//! - A command that waits succeeds only if its own version runs (`tests/operator/superseded_waits.rs`,
//!   `no_superseded_deployment_is_recorded_as_succeeded`).
//! - A command succeeds only if the site then serves or the command reports its errors, and a site that keeps failing has an
//!   alarm (`tests/operator/responses/sequences.rs`).
//! - A backup is called restored only if it has passed a restore test, and a failed test is an alarm
//!   (`tests/operator/restore_tests.rs`).
//! - The dashboard shows an object as troubled exactly if a problem concerns it (`tests/operator/indicators.rs`).
//! - The output of a failed check is stored beside the task's error, and reaches only readers of the logs and alerts without a
//!   condition (`the_output_of_a_check_reaches_only_those_who_may_read_the_logs`,
//!   `an_alert_has_the_error_of_a_task_without_the_output_of_its_check`).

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

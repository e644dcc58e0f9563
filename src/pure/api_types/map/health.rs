//! The health report in the stream `GET /x/v1/map?health=true`, from which the dashboard takes every sign of health.

use serde::Serialize;

use super::ClusterOverviewRows;
use crate::cluster_backups::BackupSchedule;
use crate::status::{ClusterStatus, StatusAlarm, StatusProblem};

/// A report, and the indicators that have changed since the previous one. The first of a stream has all indicators.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct HealthUpdate {
    pub summary: HealthSummary,
    /// The services, by ID.
    pub services: ClusterOverviewRows<HealthIndicator>,
    pub stacks: ClusterOverviewRows<HealthIndicator>,
    /// The nodes, by ID.
    pub nodes: ClusterOverviewRows<HealthIndicator>,
    /// The copies of volumes that are in use or troubled, by `NODE_ID/NAME`.
    pub volumes: ClusterOverviewRows<HealthIndicator>,
    /// The routes, by `SERVICE/NAME`.
    pub routes: ClusterOverviewRows<HealthIndicator>,
}

/// What `GET /x/v1/status` says of the cluster, and the precautions that the caller could add.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct HealthSummary {
    /// The name of the manager that has made the report.
    pub name: String,
    pub has_leader: bool,
    pub tone: HealthTone,
    pub verdict: String,
    pub backups: Option<BackupSchedule>,
    pub cluster: Option<ClusterStatus>,
    pub alarms: Vec<StatusAlarm>,
    pub problems: Vec<StatusProblem>,
    pub omitted_problems: usize,
    /// The services of whose failure nobody would be told; only for admins.
    pub without_alert: AbbreviatedNames,
    /// The volumes without a backup schedule, in the stacks that the caller may deploy.
    pub without_backup: AbbreviatedNames,
}

/// The number of some objects, and the names of the first few.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct AbbreviatedNames {
    pub count: usize,
    pub first: Vec<String>,
}

#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct HealthIndicator {
    pub tone: HealthTone,
    /// The state in a few words.
    pub label: String,
    /// What is wrong besides the alarms; may be empty.
    pub reason: String,
    pub alarms: Vec<StatusAlarm>,
}

/// The colour of an indicator. It is `Bad` or `Warning` exactly if a problem concerns the object.
#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum HealthTone {
    Bad,
    Warning,
    Busy,
    Good,
    Idle,
}

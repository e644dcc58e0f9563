//! The responses of `GET /x/v1/services/{id}` and `GET /x/v1/services/{id}/configuration`. Times are in RFC 3339 format.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use swarm_domain::container::MountKind;
use swarm_domain::service::PortConfig;
use swarm_domain::service::autoscale::Autoscale;
use swarm_domain::service::changes::FieldChange;

use crate::map::ClusterOverviewExternalInstance;
use crate::status::StatusAlarm;

/// The response to `GET /x/v1/services/{id}`: a service's condition, its tasks, and the objects that it uses.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ServiceDetailResponse {
    #[serde(rename = "ID")]
    pub id: String,
    pub name: String,
    /// The version of the service, with which an action detects a concurrent change.
    pub version: u64,
    pub created_at: String,
    /// The kinds of action that apply to the service now, such as `scale`, whether or not the caller may take them.
    pub actions: Vec<String>,
    /// The number of replicas or, for a replicated job, of completions.
    pub replicas: Option<u64>,
    pub condition: ServiceCondition,
    /// The last rolling update or rollback, unless the service was changed afterwards.
    pub rollout: Option<ServiceRollout>,
    /// The tasks that should run, by slot, followed by the ended ones, newest first.
    pub tasks: Vec<ServiceTaskRow>,
    /// The images of the spec versions that the tasks run, by version number.
    pub images: BTreeMap<u64, String>,
    /// The number of the current spec version.
    pub current_spec: u64,
    pub ports: Vec<PortConfig>,
    pub mounts: Vec<ServiceMountRow>,
    pub secrets: Vec<String>,
    pub configs: Vec<String>,
    /// The names of the services that depend on this one, as far as the caller may see them.
    pub dependents: Vec<String>,
    /// The network policy rules that name the service, as far as the caller may see them.
    pub network_rules: Vec<String>,
    pub autoscaling: Option<ServiceAutoscaling>,
    pub canaries: Vec<ServiceCanaryRow>,
    pub cron: Option<CronJobDetail>,
    pub instances: Vec<ClusterOverviewExternalInstance>,
}

/// What is wrong with a service, in the words of `swarm status`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ServiceCondition {
    /// Why the service is not in its desired state, and what to do; absent if it is, or if its tasks are only starting.
    pub problem: Option<String>,
    pub alarms: Vec<StatusAlarm>,
    /// Advice that does not make the service unhealthy.
    pub hints: Vec<String>,
    /// The IDs of the ended tasks that explain why slots do not work now, newest first.
    pub failed_tasks: Vec<String>,
}

/// The state of a service's last rolling update or rollback.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ServiceRollout {
    /// Docker's word for the state, such as `updating` or `rollback_completed`.
    pub state: String,
    pub message: String,
    pub started_at: Option<String>,
    pub completed_at: Option<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ServiceTaskRow {
    #[serde(rename = "ID")]
    pub id: String,
    /// The name of the task's slot, such as `web.2`, or `web.host-1` in a global service.
    pub name: String,
    /// The name of the task's node.
    pub node: Option<String>,
    pub state: String,
    pub role: TaskRowRole,
    /// The number of the spec version that the task runs.
    pub spec: u64,
    /// Whether the task's spec version differs from the current one in a way that requires replacing the task.
    pub outdated: bool,
    /// The number of the cron job run that the task belongs to.
    pub run: Option<u64>,
    pub error: String,
    pub exit_code: Option<i64>,
    /// What the exit code means, such as `could not find a command`.
    pub exit_description: Option<String>,
    /// When the task reached its state.
    pub since: String,
}

/// What a task contributes to its service now.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum TaskRowRole {
    /// The task runs and may receive connections.
    Serving,
    /// The task waits for a node.
    Unscheduled,
    /// The task has a node, but does not run or is not ready.
    Starting,
    Paused,
    /// The task's node is unreachable, so its state is unknown.
    Unreachable,
    /// The task has ended or is being stopped.
    Ended,
}

/// A mount of one of a service's containers.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ServiceMountRow {
    pub kind: MountKind,
    /// The volume, host path or image, as the spec names it.
    pub source: String,
    pub target: String,
    pub read_only: bool,
    /// The names of the volumes that the source stands for, each with the nodes on which the cluster has recorded its data.
    pub volumes: BTreeMap<String, Vec<String>>,
}

/// The autoscaling policy of a service, and the autoscaler's last decision.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ServiceAutoscaling {
    pub policy: Autoscale,
    /// The reason for the last change of the number of replicas.
    pub message: Option<String>,
    pub changed_at: Option<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ServiceCanaryRow {
    pub name: String,
    /// The percentage of the primary service's clients that the canary gets.
    pub percent: u32,
    /// Whether `swarm service update --canary` created the canary, so that it can be promoted and aborted.
    pub managed: bool,
    /// Whether the primary service's spec already has the canary's version.
    pub promoted: bool,
}

/// The schedule and the recent runs of a cron job.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct CronJobDetail {
    /// The cron expression and its time zone; absent if the schedule was removed.
    pub schedule: Option<String>,
    pub suspended: bool,
    pub next: Option<String>,
    /// The recent runs, newest first.
    pub runs: Vec<CronJobRunRow>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct CronJobRunRow {
    pub number: u64,
    /// The scheduled time; absent if a user started the run.
    pub due: Option<String>,
    pub began: Option<String>,
    /// When the run ended; absent while it is in progress.
    pub ended: Option<String>,
    /// Why the run failed; empty if it did not.
    pub error: String,
    /// The number of runs that were skipped while this one was in progress.
    pub skipped: u32,
}

/// The response to `GET /x/v1/services/{id}/configuration`. An account that may not change the service gets the values
/// that `swarm service inspect` shows to it.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ServiceConfigurationResponse {
    /// The version of the service, with which an action detects a concurrent change.
    pub version: u64,
    /// The values of the current spec by field path, such as `Image` or `Env.LOG_LEVEL`.
    pub fields: BTreeMap<String, String>,
    /// The differences from the spec that a rollback would restore; absent if there is no such spec.
    pub changes: Option<Vec<FieldChange>>,
    /// Whether sensitive values were replaced by a placeholder.
    pub redacted: bool,
}

//! A service: its spec as the user wrote it, the versions of the spec, and its recorded state.
//!
//! Each field has one writer. Where a row lists several fields separated by slashes, the writers are in the same order.
//!
//! | field | writer |
//! |---|---|
//! | the spec | `app`; a rollback: `planner/update` |
//! | `SpecVersion.route_claims` | `state/network/route_claims`, when `app` proposes a version or `planner/update` rolls back |
//! | `SpecVersion.unmounted` | `state/volumes/unmounted`, with each version |
//! | `deployer_rules`, `SpecVersion.volume_limits` | `state/access/authorship`, for each proposal; a rollback copies the limits |
//! | `SpecVersion.restricted_images` | `state/images/restricted`, for each proposal |
//! | `update` | `planner/update` |
//! | `removing` | `app`; for a standalone container `dispatcher/attachments`, or `planner/modes/attachment` once it is gone |
//! | `trial` | `domain/service/versions` with each version; `planner/update/version_health` |
//! | `job` / its start time | `domain/service/versions` with each version / `planner/modes/job` |
//! | `cron_history` | `planner/modes/job/cron` |
//! | `autoscale` / `scaled` | `app` / `planner/scale`; an explicit scale: `app/services/scaling/explicit` |
//! | `instances` / their health and expiry | `app` / `planner/modes/instances` |
//! | `denied_rollback` | `state/access/rollback`, for each version that `app` proposes |
//! | `rules` | `app/networks/rules` |
//! | `slot_commands` | `app`, until `planner/slots/slot_commands` has applied it |
//! | `virtual_ips` / `ports` | `planner/networks/allocate` / `planner/networks/publish` |

pub mod action;
pub mod autoscale;
mod canary;
pub mod changes;
pub mod cron;
pub mod disruption;
pub(super) mod ignored_settings;
pub mod image;
pub mod import;
pub mod instance;
pub mod job;
pub mod job_times;
pub mod mode;
pub mod once;
pub mod one_off;
pub mod placement;
pub mod policy;
mod ports;
pub mod progress;
pub mod responses;
pub mod scale_risk;
pub mod scaling_schedule;
pub mod slot_command;
pub mod stateful;
pub mod supersession;
pub mod time_zone;
pub mod update_cause;
pub mod verdict;
pub mod versions;
pub mod worker;

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use self::autoscale::{Autoscale, AutoscaleState};
use self::instance::ExternalInstance;
use self::job::CronJobHistory;
pub use self::mode::Mode;
use self::placement::Placement;
use self::policy::{RestartCondition, RestartPolicy, UpdatePolicy};
pub use self::ports::{EndpointMode, EndpointSpec, PortConfig, Protocol, PublishMode};
use self::responses::ResponseStatus;
use self::slot_command::ReplicaStopStartCommand;
use self::update_cause::UpdateCause;
use self::versions::ServiceVersionHealth;
use super::admission::{AllowedMountPaths, VolumeLimits};
use super::container::auxiliary::AuxiliarySpec;
use super::container::resources::ResourceRequirements;
use super::container::{Healthcheck, RegistryAuth, null_default};
use super::meta::prune_empty;
use super::network::NetworkAttachmentSpec;
use super::network::rule::NetworkRule;
use super::route::RouteHostOwnership;
use super::task::TaskAddress;
use super::{Extra, Labels, Meta, Nanos, ServiceId, Timestamp, container::ContainerSpec};

/// The label with the full names of the services that a service depends on, separated by spaces.
pub const DEPENDS_ON: &str = "com.docker.stack.depends-on";

/// Number of a spec version within its service: 1, 2, 3, …
pub type VersionNumber = u64;

/// The desired state of a service, as the user wrote it (Docker: `ServiceSpec`).
#[derive(Clone, Debug, PartialEq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ServiceSpec {
    /// The service's name: unique in the cluster, and the DNS name of the service for containers.
    pub name: String,
    /// Labels of the service.
    #[serde(deserialize_with = "null_default")]
    pub labels: Labels,
    /// The template of the service's tasks.
    pub task_template: TaskTemplate,
    /// How many tasks the service has; one replica if absent.
    pub mode: Mode,
    /// How an update replaces running tasks by tasks of the new spec.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub update_config: Option<UpdatePolicy>,
    /// How a rollback replaces running tasks by tasks of the previous spec.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rollback_config: Option<UpdatePolicy>,
    /// The service's networks, as clients older than API 1.25 send them. The API moves them to the task template.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_default")]
    pub networks: Vec<NetworkAttachmentSpec>,
    /// Published ports, and what the service's name resolves to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub endpoint_spec: Option<EndpointSpec>,
    /// Unknown JSON fields, preserved for forward compatibility.
    #[serde(flatten)]
    pub extra: Extra,
}

/// The template from which each task of a service is made (Docker: `TaskSpec`).
#[derive(Clone, Debug, PartialEq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct TaskTemplate {
    /// The container of each task.
    pub container_spec: ContainerSpec,
    /// The CPU and memory reservations and limits of a task.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resources: Option<ResourceRequirements>,
    /// When an ended task is replaced by a new one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restart_policy: Option<RestartPolicy>,
    /// The nodes on which a task may run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub placement: Option<Placement>,
    /// Networks of each task; the cluster's default network if empty.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_default")]
    pub networks: Vec<NetworkAttachmentSpec>,
    /// Logging driver of the containers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub log_driver: Option<LogDriver>,
    /// A counter that users increase to replace all tasks although nothing else has changed.
    pub force_update: u64,
    /// The init containers and sidecars of each task, in start order.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_default")]
    pub companions: Vec<AuxiliarySpec>,
    /// The runtime of the tasks. An empty string means `container`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub runtime: String,
    /// Unknown JSON fields, preserved for forward compatibility.
    #[serde(flatten)]
    pub extra: Extra,
}

#[doc(hidden)]
impl TaskTemplate {
    /// All containers of a task: the main container, then the auxiliary ones.
    pub fn containers(&self) -> impl Iterator<Item = &ContainerSpec> {
        std::iter::once(&self.container_spec)
            .chain(self.companions.iter().map(|it| &it.container_spec))
    }

    /// All containers of a task, mutably: the main container, then the auxiliary ones.
    pub fn containers_mut(&mut self) -> impl Iterator<Item = &mut ContainerSpec> {
        std::iter::once(&mut self.container_spec)
            .chain(self.companions.iter_mut().map(|it| &mut it.container_spec))
    }

    /// The images of all containers, with the credentials to get them.
    pub fn images(&self) -> impl Iterator<Item = (&str, Option<RegistryAuth>)> {
        let own = &self.container_spec;
        self.containers().map(move |it| {
            let auth = own.registry_auth().and_then(|all| all.for_image(&it.image, &own.image));
            (it.image.as_str(), auth)
        })
    }

    pub(super) const DEFAULT_STOP_GRACE_PERIOD: Nanos = Nanos::from_secs(10);

    /// Returns the task template with all defaults filled in, for comparisons. Clients that read with
    /// `insertDefaults=true` write the defaults back, which must not count as a change.
    #[must_use]
    pub fn settled(&self) -> Self {
        let mut all = self.clone();
        let container = &mut all.container_spec;
        container.stop_grace_period.get_or_insert(Self::DEFAULT_STOP_GRACE_PERIOD);
        container.dns_config.get_or_insert_default();
        container.healthcheck.iter_mut().for_each(Healthcheck::inherit_zeros);
        let resources = all.resources.get_or_insert_default();
        resources.limits.get_or_insert_default();
        resources.reservations.get_or_insert_default();
        let restart = all.restart_policy.get_or_insert_default();
        restart.condition.get_or_insert_default();
        restart.delay.get_or_insert(RestartPolicy::DEFAULT_DELAY);
        restart.max_attempts.get_or_insert(0);
        all.placement.get_or_insert_default();
        // Whether clients write these empty fields depends on their release.
        let container = &mut all.container_spec;
        let extras = container.mounts.iter_mut().map(|mount| &mut mount.extra);
        extras.chain([&mut container.extra]).for_each(prune_empty);
        // Docker reports `Isolation: default` for Linux containers, and clients write it back.
        container.extra.retain(|name, value| name != "Isolation" || value != "default");
        if all.runtime.is_empty() {
            "container".clone_into(&mut all.runtime);
        }
        all
    }

    /// If this task template and `other` are equivalent, returns a template that is written exactly like `other` but
    /// keeps this template's registry credentials and placement. These two settings are also ignored in the comparison.
    /// This is needed because managers of older releases compare templates literally.
    #[must_use]
    pub fn spelled_like(self, other: &Self) -> Self {
        let mut worded = other.clone();
        worded.container_spec.pull_options.clone_from(&self.container_spec.pull_options);
        worded.placement.clone_from(&self.placement);
        if worded.settled() == self.settled() { worded } else { self }
    }
}

/// The logging driver that the engine uses for a container.
#[derive(Clone, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct LogDriver {
    /// Name of the driver, such as `json-file`.
    pub name: String,
    /// Options of the driver.
    #[serde(skip_serializing_if = "Labels::is_empty", deserialize_with = "null_default")]
    pub options: Labels,
}

/// An immutable version of a service's spec; tasks refer to it by number.
#[derive(Clone, Debug, PartialEq)]
pub struct SpecVersion {
    pub service: ServiceId,
    pub number: VersionNumber,
    pub spec: Arc<ServiceSpec>,
    /// The host paths that the mounts in this version of the service's spec may resolve to.
    pub mount_scope: AllowedMountPaths,
    /// The host paths that the named volumes in this version of the service's spec may expose if they already exist on a
    /// node.
    pub volume_limits: VolumeLimits,
    /// The images in this version that were chosen by an account that may not run the images of all stacks.
    pub restricted_images: crate::cluster_image::RestrictedImages,
    /// Who wrote the routing labels of this spec version, and the service's precedence for owning each host name.
    pub route_claims: RouteHostOwnership,
    /// The data that the service had in earlier versions and no longer mounts, unless a user has confirmed that.
    pub unmounted: Vec<crate::volume::unmounted::UnmountedData>,
}

/// A service and its recorded state. The spec itself is a [`SpecVersion`].
#[derive(Clone, Debug, PartialEq)]
pub struct Service {
    /// The id, unique in the cluster.
    pub id: ServiceId,
    /// The timestamps and revisions of the service's creation and last changes.
    pub meta: Meta,
    /// Name of the service in the current spec, copied here for the unique index.
    pub name: String,
    pub current: VersionNumber,
    /// The version before the current one, to which a rollback returns.
    pub previous: Option<VersionNumber>,
    /// The progress of the last update or rollback.
    pub update: Option<UpdateStatus>,
    /// Whether the user removed the service; the record disappears when all its tasks have stopped.
    pub removing: bool,
    /// The service's virtual IP on each network; empty with `dnsrr`.
    pub virtual_ips: Vec<TaskAddress>,
    /// The service's ports that are open on every node, with the port numbers allocated for them.
    pub ports: Vec<PortConfig>,
    /// Whether the tasks of the current spec version have run successfully, which decides whether a rollback may restore
    /// this version.
    pub trial: ServiceVersionHealth,
    /// The current run of a job; absent for other services.
    pub job: Option<JobRun>,
    pub autoscale: Option<Autoscale>,
    /// The number of replicas that was last chosen for the service automatically: by the autoscaler or, for a canary,
    /// from the replica count of its primary service.
    pub scaled: Option<AutoscaleState>,
    /// Addresses outside of the cluster that serve the service; empty for a service with tasks.
    pub instances: Vec<ExternalInstance>,
    /// The users' commands for individual replicas (slots), such as stop, restart or move.
    pub slot_commands: Vec<ReplicaStopStartCommand>,
    pub cron_history: CronJobHistory,
    /// The service's network policy rules that were set through the API, in addition to those in its labels.
    pub rules: Vec<NetworkRule>,
    /// The service's network policy rules that a deployer or operator set, through labels or the API. All other rules
    /// count as set by an admin.
    pub deployer_rules: Vec<NetworkRule>,
    /// The previous version, if the author of the current one may not deploy it. A failed update does not restore it.
    pub denied_rollback: Option<VersionNumber>,
    /// What the clients of the service's routes get.
    pub responses: ResponseStatus,
}

/// One run of a job. It includes all tasks whose spec version is at least the one with which the run began.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct JobRun {
    /// How many runs the job had before this one.
    pub iteration: u64,
    /// The spec version with which the run began.
    pub since: VersionNumber,
    /// When the run began; zero if it has not begun yet.
    pub started_at: Timestamp,
}

impl Service {
    /// The ports that a spec publishes, with allocated numbers; ingress ports still without a number are left out.
    pub fn published(&self, spec: &ServiceSpec) -> Vec<PortConfig> {
        let requested = spec.endpoint_spec.iter().flat_map(|endpoint| &endpoint.ports);
        requested
            .filter_map(|port| match port.publish_mode {
                PublishMode::Host => Some(port),
                PublishMode::Ingress => self.ports.iter().find(|found| port.is_answered_by(found)),
            })
            .cloned()
            .collect()
    }

    /// A new service without any recorded state.
    pub fn new(id: ServiceId, name: &str, current: VersionNumber) -> Self {
        Self {
            id,
            meta: Meta::default(),
            name: name.to_owned(),
            current,
            previous: None,
            update: None,
            removing: false,
            virtual_ips: Vec::new(),
            ports: Vec::new(),
            trial: ServiceVersionHealth::default(),
            job: None,
            autoscale: None,
            scaled: None,
            instances: Vec::new(),
            slot_commands: Vec::new(),
            cron_history: CronJobHistory::default(),
            rules: Vec::new(),
            deployer_rules: Vec::new(),
            denied_rollback: None,
            responses: ResponseStatus::default(),
        }
    }

    /// The number of replicas to keep running; `None` for jobs and global services. A count set by the autoscaler, or
    /// derived for a canary from its primary service, overrides the count in the spec.
    pub fn replicas(&self, spec: &ServiceSpec) -> Option<u64> {
        let spec_replicas = spec.replicas()?;
        let scaled = self
            .scaled
            .as_ref()
            .filter(|it| it.spec_replicas == spec_replicas)
            .filter(|_| self.autoscale.is_some() || spec.managed_canary_of().is_some());
        Some(scaled.map_or(spec_replicas, |it| it.replicas))
    }
}

/// The progress of a rolling update or rollback, which holds all persistent state of the updater.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UpdateStatus {
    /// State of the update, named as in Docker.
    pub state: UpdateState,
    pub target: VersionNumber,
    /// When the update began.
    pub started_at: Timestamp,
    /// When the update ended.
    pub completed_at: Option<Timestamp>,
    /// A human-readable reason for the state.
    pub message: String,
    pub cause: UpdateCause,
}

/// State of an update (Docker: `UpdateStatus.State`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UpdateState {
    /// Tasks are being replaced.
    Updating,
    /// The update stopped after failures and waits for the user.
    Paused,
    Completed,
    /// The service is returning to the previous spec.
    RollbackStarted,
    /// The rollback stopped after failures.
    RollbackPaused,
    RollbackCompleted,
}

impl UpdateState {
    /// Docker's word for the state.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Updating => "updating",
            Self::Paused => "paused",
            Self::Completed => "completed",
            Self::RollbackStarted => "rollback_started",
            Self::RollbackPaused => "rollback_paused",
            Self::RollbackCompleted => "rollback_completed",
        }
    }
}

#[doc(hidden)]
impl ServiceSpec {
    /// Fills in the defaults that clients omit but expect to read.
    pub fn fill_in(&mut self) {
        self.mode.fill_defaults();
        if let Some(endpoint) = &mut self.endpoint_spec {
            endpoint.mode.get_or_insert_default();
        }
    }

    /// The number of replicas to keep running; `None` for jobs and global services.
    pub const fn replicas(&self) -> Option<u64> {
        self.mode.replicas()
    }

    /// The full names of the services that this service depends on.
    pub fn dependencies(&self) -> impl Iterator<Item = &str> {
        self.labels.get(DEPENDS_ON).into_iter().flat_map(|names| names.split_whitespace())
    }

    /// The effective restart policy. A job's task is replaced only if it failed.
    pub fn restart_policy(&self) -> RestartPolicy {
        let mut policy = self.task_template.restart_policy.clone().unwrap_or_default();
        if self.mode.is_job() && policy.condition != Some(RestartCondition::None) {
            policy.condition = Some(RestartCondition::OnFailure);
        }
        self.limit_retries(&mut policy);
        policy
    }

    /// Ports that are to be open on every node.
    pub fn ingress_ports(&self) -> impl Iterator<Item = &PortConfig> {
        self.endpoint_spec
            .iter()
            .flat_map(|endpoint| &endpoint.ports)
            .filter(|port| port.publish_mode == PublishMode::Ingress)
    }

    /// Whether the service's DNS name resolves to a virtual IP or to the tasks' addresses.
    pub fn endpoint_mode(&self) -> EndpointMode {
        self.endpoint_spec.as_ref().and_then(|it| it.mode).unwrap_or_default()
    }

    /// Ports that are open only on the nodes that run a task.
    pub fn host_ports(&self) -> impl Iterator<Item = &PortConfig> {
        self.endpoint_spec
            .iter()
            .flat_map(|endpoint| &endpoint.ports)
            .filter(|port| port.publish_mode == PublishMode::Host)
    }

    /// The stop grace period: from the stop signal to SIGKILL. Docker's default is 10 s.
    pub fn stop_grace(&self) -> Nanos {
        self.task_template
            .container_spec
            .stop_grace_period
            .unwrap_or(TaskTemplate::DEFAULT_STOP_GRACE_PERIOD)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn clients_of_all_releases_write_the_same_template() {
        let template = |privileges, options| -> TaskTemplate {
            let mount = json!({"Type": "volume", "Target": "/a", "VolumeOptions": &options});
            let mut container = json!({"Image": "a", "Privileges": privileges, "Mounts": [mount]});
            if options != json!({}) {
                container["Isolation"] = "default".into();
            }
            serde_json::from_value(json!({ "ContainerSpec": container })).unwrap()
        };
        let older = template(json!({}), json!({"Labels": {}, "DriverConfig": {"Options": {}}}));
        let newer = template(json!({"NoNewPrivileges": false}), json!({}));
        assert_ne!(older, newer);
        assert_eq!(older.settled(), newer.settled());
        let other = template(json!({"NoNewPrivileges": true}), json!({}));
        assert_ne!(other.settled(), newer.settled());
        let placement = Some(Placement { max_replicas: 2, ..Placement::default() });
        let moved = TaskTemplate { placement: placement.clone(), ..newer };
        let kept = TaskTemplate { placement, ..older.clone() };
        assert_eq!(moved.spelled_like(&older), kept);
        assert_eq!(other.clone().spelled_like(&older), other);
    }

    #[test]
    fn zero_health_check_values_equal_absent_ones() {
        let template = |check: serde_json::Value| -> TaskTemplate {
            serde_json::from_value(json!({"ContainerSpec": {"Healthcheck": check}})).unwrap()
        };
        let zeros = json!({"Test": ["NONE"], "Interval": 0, "Timeout": 0, "Retries": 0});
        let absent = template(json!({"Test": ["NONE"]}));
        assert_eq!(template(zeros).settled(), absent.settled());
        let other = template(json!({"Test": ["NONE"], "Retries": 2}));
        assert_ne!(other.settled(), absent.settled());
    }
}

//! The daemon's response types, limited to the fields that the client uses. Specs use the types of `domain`.

use serde::Deserialize;

use crate::api_types::status::RouteFailure;
use crate::domain::cluster::ClusterSpec;
use crate::domain::cluster::alert::FiringAlert;
use crate::domain::container::auxiliary::Companion;
use crate::domain::node::device::HeldDevice;
use crate::domain::node::{Description, NodeSpec};
use crate::domain::secret::PayloadSpec;
use crate::domain::service::PortConfig;
use crate::domain::service::autoscale::Autoscale;
use crate::domain::{Labels, ServiceSpec};

/// The version of an object, for optimistic locking.
#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct ObjectVersion {
    /// The version number that an update must send back, so that it cannot overwrite a newer version.
    pub(crate) index: u64,
}

/// The response to a request that creates an object.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct CreateResponse {
    /// The ID of the new object.
    #[serde(rename = "ID")]
    pub(crate) id: String,
    /// Warnings about settings that have no effect.
    #[serde(rename = "Warnings", default)]
    pub(crate) warnings: Option<Vec<String>>,
}

/// The response to an update of a service.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct UpdateResponse {
    /// Warnings for the user.
    pub(crate) warnings: Option<Vec<String>>,
}

/// The response to `GET /swarm`.
#[derive(Clone, Debug, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
#[derive(Default)]
pub(crate) struct ApiCluster {
    pub(crate) version: ObjectVersion,
    pub(crate) spec: ClusterSpec,
    pub(crate) join_tokens: ApiJoinTokens,
    #[serde(rename = "TLSInfo")]
    pub(crate) tls_info: TlsInfo,
    pub(crate) root_rotation_in_progress: bool,
    pub(crate) desired_root_digest: String,
    pub(crate) firing: Vec<FiringAlert>,
}

/// The tokens with which nodes join as a worker or a manager.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct ApiJoinTokens {
    pub(crate) worker: String,
    pub(crate) manager: String,
}

/// The root CA certificate and the issuer that the cluster or a node uses.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct TlsInfo {
    pub(crate) trust_root: String,
    pub(crate) cert_issuer_subject: String,
    pub(crate) cert_issuer_public_key: String,
}

/// The response to `GET /swarm/unlockkey`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct ApiUnlockKey {
    pub(crate) unlock_key: String,
}

/// The fields of `GET /info` that concern the swarm.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct SystemInfo {
    pub(crate) server_version: String,
    pub(crate) swarm: SwarmInfo,
}

/// The `Swarm` section of `GET /info`: this node's membership state and its information about the cluster.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct SwarmInfo {
    #[serde(rename = "NodeID")]
    pub(crate) node_id: String,
    pub(crate) node_addr: String,
    pub(crate) local_node_state: String,
    pub(crate) control_available: bool,
    pub(crate) error: String,
    pub(crate) remote_managers: Option<Vec<RemoteManager>>,
    pub(crate) nodes: u64,
    pub(crate) managers: u64,
    pub(crate) cluster: Option<ClusterInfo>,
}

/// The address of a manager that is known to the node.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct RemoteManager {
    pub(crate) addr: String,
}

/// The cluster's information in `GET /info`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct ClusterInfo {
    #[serde(rename = "ID")]
    pub(crate) id: String,
    pub(crate) spec: ClusterSpec,
    pub(crate) default_addr_pool: Option<Vec<String>>,
    pub(crate) subnet_size: u32,
    pub(crate) data_path_port: u32,
    pub(crate) root_rotation_in_progress: bool,
    #[serde(rename = "TLSInfo")]
    pub(crate) tls_info: TlsInfo,
}

/// A node of the cluster.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct ApiNode {
    #[serde(rename = "ID")]
    pub(crate) id: String,
    pub(crate) version: ObjectVersion,
    pub(crate) created_at: String,
    pub(crate) spec: NodeSpec,
    pub(crate) description: NodeDescription,
    pub(crate) status: ApiNodeStatus,
    pub(crate) manager_status: Option<ApiManagerStatus>,
    /// The node's devices that tasks hold.
    pub(crate) assigned_devices: Vec<HeldDevice>,
}

/// A node's description of its machine, and the root certificate that the node trusts.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct NodeDescription {
    #[serde(flatten)]
    pub(crate) machine: Description,
    #[serde(rename = "TLSInfo")]
    pub(crate) tls_info: TlsInfo,
}

/// The state of a node.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct ApiNodeStatus {
    pub(crate) state: String,
    pub(crate) message: String,
    pub(crate) addr: String,
}

/// The state of a manager in the Raft group.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct ApiManagerStatus {
    pub(crate) leader: bool,
    pub(crate) reachability: String,
    pub(crate) addr: String,
}

/// A service with its spec and status.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct ApiService {
    #[serde(rename = "ID")]
    pub(crate) id: String,
    pub(crate) version: ObjectVersion,
    pub(crate) created_at: String,
    pub(crate) spec: ServiceSpec,
    pub(crate) previous_spec: Option<ServiceSpec>,
    pub(crate) endpoint: ApiEndpoint,
    pub(crate) update_status: Option<ApiUpdateStatus>,
    pub(crate) service_status: Option<ServiceStatus>,
    /// The service's progress towards its desired state, as text for listings. Older daemons, from before version 4 of
    /// the cluster's data format, omit this field.
    pub(crate) progress: Option<String>,
    pub(crate) autoscale: Option<Autoscale>,
    pub(crate) autoscaled: Option<AutoscaleEvent>,
    pub(crate) job_status: Option<JobStatus>,
    pub(crate) schedule: Option<ApiCronJobSchedule>,
    pub(crate) instances: Vec<ApiExternalServiceInstance>,
    /// The replicas (slots) that a user has stopped, as slot numbers or node IDs.
    pub(crate) stopped: Vec<String>,
    /// Whether a node has a newer image than the one that the tasks run, although the spec is unchanged.
    pub(crate) newer_image: bool,
    /// The service's network policy rules that were set by an account with the admin role.
    pub(crate) admin_rules: Vec<String>,
    /// The IDs of the nodes that a global service is restricted to. The restriction applies if the service reads a volume
    /// whose up-to-date data is only on those nodes.
    pub(crate) data_nodes: Option<Vec<String>>,
    /// Warnings about the service that the nodes have reported after pulling its images.
    pub(crate) warnings: Vec<String>,
    /// Why the reverse proxy cannot forward the requests of the service's route to its running tasks.
    pub(crate) route_failure: Option<RouteFailure>,
}

impl ApiService {
    /// Returns the latest run of this cron job that a user started manually, as opposed to a scheduled run.
    pub(crate) fn last_manual_run(&self) -> Option<&ApiCronJobRun> {
        self.schedule.as_ref()?.runs.iter().rfind(|run| run.due.is_none())
    }

    /// Whether the service is a cron job, and no run that a user has requested is pending or in progress.
    pub(crate) fn is_cron_job_without_manual_run(&self) -> bool {
        let Some(schedule) = &self.schedule else { return false };
        let is_requested = self
            .job_status
            .as_ref()
            .is_some_and(|job| job.job_iteration.index > 0 && job.last_execution.is_none());
        let is_active = |run: &ApiCronJobRun| run.due.is_none() && run.ended.is_none();
        !is_requested && !schedule.runs.iter().any(is_active)
    }
}

/// The schedule status of a cron job.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct ApiCronJobSchedule {
    /// The time of the cron job's next run; `None` while its schedule is suspended.
    pub(crate) next: Option<String>,
    /// The cron job's recent runs, oldest first.
    pub(crate) runs: Vec<ApiCronJobRun>,
}

/// A run of a cron job.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct ApiCronJobRun {
    pub(crate) number: u64,
    pub(crate) due: Option<String>,
    pub(crate) began: Option<String>,
    pub(crate) ended: Option<String>,
    pub(crate) error: String,
    pub(crate) left_out: u32,
}

/// A registered instance of an external service, which runs outside the cluster.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct ApiExternalServiceInstance {
    pub(crate) address: String,
    pub(crate) version: String,
    pub(crate) health: String,
    pub(crate) message: String,
}

/// The current run of a job.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct JobStatus {
    pub(crate) job_iteration: ObjectVersion,
    pub(crate) last_execution: Option<String>,
}

/// The most recent change that autoscaling made to a service's replica count.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct AutoscaleEvent {
    pub(crate) before: u64,
    pub(crate) replicas: u64,
    pub(crate) at: String,
    pub(crate) message: String,
}

/// The published ports and virtual IPs of a service.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct ApiEndpoint {
    pub(crate) ports: Option<Vec<PortConfig>>,
    #[serde(rename = "VirtualIPs")]
    pub(crate) virtual_ips: Option<Vec<ApiVirtualIp>>,
}

/// A virtual IP of a service, in CIDR notation.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct ApiVirtualIp {
    pub(crate) addr: String,
}

/// The progress of a service's update.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct ApiUpdateStatus {
    pub(crate) state: String,
    pub(crate) started_at: Option<String>,
    pub(crate) completed_at: Option<String>,
    pub(crate) message: String,
}

/// The running, desired and completed task counts of a service.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct ServiceStatus {
    pub(crate) running_tasks: u64,
    pub(crate) desired_tasks: u64,
    pub(crate) completed_tasks: u64,
}

/// A task of a service.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct ApiTask {
    #[serde(rename = "ID")]
    pub(crate) id: String,
    pub(crate) created_at: String,
    pub(crate) updated_at: String,
    pub(crate) spec: TaskSpec,
    #[serde(rename = "ServiceID")]
    pub(crate) service_id: String,
    pub(crate) slot: Option<u64>,
    pub(crate) job_iteration: Option<ObjectVersion>,
    #[serde(rename = "NodeID")]
    pub(crate) node_id: String,
    pub(crate) status: ApiTaskStatus,
    pub(crate) desired_state: String,
}

impl ApiTask {
    /// Returns the task's slot, counted from 1, or 0 for a task of a global service.
    pub(crate) fn slot(&self) -> u64 {
        // Docker counts the slots of a job from 0.
        self.slot.map_or(0, |slot| slot + u64::from(self.job_iteration.is_some()))
    }

    /// Returns the name by which users refer to the task's container: `SERVICE.SLOT`, or `SERVICE.NODE_ID` in a global
    /// service.
    pub(crate) fn short_name(&self, service: &str) -> String {
        match self.slot() {
            0 => format!("{service}.{}", self.node_id),
            slot => format!("{service}.{slot}"),
        }
    }
}

/// The fields of a task's spec that listings show.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct TaskSpec {
    pub(crate) container_spec: TaskContainer,
    pub(crate) companions: Vec<Companion>,
}

/// The fields of a task's container spec that listings show.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct TaskContainer {
    pub(crate) image: String,
    #[serde(rename = "TTY")]
    pub(crate) tty: bool,
}

/// The state of a task.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct ApiTaskStatus {
    pub(crate) timestamp: String,
    pub(crate) state: String,
    pub(crate) message: String,
    pub(crate) err: String,
    /// The name of the reason for which the task was evicted; empty if the task was not evicted.
    pub(crate) eviction: String,
    pub(crate) port_status: Option<PortStatus>,
}

impl ApiTaskStatus {
    /// Returns the task's error message without its retry countdown, which changes from one response to the next.
    pub(crate) fn reason(&self) -> &str {
        match self.err.strip_prefix("next try in ") {
            Some(rest) => rest.split_once(": ").map_or("", |(_, reason)| reason),
            None => &self.err,
        }
    }
}

/// The ports that the engine has published on the task's node.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct PortStatus {
    pub(crate) ports: Option<Vec<PortConfig>>,
}

/// A network of the swarm or of the engine.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct ApiNetwork {
    pub(crate) id: String,
    pub(crate) name: String,
    pub(crate) created: String,
    pub(crate) driver: String,
    pub(crate) scope: String,
    pub(crate) internal: bool,
    pub(crate) labels: Option<Labels>,
    pub(crate) options: Option<Labels>,
}

/// The response to a `prune` request: the objects that were removed.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct PruneResponse {
    pub(crate) networks_deleted: Option<Vec<String>>,
}

/// A secret or config with its spec.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct ApiSecretOrConfig {
    #[serde(rename = "ID")]
    pub(crate) id: String,
    pub(crate) version: ObjectVersion,
    pub(crate) created_at: String,
    pub(crate) updated_at: String,
    pub(crate) spec: PayloadSpec,
    /// The objects that use the secret or config. Only set in the response to `?users=true`.
    pub(crate) used_by: Vec<ApiSecretOrConfigConsumer>,
}

/// An object that uses a secret or config.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct ApiSecretOrConfigConsumer {
    /// Whether the object that uses the secret or config switches to a new version of it automatically, as happens when
    /// the secret is a TLS certificate.
    pub(crate) takes_any_replacement: bool,
}

/// An event in the stream of `GET /events`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct ApiEvent {
    #[serde(rename = "Type")]
    pub(crate) kind: String,
    #[serde(rename = "Action")]
    pub(crate) action: String,
    #[serde(rename = "Actor")]
    pub(crate) actor: Actor,
    #[serde(rename = "timeNano")]
    pub(crate) time_nano: u64,
}

/// The object that an event is about.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Actor {
    #[serde(rename = "ID")]
    pub(crate) id: String,
    pub(crate) attributes: Labels,
}

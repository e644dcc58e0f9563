//! The daemon's response types, limited to the fields that the client uses. Specs use the types of `domain`.

mod task_status;

pub use self::task_status::ApiTaskStatus;
use serde::Deserialize;
use swarm_api_types::status::{RouteFailure, ServiceObstacle};
use swarm_domain::cluster::ClusterSpec;
use swarm_domain::cluster::alert::FiringAlert;
use swarm_domain::container::auxiliary::AuxiliarySpec;
use swarm_domain::node::device::HeldDevice;
use swarm_domain::node::{Description, NodeSpec};
use swarm_domain::secret::SecretOrConfigSpec;
use swarm_domain::service::PortConfig;
use swarm_domain::service::autoscale::Autoscale;
use swarm_domain::service::verdict::ServiceVerdict;
use swarm_domain::{Labels, ServiceSpec};

/// The version of an object, for optimistic locking.
#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ObjectVersion {
    /// The version number that an update must send back, so that it cannot overwrite a newer version.
    pub index: u64,
}

#[derive(Clone, Debug, Deserialize)]
pub struct CreateResponse {
    #[serde(rename = "ID")]
    pub id: String,
    /// Warnings about settings that have no effect.
    #[serde(rename = "Warnings", default)]
    pub warnings: Option<Vec<String>>,
    /// The stored spec of a service. Daemons before release 0.8 omit it.
    #[serde(rename = "Spec", default)]
    pub spec: Option<Box<ServiceSpec>>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct UpdateResponse {
    pub warnings: Option<Vec<String>>,
    /// The stored spec. Daemons before release 0.8 omit it.
    pub spec: Option<Box<ServiceSpec>>,
}

/// The response to `GET /swarm`.
#[derive(Clone, Debug, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
#[derive(Default)]
pub struct ApiCluster {
    pub version: ObjectVersion,
    pub spec: ClusterSpec,
    pub join_tokens: ApiJoinTokens,
    #[serde(rename = "TLSInfo")]
    pub tls_info: TlsInfo,
    pub root_rotation_in_progress: bool,
    pub desired_root_digest: String,
    pub firing: Vec<FiringAlert>,
}

/// The tokens with which nodes join as a worker or a manager.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ApiJoinTokens {
    pub worker: String,
    pub manager: String,
}

/// The root CA certificate and the issuer that the cluster or a node uses.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct TlsInfo {
    pub trust_root: String,
    pub cert_issuer_subject: String,
    pub cert_issuer_public_key: String,
}

/// The response to `GET /swarm/unlockkey`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ApiUnlockKey {
    pub unlock_key: String,
}

/// The fields of `GET /info` that concern the swarm.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct SystemInfo {
    pub server_version: String,
    pub swarm: SwarmInfo,
}

/// The `Swarm` section of `GET /info`: this node's membership state and its information about the cluster.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct SwarmInfo {
    #[serde(rename = "NodeID")]
    pub node_id: String,
    pub node_addr: String,
    pub local_node_state: String,
    pub control_available: bool,
    pub error: String,
    pub remote_managers: Option<Vec<RemoteManager>>,
    pub nodes: u64,
    pub managers: u64,
    pub cluster: Option<ClusterInfo>,
}

/// The address of a manager that is known to the node.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct RemoteManager {
    pub addr: String,
}

/// The cluster's information in `GET /info`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ClusterInfo {
    #[serde(rename = "ID")]
    pub id: String,
    pub spec: ClusterSpec,
    pub default_addr_pool: Option<Vec<String>>,
    pub subnet_size: u32,
    pub data_path_port: u32,
    pub root_rotation_in_progress: bool,
    #[serde(rename = "TLSInfo")]
    pub tls_info: TlsInfo,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ApiNode {
    #[serde(rename = "ID")]
    pub id: String,
    pub version: ObjectVersion,
    pub created_at: String,
    pub spec: NodeSpec,
    pub description: NodeDescription,
    pub status: ApiNodeStatus,
    pub manager_status: Option<ApiManagerStatus>,
    /// The node's devices that tasks hold.
    pub assigned_devices: Vec<HeldDevice>,
}

/// A node's description of its machine, and the root certificate that the node trusts.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct NodeDescription {
    #[serde(flatten)]
    pub machine: Description,
    #[serde(rename = "TLSInfo")]
    pub tls_info: TlsInfo,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ApiNodeStatus {
    pub state: String,
    pub message: String,
    pub addr: String,
}

/// The state of a manager in the Raft group.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ApiManagerStatus {
    pub leader: bool,
    pub reachability: String,
    pub addr: String,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ApiService {
    #[serde(rename = "ID")]
    pub id: String,
    pub version: ObjectVersion,
    pub created_at: String,
    pub spec: ServiceSpec,
    pub previous_spec: Option<ServiceSpec>,
    pub endpoint: ApiEndpoint,
    pub update_status: Option<ApiUpdateStatus>,
    pub service_status: Option<ServiceStatus>,
    /// The service's progress towards its desired state, as text for listings. Docker's own API lacks this field.
    pub progress: Option<String>,
    pub autoscale: Option<Autoscale>,
    pub autoscaled: Option<AutoscaleEvent>,
    pub job_status: Option<JobStatus>,
    pub schedule: Option<ApiCronJobSchedule>,
    pub instances: Vec<ApiExternalServiceInstance>,
    /// The replicas (slots) that a user has stopped, as slot numbers or node IDs.
    pub stopped: Vec<String>,
    /// Whether a node has a newer image than the one that the tasks run, although the spec is unchanged.
    pub newer_image: bool,
    /// The service's network policy rules that were set by an account with the admin role.
    pub admin_rules: Vec<String>,
    /// The IDs of the nodes that a global service is restricted to. The restriction applies if the service reads a volume
    /// whose up-to-date data is only on those nodes.
    pub data_nodes: Option<Vec<String>>,
    /// The volumes and host paths with data that the service no longer mounts, unless a user has confirmed that.
    pub unmounted_sources: Vec<String>,
    /// Warnings about the service that the nodes have reported after pulling its images.
    pub warnings: Vec<String>,
    /// Why the reverse proxy cannot forward the requests of the service's route to its running tasks.
    pub route_failure: Option<RouteFailure>,
    /// What the service is waiting for.
    pub obstacle: Option<ServiceObstacle>,
    /// The verdict on the last change, if the request has asked for it. Managers of release 0.8 have none.
    pub verdict: Option<ServiceVerdict>,
}

impl ApiService {
    /// Returns the latest run of this cron job that a user started manually, as opposed to a scheduled run.
    pub(crate) fn last_manual_run(&self) -> Option<&ApiCronJobRun> {
        self.schedule.as_ref()?.runs.iter().rfind(|run| run.due.is_none())
    }

    /// Whether the service is a cron job, and no run that a user has requested is pending or in progress.
    pub fn is_cron_job_without_manual_run(&self) -> bool {
        let Some(schedule) = &self.schedule else { return false };
        let is_requested = self
            .job_status
            .as_ref()
            .is_some_and(|job| job.job_iteration.index > 0 && job.last_execution.is_none());
        let is_active = |run: &ApiCronJobRun| run.due.is_none() && run.ended.is_none();
        !is_requested && !schedule.runs.iter().any(is_active)
    }
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ApiCronJobSchedule {
    /// The time of the cron job's next run; `None` while its schedule is suspended.
    pub next: Option<String>,
    /// The cron job's recent runs, oldest first.
    pub runs: Vec<ApiCronJobRun>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ApiCronJobRun {
    pub number: u64,
    pub due: Option<String>,
    pub began: Option<String>,
    pub ended: Option<String>,
    pub error: String,
    pub left_out: u32,
}

/// A registered instance of an external service, which runs outside the cluster.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ApiExternalServiceInstance {
    pub address: String,
    pub version: String,
    pub health: String,
    pub message: String,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct JobStatus {
    pub job_iteration: ObjectVersion,
    pub(crate) last_execution: Option<String>,
}

/// The most recent change that autoscaling made to a service's replica count.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct AutoscaleEvent {
    pub before: u64,
    pub replicas: u64,
    pub at: String,
    pub message: String,
}

/// The published ports and virtual IPs of a service.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ApiEndpoint {
    pub ports: Option<Vec<PortConfig>>,
    #[serde(rename = "VirtualIPs")]
    pub virtual_ips: Option<Vec<ApiVirtualIp>>,
}

/// A virtual IP of a service, in CIDR notation.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ApiVirtualIp {
    #[serde(rename = "NetworkID")]
    pub network_id: String,
    pub addr: String,
}

/// The progress of a service's update.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ApiUpdateStatus {
    pub state: String,
    pub started_at: Option<String>,
    pub completed_at: Option<String>,
    pub message: String,
}

/// The running, desired and completed task counts of a service.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ServiceStatus {
    pub running_tasks: u64,
    pub desired_tasks: u64,
    pub completed_tasks: u64,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ApiTask {
    #[serde(rename = "ID")]
    pub id: String,
    pub created_at: String,
    pub updated_at: String,
    pub spec: TaskSpec,
    #[serde(rename = "ServiceID")]
    pub service_id: String,
    pub slot: Option<u64>,
    pub job_iteration: Option<ObjectVersion>,
    #[serde(rename = "NodeID")]
    pub node_id: String,
    pub status: ApiTaskStatus,
    pub desired_state: String,
    pub volumes: Option<Vec<TaskVolume>>,
}

/// A cluster volume of a task of Docker Swarm, with the source of its mount.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct TaskVolume {
    #[serde(rename = "ID")]
    pub id: String,
    pub source: String,
}

impl ApiTask {
    /// Returns the task's slot, counted from 1, or 0 for a task of a global service.
    pub fn slot(&self) -> u64 {
        // Docker counts the slots of a job from 0.
        self.slot.map_or(0, |slot| slot + u64::from(self.job_iteration.is_some()))
    }

    /// Returns the name by which users refer to the task's container: `SERVICE.SLOT`, or `SERVICE.NODE_ID` in a global
    /// service.
    pub fn short_name(&self, service: &str) -> String {
        match self.slot() {
            0 => format!("{service}.{}", self.node_id),
            slot => format!("{service}.{slot}"),
        }
    }
}

/// The fields of a task's spec that listings show.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct TaskSpec {
    pub container_spec: TaskContainer,
    pub companions: Vec<AuxiliarySpec>,
}

/// The fields of a task's container spec that listings show.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct TaskContainer {
    pub image: String,
    #[serde(rename = "TTY")]
    pub tty: bool,
}

/// The ports that the engine has published on the task's node.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct PortStatus {
    pub ports: Option<Vec<PortConfig>>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ApiNetwork {
    pub id: String,
    pub name: String,
    pub created: String,
    pub driver: String,
    pub scope: String,
    pub internal: bool,
    pub labels: Option<Labels>,
    pub options: Option<Labels>,
    #[serde(rename = "IPAM")]
    pub ipam: ApiIpam,
}

/// The address ranges of a network.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ApiIpam {
    pub config: Option<Vec<ApiIpamRange>>,
}

/// One address range of a network.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ApiIpamRange {
    /// The subnet in CIDR notation.
    pub subnet: String,
}

/// The response to a `prune` request: the objects that were removed.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct PruneResponse {
    pub networks_deleted: Option<Vec<String>>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ApiSecretOrConfig {
    #[serde(rename = "ID")]
    pub id: String,
    pub version: ObjectVersion,
    pub created_at: String,
    pub updated_at: String,
    pub spec: SecretOrConfigSpec,
    /// Present if the value was set or generated.
    pub set_value: Option<swarm_api_types::secrets_and_configs::SetValueStatus>,
    /// Whether the content is a deployer's, which no admin has sent since. Only set in lists, for admins.
    pub unconfirmed: bool,
    /// The objects that use the secret or config. Only set in the response to `?users=true`.
    pub used_by: Vec<ApiSecretOrConfigConsumer>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ApiSecretOrConfigConsumer {
    /// Whether the object that uses the secret or config switches to a new version of it automatically, as happens when
    /// the secret is a TLS certificate.
    pub(crate) takes_any_replacement: bool,
}

/// An event in the stream of `GET /events`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct ApiEvent {
    #[serde(rename = "Type")]
    pub kind: String,
    #[serde(rename = "Action")]
    pub action: String,
    #[serde(rename = "Actor")]
    pub actor: Actor,
    #[serde(rename = "timeNano")]
    pub time_nano: u64,
}

/// The object that an event is about.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Actor {
    #[serde(rename = "ID")]
    pub id: String,
    pub attributes: Labels,
}

//! The responses of `GET /x/v1/tasks/{id}` and `GET /x/v1/tasks/{id}/containers`. Times are in RFC 3339 format.

pub mod terminal;

use serde::Serialize;
use swarm_domain::TaskState;
use swarm_domain::container::MountKind;
use swarm_domain::node::device::AssignedDevice;
use swarm_domain::service::PortConfig;
use swarm_domain::task::exit_status::ProcessExit;

/// The response to `GET /x/v1/tasks/{id}`: what the cluster state says about a task.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct TaskDetailsResponse {
    #[serde(flatten)]
    pub summary: TaskSummary,
    /// The name of the task's replica, such as `web.2`, or `agent.host-1` in a global service.
    pub name: String,
    #[serde(rename = "ServiceID")]
    pub service_id: String,
    pub service: String,
    /// The stack of the task's service; empty if the service belongs to none.
    pub stack: String,
    pub desired_state: TaskState,
    /// Whether an update of the service has yet to replace this task, or has replaced it.
    pub outdated: bool,
    /// The description of the crash loop that the task is part of, such as `12 restarts in 8 min`.
    pub crash_loop: Option<String>,
    /// The number of preceding tasks of the replica in a row that exited soon after starting.
    pub restarts: u32,
    /// The end of the task's restart delay, if that is in the future.
    pub starts_at: Option<String>,
    pub addresses: Vec<TaskNetworkAddress>,
    /// The ports that the task publishes on its own node only.
    pub ports: Vec<PortConfig>,
    pub devices: Vec<AssignedDevice>,
    /// The task's containers, beginning with the main container.
    pub containers: Vec<TaskContainerSpec>,
    pub probes: Vec<TaskProbe>,
    /// The stored tasks of the same replica, including this one, newest first.
    pub history: Vec<TaskSummary>,
    /// The actions that have an effect on the task in its present state, whoever the caller is.
    pub actions: Vec<TaskAction>,
    /// The reason why the caller may not open a terminal in the task; `None` if the caller may.
    pub terminal_denial: Option<String>,
    /// The preset of the database that the task runs, whose client a terminal can start.
    pub database: Option<String>,
}

#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct TaskSummary {
    #[serde(rename = "ID")]
    pub id: String,
    pub state: TaskState,
    /// Whether the task occupies its replica: it runs, or is going to.
    pub live: bool,
    pub paused: bool,
    pub created_at: String,
    /// The time of the task's last status change.
    pub changed_at: String,
    #[serde(rename = "NodeID")]
    pub node_id: Option<String>,
    pub node: Option<String>,
    /// The number of the version of the service's spec that the task runs.
    pub version: u64,
    /// The task's error, or the reason why the task waits; empty if there is neither.
    pub error: String,
    /// The reason why the cluster has taken the task off its node.
    pub eviction: Option<String>,
    /// How the task's main container has ended.
    pub exit: Option<ContainerExitStatus>,
}

#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ContainerExitStatus {
    pub(crate) code: i64,
    /// Whether the container has ended because the kernel killed it for lack of memory.
    pub(crate) out_of_memory: bool,
    /// The meaning of the exit code, as a phrase without a subject.
    pub(crate) description: String,
}

impl From<ProcessExit> for ContainerExitStatus {
    fn from(exit: ProcessExit) -> Self {
        let out_of_memory = exit.oom_killed && exit.code != 0;
        Self { code: exit.code, out_of_memory, description: exit.describe() }
    }
}

#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct TaskNetworkAddress {
    pub network: String,
    pub address: String,
}

#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct TaskContainerSpec {
    /// The name of a sidecar or init container; empty for the main container.
    pub name: String,
    pub role: TaskContainerRole,
    pub image: String,
    /// The container's memory limit in bytes; 0 if it has none.
    pub memory_limit: i64,
    pub mounts: Vec<TaskMount>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum TaskContainerRole {
    Main,
    Init,
    Sidecar,
}

/// A file system that is mounted in a container of a task.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct TaskMount {
    #[serde(rename = "Type")]
    pub kind: MountKind,
    /// The mount's source as the spec has it: a host path, an image, or a volume's name with its templates.
    pub source: String,
    /// The name of the mounted volume, if the volume outlives the task.
    pub volume: Option<String>,
    pub target: String,
    pub read_only: bool,
}

/// A startup, readiness or liveness probe of a task, with its verdict.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct TaskProbe {
    pub kind: &'static str,
    /// The probe's handler and settings, in words.
    pub definition: String,
    pub state: TaskCheckState,
    /// The reason why the probe fails; empty if it does not.
    pub reason: String,
}

/// The verdict of a probe or a health check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum TaskCheckState {
    /// The check has no verdict yet.
    Waiting,
    Passing,
    Failing,
    /// The check does not run, because its container does not.
    Inactive,
}

/// An action on a task's replica, named as the last segment of `POST /api/containers/{id}/…`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum TaskAction {
    Start,
    Restart,
    Pause,
    Unpause,
    Stop,
}

/// An item of the response to `GET /x/v1/tasks/{id}/containers`: a task's container, as its node's engine reports it.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct TaskContainerState {
    /// The name of a sidecar or init container; empty for the main container.
    pub name: String,
    /// The engine's word for the container's state, such as `running` or `exited`.
    pub state: String,
    pub started_at: Option<String>,
    pub exit: Option<ContainerExitStatus>,
    /// The container's health check, which the spec or the image defines.
    pub health_check: Option<ContainerHealthCheck>,
}

#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ContainerHealthCheck {
    pub command: String,
    pub state: TaskCheckState,
    /// The time at which the last attempt ended; `None` before the first attempt.
    pub checked_at: Option<String>,
    pub exit_code: Option<i64>,
    pub output: String,
}

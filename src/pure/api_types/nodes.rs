//! The bodies of the routes below `/x/v1/nodes`. Times are in RFC 3339 format.

use serde::{Deserialize, Serialize};
use swarm_domain::Labels;
use swarm_domain::node::drain::TaskRelocationOutcome;
use swarm_domain::node::usage::DataDirectoryKind;
use swarm_domain::node::{Availability, Role};

use super::status::StatusAlarm;

/// A node in the response to `GET /x/v1/nodes`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct NodeSummary {
    #[serde(rename = "ID")]
    pub id: String,
    pub name: String,
    pub role: Role,
    pub leader: bool,
    /// The node's reachability: `ready`, `down` or `unknown`.
    pub state: String,
    pub availability: Availability,
    pub addr: Option<String>,
    pub release: String,
    /// The number of running tasks on the node that the caller may see.
    pub running_tasks: usize,
    pub capacity: CpuAndMemoryAmounts,
    pub reserved: CpuAndMemoryAmounts,
    /// The measured usage of the whole host; `None` if the node did not respond.
    pub used: Option<CpuAndMemoryAmounts>,
    /// The node's file systems; empty if the node did not respond.
    pub disks: Vec<NodeFileSystemSpace>,
    /// The raised alarms about the node, the most urgent first.
    pub alarms: Vec<StatusAlarm>,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct CpuAndMemoryAmounts {
    #[serde(rename = "NanoCPUs")]
    pub nano_cpus: u64,
    pub memory_bytes: u64,
}

/// The size and free space of the file system that holds one of a node's data directories.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct NodeFileSystemSpace {
    /// What the directory holds; `None` for a node of an earlier release, which reports only its fullest file system.
    pub kind: Option<DataDirectoryKind>,
    /// The path of the directory; empty for a node of an earlier release.
    pub path: String,
    pub size_bytes: u64,
    pub free_bytes: u64,
}

/// The response to `GET /x/v1/nodes/{id}`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct NodeDetailsResponse {
    #[serde(flatten)]
    pub summary: NodeSummary,
    pub joined: String,
    /// The time at which the node's reachability last changed.
    pub state_since: Option<String>,
    /// The operating system and the architecture, such as `linux/x86_64`.
    pub platform: String,
    pub engine_version: String,
    pub labels: Labels,
    /// Whether the caller may change the node's availability and add labels.
    pub may_update: bool,
    /// The keys of the labels that the caller may remove.
    pub removable_labels: Vec<String>,
}

/// The body of `POST /x/v1/nodes/{id}/update`, and the parameter `update` of `GET /x/v1/nodes/{id}/plan`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase", deny_unknown_fields)]
pub struct NodeUpdateRequest {
    pub availability: Option<Availability>,
    pub add_labels: Labels,
    pub remove_labels: Vec<String>,
}

/// The response to `GET /x/v1/nodes/{id}/plan`: the tasks that an update of the node would affect.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct NodeUpdatePlanResponse {
    pub tasks: Vec<TaskRelocationRow>,
}

/// The response to `GET /x/v1/nodes/{id}/drain`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct NodeDrainProgressResponse {
    /// The tasks that are still on the node, and the evicted tasks whose replacements have no node.
    pub tasks: Vec<TaskRelocationRow>,
    /// The message that ends the drain; `None` while tasks are left, or if the node is not drained.
    pub completion: Option<String>,
}

/// What happens to one task when its node is drained or otherwise updated.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct TaskRelocationRow {
    /// The name of the task's replica, such as `web.1`; the name of the service for a global service.
    pub task: String,
    /// The ID of the task; `None` for a task that does not exist yet.
    #[serde(rename = "TaskID")]
    pub task_id: Option<String>,
    pub outcome: TaskRelocationOutcome,
    /// The name of the node of the task's replacement.
    pub destination: Option<String>,
    /// The reason for the outcome, with advice; empty if the outcome needs no explanation.
    pub reason: String,
}

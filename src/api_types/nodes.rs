//! The bodies of the routes below `/x/v1/nodes`. Times are in RFC 3339 format.

use serde::{Deserialize, Serialize};

use super::status::StatusAlarm;
use crate::domain::Labels;
use crate::domain::node::drain::TaskRelocationOutcome;
use crate::domain::node::usage::DataDirectoryKind;
use crate::domain::node::{Availability, Role};

/// A node in the response to `GET /x/v1/nodes`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct NodeSummary {
    #[serde(rename = "ID")]
    pub(crate) id: String,
    pub(crate) name: String,
    pub(crate) role: Role,
    /// Whether the node is the Raft leader.
    pub(crate) leader: bool,
    /// The node's reachability: `ready`, `down` or `unknown`.
    pub(crate) state: String,
    pub(crate) availability: Availability,
    pub(crate) addr: Option<String>,
    /// The release of the node's daemon.
    pub(crate) release: String,
    /// The number of running tasks on the node that the caller may see.
    pub(crate) running_tasks: usize,
    pub(crate) capacity: CpuAndMemoryAmounts,
    /// The resources that the tasks on the node reserve.
    pub(crate) reserved: CpuAndMemoryAmounts,
    /// The measured usage of the whole host; `None` if the node did not respond.
    pub(crate) used: Option<CpuAndMemoryAmounts>,
    /// The node's file systems; empty if the node did not respond.
    pub(crate) disks: Vec<NodeFileSystemSpace>,
    /// The raised alarms about the node, the most urgent first.
    pub(crate) alarms: Vec<StatusAlarm>,
}

/// An amount of CPU and memory.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct CpuAndMemoryAmounts {
    #[serde(rename = "NanoCPUs")]
    pub(crate) nano_cpus: u64,
    pub(crate) memory_bytes: u64,
}

/// The size and free space of the file system that holds one of a node's data directories.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct NodeFileSystemSpace {
    /// What the directory holds; `None` for a node of an earlier release, which reports only its fullest file system.
    pub(crate) kind: Option<DataDirectoryKind>,
    /// The path of the directory; empty for a node of an earlier release.
    pub(crate) path: String,
    pub(crate) size_bytes: u64,
    pub(crate) free_bytes: u64,
}

/// The response to `GET /x/v1/nodes/{id}`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct NodeDetailsResponse {
    #[serde(flatten)]
    pub(crate) summary: NodeSummary,
    pub(crate) joined: String,
    /// The time at which the node's reachability last changed.
    pub(crate) state_since: Option<String>,
    /// The operating system and the architecture, such as `linux/x86_64`.
    pub(crate) platform: String,
    pub(crate) engine_version: String,
    pub(crate) labels: Labels,
    /// Whether the caller may change the node's availability and add labels.
    pub(crate) may_update: bool,
    /// The keys of the labels that the caller may remove.
    pub(crate) removable_labels: Vec<String>,
}

/// The body of `POST /x/v1/nodes/{id}/update`, and the parameter `update` of `GET /x/v1/nodes/{id}/plan`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase", deny_unknown_fields)]
pub(crate) struct NodeUpdateRequest {
    pub(crate) availability: Option<Availability>,
    pub(crate) add_labels: Labels,
    pub(crate) remove_labels: Vec<String>,
}

/// The response to `GET /x/v1/nodes/{id}/plan`: the tasks that an update of the node would affect.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct NodeUpdatePlanResponse {
    pub(crate) tasks: Vec<TaskRelocationRow>,
}

/// The response to `GET /x/v1/nodes/{id}/drain`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct NodeDrainProgressResponse {
    /// The tasks that are still on the node, and the evicted tasks whose replacements have no node.
    pub(crate) tasks: Vec<TaskRelocationRow>,
    /// The message that ends the drain; `None` while tasks are left, or if the node is not drained.
    pub(crate) completion: Option<String>,
}

/// What happens to one task when its node is drained or otherwise updated.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct TaskRelocationRow {
    /// The name of the task's replica, such as `web.1`; the name of the service for a global service.
    pub(crate) task: String,
    /// The ID of the task; `None` for a task that does not exist yet.
    #[serde(rename = "TaskID")]
    pub(crate) task_id: Option<String>,
    pub(crate) outcome: TaskRelocationOutcome,
    /// The name of the node of the task's replacement.
    pub(crate) destination: Option<String>,
    /// The reason for the outcome, with advice; empty if the outcome needs no explanation.
    pub(crate) reason: String,
}

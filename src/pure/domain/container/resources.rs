//! CPU, memory, processes and generic resources: the reservations and limits of tasks.

use serde::{Deserialize, Serialize};

use super::device_request::DeviceRequest;
use crate::Extra;

/// Billionths of one CPU (Docker: `NanoCPUs`).
pub type NanoCpus = i64;
/// Bytes of memory.
pub type Bytes = i64;

/// Upper bounds of a task (Docker: `Resources.Limits`). Zero means no limit.
#[derive(Clone, Debug, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Limits {
    /// CPU time per second, in billionths of a CPU.
    #[serde(rename = "NanoCPUs", skip_serializing_if = "is_zero")]
    pub nano_cpus: NanoCpus,
    /// The maximum memory that a task may use, in bytes.
    #[serde(rename = "MemoryBytes", skip_serializing_if = "is_zero")]
    pub memory_bytes: Bytes,
    /// The maximum number of processes that a task may run.
    #[serde(rename = "Pids", skip_serializing_if = "is_zero")]
    pub pids: i64,
    /// Unknown JSON fields, preserved for forward compatibility.
    #[serde(flatten)]
    pub extra: Extra,
}

/// Resources that a node must have free for a task (Docker: `Resources.Reservations`).
#[derive(Clone, Debug, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Reservations {
    /// CPU time per second, in billionths of a CPU.
    #[serde(rename = "NanoCPUs", skip_serializing_if = "is_zero")]
    pub nano_cpus: NanoCpus,
    /// The memory that is reserved for a task, in bytes.
    #[serde(rename = "MemoryBytes", skip_serializing_if = "is_zero")]
    pub memory_bytes: Bytes,
    /// Resources that the operator defines as a number or as names (GPUs, licences).
    #[serde(
        rename = "GenericResources",
        skip_serializing_if = "Vec::is_empty",
        deserialize_with = "super::null_default"
    )]
    pub generic: Vec<GenericResource>,
    /// The CDI devices, such as GPUs, that the container gets for its exclusive use.
    #[serde(
        rename = "CDIDevices",
        skip_serializing_if = "Vec::is_empty",
        deserialize_with = "super::null_default"
    )]
    pub devices: Vec<DeviceRequest>,
    /// Unknown JSON fields, preserved for forward compatibility.
    #[serde(flatten)]
    pub extra: Extra,
}

/// Reservations and limits of a task.
#[derive(Clone, Debug, PartialEq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ResourceRequirements {
    /// Upper bounds of a task's usage.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limits: Option<Limits>,
    /// Resources that a node must have free for a task.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reservations: Option<Reservations>,
    /// Unknown JSON fields, preserved for forward compatibility.
    #[serde(flatten)]
    pub extra: Extra,
}

/// One generic resource, in Docker's two forms.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum GenericResource {
    /// One named unit, such as `gpu=UUID1`.
    #[serde(rename = "NamedResourceSpec")]
    Named {
        /// The kind of generic resource, such as `gpu`.
        #[serde(rename = "Kind")]
        kind: String,
        /// The name of one unit of a generic resource, such as a GPU's UUID.
        #[serde(rename = "Value")]
        value: String,
    },
    /// A number of units, such as `ssd=2`.
    #[serde(rename = "DiscreteResourceSpec")]
    Discrete {
        /// The kind of generic resource, such as `ssd`.
        #[serde(rename = "Kind")]
        kind: String,
        /// The number of units of the generic resource.
        #[serde(rename = "Value")]
        value: i64,
    },
}

/// The resources that a node has, or those that its tasks have reserved.
#[derive(Clone, Debug, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Resources {
    /// CPUs, in billionths of one CPU.
    #[serde(rename = "NanoCPUs")]
    pub nano_cpus: NanoCpus,
    #[serde(rename = "MemoryBytes")]
    pub memory_bytes: Bytes,
    /// The user-defined resources, such as GPUs (Docker: `GenericResources`).
    #[serde(
        rename = "GenericResources",
        skip_serializing_if = "Vec::is_empty",
        deserialize_with = "super::null_default"
    )]
    pub generic: Vec<GenericResource>,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
fn is_zero(value: &i64) -> bool {
    *value == 0
}

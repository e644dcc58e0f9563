//! The devices of a node that the planner assigns to tasks, and the rule for when two names mean the same hardware.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::container::device_request::ALL_DEVICES;
use crate::container::resources::{GenericResource, Reservations, Resources};

pub const MAX_NODE_DEVICES: usize = 512;

/// One name under which a node offers hardware. A GPU usually has several: its index, its UUID, and `all`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, derive_more::Display)]
#[serde(rename_all = "PascalCase")]
#[display("{kind}={name}")]
pub struct Device {
    /// The mechanism through which the engine offers the device.
    pub source: DeviceSource,
    /// The CDI kind, such as `nvidia.com/gpu`, or the kind of the generic resource.
    pub kind: String,
    pub name: String,
    /// The device nodes on the host that belong to the device, such as `/dev/nvidia0`; empty if none are known.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub host_paths: BTreeSet<String>,
}

/// The mechanism through which an engine offers a device.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum DeviceSource {
    /// A spec file of the Container Device Interface describes the device, and the engine adds it to a container.
    Cdi,
    /// The engine's settings list the device as a named generic resource, and a container gets its name in a variable.
    GenericResource,
}

/// A device that the planner has assigned to one container of a task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct AssignedDevice {
    /// The name of the sidecar or init container that gets the device; empty for the main container.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub container: String,
    /// The device as the node described it at the time of the assignment.
    #[serde(flatten)]
    pub device: Device,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldDevice {
    #[serde(rename = "TaskID")]
    pub task_id: String,
    /// The device under the name by which it was assigned.
    #[serde(flatten)]
    pub device: Device,
}

impl Device {
    /// Whether this name gives access to all the hardware that another name of the same node does.
    ///
    /// Sharing only some device nodes is not enough: the partitions of a GPU share its main node, and some vendors list
    /// one control node with every device.
    pub fn contains(&self, other: &Self) -> bool {
        let is_same_kind = self.source == other.source && self.kind == other.kind;
        is_same_kind && (self.name == other.name || self.is_all())
            || !other.host_paths.is_empty() && other.host_paths.is_subset(&self.host_paths)
    }

    /// Whether two tasks that hold these two names would use the same hardware.
    pub fn conflicts_with(&self, other: &Self) -> bool {
        self.contains(other) || other.contains(self)
    }

    /// Whether this is the CDI name for every device of its kind.
    pub fn is_all(&self) -> bool {
        self.source == DeviceSource::Cdi && self.name == ALL_DEVICES
    }
}

/// Returns a node's named generic resources as devices. A GPU that is also a CDI device gets the device nodes of that
/// device, so that the two are not assigned to different tasks. Docker's manual names GPUs by a prefix of their UUID.
pub fn named_generic_resources(resources: &Resources, cdi: &[Device]) -> Vec<Device> {
    let device = |resource: &GenericResource| {
        let GenericResource::Named { kind, value } = resource else { return None };
        let is_uuid = value.starts_with("GPU-") || value.starts_with("MIG-");
        let same = cdi.iter().find(|it| is_uuid && it.name.starts_with(value.as_str()));
        Some(Device {
            source: DeviceSource::GenericResource,
            kind: kind.clone(),
            name: value.clone(),
            host_paths: same.map(|it| it.host_paths.clone()).unwrap_or_default(),
        })
    };
    resources.generic.iter().filter_map(device).collect()
}

/// Returns the generic resources that a container has on its node, as Docker Swarm lists them: the names that were
/// assigned, and the requested number for each kind that the node only counts.
pub fn granted_generic_resources<'a>(
    assigned: impl Iterator<Item = &'a Device>,
    requested: Option<&Reservations>,
    node: &Resources,
) -> Vec<GenericResource> {
    let named = assigned
        .filter(|it| it.source == DeviceSource::GenericResource)
        .map(|it| GenericResource::Named { kind: it.kind.clone(), value: it.name.clone() });
    let is_counted = |wanted: &str| {
        let mut all = node.generic.iter();
        all.any(|it| matches!(it, GenericResource::Discrete { kind, .. } if kind == wanted))
    };
    let counted = requested.into_iter().flat_map(|it| &it.generic).filter(
        |it| matches!(it, GenericResource::Discrete { kind, value } if *value > 0 && is_counted(kind)),
    );
    named.chain(counted.cloned()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_conflict_only_if_one_contains_the_other() {
        let first = Device::cdi("a.com/gpu=0", &["/dev/control", "/dev/gpu0"]);
        for (name, paths, conflicts) in [
            ("a.com/gpu=GPU-1f", &["/dev/control", "/dev/gpu0"][..], true),
            ("a.com/gpu=0", &["/dev/renumbered"], true),
            ("a.com/gpu=all", &[], true),
            ("b.com/gpu=pair", &["/dev/control", "/dev/gpu0", "/dev/gpu1"], true),
            ("a.com/gpu=1", &["/dev/control", "/dev/gpu1"], false),
            ("a.com/gpu=2", &[], false),
            ("b.com/gpu=all", &[], false),
        ] {
            let other = Device::cdi(name, paths);
            assert_eq!(first.conflicts_with(&other), conflicts, "{name}");
            assert_eq!(other.conflicts_with(&first), conflicts, "{name}");
        }
    }

    #[test]
    fn a_generic_resource_with_a_gpus_uuid_is_that_gpu() {
        let generic = vec![GenericResource::Named { kind: "GPU".into(), value: "GPU-f1".into() }];
        let cdi = Device::nvidia_gpus(2);
        let named = named_generic_resources(&Resources { generic, ..Resources::default() }, &cdi);
        let same = cdi.iter().filter(|it| it.conflicts_with(&named[0])).map(|it| it.name.as_str());
        assert_eq!(same.collect::<Vec<_>>(), ["1", "GPU-f1", "all"]);
    }
}

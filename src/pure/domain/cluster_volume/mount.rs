//! Mounts of cluster volumes (`type=cluster`), and the volumes that the scheduler assigns to a task for them.

use std::collections::BTreeMap;

use super::AttachmentGeneration;
use super::spec::{ClusterVolumeSpec, VolumeUsage};
use crate::container::{Mount, MountKind};
use crate::service::TaskTemplate;
use crate::task::Slot;
use crate::volume::{is_valid_name, volume_name};
use crate::{ClusterVolumeId, ServiceSpec, Task};

/// The prefix of a mount source that means any volume of a group.
pub const GROUP_PREFIX: &str = "group:";

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ClusterVolumeSelector {
    Name(String),
    /// Any volume of the group with this name.
    Group(String),
}

impl ClusterVolumeSelector {
    /// Expands the source of a mount for a slot of a service; `None` if the result is not a volume or a group.
    pub fn parse(source: &str, service: &str, slot: Slot) -> Option<Self> {
        let text = volume_name(source, service, slot)?;
        let selector = match text.strip_prefix(GROUP_PREFIX) {
            Some(group) => Self::Group(group.to_owned()),
            None => Self::Name(text),
        };
        is_valid_name(selector.name()).then_some(selector)
    }

    pub fn name(&self) -> &str {
        let (Self::Name(name) | Self::Group(name)) = self;
        name
    }

    /// Whether the volume with this spec can satisfy the mount.
    pub fn matches(&self, volume: &ClusterVolumeSpec) -> bool {
        match self {
            Self::Name(name) => volume.name == *name,
            Self::Group(group) => volume.options.group == *group,
        }
    }
}

/// A task's need for one cluster volume. All mounts of the task with the same source share that volume.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterVolumeRequest {
    /// The source of the mounts, as written in the service's spec.
    pub source: String,
    /// The volumes that the source means for the task's slot.
    pub selector: ClusterVolumeSelector,
    /// Whether any of the mounts is writable.
    pub usage: VolumeUsage,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AssignedClusterVolume {
    /// The source of the task's mounts of the volume, as written in the service's spec.
    pub source: String,
    pub volume: ClusterVolumeId,
    /// The attachment to the task's node. The task must not use a mount that is left from another attachment.
    pub generation: AttachmentGeneration,
    /// Whether the node must stop the task when it loses contact with the leader, so that the volume can move.
    pub is_self_fencing: bool,
}

#[doc(hidden)]
impl Mount {
    /// Whether the mount's source is a cluster volume or a group of them. Image mounts have the same type in the API.
    pub fn is_cluster_volume(&self) -> bool {
        self.kind == MountKind::Cluster
            && !self.is_image_mount()
            && ClusterVolumeSelector::parse(&self.source, "service", Slot::Number(1)).is_some()
    }
}

#[doc(hidden)]
impl TaskTemplate {
    /// Returns the mounts of cluster volumes in all containers of a task.
    pub fn cluster_volume_mounts(&self) -> impl Iterator<Item = &Mount> {
        self.containers().flat_map(|it| &it.mounts).filter(|it| it.is_cluster_volume())
    }
}

#[doc(hidden)]
impl ServiceSpec {
    /// Returns the cluster volumes that the task of a slot needs: first the named ones, then those from groups.
    pub fn cluster_volume_requests(&self, slot: Slot) -> Vec<ClusterVolumeRequest> {
        let mut usages = BTreeMap::new();
        for mount in self.task_template.cluster_volume_mounts() {
            let selector = ClusterVolumeSelector::parse(&mount.source, &self.name, slot)
                .unwrap_or_else(|| ClusterVolumeSelector::Name(mount.source.clone()));
            let usage = usages.entry((selector, &mount.source)).or_insert(VolumeUsage::ReadOnly);
            if !mount.read_only {
                *usage = VolumeUsage::ReadWrite;
            }
        }
        let request = |((selector, source), usage): ((_, &String), _)| ClusterVolumeRequest {
            source: source.clone(),
            selector,
            usage,
        };
        usages.into_iter().map(request).collect()
    }
}

impl Task {
    /// Whether the task's node must stop it during a network partition, so that its cluster volumes can move.
    pub fn has_self_fencing_volume(&self) -> bool {
        self.cluster_volumes.iter().any(|it| it.is_self_fencing)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn mounts_with_one_source_share_a_volume_and_images_are_not_volumes() {
        let mount = |source: &str, read_only: bool| json!({"Type": "cluster", "Source": source, "ReadOnly": read_only});
        let mounts = [
            mount("group:pool", true),
            mount("db-{{.Task.Slot}}", true),
            mount("db-{{.Task.Slot}}", false),
            mount("swarm.invalid/site", true),
            mount("db-{{.Task.ID}}", false),
        ];
        let spec = json!({"Name": "db", "TaskTemplate": {"ContainerSpec": {"Mounts": mounts}}});
        let spec: ServiceSpec = serde_json::from_value(spec).unwrap();
        let requests = spec.cluster_volume_requests(Slot::Number(2));
        let found: Vec<_> = requests.into_iter().map(|it| (it.selector, it.usage)).collect();
        let expected = [
            (ClusterVolumeSelector::Name("db-2".to_owned()), VolumeUsage::ReadWrite),
            (ClusterVolumeSelector::Group("pool".to_owned()), VolumeUsage::ReadOnly),
        ];
        assert_eq!(found, expected);
    }
}

//! Cluster volumes in the replicated state: lookups, the services that mount them, and why one is stuck.

pub mod fencing;
pub mod operations;
pub mod placement;
pub mod successors;
#[cfg(test)]
mod tests;
mod topology;

use std::collections::BTreeSet;
use std::sync::Arc;

use swarm_domain::cluster_volume::mount::{ClusterVolumeRequest, ClusterVolumeSelector};
use swarm_domain::cluster_volume::spec::VolumeUsage;
use swarm_domain::cluster_volume::storage_class::StorageClass;
use swarm_domain::cluster_volume::{
    ClusterVolume, ClusterVolumeOperation, OperationFailure, SnapshotReference, VolumeSnapshot,
};
use swarm_domain::task::Slot;
use swarm_domain::{ClusterVolumeId, NodeId, Service, ServiceSpec};

use super::{Change, Object, Precondition, Rejection, State};

/// The number of a service's slots whose templated volume names are examined, apart from the slots that have tasks.
const MAX_EXAMINED_SLOTS: u32 = 256;

impl Change {
    /// Returns the change that stores a cluster volume, unless it has changed since it was read.
    pub fn update_cluster_volume(volume: ClusterVolume) -> Self {
        let expect = Precondition::At(volume.meta.revision);
        Self::Put { object: Object::ClusterVolume(Arc::new(volume)), expect }
    }
}

impl State {
    pub fn cluster_volume_named(&self, name: &str) -> Option<&Arc<ClusterVolume>> {
        self.cluster_volumes.values().find(|it| it.spec.name == name)
    }

    /// Looks up a cluster volume by its name or its full ID.
    pub fn find_cluster_volume(&self, text: &str) -> Option<&Arc<ClusterVolume>> {
        let by_id = || self.cluster_volumes.get(&text.parse::<ClusterVolumeId>().ok()?);
        self.cluster_volume_named(text).or_else(by_id)
    }

    /// Returns the storage classes, sorted by name.
    pub fn storage_classes(&self) -> &[StorageClass] {
        self.cluster.as_ref().map_or(&[], |it| &it.spec.storage_classes)
    }

    pub fn storage_class(&self, name: &str) -> Option<&StorageClass> {
        self.storage_classes().iter().find(|it| it.name == name)
    }

    pub fn volume_snapshot(
        &self,
        reference: &SnapshotReference,
    ) -> Option<(&ClusterVolume, &VolumeSnapshot)> {
        let volume = self.cluster_volume_named(&reference.volume)?;
        Some((volume, volume.status.snapshots.get(&reference.snapshot)?))
    }

    pub fn cluster_volumes_for<'a>(
        &'a self,
        request: &'a ClusterVolumeRequest,
    ) -> impl Iterator<Item = &'a Arc<ClusterVolume>> {
        self.cluster_volumes.values().filter(|it| request.selector.matches(&it.spec))
    }

    /// Whether a task with this spec may hold a cluster volume that its successor on another node must wait for.
    pub fn needs_exclusive_cluster_volume(&self, spec: &ServiceSpec) -> bool {
        spec.cluster_volume_requests(Slot::Number(1)).iter().any(|request| {
            let mut volumes = self.cluster_volumes_for(request);
            volumes.any(|it| it.spec.options.access_mode.is_exclusive_for(request.usage))
        })
    }

    /// Returns the name of a cluster volume that a slot mounts, and that cannot have another such task now.
    pub(super) fn cluster_volume_in_exclusive_use(
        &self,
        spec: &ServiceSpec,
        slot: Slot,
    ) -> Option<String> {
        spec.cluster_volume_requests(slot).into_iter().find_map(|request| {
            let ClusterVolumeSelector::Name(name) = request.selector else { return None };
            self.cluster_volume_named(&name)?.conflicting_user(request.usage).map(|_| name)
        })
    }

    /// Returns the services that name a cluster volume in their current spec, or have a task that may be using it.
    pub fn services_using_cluster_volume(&self, volume: &ClusterVolume) -> Vec<&Service> {
        let selector = ClusterVolumeSelector::Name(volume.spec.name.clone());
        let names_it = |service: &Service| {
            let Some(spec) = self.current_spec(service) else { return false };
            let count = spec.mode.slots().map_or(1, |it| u32::try_from(it).unwrap_or(u32::MAX));
            let mut slots = (1..=count.clamp(1, MAX_EXAMINED_SLOTS)).map(Slot::Number);
            spec.task_template.cluster_volume_mounts().next().is_some()
                && slots.any(|slot| {
                    spec.cluster_volume_requests(slot).iter().any(|it| it.selector == selector)
                })
        };
        let tasks = volume.status.attachments.values().flat_map(|it| it.users.keys());
        let with_tasks: BTreeSet<_> =
            tasks.filter_map(|id| Some(self.task(*id)?.service)).collect();
        let services = self.services.values().map(Arc::as_ref).filter(|it| !it.removing);
        services.filter(|it| with_tasks.contains(&it.id) || names_it(it)).collect()
    }

    /// Describes each reason why a cluster volume is stuck, with the next step for the user.
    pub fn cluster_volume_problems(&self, volume: &ClusterVolume) -> Vec<String> {
        let due = self.due_operations(volume);
        let failures = volume.status.failures.iter().filter(|it| due.contains(&it.operation));
        let mut problems: Vec<_> = failures.map(|it| self.describe_failure(it)).collect();
        let has_one_writer =
            volume.spec.options.access_mode.is_exclusive_for(VolumeUsage::ReadWrite);
        let blocking = volume.status.attachments.iter().filter(|(_, it)| {
            volume.status.removing
                || it.users.values().any(|user| volume.is_exclusive_user(user))
                || it.users.is_empty() && has_one_writer
        });
        let waits = blocking.filter_map(|(id, _)| self.wait_for_lost_node(volume, self.node(*id)?));
        let waits = waits.chain(fencing::wait_for_removed_node(volume));
        problems.extend(waits.map(|it| format!("the volume waits for {it}")));
        problems
    }

    fn describe_failure(&self, failure: &OperationFailure) -> String {
        use ClusterVolumeOperation as Operation;
        let host = |id: &NodeId| self.node(*id).map_or_else(|| id.to_string(), |it| it.title());
        let action = match &failure.operation {
            Operation::Create => "create the volume".to_owned(),
            Operation::Attach(node, _) => format!("attach the volume to {}", host(node)),
            Operation::Mount(node, _) => format!("mount the volume on {}", host(node)),
            Operation::Unmount(node, _) => format!("unmount the volume on {}", host(node)),
            Operation::Detach(node, _) => format!("detach the volume from {}", host(node)),
            Operation::CreateSnapshot(name) => format!("take the snapshot {name}"),
            Operation::DeleteSnapshot(name) => format!("delete the snapshot {name}"),
            Operation::Delete => "delete the volume".to_owned(),
        };
        format!("cannot {action}: {}", failure.error)
    }

    /// Returns another cluster volume that stands for the same volume of the same plugin.
    pub fn cluster_volume_with_same_data(&self, volume: &ClusterVolume) -> Option<&ClusterVolume> {
        let id = &volume.status.provisioned.as_ref()?.volume_id;
        self.cluster_volumes.values().map(Arc::as_ref).find(|other| {
            other.id != volume.id
                && other.spec.driver == volume.spec.driver
                && other.status.provisioned.as_ref().is_some_and(|it| it.volume_id == *id)
        })
    }

    /// Checks that no other cluster volume has the name of this one, or its data if it is adopted.
    pub(super) fn check_new_cluster_volume(&self, new: &ClusterVolume) -> Result<(), Rejection> {
        if let Some(other) = self.cluster_volume_with_same_data(new) {
            return Err(Rejection::NameInUse {
                kind: "cluster volume",
                name: other.spec.name.clone(),
            });
        }
        match self.cluster_volume_named(&new.spec.name) {
            Some(other) if other.id != new.id => {
                Err(Rejection::NameInUse { kind: "cluster volume", name: new.spec.name.clone() })
            }
            Some(_) | None => Ok(()),
        }
    }
}

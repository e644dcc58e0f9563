//! Records with each spec version the data that its service no longer mounts, whichever client has changed the service.
//!
//! An entry passes from version to version until the service mounts the data again, the label `swarm.data.unmounted`
//! confirms the change, or the volume is given up. `domain/volume/unmounted` compares the specs.

use std::collections::BTreeSet;
use std::sync::Arc;

use swarm_domain::cluster_volume::mount::ClusterVolumeSelector;
use swarm_domain::container::{Mount, MountKind};
use swarm_domain::service::versions::ServiceVersionHealth;
use swarm_domain::task::Slot;
use swarm_domain::volume::claim::VolumeClaimRole;
use swarm_domain::volume::image_volume::ImageVolumes;
use swarm_domain::volume::unmounted::{DataLocation, StorageKind, UnmountedData};
use swarm_domain::volume::volume_name;
use swarm_domain::{Service, ServiceId, ServiceSpec, Task, TaskState, VolumeClaim};

use crate::{Change, Object, State};

/// The maximum number of entries that a spec version stores. The oldest are kept, since they name the original data.
const MAX_ENTRIES: usize = 16;

/// The effect of a new spec on the data that a service's containers see.
#[derive(Clone, Debug, Default)]
pub struct MountChange {
    /// The data that the service does not mount with the new spec, including what earlier updates have left.
    pub unmounted: Vec<UnmountedData>,
    /// The files that give way to others without an alarm: those that the service had in place of the data to which it
    /// returns, and subpaths in which it keeps no data.
    pub replaced: Vec<UnmountedData>,
}

impl State {
    /// Returns the effect of a new spec for a service, which need not exist yet.
    pub fn mount_change(&self, service: ServiceId, next: &ServiceSpec) -> MountChange {
        if next.is_one_off() || next.is_attachment() {
            return MountChange::default();
        }
        let current =
            self.service(service).and_then(|it| Some((it, self.spec(it.id, it.current)?)));
        let mut change = match (self.primary_of_managed(next), current) {
            (Some(primary), _) => self.compare(primary.service, primary.spec, next, &[]),
            (None, Some((service, it))) => self.compare(service, &it.spec, next, &it.unmounted),
            (None, None) => {
                MountChange { unmounted: self.data_of_former_service(next), replaced: Vec::new() }
            }
        };
        change.unmounted.retain(|it| !it.is_confirmed_by(next) && self.exists(next, &it.location));
        change.replaced.retain(|it| !it.is_confirmed_by(next));
        change
    }

    /// Returns the entries to store with a service's next spec version.
    pub fn unmounted_after(&self, service: ServiceId, next: &ServiceSpec) -> Vec<UnmountedData> {
        self.mount_change(service, next).unmounted.into_iter().take(MAX_ENTRIES).collect()
    }

    /// Records the unmounted data in the new spec versions among `changes`.
    pub fn record_unmounted_data(&self, changes: &mut [Change]) {
        for change in changes {
            if let Change::Put { object: Object::SpecVersion(version), .. } = change
                && self.spec(version.service, version.number).is_none()
            {
                let unmounted = self.unmounted_after(version.service, &version.spec);
                Arc::make_mut(version).unmounted = unmounted;
            }
        }
    }

    /// Returns the data that a service no longer mounts, and that still exists as far as is known.
    pub fn unmounted_data(&self, service: &Service) -> Vec<&UnmountedData> {
        let Some(version) = self.spec(service.id, service.current) else { return Vec::new() };
        version.unmounted.iter().filter(|it| self.exists(&version.spec, &it.location)).collect()
    }

    /// Returns the hosts with a current copy of a volume that a service had; none for other locations.
    pub fn hosts_with_data(&self, spec: &ServiceSpec, location: &DataLocation) -> BTreeSet<String> {
        let data = self.data();
        let claims = self.claims_at(spec, location).filter(|it| !it.detached);
        let copies = claims.filter_map(|it| data.claimed_copy(it.node, &it.volume));
        copies.filter(|it| !data.is_missing(it)).map(|it| data.host(&it)).collect()
    }

    /// Returns the `VOLUME` paths that the images of a service spec declare, as reported by the nodes.
    pub fn reported_image_volumes(&self, spec: &ServiceSpec) -> ImageVolumes {
        let mut known = ImageVolumes::new();
        for image in spec.images_with_persistent_mounts() {
            let nodes = self.nodes.values().filter_map(|node| node.description.as_ref());
            for paths in nodes.filter_map(|node| node.image_volumes.get(image)) {
                known.entry(image.to_owned()).or_default().extend(paths.iter().cloned());
            }
        }
        known
    }

    fn compare(
        &self,
        service: &Service,
        current: &ServiceSpec,
        next: &ServiceSpec,
        earlier: &[UnmountedData],
    ) -> MountChange {
        let (returned, unmounted): (Vec<_>, Vec<_>) =
            earlier.iter().cloned().partition(|it| it.is_mounted_by(next));
        let mut change = MountChange { unmounted, replaced: Vec::new() };
        for (mount, data) in current.unmounted_by(next) {
            if current.hides_behind_image_volume(&data, &self.reported_image_volumes(current)) {
                continue;
            }
            let now = data.replacement_in(next);
            // The way back from one alarm must not raise the next.
            let is_return = returned.iter().any(|it| {
                let is_there = |now: &DataLocation| {
                    (now.kind, &now.source) == (it.location.kind, &it.location.source)
                };
                it.location.is_same(&data.location) || now.as_ref().is_some_and(is_there)
            });
            let is_data = current.keeps_data_in(mount) || self.has_written(service, mount);
            let has_subpath =
                now.as_ref().is_some_and(|it| mount.subpath().is_some() || !it.subpath.is_empty());
            if is_data && !is_return && self.may_have_used(service, &data) {
                change.unmounted.push(data);
            } else if is_data && is_return && now.is_some() || has_subpath {
                change.replaced.push(data);
            }
        }
        change
    }

    /// Whether a service has kept data in a mount's volume, which it may only read by now.
    fn has_written(&self, service: &Service, mount: &Mount) -> bool {
        mount.kind == MountKind::Volume
            && self.written_by(&service.name).any(|it| it.source == mount.source)
    }

    fn written_by<'a>(&'a self, service: &'a str) -> impl Iterator<Item = &'a Arc<VolumeClaim>> {
        let claims = self.claim_table.of_service(service);
        claims.filter(move |it| !it.detached && self.data().role(it) == VolumeClaimRole::Writer)
    }

    /// Whether a container may have run with the data. That is not so for a mistyped host path that is being corrected.
    fn may_have_used(&self, service: &Service, data: &UnmountedData) -> bool {
        let has_run = |task: &&Arc<Task>| {
            matches!(task.status.state, TaskState::Running | TaskState::Complete)
                || task.status.container.as_ref().is_some_and(|it| it.exit_code.is_some())
        };
        let numbers = self.tasks_of(service.id).filter(has_run).map(|it| it.spec);
        let numbers: BTreeSet<_> = numbers.chain(service.previous).collect();
        let mut versions = numbers.into_iter().filter_map(|it| self.spec(service.id, it));
        service.trial == ServiceVersionHealth::Passed
            || versions.any(|it| {
                // An attempt to return to the data may have failed.
                data.is_mounted_by(&it.spec)
                    || it.unmounted.iter().any(|it| it.location.source == data.location.source)
            })
    }

    /// Returns the volumes in which a removed service of the same name kept its data, and that a new spec does not mount.
    fn data_of_former_service(&self, next: &ServiceSpec) -> Vec<UnmountedData> {
        let sources: BTreeSet<_> = self.written_by(&next.name).map(|it| &it.source).collect();
        let all = sources.into_iter().map(|source| UnmountedData {
            container: String::new(),
            target: String::new(),
            location: DataLocation::volume(source),
        });
        all.filter(|it| !it.is_mounted_by(next)).collect()
    }

    /// The claims on a volume that a service had. A name with templates stands for the volumes of the service's slots.
    fn claims_at<'a>(
        &'a self,
        spec: &'a ServiceSpec,
        location: &'a DataLocation,
    ) -> impl Iterator<Item = &'a Arc<VolumeClaim>> {
        let own = self.claim_table.of_service(&spec.name).filter(|it| it.source == location.source);
        let all = own.chain(self.claim_table.on_volume(&location.source));
        all.filter(|_| location.kind == StorageKind::Volume)
    }

    /// Whether a location may still hold data. A report that a volume is empty does not count, as it may be a minute old.
    fn exists(&self, spec: &ServiceSpec, location: &DataLocation) -> bool {
        let name = volume_name(&location.source, &spec.name, Slot::Number(1));
        match (location.kind, name) {
            (StorageKind::HostPath, _) => true,
            (StorageKind::ClusterVolume, _) => {
                match ClusterVolumeSelector::parse(&location.source, &spec.name, Slot::Number(1)) {
                    Some(ClusterVolumeSelector::Name(name)) => {
                        self.cluster_volume_named(&name).is_some()
                    }
                    Some(ClusterVolumeSelector::Group(_)) | None => true,
                }
            }
            (StorageKind::Volume, _) if !location.share.is_empty() => true,
            (StorageKind::Volume, _) if self.claims_at(spec, location).next().is_some() => {
                !self.hosts_with_data(spec, location).is_empty()
            }
            (StorageKind::Volume, Some(name)) => {
                self.nodes.values().any(|it| self.data().reported(it.id, &name).is_some())
            }
            // No later task would have found a volume that is named after its task.
            (StorageKind::Volume, None) => !location.source.contains(".Task."),
        }
    }
}

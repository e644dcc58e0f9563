//! `subPath` mounts of PersistentVolumeClaims. A subpath that no other mount of the stack can see is a separate volume,
//! named after the claim and the path. Existing stacks keep their data under these names, so the rule must not change.

use std::collections::BTreeSet;

use swarm_domain::cluster_volume::spec::ClusterVolumeSpec;
use swarm_domain::container::Mount;
use swarm_domain::volume::subpath;

use super::workload::Workload;

/// The part of a PersistentVolumeClaim's volume that a mount exposes.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct VolumeSubpath {
    volume: String,
    /// The path inside the volume; empty for the whole volume.
    path: String,
}

impl VolumeSubpath {
    fn of(mount: &Mount) -> Self {
        Self { volume: mount.source.clone(), path: mount.subpath().unwrap_or_default().to_owned() }
    }

    /// Returns the name of the separate swarm volume that replaces the subpath.
    fn separate_volume(&self) -> String {
        let Self { volume, path } = self;
        if path.is_empty() {
            volume.clone()
        } else {
            format!("{volume}-{}", path.replace('/', "-"))
        }
    }
}

/// Replaces each `subPath` mount of a PersistentVolumeClaim with a mount of a separate volume. A mount is left unchanged
/// if another mount exposes the same files or would get the same volume name. A separate volume has the storage class of its
/// claim.
pub(super) fn use_separate_volumes(
    workloads: &mut [Workload<'_>],
    class_claims: &mut Vec<ClusterVolumeSpec>,
) {
    let all: BTreeSet<VolumeSubpath> =
        workloads.iter_mut().flat_map(claim_mounts).map(|it| VolumeSubpath::of(it)).collect();
    for mount in workloads.iter_mut().flat_map(claim_mounts) {
        let own = VolumeSubpath::of(mount);
        let name = own.separate_volume();
        let conflicts = |other: &VolumeSubpath| {
            other.volume == own.volume && subpath::overlap(&other.path, &own.path)
                || other.separate_volume() == name
        };
        let fits_in_name =
            own.path.chars().all(|it| it.is_ascii_alphanumeric() || "/_.-".contains(it));
        if fits_in_name && !all.iter().filter(|other| **other != own).any(conflicts) {
            let is_known = class_claims.iter().any(|it| it.name == name);
            let claim = class_claims.iter().find(|it| it.name == own.volume && !is_known).cloned();
            class_claims.extend(claim.map(|it| ClusterVolumeSpec { name: name.clone(), ..it }));
            mount.source = name;
            mount.remove_subpath();
        }
    }
}

/// The mounts of local persistent volumes in all containers of a workload.
fn claim_mounts<'w>(workload: &'w mut Workload<'_>) -> impl Iterator<Item = &'w mut Mount> {
    let mounts = workload.service.spec.task_template.containers_mut().flat_map(|it| &mut it.mounts);
    let has_driver =
        |it: &Mount| it.extra.get("VolumeOptions").is_some_and(|it| it["DriverConfig"].is_object());
    mounts.filter(move |it| it.is_persistent_volume() && !has_driver(it))
}

//! `subPath` mounts of PersistentVolumeClaims. A subpath that no other mount of the stack can see is a separate volume,
//! named after the claim and the path. Existing stacks keep their data under these names, so the rule must not change.

use std::collections::BTreeSet;

use swarm_domain::cluster_volume::spec::ClusterVolumeSpec;
use swarm_domain::container::Mount;
use swarm_domain::volume::subpath;

use super::workload::Workload;

/// Replaces each `subPath` mount of a PersistentVolumeClaim with a mount of a separate volume. A mount is left unchanged
/// if another mount exposes the same files or would get the same volume name. A separate volume has the storage class of its
/// claim.
pub(super) fn use_separate_volumes(
    workloads: &mut [Workload<'_>],
    class_claims: &mut Vec<ClusterVolumeSpec>,
) {
    let location = |it: &Mount| (it.source.clone(), it.subpath().unwrap_or_default().to_owned());
    let all: BTreeSet<(String, String)> =
        workloads.iter_mut().flat_map(claim_mounts).map(|it| location(it)).collect();
    for mount in workloads.iter_mut().flat_map(claim_mounts) {
        let own = location(mount);
        let name = volume_name(&own);
        let conflicts = |other: &(String, String)| {
            other.0 == own.0 && subpath::overlap(&other.1, &own.1) || volume_name(other) == name
        };
        let fits_in_name =
            own.1.chars().all(|it| it.is_ascii_alphanumeric() || "/_.-".contains(it));
        if fits_in_name && !all.iter().filter(|other| **other != own).any(conflicts) {
            let is_known = class_claims.iter().any(|it| it.name == name);
            let claim = class_claims.iter().find(|it| it.name == own.0 && !is_known).cloned();
            class_claims.extend(claim.map(|it| ClusterVolumeSpec { name: name.clone(), ..it }));
            mount.source = name;
            mount.remove_subpath();
        }
    }
}

/// Returns the name of the separate swarm volume that replaces a `subPath` of a PersistentVolumeClaim's volume.
fn volume_name((volume, subpath): &(String, String)) -> String {
    if subpath.is_empty() {
        volume.clone()
    } else {
        format!("{volume}-{}", subpath.replace('/', "-"))
    }
}

/// The mounts of local persistent volumes in all containers of a workload.
fn claim_mounts<'w>(workload: &'w mut Workload<'_>) -> impl Iterator<Item = &'w mut Mount> {
    let mounts = workload.service.spec.task_template.containers_mut().flat_map(|it| &mut it.mounts);
    let has_driver =
        |it: &Mount| it.extra.get("VolumeOptions").is_some_and(|it| it["DriverConfig"].is_object());
    mounts.filter(move |it| it.is_persistent_volume() && !has_driver(it))
}

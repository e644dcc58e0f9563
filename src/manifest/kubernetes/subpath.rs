//! `subPath` mounts of PersistentVolumeClaims. Each such mount becomes a separate volume, so that the directory need not
//! exist beforehand. If another mount covers a parent or child directory, the mount must instead be a real subpath of the
//! PersistentVolumeClaim's volume.

use std::collections::{BTreeMap, BTreeSet};

use super::object::ObjectStore;
use super::workload::Workload;
use crate::domain::container::Mount;

/// The `subPath` mounts that became separate volumes: maps each such volume's name to the volume of its
/// PersistentVolumeClaim and the path within that volume.
pub(super) type SubpathVolumes = BTreeMap<String, (String, String)>;

/// Finds `subPath` mounts that were converted to separate volumes but overlap with other mounts, and turns them back into
/// subpaths of their PersistentVolumeClaim's volume.
pub(super) fn resolve_overlaps(workloads: &mut [Workload<'_>], store: &ObjectStore<'_>) {
    let parts = std::mem::take(&mut store.generated.borrow_mut().parts);
    if parts.is_empty() {
        return;
    }
    let whole: BTreeSet<String> =
        workloads.iter_mut().flat_map(mounts).map(|it| it.source.clone()).collect();
    let is_above =
        |one: &str, other: &str| other.strip_prefix(one).is_some_and(|it| it.starts_with('/'));
    let is_shared = |name: &String, claim: &String, path: &str| {
        let others = parts.iter().filter(|(other, (of, _))| *other != name && of == claim);
        whole.contains(claim)
            || others
                .map(|(_, (_, other))| other)
                .any(|other| is_above(path, other) || is_above(other, path))
    };
    for workload in workloads {
        let mut subpaths = Vec::new();
        for mount in mounts(workload) {
            let Some((claim, path)) = parts.get(&mount.source) else { continue };
            if !is_shared(&mount.source, claim, path) {
                continue;
            }
            mount.source.clone_from(claim);
            let options = mount.extra.entry("VolumeOptions".to_owned()).or_default();
            options["Subpath"] = path.clone().into();
            subpaths.push(path.clone());
        }
        for path in subpaths {
            let message = format!(
                "{}: the directory {path} of its volume must exist, and the node needs Docker Engine 26 or newer",
                workload.name
            );
            store.log.warn(workload.position, message);
        }
    }
}

/// The mounts of all containers of a workload.
fn mounts<'w>(workload: &'w mut Workload<'_>) -> impl Iterator<Item = &'w mut Mount> {
    let template = &mut workload.service.spec.task_template;
    let auxiliaries = template.companions.iter_mut().map(|it| &mut it.container_spec);
    auxiliaries.chain([&mut template.container_spec]).flat_map(|it| &mut it.mounts)
}

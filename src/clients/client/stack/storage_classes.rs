//! Turns the PersistentVolumeClaims of manifests into cluster volumes, if an admin has defined their storage class.
//!
//! A claim keeps the kind of volume that it has. So defining or removing a class never gives a service an empty volume.

use std::collections::BTreeSet;

use anyhow::ensure;
use swarm_domain::cluster_volume::spec::ClusterVolumeSpec;
use swarm_domain::container::MountKind;
use swarm_domain::task::Slot;
use swarm_domain::volume::{LABEL_WRITABLE, volume_name};
use swarm_manifest::{Stack, StackService};

use super::list_with_canaries;
use crate::Client;
use crate::filters::FilterArgs;

/// The names of what the cluster has already.
#[derive(Debug, Default)]
struct ExistingStorage {
    classes: BTreeSet<String>,
    cluster_volumes: BTreeSet<String>,
    /// The local volumes of all nodes, and the sources of the stack's deployed mounts of local volumes.
    local_volumes: BTreeSet<String>,
}

/// Replaces the local volumes of a stack's claims with cluster volumes where that applies.
pub(super) async fn resolve(client: &Client, stack: &mut Stack) -> anyhow::Result<()> {
    if stack.storage_class_claims.is_empty() {
        return Ok(());
    }
    let mut existing = ExistingStorage {
        classes: client.list_storage_classes().await?.into_iter().map(|it| it.name).collect(),
        cluster_volumes: client
            .list_cluster_volumes()
            .await?
            .into_iter()
            .map(|it| it.name)
            .collect(),
        local_volumes: BTreeSet::new(),
    };
    if !existing.classes.is_empty() {
        let volumes = client.list_volumes(&FilterArgs::default(), false).await?;
        existing.local_volumes.extend(volumes.into_iter().map(|it| it.name));
        for service in list_with_canaries(client, &stack.name).await? {
            let mounts = service.spec.task_template.containers().flat_map(|it| &it.mounts);
            existing
                .local_volumes
                .extend(mounts.filter(|it| it.is_persistent_volume()).map(|it| it.source.clone()));
        }
    }
    convert(stack, &existing)
}

fn convert(stack: &mut Stack, existing: &ExistingStorage) -> anyhow::Result<()> {
    for mut claim in std::mem::take(&mut stack.storage_class_claims) {
        let names: BTreeSet<_> =
            stack.services.values().flat_map(|it| volume_names(it, &claim.name)).collect();
        let is_local = existing.local_volumes.contains(&claim.name)
            || !names.is_disjoint(&existing.local_volumes);
        let is_new_in_class = existing.classes.contains(&claim.storage_class) && !is_local;
        if !is_new_in_class && names.is_disjoint(&existing.cluster_volumes) {
            continue;
        }
        let containers =
            stack.services.values_mut().flat_map(|it| it.spec.task_template.containers_mut());
        for mount in containers.flat_map(|it| &mut it.mounts).filter(|it| it.source == claim.name) {
            ensure!(
                mount.subpath().is_none(),
                "volume {} has the storage class {}, so its subPath mounts must not overlap with other mounts of it",
                claim.name,
                claim.storage_class
            );
            let options = mount.extra.remove("VolumeOptions").unwrap_or_default();
            let group = options["Labels"][LABEL_WRITABLE].as_str().and_then(|it| it.parse().ok());
            claim.writable_group = claim.writable_group.max(group);
            mount.kind = MountKind::Cluster;
        }
        stack
            .cluster_volumes
            .extend(names.into_iter().map(|name| ClusterVolumeSpec { name, ..claim.clone() }));
    }
    Ok(())
}

/// Returns the volumes that the replicas of a service mount with this source, which may be a template.
fn volume_names(service: &StackService, source: &str) -> Vec<String> {
    let mut mounts = service.spec.task_template.containers().flat_map(|it| &it.mounts);
    if !mounts.any(|it| it.source == source) {
        return Vec::new();
    }
    let autoscaled = service.autoscale.as_ref().map(|it| *it.replica_range().end());
    let replicas = service.spec.replicas().max(autoscaled);
    let count = u32::try_from(replicas.unwrap_or(1)).unwrap_or(u32::MAX).max(1);
    let count = if source.contains("{{") { count } else { 1 };
    (1..=count).filter_map(|it| volume_name(source, &service.spec.name, Slot::Number(it))).collect()
}

//! The volumes of a file that have Docker's `x-cluster-spec`, and the mounts of cluster volumes.

use swarm_domain::cluster_volume::mount::GROUP_PREFIX;
use swarm_domain::cluster_volume::spec::{
    CapacityRange, ClusterVolumeOptions, ClusterVolumeSpec, FileSystemOptions, Topology,
    TopologyRequirement, VolumeAccessMode, VolumeSecret,
};
use swarm_domain::container::{Mount, MountKind};
use swarm_values::number;

use super::objects::{DeclaredObjects, with_stack_label};
use crate::fields::YamlMappingReader;

/// Reads a volume as a cluster volume, without its name; `None` if it has no `x-cluster-spec`.
pub(super) fn read(volume: &YamlMappingReader<'_>, stack: &str) -> Option<ClusterVolumeSpec> {
    let fields = volume.nested("x-cluster-spec")?;
    let secrets = fields.items("secrets").into_iter().map(|it| {
        let (key, secret) =
            (it.text("key").unwrap_or_default(), it.text("secret").unwrap_or_default());
        it.reject_unknown();
        VolumeSecret { key, secret }
    });
    let options = ClusterVolumeOptions {
        secrets: secrets.collect(),
        group: fields.text("group").unwrap_or_default(),
        access_mode: section(&fields, "access_mode", access_mode),
        accessibility_requirements: section(&fields, "accessibility_requirements", |it| {
            TopologyRequirement {
                requisite: topologies(it, "requisite"),
                preferred: topologies(it, "preferred"),
            }
        }),
        capacity_range: section(&fields, "capacity_range", |it| CapacityRange {
            required_bytes: it.parsed("required_bytes", number::bytes).unwrap_or_default(),
            limit_bytes: it.parsed("limit_bytes", number::bytes).unwrap_or_default(),
        }),
        availability: fields.parsed("availability", str::parse).unwrap_or_default(),
    };
    fields.reject_unknown();
    let driver = volume.text("driver").unwrap_or_default();
    if driver.is_empty() {
        volume.error("driver", "a cluster volume needs the name of a CSI plugin");
    }
    Some(ClusterVolumeSpec {
        driver,
        driver_opts: volume.pairs("driver_opts"),
        labels: with_stack_label(volume.pairs("labels"), stack),
        options,
        ..ClusterVolumeSpec::default()
    })
}

/// Reads an optional mapping that may have no unknown keys.
fn section<T: Default>(
    fields: &YamlMappingReader<'_>,
    name: &'static str,
    read: impl FnOnce(&YamlMappingReader<'_>) -> T,
) -> T {
    let Some(section) = fields.nested(name) else { return T::default() };
    let value = read(&section);
    section.reject_unknown();
    value
}

fn access_mode(fields: &YamlMappingReader<'_>) -> VolumeAccessMode {
    if fields.get("block_volume").is_some() {
        fields.error("block_volume", "raw block volumes are not supported: use mount_volume");
    }
    VolumeAccessMode {
        scope: fields.parsed("scope", str::parse).unwrap_or_default(),
        sharing: fields.parsed("sharing", str::parse).unwrap_or_default(),
        mount_volume: section(fields, "mount_volume", |it| FileSystemOptions {
            fs_type: it.text("fs_type").unwrap_or_default(),
            mount_flags: it.texts("mount_flags"),
        }),
        block_volume: None,
    }
}

fn topologies(fields: &YamlMappingReader<'_>, name: &'static str) -> Vec<Topology> {
    let read = |item: YamlMappingReader<'_>| {
        let segments = item.pairs("segments");
        item.reject_unknown();
        Topology { segments }
    };
    fields.items(name).into_iter().map(read).collect()
}

/// Turns a mount of a volume with `x-cluster-spec` into a mount of the type `cluster`, and gives every such mount the name
/// that its volume has in the swarm. The name of a group stays as it is, as in Docker.
pub(super) fn resolve_mount(mount: &mut Mount, objects: &DeclaredObjects) -> Result<(), String> {
    let declared = objects.volumes.get(&mount.source);
    let has_cluster_spec = objects.cluster_volumes.contains_key(&mount.source);
    if mount.kind == MountKind::Volume && has_cluster_spec {
        mount.kind = MountKind::Cluster;
    }
    if mount.kind != MountKind::Cluster
        || mount.is_image_mount()
        || mount.source.starts_with(GROUP_PREFIX)
    {
        return Ok(());
    }
    let source = &mount.source;
    let declared = declared.ok_or_else(|| format!("undefined volume {source:?}"))?;
    if declared.definition.is_some() && !has_cluster_spec {
        return Err(format!(
            "volume {source} needs `x-cluster-spec` or `external: true` for `type: cluster`"
        ));
    }
    if mount.extra.contains_key("VolumeOptions") {
        return Err(format!(
            "cluster volume {source} cannot be mounted with `nocopy` or `subpath`"
        ));
    }
    mount.source.clone_from(&declared.name);
    Ok(())
}

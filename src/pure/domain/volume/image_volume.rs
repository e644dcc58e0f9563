//! Detects `VOLUME`s of an image that are located below a mount of its container.
//!
//! The engine covers such a path with a new anonymous volume for each container. Data written there appears to be in the
//! mounted volume, but is lost whenever the task is replaced.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde_json::Value;

use crate::ServiceSpec;
use crate::container::{ContainerSpec, Mount, MountKind};

/// The paths that images declare as `VOLUME`s, by the image as specs name it.
pub type ImageVolumes = BTreeMap<String, BTreeSet<String>>;

/// The `VOLUME`s in the `Config` field of the engine's image description.
pub fn declared_volumes(config: &Value) -> BTreeSet<String> {
    config["Volumes"].as_object().into_iter().flat_map(|paths| paths.keys().cloned()).collect()
}

/// Whether a mount is meant to persist what the container writes.
fn is_persistent(mount: &Mount) -> bool {
    let outlives_task =
        matches!(mount.kind, MountKind::Volume | MountKind::Bind) || mount.is_cluster_volume();
    outlives_task && !mount.source.is_empty() && !mount.read_only
}

/// Returns the persistent mount below which an image declares a `VOLUME`, if any. That `VOLUME` hides part of the mount.
pub(super) fn shadowed_mount<'a>(container: &'a ContainerSpec, volume: &str) -> Option<&'a Mount> {
    // The engine takes a relative `VOLUME` as one below the root.
    let volume = Path::new("/").join(volume);
    let above = container.mounts.iter().filter(|mount| volume.starts_with(&mount.target));
    let nearest = above.max_by_key(|mount| Path::new(&mount.target).components().count())?;
    (is_persistent(nearest) && Path::new(&nearest.target) != volume).then_some(nearest)
}

#[doc(hidden)]
impl ServiceSpec {
    /// The images whose `VOLUME`s could hide part of a persistent mount: the images of all containers with such a mount,
    /// including sidecars.
    pub fn images_with_persistent_mounts(&self) -> impl Iterator<Item = &str> {
        let containers = self.task_template.containers();
        containers.filter(|it| it.mounts.iter().any(is_persistent)).map(|it| it.image.as_str())
    }

    /// Returns a warning for each `VOLUME` below a persistent mount, for the images in `known`.
    pub fn image_volume_warnings(&self, known: &ImageVolumes) -> Vec<String> {
        let mut warnings = Vec::new();
        for container in self.task_template.containers() {
            let image = container.image.split('@').next().unwrap_or_default();
            for volume in known.get(&container.image).into_iter().flatten() {
                let Some(mount) = shadowed_mount(container, volume) else { continue };
                let (service, source, target) = (&self.name, &mount.source, &mount.target);
                warnings.push(format!(
                    "service {service} loses the data in {volume} whenever a task is replaced: image {image} declares \
                     that path as a VOLUME, so it is not part of {source}, mounted at {target}. Mount a volume at \
                     {volume} itself; copy out what a running task has there first (`swarm cp`)"
                ));
            }
        }
        warnings
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::container::auxiliary::AuxiliarySpec;

    fn container(mounts: &Value) -> ContainerSpec {
        serde_json::from_value(json!({"Image": "db:1@sha256:0", "Mounts": mounts})).unwrap()
    }

    fn warnings(spec: &ServiceSpec) -> Vec<String> {
        let paths = declared_volumes(&json!({"Volumes": {"/var/db/data": {}}}));
        spec.image_volume_warnings(&[("db:1@sha256:0".to_owned(), paths)].into())
    }

    #[test]
    fn only_a_volume_below_a_persistent_mount_is_a_warning() {
        let volume = |target: &str| json!({"Type": "volume", "Source": "db", "Target": target});
        let tmpfs = |target: &str| json!({"Type": "tmpfs", "Target": target});
        for (mounts, expected) in [
            (json!([volume("/var/db")]), 1),
            (json!([volume("/var/"), volume("/var/db/")]), 1),
            (json!([{"Type": "bind", "Source": "/srv", "Target": "/var"}]), 1),
            (json!([volume("/var/db/data/")]), 0),
            (json!([volume("/var/db/da")]), 0),
            (json!([volume("/var/db"), tmpfs("/var/db/data")]), 0),
            (json!([volume("/var"), tmpfs("/var/db")]), 0),
            (json!([{"Type": "volume", "Target": "/var/db"}]), 0),
            (json!([{"Type": "volume", "Source": "db", "Target": "/var", "ReadOnly": true}]), 0),
        ] {
            let mut spec = ServiceSpec::default();
            spec.task_template.container_spec = container(&mounts);
            assert_eq!(warnings(&spec).len(), expected, "{mounts}");
        }
    }

    #[test]
    fn a_sidecar_counts_too() {
        let mut spec = ServiceSpec { name: "shop".to_owned(), ..ServiceSpec::default() };
        let container_spec =
            container(&json!([{"Type": "volume", "Source": "files", "Target": "/var/db"}]));
        spec.task_template
            .companions
            .push(AuxiliarySpec { container_spec, ..AuxiliarySpec::default() });
        assert_eq!(spec.images_with_persistent_mounts().collect::<Vec<_>>(), ["db:1@sha256:0"]);
        let warning = warnings(&spec).concat();
        assert!(warning.starts_with("service shop loses the data in /var/db/data"), "{warning}");
        assert!(warning.contains("image db:1 declares") && warning.contains("of files"));
    }
}

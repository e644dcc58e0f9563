//! Image mounts: the files of a cluster image as a read-only directory or file in a container (Docker's mount type
//! `image`). The agent unpacks and mounts the image itself, because Docker Engine has such mounts only from version 28.
//!
//! The type `image` is read as [`MountKind::Cluster`] and written as `cluster`. Clients of earlier releases cannot list
//! services if one spec has a mount type that they do not know, and earlier managers refuse the type `cluster`.

use serde_json::json;

use super::subpath;
use crate::cluster_image::{ClusterImageReference, ImageContent, ImageLayer};
use crate::collections::CollectMap as _;
use crate::container::{Mount, MountKind};
use crate::service::TaskTemplate;

/// The field of a mount with the options of an image mount.
pub const IMAGE_OPTIONS: &str = "ImageOptions";
/// The maximum total size of the files in a mounted image, in bytes.
pub const MAX_IMAGE_MOUNT_BYTES: u64 = 1 << 30;
/// The maximum number of files, directories and links in a mounted image.
pub const MAX_IMAGE_MOUNT_ENTRIES: usize = 100_000;
/// The maximum number of components of a path in a mounted image.
pub const MAX_IMAGE_MOUNT_DEPTH: usize = 64;

#[doc(hidden)]
impl Mount {
    /// Creates an image mount. `subpath` is the file or directory of the image to mount; empty for the whole image.
    pub fn of_image(source: String, subpath: &str, target: String) -> Self {
        let options = if subpath.is_empty() { json!({}) } else { json!({"Subpath": subpath}) };
        let extra = [(IMAGE_OPTIONS.to_owned(), options)].into_iter().collect_map();
        Self { kind: MountKind::Cluster, source, target, read_only: true, extra }
    }

    /// Returns the cluster image that the mount shows; `None` if the mount is not an image mount.
    pub fn mounted_image(&self) -> Option<ClusterImageReference> {
        let source = (self.kind == MountKind::Cluster).then_some(&self.source)?;
        ClusterImageReference::parse(source).ok().flatten()
    }

    /// Whether the mount has the options of an image mount, or a cluster image as its source.
    pub fn is_image_mount(&self) -> bool {
        self.extra.contains_key(IMAGE_OPTIONS) || self.mounted_image().is_some()
    }

    /// Returns the file or directory of the image that an image mount shows; empty for the whole image.
    pub fn image_subpath(&self) -> &str {
        self.extra.get(IMAGE_OPTIONS).and_then(|it| it["Subpath"].as_str()).unwrap_or_default()
    }

    /// Checks the subpath and the options of an image mount.
    pub(crate) fn check_image_options(&self) -> Result<(), String> {
        let is_set = |name: &&str| self.extra.get(*name).is_some_and(|it| !it.is_null());
        match ["BindOptions", "VolumeOptions", "TmpfsOptions"].into_iter().find(is_set) {
            Some(name) => Err(format!("field {name} must not be specified")),
            None => subpath::check(self.image_subpath()),
        }
    }
}

impl ImageContent {
    pub fn mounted_layer(&self) -> Result<ImageLayer, &'static str> {
        match self.platforms.first().map(|it| it.layers.as_slice()) {
            Some([layer]) if self.platforms.iter().all(|it| it.layers == [*layer]) => Ok(*layer),
            _ => Err(
                "only an image with one layer can be mounted: build it with `FROM scratch` and one `COPY`",
            ),
        }
    }
}

#[doc(hidden)]
impl TaskTemplate {
    /// Returns the cluster images that the task's containers mount.
    pub fn mounted_images(&self) -> impl Iterator<Item = ClusterImageReference> {
        self.containers().flat_map(|it| &it.mounts).filter_map(Mount::mounted_image)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dockers_type_is_accepted_and_written_as_one_that_earlier_clients_parse() {
        let mut given = json!({
            "Type": "image", "Source": "swarm.invalid/shop/site", "Target": "/srv", "ImageOptions": {"Subpath": "public"},
        });
        let mount: Mount = serde_json::from_value(given.clone()).unwrap();
        assert_eq!(mount.mounted_image().unwrap().repository.as_str(), "shop/site");
        assert_eq!(mount.image_subpath(), "public");
        given["Type"] = "cluster".into();
        assert_eq!(json!(mount), given);
        assert_eq!(Mount { source: "nginx".to_owned(), ..mount.clone() }.mounted_image(), None);
        let outside = Mount::of_image(mount.source, "../etc", mount.target);
        assert!(outside.check_image_options().unwrap_err().contains("contains '..'"));
    }
}

//! The names of the objects that stand for relative paths. They must never change between releases, because a service
//! finds its volume by its name.
//!
//! A name depends on the path and not on the content, whose digest would let viewers guess a short secret.

use swarm_domain::cluster_image::reference::InvalidImageName;
use swarm_domain::cluster_image::{ContentDigest, ImageRepository};
use swarm_domain::container::Mount;
use swarm_manifest::RelativePath;

/// The label on a volume, secret or config that holds the relative path which the object stands for.
pub(super) const LABEL_PATH: &str = "com.docker.stack.path";
/// The maximum number of characters of a file's name in an object's name. Docker allows 64 for the whole name.
const MAX_FILE_NAME_LENGTH: usize = 16;

/// Returns the name of the volume, secret or config for a relative path, such as `shop_nginx-conf-1f0e3dad`.
pub(super) fn object(stack: &str, path: &RelativePath) -> String {
    format!("{stack}_{}", unique_name(path))
}

/// Returns the repository of the images for a relative path, such as `shop/site-6b86b273`.
pub(super) fn repository(
    stack: &str,
    path: &RelativePath,
) -> Result<ImageRepository, InvalidImageName> {
    ImageRepository::in_stack(stack, &unique_name(path))
}

pub(super) fn is_path_volume(mount: &Mount) -> bool {
    mount.extra.get("VolumeOptions").is_some_and(|it| it["Labels"][LABEL_PATH].is_string())
}

/// Returns the letters and digits of the path's last component, and a digest of the whole path. The digest keeps the name
/// apart from those of other paths and of the objects that the files declare.
fn unique_name(path: &RelativePath) -> String {
    let last = path.name.rsplit('/').next().unwrap_or_default().to_ascii_lowercase();
    let last: String = last.chars().take(MAX_FILE_NAME_LENGTH).collect();
    let words = last.split(|it: char| !it.is_ascii_alphanumeric()).filter(|it| !it.is_empty());
    let digest = ContentDigest::of(path.name.as_bytes()).hex();
    words.chain([&digest[..8]]).collect::<Vec<_>>().join("-")
}

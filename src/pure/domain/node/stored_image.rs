//! The images on a node's disk, and the rules for pruning unused ones.

use std::collections::BTreeSet;

use serde::Deserialize;

use super::pulled_images::{PulledImages, familiar};
use crate::cluster_image::reference::{digest_of_engine_name, engine_image_name};

/// An image on a node's disk, as the Docker Engine lists it.
#[derive(Clone, Debug, PartialEq, Eq, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct StoredImage {
    pub id: String,
    /// The image's tags; absent if a newer image has taken them.
    pub repo_tags: Option<Vec<String>>,
    /// The image's repository digests.
    pub repo_digests: Option<Vec<String>>,
    /// The size on disk in bytes, including shared layers.
    pub size: u64,
    /// The number of containers that use the image; -1 if the Docker Engine did not count them.
    pub containers: i64,
}

/// The reason why an image must not be pruned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ImageKeepReason {
    /// A container uses the image, even if it has exited.
    Container,
    /// A service runs the image, or would after a rollback.
    Service,
    /// The image was built or loaded on the node, and no registry is known to have it.
    Built,
    /// The swarm has no record of having pulled the image, and the engine does not tell where the image came from. The
    /// containerd image store gives pulled, built and loaded images the same kind of digest.
    UnknownOrigin,
}

impl ImageKeepReason {
    /// Returns the name of the reason in the API.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Container => "container",
            Self::Service => "service",
            Self::Built => "built",
            Self::UnknownOrigin => "unknown-origin",
        }
    }
}

impl StoredImage {
    /// The reason to keep the image on its node; `None` if it can be pruned. `containers` holds the image names or IDs of
    /// the node's containers, and `pulled` is the node's record of pulls.
    pub fn keep_reason(
        &self,
        containers: &BTreeSet<&str>,
        services: &[&str],
        pulled: &PulledImages,
    ) -> Option<ImageKeepReason> {
        let mut names = self.tags().into_iter().chain([self.id.as_str()]);
        if self.containers > 0 || names.any(|name| containers.contains(name)) {
            Some(ImageKeepReason::Container)
        } else if services.iter().any(|image| self.is_referenced_by(image)) {
            Some(ImageKeepReason::Service)
        } else if self.tags().iter().all(|tag| digest_of_engine_name(tag).is_some()) {
            // The image has no tags, or only those of cluster images, which the node can fetch again.
            None
        } else if self.digests().is_empty() {
            Some(ImageKeepReason::Built)
        } else if self.needs_pull_record() && !self.is_recorded_in(pulled) {
            Some(ImageKeepReason::UnknownOrigin)
        } else {
            None
        }
    }

    /// Whether the engine's metadata cannot tell if the image was pulled or built locally, so that the node's own record
    /// of pulled images is needed. This is the case with the containerd image store.
    pub fn needs_pull_record(&self) -> bool {
        self.digests().iter().any(|digest| digest.ends_with(&self.id))
    }

    /// Whether the node's record of pulled images shows that the swarm has pulled this image under every tag that the
    /// image has. The containerd image store also lists a reference by digest as a tag.
    fn is_recorded_in(&self, pulled: &PulledImages) -> bool {
        pulled.get(&self.id).is_some_and(|pulled| {
            self.tags().into_iter().all(|tag| tag.contains('@') || pulled.tags.contains(tag))
        })
    }

    /// The image's names in the form `repository:tag`.
    pub fn tags(&self) -> Vec<&str> {
        without_placeholder(self.repo_tags.as_deref(), "<none>:<none>")
    }

    fn digests(&self) -> Vec<&str> {
        without_placeholder(self.repo_digests.as_deref(), "<none>@<none>")
    }

    /// Whether a service's spec names the image.
    fn is_referenced_by(&self, image: &str) -> bool {
        let image = &*engine_image_name(image);
        match image.split_once('@') {
            Some((_, digest)) => self.digests().iter().any(|known| known.ends_with(digest)),
            None => image == self.id || self.tags().contains(&familiar(image).as_str()),
        }
    }
}

/// The image names that the Docker Engine lists, without its `<none>` placeholder.
fn without_placeholder<'a>(names: Option<&'a [String]>, nothing: &str) -> Vec<&'a str> {
    names.unwrap_or_default().iter().map(String::as_str).filter(|it| *it != nothing).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster_image::ContentDigest;
    use crate::cluster_image::reference::CLUSTER_REGISTRY;

    #[test]
    fn an_image_is_pruned_only_if_unused_and_pullable() {
        let list = |names: &[&str]| Some(names.iter().map(|it| (*it).to_owned()).collect());
        let image = |tags: &[&str], digests: &[&str]| StoredImage {
            id: "sha256:id".to_owned(),
            repo_tags: list(tags),
            repo_digests: list(digests),
            ..StoredImage::default()
        };
        let pulled = image(&["nginx:1.27"], &["nginx@sha256:aa"]);
        let (none, record) = (BTreeSet::new(), PulledImages::new());
        assert_eq!(pulled.keep_reason(&none, &["nginx:1.28"], &record), None);
        let one = BTreeSet::from(["nginx:1.27"]);
        assert_eq!(pulled.keep_reason(&one, &[], &record), Some(ImageKeepReason::Container));
        for spec in ["nginx:1.27", "docker.io/library/nginx:1.27", "r.io/nginx:9@sha256:aa"] {
            assert_eq!(
                pulled.keep_reason(&none, &[spec], &record),
                Some(ImageKeepReason::Service),
                "{spec}"
            );
        }
        assert_eq!(pulled.keep_reason(&none, &["nginx:1.27@sha256:bb"], &record), None);
        let latest = image(&["localhost:5000/app:latest"], &["localhost:5000/app@sha256:cc"]);
        assert_eq!(
            latest.keep_reason(&none, &["localhost:5000/app"], &record),
            Some(ImageKeepReason::Service)
        );
        let built = image(&["mine:1"], &[]);
        assert_eq!(built.keep_reason(&none, &[], &record), Some(ImageKeepReason::Built));
        // An image that a newer build has replaced.
        let replaced = image(&["<none>:<none>"], &["<none>@<none>"]);
        assert_eq!(replaced.keep_reason(&none, &["mine:1"], &record), None);
    }

    #[test]
    fn a_cluster_image_is_pruned_unless_a_service_or_another_tag_needs_it() {
        let spec = format!("{CLUSTER_REGISTRY}/shop/web:1@{}", ContentDigest::of(b""));
        let (none, record) = (BTreeSet::new(), PulledImages::new());
        for digests in [Vec::new(), vec!["web@sha256:id".to_owned()]] {
            let mut image = StoredImage {
                id: "sha256:id".to_owned(),
                repo_tags: Some(vec![engine_image_name(&spec)]),
                repo_digests: Some(digests),
                ..StoredImage::default()
            };
            assert_eq!(image.keep_reason(&none, &[], &record), None);
            assert_eq!(image.keep_reason(&none, &[&spec], &record), Some(ImageKeepReason::Service));
            image.repo_tags.get_or_insert_default().push("built-here:1".to_owned());
            assert!(image.keep_reason(&none, &[], &record).is_some());
        }
    }

    #[test]
    fn containerd_image_is_pruned_only_if_the_swarm_pulled_all_its_tags() {
        let reason = |tags: &[&str], record: &PulledImages| {
            let image = StoredImage {
                id: "sha256:id".to_owned(),
                repo_tags: Some(tags.iter().map(|it| (*it).to_owned()).collect()),
                repo_digests: Some(vec!["app@sha256:id".to_owned()]),
                ..StoredImage::default()
            };
            image.keep_reason(&BTreeSet::new(), &[], record)
        };
        let (mut record, kept) = (PulledImages::new(), Some(ImageKeepReason::UnknownOrigin));
        record.entry("sha256:older".to_owned()).or_default().add_pull("app", String::new());
        assert_eq!(reason(&["app:latest"], &record), kept, "a build has taken the tag");
        let mut pull = |reference| {
            record.entry("sha256:id".to_owned()).or_default().add_pull(reference, String::new());
            record.clone()
        };
        let by_digest = pull("app:latest@sha256:id");
        assert_eq!(reason(&["app@sha256:id"], &by_digest), None);
        assert_eq!(reason(&["app:latest"], &by_digest), kept);
        let by_tag = pull("docker.io/library/app");
        assert_eq!(reason(&["app:latest"], &by_tag), None);
        assert_eq!(reason(&["app:latest", "mine:1"], &by_tag), kept);
    }
}

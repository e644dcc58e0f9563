//! The images on a node's disk, and the rules for pruning unused ones.

use std::collections::BTreeSet;

use serde::Deserialize;

/// The Docker Hub prefixes that engines omit from listed image names.
const HUB: [&str; 3] = ["docker.io/library/", "index.docker.io/", "docker.io/"];

/// An image on a node's disk, as the Docker Engine lists it.
#[derive(Clone, Debug, PartialEq, Eq, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct StoredImage {
    /// The engine's id.
    pub id: String,
    /// The image's tags; absent if a newer image has taken them.
    pub repo_tags: Option<Vec<String>>,
    /// The image's repository digests.
    pub repo_digests: Option<Vec<String>>,
    /// The size on disk in bytes, including shared layers.
    pub size: u64,
    /// The number of containers that the engine counted; -1 if it did not count.
    pub containers: i64,
}

/// The reason why an image must not be pruned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ImageKeepReason {
    /// A container uses the image, even if it has exited.
    Container,
    /// A service runs the image, or would after a rollback.
    Service,
    /// The image is not known to be in a registry, so it could not be pulled again. With the containerd image store,
    /// built and pulled images have the same kind of digest, so all tagged images are kept.
    Built,
}

impl ImageKeepReason {
    /// Returns the name of the reason in the API.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Container => "container",
            Self::Service => "service",
            Self::Built => "built",
        }
    }
}

impl StoredImage {
    /// The reason to keep the image on its node; `None` if it can be pruned. `containers` holds the image names or IDs of
    /// the node's containers.
    #[must_use]
    pub fn keep_reason(
        &self,
        containers: &BTreeSet<&str>,
        services: &[&str],
    ) -> Option<ImageKeepReason> {
        let digests = self.digests();
        let mut names = self.tags().into_iter().chain([self.id.as_str()]);
        if self.containers > 0 || names.any(|name| containers.contains(name)) {
            Some(ImageKeepReason::Container)
        } else if services.iter().any(|image| self.is_referenced_by(image)) {
            Some(ImageKeepReason::Service)
        } else if !self.tags().is_empty() && digests.iter().all(|it| it.ends_with(&self.id)) {
            Some(ImageKeepReason::Built)
        } else {
            None
        }
    }

    /// The image's names in the form `repository:tag`.
    #[must_use]
    pub fn tags(&self) -> Vec<&str> {
        without_placeholder(self.repo_tags.as_deref(), "<none>:<none>")
    }

    fn digests(&self) -> Vec<&str> {
        without_placeholder(self.repo_digests.as_deref(), "<none>@<none>")
    }

    /// Whether a service's spec names the image.
    fn is_referenced_by(&self, image: &str) -> bool {
        match image.split_once('@') {
            Some((_, digest)) => self.digests().iter().any(|known| known.ends_with(digest)),
            None => self.tags().contains(&familiar(image).as_str()),
        }
    }
}

/// The image names that the Docker Engine lists, without its `<none>` placeholder.
fn without_placeholder<'a>(names: Option<&'a [String]>, nothing: &str) -> Vec<&'a str> {
    names.unwrap_or_default().iter().map(String::as_str).filter(|it| *it != nothing).collect()
}

/// Converts an image reference to the form in which the engine lists it: without the Docker Hub prefix, and with a tag.
fn familiar(image: &str) -> String {
    let short = HUB.iter().find_map(|hub| image.strip_prefix(hub)).unwrap_or(image);
    let last = short.rsplit('/').next().unwrap_or(short);
    if last.contains(':') { short.to_owned() } else { format!("{short}:latest") }
}

#[cfg(test)]
mod tests {
    use super::*;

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
        let none = BTreeSet::new();
        assert_eq!(pulled.keep_reason(&none, &["nginx:1.28"]), None);
        let one = BTreeSet::from(["nginx:1.27"]);
        assert_eq!(pulled.keep_reason(&one, &[]), Some(ImageKeepReason::Container));
        for spec in ["nginx:1.27", "docker.io/library/nginx:1.27", "r.io/nginx:9@sha256:aa"] {
            assert_eq!(
                pulled.keep_reason(&none, &[spec]),
                Some(ImageKeepReason::Service),
                "{spec}"
            );
        }
        assert_eq!(pulled.keep_reason(&none, &["nginx:1.27@sha256:bb"]), None);
        let latest = image(&["localhost:5000/app:latest"], &["localhost:5000/app@sha256:cc"]);
        assert_eq!(
            latest.keep_reason(&none, &["localhost:5000/app"]),
            Some(ImageKeepReason::Service)
        );
        for digests in [&[][..], &["mine@sha256:id"]] {
            assert_eq!(
                image(&["mine:1"], digests).keep_reason(&none, &[]),
                Some(ImageKeepReason::Built)
            );
        }
        // An image that a newer build has replaced.
        let replaced = image(&["<none>:<none>"], &["<none>@<none>"]);
        assert_eq!(replaced.keep_reason(&none, &["mine:1"]), None);
    }
}

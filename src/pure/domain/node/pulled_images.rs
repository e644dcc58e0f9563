//! A node's record of the images that the swarm has pulled. The containerd image store lists pulled, built and loaded images
//! alike, so only this record shows that a registry has an image.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::service::image::tagged;

/// The Docker Hub prefixes that engines omit from listed image names.
const HUB: [&str; 3] = ["docker.io/library/", "index.docker.io/", "docker.io/"];

/// The images that the swarm has pulled on one node, by image ID.
pub type PulledImages = BTreeMap<String, PulledImage>;

#[derive(Clone, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct PulledImage {
    /// The tags under which the image was pulled, in the form in which the engine lists them.
    pub tags: BTreeSet<String>,
    /// The engine's `LastTagTime` of the image after the last pull. It changes if a user builds, loads or tags the image.
    pub last_tag_time: String,
}

impl PulledImage {
    /// Records a pull by an image reference. A pull by digest gives the image no tag.
    pub fn add_pull(&mut self, reference: &str, last_tag_time: String) {
        if !reference.contains('@') {
            self.tags.insert(familiar(reference));
        }
        self.last_tag_time = last_tag_time;
    }
}

/// Converts an image reference to the form in which the engine lists it: without the Docker Hub prefix, and with a tag.
pub(super) fn familiar(image: &str) -> String {
    let short = HUB.iter().find_map(|hub| image.strip_prefix(hub)).unwrap_or(image);
    tagged(short)
}

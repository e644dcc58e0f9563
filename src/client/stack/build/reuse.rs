//! Keeps a running image whose build inputs have not changed, for builders that have no cache.
//!
//! A service's label has one fingerprint for each of its built images. A fingerprint covers the inputs and the resulting
//! image, so it stops matching if somebody gives the service another image.

use swarm_domain::cluster_image::{ContentDigest, ImagePlatform};
use swarm_manifest::Stack;

use super::selection::BuiltContainer;

/// The service label with the fingerprints of the service's builds, separated by spaces.
pub(super) const LABEL_BUILD_FINGERPRINTS: &str = "com.docker.stack.builds";

/// Everything that determines the result of a container's build.
#[derive(Debug)]
pub(super) struct BuildInputs {
    /// The digest of the build's files and arguments.
    pub(super) digest: ContentDigest,
    pub(super) platforms: Vec<ImagePlatform>,
}

impl BuildInputs {
    fn fingerprint(&self, image: &str) -> String {
        let inputs = serde_json::json!([self.digest, self.platforms, image]);
        ContentDigest::of(inputs.to_string().as_bytes()).hex()
    }

    /// Returns the image that a container runs, if that image was built from these inputs.
    pub(super) fn running_image(&self, container: &BuiltContainer) -> Option<String> {
        let is_current =
            |image: &String| container.running_fingerprints.contains(&self.fingerprint(image));
        container.running_build.clone().filter(is_current)
    }

    /// Records in a container's service that an image was built from these inputs.
    pub(super) fn record(&self, stack: &mut Stack, container: &BuiltContainer, image: &str) {
        let Some(service) = stack.services.get_mut(&container.service) else { return };
        let label = service.spec.labels.entry(LABEL_BUILD_FINGERPRINTS.to_owned()).or_default();
        let all: std::collections::BTreeSet<_> =
            label.split_whitespace().map(str::to_owned).chain([self.fingerprint(image)]).collect();
        *label = Vec::from_iter(all).join(" ");
    }
}

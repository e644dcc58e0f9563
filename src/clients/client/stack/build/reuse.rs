//! Keeps a running image whose build inputs or whose content have not changed, for builders that have no cache.
//!
//! A service's label has one record for each of its built images: the fingerprints of the inputs and of the content, joined
//! by a dot. A fingerprint also covers the image's name, so it stops matching if somebody gives the service another image.

use std::collections::BTreeSet;

use swarm_domain::cluster_image::{ClusterImageReference, ContentDigest, ImagePlatform};
use swarm_manifest::Stack;

use super::selection::{BuiltContainer, LABEL_BUILD_FINGERPRINTS};
use crate::Client;
use crate::push::SourceImage;

/// The digest of a build's inputs or of its result's content. Builds with an equal key are interchangeable.
#[derive(Clone, Debug)]
pub(super) struct BuildKey {
    pub(super) digest: ContentDigest,
    pub(super) platforms: Vec<ImagePlatform>,
}

impl BuildKey {
    /// Returns the key of the content of a build's images, one for each platform.
    pub(super) async fn of_content(images: &[SourceImage]) -> Option<Self> {
        let mut digests = Vec::new();
        for image in images {
            digests.extend(image.content_digest().await?.0);
        }
        Some(Self { digest: ContentDigest::of(&digests), platforms: Vec::new() })
    }

    fn fingerprint(&self, image: &str) -> String {
        let inputs = serde_json::json!([self.digest, self.platforms, image]);
        ContentDigest::of(inputs.to_string().as_bytes()).hex()
    }

    /// Returns the image that a container runs and its record, if its build had this key.
    pub(super) fn find_running(&self, container: &BuiltContainer) -> Option<(String, String)> {
        let image = container.running_build.clone()?;
        let fingerprint = self.fingerprint(&image);
        let mut records = container.running_fingerprints.split_whitespace();
        Some((image, records.find(|it| it.contains(&fingerprint))?.to_owned()))
    }
}

pub(super) fn record_of(keys: &[BuildKey], image: &str) -> String {
    keys.iter().map(|key| key.fingerprint(image)).collect::<Vec<_>>().join(".")
}

pub(super) fn add_record(stack: &mut Stack, container: &BuiltContainer, record: &str) {
    let service = stack.services.get_mut(&container.service);
    let Some(service) = service.filter(|_| !record.is_empty()) else { return };
    let label = service.spec.labels.entry(LABEL_BUILD_FINGERPRINTS.to_owned()).or_default();
    let all: BTreeSet<_> = label.split_whitespace().chain([record]).collect();
    *label = Vec::from_iter(all).join(" ");
}

/// Whether a reachable node holds the built image that a container runs, so that new tasks can start with it.
pub(super) async fn is_running_image_held(
    client: &Client,
    container: &BuiltContainer,
) -> anyhow::Result<bool> {
    let Some(image) = &container.running_build else { return Ok(false) };
    let Some(reference) = ClusterImageReference::parse(image)? else { return Ok(false) };
    Ok(client.list_cluster_images().await?.iter().any(|it| {
        it.repository == reference.repository
            && Some(it.digest) == reference.digest
            && !it.holders.is_empty()
    }))
}

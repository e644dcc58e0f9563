//! Looks up the records of cluster images.

use std::sync::Arc;

use super::State;
use crate::domain::cluster_image::{
    ClusterImage, ClusterImageReference, ContentDigest, ImageRepository,
};

impl State {
    /// Looks up a cluster image by its repository and digest.
    #[must_use]
    pub fn cluster_image(
        &self,
        repository: &ImageRepository,
        digest: ContentDigest,
    ) -> Option<&ClusterImage> {
        self.cluster_images.get(&ClusterImage::id_of(repository, digest)).map(Arc::as_ref)
    }

    /// Looks up the cluster image that a reference names: by its digest if it has one, and otherwise by its tag.
    #[must_use]
    pub fn resolve_cluster_image(
        &self,
        reference: &ClusterImageReference,
    ) -> Option<&ClusterImage> {
        if let Some(digest) = reference.digest {
            return self.cluster_image(&reference.repository, digest);
        }
        let mut images = self.cluster_images.values().map(Arc::as_ref);
        images.find(|it| {
            it.repository == reference.repository && it.tags.contains(reference.tag_or_default())
        })
    }
}

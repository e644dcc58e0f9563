//! Cluster images: images that the cluster stores itself, so that no registry is needed.
//!
//! The replicated state holds one small [`ClusterImage`] for each. The configs and layers are blobs: files on the nodes,
//! named by their digest, which never enter the Raft log. Specs name such an image `swarm.invalid/REPOSITORY@DIGEST`.
//!
//! `app/cluster_images/commit` writes the record, and `controllers/image_replication` also its `holders`. It is removed by
//! `swarm image rm` or by `controllers/image_retention`.

pub mod blob_store;
pub mod content;
pub mod digest;
pub mod isolation;
pub mod limits;
pub mod prefetch;
pub mod reference;

use std::collections::BTreeSet;

pub use content::{BlobDescriptor, ImageContent, ImageLayer, ImagePlatform, PlatformImage};
pub use digest::{ContentDigest, ContentHasher};
pub use isolation::RestrictedImages;
pub use reference::{ClusterImageReference, ImageRepository};

use super::service::TaskTemplate;
use super::{ClusterImageId, Meta, NodeId, Timestamp};

/// The record of one image that the cluster stores. A repository has at most one record for each digest.
#[derive(Clone, Debug, PartialEq)]
pub struct ClusterImage {
    /// The record's revisions and timestamps.
    pub meta: Meta,
    pub repository: ImageRepository,
    /// The digest of the image's index, as [`ImageContent::digest`] computed it for the push.
    pub digest: ContentDigest,
    pub tags: BTreeSet<String>,
    /// The image's configs and layers.
    pub content: ImageContent,
    /// The nodes that have synced all blobs of the image to their disks.
    pub holders: BTreeSet<NodeId>,
    pub pushed_at: Timestamp,
}

impl ClusterImage {
    pub fn id_of(repository: &ImageRepository, digest: ContentDigest) -> ClusterImageId {
        let mut hasher = ContentHasher::default();
        hasher.update(&digest.0);
        hasher.update(repository.as_str().as_bytes());
        let mut bytes = [0; 16];
        bytes.copy_from_slice(&hasher.finish().0[..16]);
        ClusterImageId::from_bytes(bytes)
    }

    pub fn id(&self) -> ClusterImageId {
        Self::id_of(&self.repository, self.digest)
    }

    /// Returns the reference that names this image by its digest.
    pub fn reference(&self) -> ClusterImageReference {
        let (repository, digest) = (self.repository.clone(), Some(self.digest));
        ClusterImageReference { repository, tag: None, digest }
    }
}

#[doc(hidden)]
impl TaskTemplate {
    /// Returns the cluster images that a task runs or mounts. Malformed references, which validation refuses, are left
    /// out.
    pub fn cluster_images(&self) -> Vec<ClusterImageReference> {
        let images = self.containers().map(|container| container.image.as_str());
        let images = images.filter_map(|image| ClusterImageReference::parse(image).ok().flatten());
        images.chain(self.mounted_images()).collect()
    }
}

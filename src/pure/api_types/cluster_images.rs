//! The bodies of the routes below `/x/v1/repositories`, by which clients push images to the cluster.
//!
//! A push looks up which blobs the repository's stack has, uploads the others, and then commits the image:
//!
//! | request | body | response |
//! |---|---|---|
//! | `POST …/lookup` | [`BlobLookupRequest`] | [`BlobLookupResponse`] |
//! | `GET …/uploads/DIGEST?repository=` | | [`BlobUploadStatus`] |
//! | `PUT …/uploads/DIGEST?repository=&size=&offset=[&diff-id=]` | the bytes from `offset` on | [`BlobUploadStatus`] |
//! | `POST …/images` | [`CommitImageRequest`] | [`CommitImageResponse`] |
//!
//! `GET …/images` returns a list of [`ListedClusterImage`], and `DELETE …/images?name=` removes an image or a tag.

use serde::{Deserialize, Serialize};
use swarm_domain::cluster_image::{
    BlobDescriptor, ContentDigest, ImageContent, ImageLayer, ImagePlatform, ImageRepository,
};

/// Asks which layers and configs of an image need no upload.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct BlobLookupRequest {
    pub repository: ImageRepository,
    /// The digests of the uncompressed layers.
    #[serde(rename = "DiffIDs")]
    pub diff_ids: Vec<ContentDigest>,
    pub configs: Vec<ContentDigest>,
}

/// The layers and configs that the cluster has, and that an image in the repository may use.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct BlobLookupResponse {
    pub layers: Vec<ImageLayer>,
    pub configs: Vec<BlobDescriptor>,
}

/// How far the upload of a blob has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct BlobUploadStatus {
    /// The number of bytes that have arrived; an interrupted upload continues there.
    pub offset: u64,
    /// Whether the whole blob has arrived and matches its digest.
    pub complete: bool,
}

/// Asks the cluster to store an image whose blobs it has.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct CommitImageRequest {
    pub repository: ImageRepository,
    /// The tag that is to point to the image. Deployments name their images by digest only.
    pub tag: Option<String>,
    pub content: ImageContent,
}

/// The image that the cluster has stored.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct CommitImageResponse {
    pub digest: ContentDigest,
    /// The host names of the nodes that have synced the image to their disks.
    pub holders: Vec<String>,
}

/// An image that the cluster stores.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ListedClusterImage {
    pub repository: ImageRepository,
    pub digest: ContentDigest,
    pub tags: Vec<String>,
    /// The compressed size in bytes, with all platforms.
    pub size: u64,
    pub platforms: Vec<ImagePlatform>,
    /// The host names of the reachable nodes that hold the image.
    pub holders: Vec<String>,
    /// The descriptions of the services and rollbacks that need the image.
    pub used_by: Vec<String>,
    /// The time of the latest push, in the format of RFC 3339.
    pub pushed_at: String,
}

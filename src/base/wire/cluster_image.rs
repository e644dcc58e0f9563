//! Converts the records of cluster images to and from messages.

use swarm_domain::cluster_image::reference::InvalidImageName;
use swarm_domain::cluster_image::{ClusterImage, ContentDigest};
use swarm_domain::{NodeId, Timestamp};

use super::parts::{encode_json, id, invalid_field, json, meta};
use super::{DecodeError, types};

impl From<&ClusterImage> for types::ClusterImage {
    fn from(it: &ClusterImage) -> Self {
        Self {
            meta: Some(it.meta.into()),
            repository: it.repository.to_string(),
            digest: bytes::Bytes::copy_from_slice(&it.digest.0),
            tags: it.tags.iter().cloned().collect(),
            content_json: encode_json(&it.content),
            holders: it.holders.iter().map(|node| node.encode()).collect(),
            pushed_at: it.pushed_at.0,
        }
    }
}

impl TryFrom<types::ClusterImage> for ClusterImage {
    type Error = DecodeError;

    fn try_from(it: types::ClusterImage) -> Result<Self, DecodeError> {
        let digest = <[u8; 32]>::try_from(&*it.digest);
        let holders = it.holders.iter().map(|node| id("holders", node, NodeId::from_slice));
        let repository = it.repository.parse();
        Ok(Self {
            meta: meta(it.meta),
            repository: repository.map_err(|error: InvalidImageName| {
                invalid_field("repository", error.to_string())
            })?,
            digest: ContentDigest(
                digest.map_err(|error| invalid_field("digest", error.to_string()))?,
            ),
            tags: it.tags.into_iter().collect(),
            content: json("content_json", &it.content_json)?,
            holders: holders.collect::<Result<_, _>>()?,
            pushed_at: Timestamp(it.pushed_at),
        })
    }
}

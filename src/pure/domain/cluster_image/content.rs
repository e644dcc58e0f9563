//! The blobs that make up a cluster image, and the OCI index and manifests that describe them.
//!
//! The index and the manifests are derived from the blobs' descriptors, without timestamps or attestations, so equal
//! content has an equal digest. Their bytes must never change between releases, because stored specs name those digests.

use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::ContentDigest;
use crate::collections::DynSort as _;
use crate::node::{Node, Platform};
use crate::service::placement::{normal_arch, platform_matches};

pub const INDEX_MEDIA_TYPE: &str = "application/vnd.oci.image.index.v1+json";
pub const MANIFEST_MEDIA_TYPE: &str = "application/vnd.oci.image.manifest.v1+json";
const CONFIG_MEDIA_TYPE: &str = "application/vnd.oci.image.config.v1+json";
const LAYER_MEDIA_TYPE: &str = "application/vnd.oci.image.layer.v1.tar+gzip";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct BlobDescriptor {
    pub digest: ContentDigest,
    /// The blob's size in bytes.
    pub size: u64,
}

/// One layer of an image: a tar archive that is compressed with gzip, which every supported engine reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ImageLayer {
    /// The digest of the uncompressed archive, by which the image's config names the layer.
    #[serde(rename = "DiffID")]
    pub diff_id: ContentDigest,
    /// The compressed archive.
    pub blob: BlobDescriptor,
}

/// The platform that an image is built for, named as in the OCI image specification.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ImagePlatform {
    /// The operating system, such as `linux`.
    #[serde(rename = "OS")]
    pub os: String,
    /// The processor architecture, such as `amd64`.
    pub architecture: String,
    /// The variant of the architecture, such as `v7`; empty if there is none.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub variant: String,
}

impl ImagePlatform {
    /// Returns the platform for an architecture that may have the kernel's name, such as `x86_64` or `armv7l`.
    pub fn normalized(os: &str, architecture: &str, variant: &str) -> Self {
        let (architecture, variant) = match (architecture, variant) {
            ("armv6l", "") => ("arm", "v6"),
            ("armv7l" | "armhf", "") => ("arm", "v7"),
            _ => (normal_arch(architecture), variant),
        };
        Self {
            os: os.to_owned(),
            architecture: architecture.to_owned(),
            variant: variant.to_owned(),
        }
    }

    pub fn runs_on(&self, node: &Node) -> bool {
        let platform = Platform { architecture: self.architecture.clone(), os: self.os.clone() };
        node.description.as_ref().is_some_and(|it| platform_matches(&platform, &it.platform))
    }
}

impl fmt::Display for ImagePlatform {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.os, self.architecture)?;
        if self.variant.is_empty() { Ok(()) } else { write!(f, "/{}", self.variant) }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct PlatformImage {
    pub platform: ImagePlatform,
    /// The image's config, a JSON document.
    pub config: BlobDescriptor,
    /// The layers, from the base upwards.
    pub layers: Vec<ImageLayer>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ImageContent {
    /// One image for each platform, in any order.
    pub platforms: Vec<PlatformImage>,
}

impl PlatformImage {
    /// Returns the config and the layers.
    pub fn blobs(&self) -> impl Iterator<Item = BlobDescriptor> {
        std::iter::once(self.config).chain(self.layers.iter().map(|layer| layer.blob))
    }

    pub fn manifest(&self) -> String {
        let layers: Vec<_> =
            self.layers.iter().map(|it| descriptor(LAYER_MEDIA_TYPE, it.blob, "")).collect();
        format!(
            r#"{{"schemaVersion":2,"mediaType":"{MANIFEST_MEDIA_TYPE}","config":{},"layers":[{}]}}"#,
            descriptor(CONFIG_MEDIA_TYPE, self.config, ""),
            layers.join(",")
        )
    }

    fn index_entry(&self) -> String {
        let manifest = self.manifest();
        let blob = BlobDescriptor {
            digest: ContentDigest::of(manifest.as_bytes()),
            size: manifest.len() as u64,
        };
        let ImagePlatform { os, architecture, variant } = &self.platform;
        let fields = [("architecture", architecture), ("os", os), ("variant", variant)];
        let fields = fields.iter().filter(|(_, value)| !value.is_empty());
        let fields: Vec<_> = fields
            .map(|(key, value)| format!(r#""{key}":{}"#, serde_json::Value::from(value.as_str())))
            .collect();
        descriptor(MANIFEST_MEDIA_TYPE, blob, &format!(r#","platform":{{{}}}"#, fields.join(",")))
    }
}

impl ImageContent {
    /// Returns the configs and layers of all platforms, each once.
    pub fn blobs(&self) -> BTreeSet<BlobDescriptor> {
        self.platforms.iter().flat_map(PlatformImage::blobs).collect()
    }

    pub fn index(&self) -> String {
        let mut platforms: Vec<_> = self.platforms.iter().collect();
        platforms.dyn_sort_by_key(|it| &it.platform);
        let entries: Vec<_> = platforms.into_iter().map(PlatformImage::index_entry).collect();
        format!(
            r#"{{"schemaVersion":2,"mediaType":"{INDEX_MEDIA_TYPE}","manifests":[{}]}}"#,
            entries.join(",")
        )
    }

    /// Returns the digest of the index, by which specs name the image.
    pub fn digest(&self) -> ContentDigest {
        ContentDigest::of(self.index().as_bytes())
    }
}

/// Writes an OCI descriptor. `more_fields` is empty or starts with a comma.
fn descriptor(media_type: &str, blob: BlobDescriptor, more_fields: &str) -> String {
    let BlobDescriptor { digest, size } = blob;
    format!(r#"{{"mediaType":"{media_type}","digest":"{digest}","size":{size}{more_fields}}}"#)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn image(architecture: &str, variant: &str) -> PlatformImage {
        let blob =
            |text: &str| BlobDescriptor { digest: ContentDigest::of(text.as_bytes()), size: 7 };
        let (architecture, variant) = (architecture.to_owned(), variant.to_owned());
        PlatformImage {
            config: blob(&architecture),
            platform: ImagePlatform { os: "linux".to_owned(), architecture, variant },
            layers: vec![ImageLayer { diff_id: ContentDigest::of(b"tar"), blob: blob("gzip") }],
        }
    }

    #[test]
    fn the_digest_is_the_same_in_every_release_and_for_every_order_of_platforms() {
        let mut content = ImageContent { platforms: vec![image("arm", "v7"), image("amd64", "")] };
        let digest = content.digest();
        assert_eq!(
            digest.hex(),
            "c9a214f70effa1cbc225501c3bdcd3b76626cf7a1e1c7eddaa1220584786572f"
        );
        content.platforms.reverse();
        assert_eq!(content.digest(), digest);
        let index: serde_json::Value = serde_json::from_str(&content.index()).unwrap();
        assert_eq!(index["manifests"][1]["platform"]["variant"], "v7");
        assert_eq!(content.blobs().len(), 3);
    }
}

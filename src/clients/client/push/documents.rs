//! The JSON documents in an image archive: OCI indexes, manifests and image configs.

use std::collections::BTreeMap;
use std::io::Read;

use anyhow::ensure;
use serde::Deserialize;
use swarm_domain::cluster_image::{ContentDigest, ImagePlatform};

/// The maximum size of a document in bytes, as registries have it for manifests. Larger ones are skipped.
const MAX_DOCUMENT_BYTES: u64 = 4 << 20;
/// The maximum size of all indexes, manifests and configs of an archive in bytes.
const MAX_TOTAL_BYTES: usize = 64 << 20;
/// The maximum number of references from an image's ID to its config: two indexes and a manifest.
const MAX_DEPTH: usize = 3;
const MAX_INDEX_ENTRIES: usize = 256;

/// The fields of an OCI index, manifest or image config that a push needs. Each kind has only some of them.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct OciDocument {
    pub(super) manifests: Vec<OciDescriptor>,
    config: Option<OciDescriptor>,
    layers: Option<Vec<OciDescriptor>>,
    rootfs: Option<OciRootFs>,
    os: String,
    architecture: String,
    variant: String,
}

/// A reference to a blob. The `config` of an image config is read as a descriptor without a digest.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct OciDescriptor {
    pub(super) digest: Option<ContentDigest>,
    pub(super) annotations: BTreeMap<String, String>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct OciRootFs {
    diff_ids: Option<Vec<ContentDigest>>,
}

/// The indexes, manifests and configs of an archive that have been read, by their digests.
#[derive(Clone, Debug, Default)]
pub(super) struct ArchiveDocuments {
    documents: BTreeMap<ContentDigest, (OciDocument, Vec<u8>)>,
    total_bytes: usize,
}

/// An image for one platform whose config has been read from an archive.
#[derive(Debug)]
pub(super) struct ArchivedImage<'a> {
    pub(super) platform: ImagePlatform,
    pub(super) config: &'a [u8],
    pub(super) diff_ids: &'a [ContentDigest],
    /// The digests of the layers as the archive stores them; empty if the image has no manifest.
    pub(super) layer_blobs: Vec<ContentDigest>,
}

/// Reads a file of an archive that may be a document; `None` if it is too large for one.
pub(super) fn read_document(content: impl Read) -> std::io::Result<Option<Vec<u8>>> {
    let mut bytes = Vec::new();
    let length = content.take(MAX_DOCUMENT_BYTES + 1).read_to_end(&mut bytes)?;
    Ok((length as u64 <= MAX_DOCUMENT_BYTES).then_some(bytes))
}

impl ArchiveDocuments {
    /// Keeps a document if it is an index, a manifest or an image config.
    pub(super) fn add(&mut self, bytes: Vec<u8>) -> anyhow::Result<()> {
        let Ok(document) = serde_json::from_slice::<OciDocument>(&bytes) else { return Ok(()) };
        if document.manifests.is_empty() && document.layers.is_none() && document.rootfs.is_none() {
            return Ok(());
        }
        self.total_bytes += bytes.len();
        ensure!(
            self.total_bytes <= MAX_TOTAL_BYTES,
            "the manifests and configs in the archive exceed 64 MiB: save fewer images in it"
        );
        self.documents.insert(ContentDigest::of(&bytes), (document, bytes));
        Ok(())
    }

    /// Returns the images that an index, a manifest or a config stands for, as far as their documents have been read.
    /// Attestations are left out.
    pub(super) fn images(&self, id: ContentDigest) -> Vec<ArchivedImage<'_>> {
        let mut images = Vec::new();
        let mut level = vec![(id, Vec::new())];
        for _ in 0..=MAX_DEPTH {
            for (digest, layer_blobs) in std::mem::take(&mut level) {
                let Some((document, bytes)) = self.documents.get(&digest) else { continue };
                if let Some(rootfs) = &document.rootfs {
                    let diff_ids = rootfs.diff_ids.as_deref().unwrap_or_default();
                    let platform = ImagePlatform {
                        os: document.os.clone(),
                        architecture: document.architecture.clone(),
                        variant: document.variant.clone(),
                    };
                    images.push(ArchivedImage { platform, config: bytes, diff_ids, layer_blobs });
                } else if let Some(config) = document.config.as_ref().and_then(|it| it.digest) {
                    let layers = document.layers.iter().flatten();
                    level.push((config, layers.filter_map(|it| it.digest).collect()));
                } else {
                    let entries = document.manifests.iter().filter_map(|it| it.digest);
                    level.extend(entries.map(|digest| (digest, Vec::new())));
                }
            }
            level.truncate(MAX_INDEX_ENTRIES);
        }
        images.retain(|image| image.platform.os != "unknown");
        images
    }
}

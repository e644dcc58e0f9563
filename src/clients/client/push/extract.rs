//! Reads the missing configs and layers of some images from the stream of an image archive, in one pass.
//!
//! The files of an archive come in no useful order, and its list of layers may come last. A file is therefore recognised by
//! its first bytes, and a layer by its digest. Names only serve to skip layers without reading them. Links need no handling,
//! since their targets are in the archive, too.

use std::collections::BTreeMap;
use std::io::{self, BufReader, BufWriter, Cursor, Read, Write};

use anyhow::{Context as _, anyhow};
use flate2::read::MultiGzDecoder;
use swarm_domain::cluster_image::{ContentDigest, ContentHasher, ImageLayer};
use tokio::sync::mpsc;

use super::documents::{ArchiveDocuments, ArchivedImage, read_document};
use super::gzip::{GZIP_MAGIC, LayerCompressor};
use super::spool::{SpoolFile, SpooledBlob};
use super::zstd::{ZSTD_MAGIC, ZstdReader};
use super::{AvailableBlobs, SourceImage, legacy_layers};

/// The size of the buffers through which archives and layers are copied.
pub(super) const COPY_BUFFER_BYTES: usize = 256 << 10;
/// The error for a stream that cannot be read as a tar archive.
pub(super) const UNREADABLE_ARCHIVE: &str =
    "the image archive is incomplete, or is not the output of `docker save`";

/// What a file in an image archive contains, judged by its first bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ArchiveFileKind {
    Json,
    Gzip,
    Zstd,
    /// An uncompressed layer, or a file that is of no interest.
    Other,
}

impl ArchiveFileKind {
    /// Returns the kind of a file, and a reader of the whole file.
    pub(super) fn detect(mut file: impl Read) -> io::Result<(Self, impl Read)> {
        let mut head = Vec::new();
        file.by_ref().take(512).read_to_end(&mut head)?;
        let kind = if head.starts_with(&GZIP_MAGIC) {
            Self::Gzip
        } else if head.starts_with(&ZSTD_MAGIC) {
            Self::Zstd
        } else if matches!(head.first(), Some(b'{' | b'[')) && !head.contains(&0) {
            // A tar header may begin with the same characters, but always contains a zero byte.
            Self::Json
        } else {
            Self::Other
        };
        Ok((kind, Cursor::new(head).chain(file)))
    }
}

/// Returns the name of a file in an archive, without a leading `./`.
pub(super) fn file_name(entry: &tar::Entry<'_, impl Read>) -> String {
    String::from_utf8_lossy(&entry.path_bytes()).trim_start_matches("./").to_owned()
}

/// Returns the digest in the name of a blob of an OCI image layout.
pub(super) fn digest_in_name(name: &str) -> Option<ContentDigest> {
    ContentDigest::from_hex(name.strip_prefix("blobs/sha256/")?)
}

/// Takes the blobs of some images that are not available from an archive, and queues them for upload.
#[derive(Debug)]
pub(super) struct BlobExtractor {
    images: Vec<SourceImage>,
    available: AvailableBlobs,
    uploads: mpsc::Sender<SpooledBlob>,
    spool: SpoolFile,
    pub(super) documents: ArchiveDocuments,
    /// The diff IDs of the layers that were recognised in the format of engines before 25, by file name.
    legacy_names: BTreeMap<String, ContentDigest>,
}

impl BlobExtractor {
    pub(super) fn new(
        images: Vec<SourceImage>,
        available: AvailableBlobs,
        uploads: mpsc::Sender<SpooledBlob>,
    ) -> io::Result<Self> {
        Ok(Self {
            images,
            available,
            uploads,
            spool: SpoolFile::create()?,
            documents: ArchiveDocuments::default(),
            legacy_names: BTreeMap::new(),
        })
    }

    /// Reads the archive until all blobs of the images are available, and returns them. Blocks the thread.
    pub(super) fn run(mut self, archive: impl Read) -> anyhow::Result<AvailableBlobs> {
        self.queue_configs()?;
        let mut archive = tar::Archive::new(BufReader::with_capacity(COPY_BUFFER_BYTES, archive));
        let mut entries = archive.entries()?;
        while !self.is_complete() {
            let Some(entry) = entries.next() else { return Err(self.missing_blob_error()) };
            let entry = entry.context(UNREADABLE_ARCHIVE)?;
            if entry.header().entry_type().is_file() {
                self.read_file(&file_name(&entry), entry)?;
            }
        }
        Ok(self.available)
    }

    /// Takes what is missing from blobs that are in temporary files. Blocks the thread.
    pub(super) fn read_blobs(&mut self, blobs: &[SpooledBlob]) -> anyhow::Result<()> {
        blobs.iter().try_for_each(|blob| {
            self.read_file(
                &format!("blobs/sha256/{}", blob.descriptor.digest.hex()),
                blob.content.clone(),
            )
        })
    }

    pub(super) fn into_available(self) -> AvailableBlobs {
        self.available
    }

    fn is_complete(&self) -> bool {
        self.images.iter().all(|image| self.available.describe(image).is_some())
    }

    fn read_file(&mut self, name: &str, file: impl Read) -> anyhow::Result<()> {
        let (kind, mut content) = ArchiveFileKind::detect(file).context(UNREADABLE_ARCHIVE)?;
        let diff_id = self.diff_id_by_name(name);
        let may_be_missing = match diff_id {
            Some(diff_id) => self.is_missing(diff_id),
            None => self.missing_layer().is_some() && !self.is_foreign_blob(name),
        };
        match kind {
            ArchiveFileKind::Json => self.read_json(name, content)?,
            _ if !may_be_missing => {}
            ArchiveFileKind::Zstd => self.read_tar(&mut ZstdReader::new(content), diff_id)?,
            ArchiveFileKind::Gzip => {
                let blob = copy_to_spool(&mut self.spool, &mut content)?;
                // The manager checks the diff ID, so one that is known from the name needs no check here.
                let diff_id = diff_id.map_or_else(|| uncompressed_digest(&blob), Ok)?;
                let layer = ImageLayer { diff_id, blob: blob.descriptor };
                self.queue_layer(layer, SpooledBlob { diff_id: Some(diff_id), ..blob })?;
            }
            ArchiveFileKind::Other => self.read_tar(&mut content, diff_id)?,
        }
        Ok(())
    }

    /// Compresses an uncompressed layer. Unless its name has revealed that it is missing, its digest is computed first.
    fn read_tar(
        &mut self,
        content: &mut impl Read,
        diff_id: Option<ContentDigest>,
    ) -> anyhow::Result<()> {
        if diff_id.is_some() {
            return self.compress(content);
        }
        let mut tar = copy_to_spool(&mut SpoolFile::create()?, content)?;
        if self.is_missing(tar.descriptor.digest) {
            self.compress(&mut tar.content)
        } else {
            Ok(())
        }
    }

    fn read_json(&mut self, name: &str, content: impl Read) -> anyhow::Result<()> {
        let Some(bytes) = read_document(content)? else { return Ok(()) };
        if let Some(directory) = name.strip_suffix("/json") {
            let mut images = self.images.iter();
            let diff_id = images.find_map(|it| legacy_layers::identify(&bytes, &it.diff_ids));
            self.legacy_names.extend(diff_id.map(|it| (format!("{directory}/layer.tar"), it)));
            return Ok(());
        }
        self.documents.add(bytes)?;
        self.queue_configs()
    }

    /// Returns the diff ID of one of the images' layers, if the name of its file reveals it.
    fn diff_id_by_name(&self, name: &str) -> Option<ContentDigest> {
        let Some(digest) = digest_in_name(name) else {
            return self.legacy_names.get(name).copied();
        };
        let uncompressed = self.diff_ids().find(|diff_id| *diff_id == digest);
        let in_cluster = || self.available.layers.values().find(|it| it.blob.digest == digest);
        let in_manifest = || {
            self.images.iter().find_map(|image| {
                let layers = find_image(&self.documents, image)?.layer_blobs;
                image.diff_ids.get(layers.iter().position(|it| *it == digest)?).copied()
            })
        };
        uncompressed.or_else(|| in_cluster().map(|it| it.diff_id)).or_else(in_manifest)
    }

    /// Whether the manifests of all images have been read, so that a blob that they do not name belongs to another image.
    fn is_foreign_blob(&self, name: &str) -> bool {
        let has_manifest = |image: &SourceImage| {
            find_image(&self.documents, image).is_some_and(|it| !it.layer_blobs.is_empty())
        };
        digest_in_name(name).is_some() && self.images.iter().all(has_manifest)
    }

    fn diff_ids(&self) -> impl Iterator<Item = ContentDigest> {
        self.images.iter().flat_map(|image| image.diff_ids.iter().copied())
    }

    fn missing_layer(&self) -> Option<ContentDigest> {
        self.diff_ids().find(|diff_id| !self.available.layers.contains_key(diff_id))
    }

    fn is_missing(&self, diff_id: ContentDigest) -> bool {
        !self.available.layers.contains_key(&diff_id) && self.diff_ids().any(|it| it == diff_id)
    }

    fn compress(&mut self, tar: &mut impl Read) -> anyhow::Result<()> {
        let mut compressor = LayerCompressor::new(self.spool.append())?;
        io::copy(&mut BufReader::with_capacity(COPY_BUFFER_BYTES, tar), &mut compressor)?;
        let (layer, blob) = compressor.finish()?;
        self.queue_layer(layer, blob)
    }

    fn queue_layer(&mut self, layer: ImageLayer, blob: SpooledBlob) -> anyhow::Result<()> {
        if self.is_missing(layer.diff_id) {
            self.available.layers.insert(layer.diff_id, layer);
            queue(&self.uploads, blob)?;
        }
        Ok(())
    }

    /// Queues the missing configs that the documents read so far contain.
    fn queue_configs(&mut self) -> anyhow::Result<()> {
        for image in &self.images {
            let found = find_image(&self.documents, image);
            let Some(found) = found.filter(|_| self.available.config_of(image).is_none()) else {
                continue;
            };
            let blob = self.spool.append_config(found.config)?;
            let is_queued = self.available.configs.values().any(|it| *it == blob.descriptor);
            self.available.add_config(image, blob.descriptor);
            if !is_queued {
                queue(&self.uploads, blob)?;
            }
        }
        Ok(())
    }

    fn missing_blob_error(&self) -> anyhow::Error {
        match self.missing_layer() {
            Some(diff_id) => anyhow!(
                "the saved image lacks layer {diff_id}: the engine does not have the layer's \
                 content, or the archive is incomplete; pull or build the image again"
            ),
            None => anyhow!("the saved image lacks its config: pull or build the image again"),
        }
    }
}

fn queue(uploads: &mpsc::Sender<SpooledBlob>, blob: SpooledBlob) -> anyhow::Result<()> {
    uploads.blocking_send(blob).map_err(|_| anyhow!("the push was cancelled"))
}

/// Finds an image among the documents that have been read.
fn find_image<'a>(
    documents: &'a ArchiveDocuments,
    image: &SourceImage,
) -> Option<ArchivedImage<'a>> {
    documents.images(image.id).into_iter().find(|found| {
        found.diff_ids == image.diff_ids
            && found.platform.architecture == image.platform.architecture
    })
}

/// Appends a reader's content to a temporary file.
pub(super) fn copy_to_spool(
    spool: &mut SpoolFile,
    content: &mut impl Read,
) -> io::Result<SpooledBlob> {
    let mut writer = BufWriter::with_capacity(COPY_BUFFER_BYTES, spool.append());
    io::copy(content, &mut writer)?;
    writer.flush()?;
    Ok(writer.into_parts().0.finish())
}

/// Computes the diff ID of a layer that is compressed with gzip.
fn uncompressed_digest(blob: &SpooledBlob) -> anyhow::Result<ContentDigest> {
    let mut tar = MultiGzDecoder::new(blob.content.clone());
    let (mut hasher, mut buffer) = (ContentHasher::default(), vec![0; COPY_BUFFER_BYTES]);
    loop {
        match tar.read(&mut buffer).context(UNREADABLE_ARCHIVE)? {
            0 => return Ok(hasher.finish()),
            length => hasher.update(&buffer[..length]),
        }
    }
}

//! An image archive in a file: the output of `docker save` in either of its formats, or an OCI image layout in a tar
//! archive. It may be compressed with gzip.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, BufReader, Read};
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context as _, bail, ensure};
use flate2::read::MultiGzDecoder;
use serde::Deserialize;
use swarm_domain::cluster_image::ContentDigest;

use super::documents::{ArchiveDocuments, OciDocument, read_document};
use super::extract::{
    ArchiveFileKind, BlobExtractor, COPY_BUFFER_BYTES, UNREADABLE_ARCHIVE, copy_to_spool,
    digest_in_name, file_name,
};
use super::spool::{FileRange, SpoolFile, on_thread};
use super::{AvailableBlobs, ImageOrigin, SourceImage, content_digest};
use crate::image::tagged;

/// The annotation in `index.json` that holds an image's full name.
const NAME_ANNOTATION: &str = "io.containerd.image.name";

/// An open image archive whose list of images has been read. Clones share the file.
#[derive(Clone, Debug)]
pub struct ImageArchive {
    file: FileRange,
    contents: Arc<ArchiveContents>,
}

/// What an image archive contains, apart from the layers.
#[derive(Debug, Default)]
struct ArchiveContents {
    documents: ArchiveDocuments,
    /// The IDs of the archive's images, each with its names.
    names: BTreeMap<ContentDigest, Vec<String>>,
    /// The digests of the blobs of an OCI image layout.
    blobs: BTreeSet<ContentDigest>,
}

/// An entry of `manifest.json`, Docker's list of the images in an archive.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct DockerManifestEntry {
    /// The name of the config's file.
    config: String,
    repo_tags: Option<Vec<String>>,
}

impl ImageArchive {
    /// Opens the archive in a file, or on standard input for `-`.
    pub async fn open(path: PathBuf) -> anyhow::Result<Self> {
        if path.as_os_str() == "-" {
            return Self::from_stream(io::stdin()).await;
        }
        let failed = || format!("cannot read {}", path.display());
        let file = File::open(&path).with_context(failed)?;
        let archive = if file.metadata().with_context(failed)?.is_file() {
            on_thread(move || Self::read(FileRange::whole(file)?)).await
        } else {
            Self::from_stream(file).await
        };
        archive.with_context(failed)
    }

    /// Copies an archive to a temporary file, on another thread, and opens it.
    pub(crate) async fn from_stream(
        mut stream: impl Read + Send + 'static,
    ) -> anyhow::Result<Self> {
        on_thread(move || {
            Self::read(copy_to_spool(&mut SpoolFile::create()?, &mut stream)?.content)
        })
        .await
    }

    fn read(file: FileRange) -> anyhow::Result<Self> {
        let contents = ArchiveContents::read(decompressed(file.clone())?)?;
        ensure!(!contents.names.is_empty(), "the archive contains no image: use `docker save`");
        Ok(Self { file, contents: Arc::new(contents) })
    }

    /// Returns the first name of the archive's image, if the archive has exactly one image.
    pub fn only_name(&self) -> Option<&str> {
        let names = self.contents.names.values().next().filter(|_| self.contents.names.len() == 1);
        names?.first().map(String::as_str)
    }

    /// Returns an image of the archive, once for each of its platforms. The name matters only if there are several images.
    pub fn image(&self, name: Option<&str>) -> anyhow::Result<Vec<SourceImage>> {
        let ArchiveContents { documents, names, blobs } = &*self.contents;
        let name = name.map(familiar_name);
        let is_wanted = |known: &[String]| name.as_ref().is_some_and(|name| known.contains(name));
        let Some((id, _)) = names.iter().find(|(_, known)| names.len() == 1 || is_wanted(known))
        else {
            let known: Vec<&str> = names.values().flatten().map(String::as_str).collect();
            bail!("the archive contains several images: name one of {}", known.join(", "));
        };
        let mut images = documents.images(*id);
        // An engine saves the whole index of an image, but only the layers of the platforms that it has pulled.
        let is_complete = |layers: &[ContentDigest]| layers.iter().all(|it| blobs.contains(it));
        if images.iter().any(|image| is_complete(&image.layer_blobs)) {
            images.retain(|image| is_complete(&image.layer_blobs));
        }
        let images = images.into_iter().map(|image| SourceImage {
            origin: ImageOrigin::Archive(self.clone()),
            id: *id,
            config_digest: ContentDigest::of(image.config),
            platform: image.platform,
            diff_ids: image.diff_ids.to_vec(),
        });
        Ok(images.collect())
    }

    /// Computes the digest of the files and settings of one of the archive's images, on another thread.
    pub(super) async fn content_digest(&self, image: SourceImage) -> Option<ContentDigest> {
        let configs = self.contents.documents.images(image.config_digest);
        let (config, file) = (configs.first()?.config.to_vec(), self.file.clone());
        on_thread(move || Ok(content_digest::of_image(decompressed(file)?, &image, &config)))
            .await
            .ok()?
    }

    /// Reads the archive with the extractor, on another thread.
    pub(super) async fn extract(
        &self,
        mut extractor: BlobExtractor,
    ) -> anyhow::Result<AvailableBlobs> {
        extractor.documents = self.contents.documents.clone();
        let file = self.file.clone();
        on_thread(move || extractor.run(decompressed(file)?)).await
    }
}

impl ArchiveContents {
    fn read(archive: impl Read) -> anyhow::Result<Self> {
        let mut contents = Self::default();
        let (mut index, mut docker_manifest) = (OciDocument::default(), Vec::new());
        let mut digests = BTreeMap::new();
        let mut archive = tar::Archive::new(BufReader::with_capacity(COPY_BUFFER_BYTES, archive));
        for entry in archive.entries()? {
            // The error of the tar library would quote the bytes that it cannot parse.
            let entry = entry.ok().context(UNREADABLE_ARCHIVE)?;
            let name = file_name(&entry);
            contents.blobs.extend(digest_in_name(&name));
            let (ArchiveFileKind::Json, content) = ArchiveFileKind::detect(entry)? else {
                continue;
            };
            let Some(bytes) = read_document(content)? else { continue };
            let invalid = || format!("the archive's file {name} is invalid");
            match name.as_str() {
                "index.json" => index = serde_json::from_slice(&bytes).with_context(invalid)?,
                "manifest.json" => {
                    docker_manifest = serde_json::from_slice(&bytes).with_context(invalid)?;
                }
                _ => {
                    digests.insert(name.clone(), ContentDigest::of(&bytes));
                    contents.documents.add(bytes)?;
                }
            }
        }
        for entry in index.manifests {
            contents.add_image(entry.digest, entry.annotations.get(NAME_ANNOTATION).cloned());
        }
        if contents.names.is_empty() {
            for DockerManifestEntry { config, repo_tags } in docker_manifest {
                contents.add_image(digests.get(&config).copied(), repo_tags.unwrap_or_default());
            }
        }
        Ok(contents)
    }

    fn add_image(&mut self, id: Option<ContentDigest>, names: impl IntoIterator<Item = String>) {
        let Some(id) = id.filter(|id| !self.documents.images(*id).is_empty()) else { return };
        self.names.entry(id).or_default().extend(names.into_iter().map(|it| familiar_name(&it)));
    }
}

/// Returns an image's name as `docker image ls` shows it: with a tag, and without Docker Hub's prefix.
fn familiar_name(name: &str) -> String {
    let name = name.strip_prefix("docker.io/").unwrap_or(name);
    tagged(name.strip_prefix("library/").unwrap_or(name))
}

fn decompressed(file: FileRange) -> io::Result<Box<dyn Read>> {
    let reader: Box<dyn Read> = match ArchiveFileKind::detect(file)? {
        (ArchiveFileKind::Gzip, content) => Box::new(MultiGzDecoder::new(content)),
        (_, content) => Box::new(content),
    };
    Ok(reader)
}

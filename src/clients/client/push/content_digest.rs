//! A digest of an image's files and settings that ignores when and where the image was built.

use std::collections::BTreeMap;
use std::io::{self, BufReader, Read};

use flate2::read::MultiGzDecoder;
use serde_json::{Value, json};
use swarm_domain::cluster_image::{ContentDigest, ContentHasher};

use super::SourceImage;
use super::extract::{ArchiveFileKind, COPY_BUFFER_BYTES};
use super::zstd::ZstdReader;

/// A reader that computes the digest of what is read through it.
struct DigestReader<R>(R, ContentHasher);

impl<R: Read> Read for DigestReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.0.read(buffer)?;
        self.1.update(&buffer[..length]);
        Ok(length)
    }
}

impl<R: Read> DigestReader<R> {
    fn new(reader: R) -> Self {
        Self(reader, ContentHasher::default())
    }

    /// Reads the rest, and returns the digest of everything.
    fn finish(mut self) -> io::Result<ContentDigest> {
        io::copy(&mut self, &mut io::sink())?;
        Ok(self.1.finish())
    }
}

/// Returns the digest of an image in an archive; `None` if its config or one of its layers cannot be read.
pub(super) fn of_image(
    archive: impl Read,
    image: &SourceImage,
    config: &[u8],
) -> Option<ContentDigest> {
    let mut layers = BTreeMap::new();
    let mut archive = tar::Archive::new(BufReader::with_capacity(COPY_BUFFER_BYTES, archive));
    for entry in archive.entries().ok()? {
        layers.extend(match ArchiveFileKind::detect(entry.ok()?).ok()? {
            (ArchiveFileKind::Gzip, content) => of_layer(MultiGzDecoder::new(content)).ok(),
            (ArchiveFileKind::Other, content) => of_layer(content).ok(),
            (ArchiveFileKind::Zstd, content) => of_layer(ZstdReader::new(content)).ok(),
            (ArchiveFileKind::Json, _) => None,
        });
    }
    let layers: Vec<_> = image.diff_ids.iter().map(|it| layers.get(it)).collect::<Option<_>>()?;
    let config: Value = serde_json::from_slice(config).ok()?;
    let mut settings = config.get("config")?.as_object()?.clone();
    // The classic builder leaves the IDs of its last intermediate image and container here.
    settings.retain(|key, _| key != "Image" && key != "Hostname");
    Some(ContentDigest::of(json!([image.platform, settings, layers]).to_string().as_bytes()))
}

/// Returns the diff ID of an uncompressed layer, and the digest of its entries without their times.
fn of_layer(layer: impl Read) -> io::Result<(ContentDigest, ContentDigest)> {
    let (mut layer, mut entries) =
        (tar::Archive::new(DigestReader::new(layer)), ContentHasher::default());
    let mut add = |part: &[u8]| entries.update(&ContentDigest::of(part).0);
    for entry in layer.entries()? {
        let mut entry = entry?;
        // The bytes between these ranges are the time and the checksum.
        let header = entry.header().as_bytes();
        add(&[&header[..136], &header[156..345]].concat());
        add(&entry.path_bytes());
        add(&entry.link_name_bytes().unwrap_or_default());
        for extension in entry.pax_extensions()?.into_iter().flatten() {
            let extension = extension?;
            if !matches!(extension.key_bytes(), b"mtime" | b"atime" | b"ctime") {
                add(&[extension.key_bytes(), extension.value_bytes()].join(&b'='));
            }
        }
        add(&DigestReader::new(entry).finish()?.0);
    }
    Ok((layer.into_inner().finish()?, entries.finish()))
}

//! Writes a blob to its partial file, and verifies its digests meanwhile, in constant memory. All functions block.

use std::fs::{File, OpenOptions};
use std::io::{self, Read as _, Seek as _, Write};
use std::path::PathBuf;

use flate2::write::MultiGzDecoder;
use swarm_domain::cluster_image::blob_store::{BlobReceipt, BlobStoreError};
use swarm_domain::cluster_image::{ContentDigest, ContentHasher};
use swarm_env::files;

use super::store::{BlobRetention, BlobStore, CHUNK_BYTES};

/// The free space in bytes that held blobs leave on the disk. It is above the threshold of the `disk-low` alarm, because
/// a manager's Raft log is on the same disk.
const HELD_RESERVE_BYTES: u64 = 768 << 20;
/// The free space in bytes that cached blobs leave on the disk. It is lower, because they expire soon and a task waits for
/// them.
const CACHED_RESERVE_BYTES: u64 = 256 << 20;

/// A blob that is being written. Dropping the writer keeps the partial file, from which another writer continues.
pub(super) struct BlobWriter {
    /// The size and the digests that the blob must have.
    expected: BlobReceipt,
    retention: BlobRetention,
    path: PathBuf,
    file: File,
    offset: u64,
    hasher: ContentHasher,
    /// Computes the diff ID, if one is expected.
    decompressor: Option<MultiGzDecoder<HashingSink>>,
}

struct HashingSink(ContentHasher);

impl Write for HashingSink {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.update(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl BlobWriter {
    /// Opens a partial file, and continues after the bytes that it has, or after `max_offset` bytes if it has more.
    pub(super) fn resume(
        path: PathBuf,
        expected: BlobReceipt,
        retention: BlobRetention,
        max_offset: u64,
    ) -> Result<Self, BlobStoreError> {
        let file = OpenOptions::new().read(true).append(true).create(true).open(&path)?;
        file.set_len(file.metadata()?.len().min(max_offset).min(expected.blob.size))?;
        let sink = || MultiGzDecoder::new(HashingSink(ContentHasher::default()));
        let (hasher, decompressor) = (ContentHasher::default(), expected.diff_id.map(|_| sink()));
        let mut writer = Self { expected, retention, path, file, offset: 0, hasher, decompressor };
        let mut buffer = vec![0; CHUNK_BYTES];
        loop {
            match writer.file.read(&mut buffer)? {
                0 => break,
                length => writer.hash(&buffer[..length])?,
            }
        }
        writer.check_free_space()?;
        Ok(writer)
    }

    /// Returns the number of bytes that the partial file has.
    pub(super) const fn offset(&self) -> u64 {
        self.offset
    }

    /// Whether the partial file has the size of the blob.
    pub(super) const fn is_complete(&self) -> bool {
        self.offset == self.expected.blob.size
    }

    pub(super) fn append(mut self, bytes: &[u8]) -> Result<Self, BlobStoreError> {
        let size = self.expected.blob.size;
        if bytes.len() as u64 > size - self.offset {
            return Err(self.discard(&format!("it has more than {size} bytes")));
        }
        // Other writers may have used the space since the last check.
        self.check_free_space()?;
        self.hash(bytes)?;
        self.file.write_all(bytes)?;
        Ok(self)
    }

    /// Verifies the blob, syncs it and adds it to the store. Returns the file, positioned at its start.
    pub(super) fn finish(mut self, store: &BlobStore) -> Result<File, BlobStoreError> {
        let digest = self.hasher.clone().finish();
        if digest != self.expected.blob.digest {
            return Err(self.discard(&format!("its bytes have the digest {digest}")));
        }
        if let Some((decompressor, expected)) = self.decompressor.take().zip(self.expected.diff_id)
        {
            let found: io::Result<ContentDigest> = decompressor.finish().map(|it| it.0.finish());
            if found.ok() != Some(expected) {
                return Err(
                    self.discard(&format!("it does not decompress to the layer {expected}"))
                );
            }
        }
        if let Err(error) = self.file.sync_all() {
            // After a failed sync, the page cache may show bytes that the disk has lost.
            files::remove(&self.path)?;
            return Err(error.into());
        }
        store.add(&self.path, digest, self.retention)?;
        self.file.rewind()?;
        Ok(self.file)
    }

    fn hash(&mut self, bytes: &[u8]) -> Result<(), BlobStoreError> {
        self.hasher.update(bytes);
        self.offset += bytes.len() as u64;
        match self.decompressor.as_mut().map(|it| it.write_all(bytes)) {
            Some(Err(error)) => Err(self.discard(&format!("it is no gzip archive: {error}"))),
            Some(Ok(())) | None => Ok(()),
        }
    }

    /// Removes the partial file, and returns the error that says why.
    fn discard(&self, reason: &str) -> BlobStoreError {
        let digest = self.expected.blob.digest;
        match files::remove(&self.path) {
            Ok(()) => BlobStoreError::Mismatch(format!("blob {digest} was discarded, as {reason}")),
            Err(error) => error.into(),
        }
    }

    /// Fails if the rest of the blob does not fit on the disk. The partial file is removed then, to free its space.
    fn check_free_space(&self) -> Result<(), BlobStoreError> {
        let reserve = match self.retention {
            BlobRetention::Held => HELD_RESERVE_BYTES,
            BlobRetention::Cached => CACHED_RESERVE_BYTES,
        };
        let (needed, free) =
            (self.expected.blob.size - self.offset, files::free_space(&self.path)?);
        if needed.saturating_add(reserve) <= free {
            return Ok(());
        }
        files::remove(&self.path)?;
        let [needed, free, reserve] = [needed, free, reserve].map(|it| it.div_ceil(1 << 20));
        Err(BlobStoreError::DiskFull(format!(
            "the disk of the daemon's state directory is too full for a blob of {needed} MiB ({free} MiB are free, and \
             {reserve} MiB must stay free): free up space there, for example with `swarm image prune`"
        )))
    }
}

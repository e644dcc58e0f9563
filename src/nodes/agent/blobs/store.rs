//! The files of a node's blob store. All functions block.
//!
//! | directory | files | removed |
//! |---|---|---|
//! | `held` | the blobs of which this node is a holder | by a manager's sweep |
//! | `cached` | the blobs that this node has fetched for its tasks | ten minutes after their last use |
//! | `partial` | incomplete uploads and downloads | a day after their last write |
//! | `receipts` | which namespace has uploaded which blob | with the blob |
//!
//! A blob gets its name only after it was verified and synced. Its modification time is that of its last use.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Read as _, Seek as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;
use swarm_domain::cluster_image::blob_store::{
    BLOB_CACHE_LIFETIME, BlobReceipt, BlobStoreError, BlobSweep, BlobSweepOutcome,
    BlobUploadProgress,
};
use swarm_domain::cluster_image::{BlobDescriptor, ContentDigest, ContentHasher};
use swarm_env::{Env, files};

/// The number of bytes of a blob that are read, and sent, at a time.
pub(super) const CHUNK_BYTES: usize = 256 << 10;
/// How long an interrupted upload or download can be resumed.
const PARTIAL_LIFETIME: Duration = Duration::from_secs(24 * 3600);
const PARTIAL: &str = "partial";
const RECEIPTS: &str = "receipts";

/// How long a node keeps a blob.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BlobRetention {
    /// The node keeps the blob for the cluster, until a sweep removes it.
    Held,
    /// The node keeps the blob for a few minutes.
    Cached,
}

impl BlobRetention {
    pub(super) const fn directory(self) -> &'static str {
        match self {
            Self::Held => "held",
            Self::Cached => "cached",
        }
    }
}

/// The directory in which a node keeps blobs.
#[derive(Debug)]
pub(super) struct BlobStore {
    root: PathBuf,
    env: Env,
    /// Serializes renaming, touching and removing blobs, so that a sweep never removes one that was just confirmed.
    names: Mutex<()>,
}

struct StoredFile {
    path: PathBuf,
    /// The digest at the end of the file's name.
    digest: Option<ContentDigest>,
    size: u64,
    age: Duration,
}

impl BlobStore {
    pub(super) fn new(root: PathBuf, env: Env) -> Self {
        Self { root, env, names: Mutex::default() }
    }

    /// Whether this node has ever written a blob.
    pub(super) fn exists(&self) -> bool {
        self.root.exists()
    }

    /// Returns the path for the bytes of a download, or of a namespace's upload, and creates the store if necessary.
    pub(super) fn partial_path(
        &self,
        namespace: Option<&str>,
        digest: ContentDigest,
    ) -> io::Result<PathBuf> {
        let blobs = [BlobRetention::Held, BlobRetention::Cached].map(BlobRetention::directory);
        let names = ["", PARTIAL, RECEIPTS].into_iter().chain(blobs);
        let missing = names.map(|name| self.root.join(name)).filter(|path| !path.exists());
        for directory in missing {
            files::private_dir(&directory)?;
        }
        let prefix = namespace.map(namespace_prefix).unwrap_or_default();
        Ok(self.root.join(PARTIAL).join(prefix + &digest.hex()))
    }

    /// Gives a verified and synced file its name as a blob.
    pub(super) fn add(
        &self,
        partial: &Path,
        digest: ContentDigest,
        retention: BlobRetention,
    ) -> io::Result<()> {
        let _names = self.names.lock();
        self.touch(partial)?;
        fs::rename(partial, self.blob_path(retention, digest))?;
        files::sync_dir(&self.root.join(retention.directory()))
    }

    /// Records that a namespace has uploaded a blob.
    pub(super) fn add_receipt(&self, namespace: &str, receipt: BlobReceipt) -> io::Result<()> {
        let path = self.receipt_path(namespace, receipt.blob.digest);
        files::replace(&path, &serde_json::to_vec(&receipt)?)
    }

    /// Returns the receipts of a namespace whose blobs are still held.
    pub(super) fn receipts(&self, namespace: &str) -> Result<Vec<BlobReceipt>, BlobStoreError> {
        let listed = self.list(RECEIPTS, &namespace_prefix(namespace))?;
        let receipts = listed.iter().filter_map(|file| self.receipt(namespace, file.digest?));
        Ok(receipts.filter(|it| self.has(BlobRetention::Held, it.blob)).collect())
    }

    /// Returns how much of a blob a namespace has uploaded.
    pub(super) fn upload_progress(
        &self,
        namespace: &str,
        digest: ContentDigest,
    ) -> Result<BlobUploadProgress, BlobStoreError> {
        if let Some(receipt) = self.receipt(namespace, digest)
            && self.hold(receipt.blob)?
        {
            return Ok(BlobUploadProgress::Complete(receipt));
        }
        let partial = self.root.join(PARTIAL).join(namespace_prefix(namespace) + &digest.hex());
        Ok(BlobUploadProgress::Partial(fs::metadata(partial).map_or(0, |it| it.len())))
    }

    /// Makes this node a holder of a blob that it has, and resets the blob's age. Returns whether the node has the blob.
    pub(super) fn hold(&self, blob: BlobDescriptor) -> Result<bool, BlobStoreError> {
        let _names = self.names.lock();
        let held = self.blob_path(BlobRetention::Held, blob.digest);
        if !self.has(BlobRetention::Held, blob) {
            if !self.has(BlobRetention::Cached, blob) {
                return Ok(false);
            }
            fs::rename(self.blob_path(BlobRetention::Cached, blob.digest), &held)?;
            files::sync_dir(&self.root.join(BlobRetention::Held.directory()))?;
        }
        self.touch(&held)?;
        Ok(true)
    }

    /// Opens a blob without verifying it; `None` if this node has no file of the blob's size.
    pub(super) fn open(&self, blob: BlobDescriptor) -> Result<Option<File>, BlobStoreError> {
        let _names = self.names.lock();
        let found = [BlobRetention::Held, BlobRetention::Cached];
        let Some(retention) = found.into_iter().find(|it| self.has(*it, blob)) else {
            return Ok(None);
        };
        let path = self.blob_path(retention, blob.digest);
        if retention == BlobRetention::Cached {
            self.touch(&path)?;
        }
        Ok(Some(File::open(path)?))
    }

    /// Opens a blob after checking its digest. A damaged or unreadable blob is deleted, and counts as absent.
    pub(super) fn open_verified(
        &self,
        blob: BlobDescriptor,
    ) -> Result<Option<File>, BlobStoreError> {
        let Some(mut file) = self.open(blob)? else { return Ok(None) };
        if digest_of(&mut file).is_ok_and(|digest| digest == blob.digest) {
            file.rewind()?;
            return Ok(Some(file));
        }
        tracing::warn!(blob = %blob.digest, "deleting a damaged blob");
        let _names = self.names.lock();
        files::remove(&self.blob_path(BlobRetention::Held, blob.digest))?;
        files::remove(&self.blob_path(BlobRetention::Cached, blob.digest))?;
        Ok(None)
    }

    /// Lists the held blobs. A truncated blob is listed with the size of its file, so it matches no image.
    pub(super) fn inventory(&self) -> Result<BTreeSet<BlobDescriptor>, BlobStoreError> {
        let held = self.list(BlobRetention::Held.directory(), "")?.into_iter();
        Ok(held
            .filter_map(|it| Some(BlobDescriptor { digest: it.digest?, size: it.size }))
            .collect())
    }

    /// Removes the held blobs that a sweep does not keep, with their receipts.
    pub(super) fn sweep(&self, sweep: &BlobSweep) -> Result<BlobSweepOutcome, BlobStoreError> {
        let _names = self.names.lock();
        let mut outcome = BlobSweepOutcome::default();
        for file in self.list(BlobRetention::Held.directory(), "")? {
            if file.digest.is_some_and(|digest| sweep.keep_blobs.contains(&digest)) {
                continue;
            }
            if file.age < sweep.min_age {
                outcome.spared += 1;
            } else {
                fs::remove_file(&file.path)?;
                outcome.freed_bytes += file.size;
            }
        }
        for receipt in self.list(RECEIPTS, "")? {
            if receipt.digest.is_some_and(|it| !self.blob_path(BlobRetention::Held, it).exists()) {
                fs::remove_file(&receipt.path)?;
            }
        }
        Ok(outcome)
    }

    /// Removes the cached blobs and partial files that have expired. Returns the number of those that remain.
    pub(super) fn remove_expired(&self) -> Result<usize, BlobStoreError> {
        let _names = self.names.lock();
        let cached = (BlobRetention::Cached.directory(), BLOB_CACHE_LIFETIME);
        let mut remaining = 0;
        for (directory, lifetime) in [(PARTIAL, PARTIAL_LIFETIME), cached] {
            for file in self.list(directory, "")? {
                if file.age < lifetime {
                    remaining += 1;
                } else {
                    files::remove(&file.path)?;
                }
            }
        }
        Ok(remaining)
    }

    fn blob_path(&self, retention: BlobRetention, digest: ContentDigest) -> PathBuf {
        self.root.join(retention.directory()).join(digest.hex())
    }

    fn has(&self, retention: BlobRetention, blob: BlobDescriptor) -> bool {
        fs::metadata(self.blob_path(retention, blob.digest)).is_ok_and(|it| it.len() == blob.size)
    }

    fn receipt_path(&self, namespace: &str, digest: ContentDigest) -> PathBuf {
        self.root.join(RECEIPTS).join(namespace_prefix(namespace) + &digest.hex())
    }

    /// Reads a receipt. A damaged receipt counts as absent, which only causes another upload.
    fn receipt(&self, namespace: &str, digest: ContentDigest) -> Option<BlobReceipt> {
        serde_json::from_slice(&fs::read(self.receipt_path(namespace, digest)).ok()?).ok()
    }

    fn now(&self) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_nanos(self.env.clock.now().0)
    }

    fn touch(&self, path: &Path) -> io::Result<()> {
        File::open(path)?.set_modified(self.now())
    }

    fn list(&self, directory: &str, prefix: &str) -> io::Result<Vec<StoredFile>> {
        let paths = match files::list(&self.root.join(directory), prefix) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            listed => listed?,
        };
        let describe = |path: PathBuf| {
            let metadata = fs::metadata(&path).ok()?;
            let digest = ContentDigest::from_hex(path.file_name()?.to_str()?.rsplit('-').next()?);
            let age = self.now().duration_since(metadata.modified().ok()?).unwrap_or_default();
            Some(StoredFile { path, digest, size: metadata.len(), age })
        };
        Ok(paths.into_iter().filter_map(describe).collect())
    }
}

/// Returns the start of the names of a namespace's files. It is a digest, so that any namespace makes a valid file name.
fn namespace_prefix(namespace: &str) -> String {
    ContentDigest::of(namespace.as_bytes()).hex() + "-"
}

fn digest_of(file: &mut File) -> io::Result<ContentDigest> {
    let (mut hasher, mut buffer) = (ContentHasher::default(), vec![0; CHUNK_BYTES]);
    loop {
        match file.read(&mut buffer)? {
            0 => return Ok(hasher.finish()),
            length => hasher.update(&buffer[..length]),
        }
    }
}

//! Keeps the block digests of a volume's files from one update of a standby copy to the next, so that neither node reads
//! files that have not changed.
//!
//! An entry is valid as long as its file has the same inode number and change time. The cache is in memory: the first update
//! after a restart of the daemon reads all files.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt as _;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};

use crate::blocks::{BlockDigests, BlockHasher, Digest};
use crate::tree::VolumeTree;

/// The number of directories per volume whose digests are kept: those of the volume and of its staging directory.
const DIRECTORIES_PER_VOLUME: usize = 2;

/// The digests of a file's blocks, and the state of the file from which they were computed.
#[derive(Clone, Debug)]
pub(crate) struct CachedFileDigests {
    pub(crate) inode: u64,
    pub(crate) changed: i64,
    pub(crate) digests: BlockDigests,
}

/// The cached digests of the files in one directory tree, by path.
pub(crate) type CachedDigests = BTreeMap<Bytes, CachedFileDigests>;

/// Identifies a directory, also after it was renamed, and the hash function of its digests.
type DirectoryKey = (u64, Digest);

/// The cached block digests of one volume. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct VolumeDigestCache {
    /// The key of the hash function that this node proposes when it receives the volume.
    pub(crate) hash_key: [u8; 32],
    /// The digests of the directories, the most recently stored first.
    directories: Arc<Mutex<Vec<(DirectoryKey, CachedDigests)>>>,
}

/// The digest caches of all volumes, by name.
#[derive(Debug, Default)]
pub(crate) struct DigestCaches(Mutex<BTreeMap<String, VolumeDigestCache>>);

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}

impl DigestCaches {
    pub(crate) fn of(&self, volume: &str, hash_key: [u8; 32]) -> VolumeDigestCache {
        let new = || VolumeDigestCache { hash_key, directories: Arc::default() };
        locked(&self.0).entry(volume.to_owned()).or_insert_with(new).clone()
    }

    /// Drops the caches of the volumes for which `exists` is false.
    pub(crate) fn retain(&self, exists: impl Fn(&str) -> bool) {
        locked(&self.0).retain(|volume, _| exists(volume));
    }
}

fn directory_key(tree: &VolumeTree, hasher: &BlockHasher) -> Option<DirectoryKey> {
    Some((tree.root.metadata().ok()?.ino(), hasher.digest_in_place(&mut [1])))
}

impl VolumeDigestCache {
    /// Returns the digests that were stored for a directory with the same hash function.
    pub(crate) fn load(&self, tree: &VolumeTree, hasher: &BlockHasher) -> CachedDigests {
        let (key, directories) = (directory_key(tree, hasher), locked(&self.directories));
        let found = directories.iter().find(|(known, _)| Some(*known) == key);
        found.map(|(_, digests)| digests.clone()).unwrap_or_default()
    }

    /// Replaces the digests of a directory.
    pub(crate) fn store(&self, tree: &VolumeTree, hasher: &BlockHasher, digests: CachedDigests) {
        let Some(key) = directory_key(tree, hasher) else { return };
        let mut directories = locked(&self.directories);
        directories.retain(|((inode, _), _)| *inode != key.0);
        directories.insert(0, (key, digests));
        directories.truncate(DIRECTORIES_PER_VOLUME);
    }
}

//! Reads files in blocks, the unit in which they are compared and sent. Blocks are read on several threads and delivered
//! in order: one thread computes digests more slowly than a disk or the page cache delivers data, and blocks are sent
//! while more are read.

use std::fmt;
use std::num::NonZero;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread::{Builder, Scope};

use bytes::Bytes;
use swarm_env::crypto::{self, AesGcmMacKey};
use swarm_env::{BufferPool, PooledBuffer};
use swarm_wire::node::VolumeFile;

use super::error::VolumeError;
use super::tree::{BLOCK_SIZE, VolumeTree};

/// Maximum number of threads that read a volume's file blocks, and the number of blocks that each thread may read ahead.
const MAX_READER_THREADS: usize = 8;
const READ_AHEAD_BLOCKS: usize = 4;
/// Number of file block buffers that a volume transfer keeps for reuse, including those whose data is still being sent to
/// the peer node.
const POOLED_BUFFERS: usize = 48;

pub(super) type Digest = [u8; 32];
pub(super) type BlockDigests = Vec<Digest>;

/// The hash function with which the source and target nodes of a volume transfer compare file blocks.
#[derive(Clone, Debug)]
pub(super) enum BlockHasher {
    /// SHA-256, which all releases support.
    Sha256,
    /// A keyed hash of file blocks, with a key that is used for only one volume transfer, or for the updates of one
    /// standby copy. It is several times faster than SHA-256.
    Keyed(Box<AesGcmMacKey>),
}

impl BlockHasher {
    /// Selects the hash function for comparing file blocks: the faster keyed hash if a node has proposed a valid key, and
    /// SHA-256 otherwise.
    pub(super) fn negotiate(key: &[u8]) -> Self {
        <&[u8; 32]>::try_from(key)
            .map_or(Self::Sha256, |key| Self::Keyed(AesGcmMacKey::new(key).into()))
    }

    /// Computes the digest of a block without modifying the block. The buffer `scratch` is overwritten.
    fn digest(&self, block: &[u8], scratch: &mut Vec<u8>) -> Digest {
        if matches!(self, Self::Sha256) {
            return crypto::digest(block);
        }
        scratch.clear();
        scratch.extend_from_slice(block);
        self.digest_in_place(scratch)
    }

    /// Computes the digest of a block, and may overwrite the block while doing so.
    pub(super) fn digest_in_place(&self, block: &mut [u8]) -> Digest {
        match self {
            Self::Sha256 => crypto::digest(block),
            Self::Keyed(key) => {
                let mut digest = [0; 32];
                digest[..16].copy_from_slice(&key.digest(block));
                digest
            }
        }
    }
}

pub(super) const fn block_count(size: u64) -> u64 {
    size.div_ceil(BLOCK_SIZE as u64)
}

/// Blocks of a file that are to be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct FileBlockSelection {
    pub(super) path: Bytes,
    /// The expected size of the file in bytes. If the file is shorter, the missing part is read as zeros.
    pub(super) size: u64,
    pub(super) numbers: Vec<u64>,
}

impl FileBlockSelection {
    pub(super) fn all_of(file: &VolumeFile) -> Self {
        let numbers = (0..block_count(file.size)).collect();
        Self { path: file.path.clone(), size: file.size, numbers }
    }
}

/// A block that was read, with its digest.
pub(super) struct HashedBlock {
    pub(super) digest: Digest,
    pub(super) data: PooledBuffer,
}

impl fmt::Debug for HashedBlock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HashedBlock").field("length", &self.data.len()).finish_non_exhaustive()
    }
}

/// A reader thread's result for its next block: `None` if the file no longer exists.
type BlockReadResult = Result<Option<HashedBlock>, VolumeError>;

/// Reads and hashes the blocks of a volume's files.
#[derive(Debug)]
pub(super) struct BlockReader {
    tree: VolumeTree,
    hasher: BlockHasher,
    buffers: BufferPool,
}

/// An ordered stream of the file blocks that the reader threads produce. Dropping the stream stops the threads.
#[derive(Debug)]
pub(super) struct FileBlockStream {
    threads: Vec<Receiver<BlockReadResult>>,
    next: usize,
}

impl BlockReader {
    pub(super) fn new(tree: VolumeTree, hasher: BlockHasher) -> Self {
        Self { tree, hasher, buffers: BufferPool::new(POOLED_BUFFERS) }
    }

    /// Starts the threads that read and hash the selected file blocks. Blocks are distributed over the threads
    /// round-robin.
    pub(super) fn begin<'scope>(
        &'scope self,
        scope: &'scope Scope<'scope, '_>,
        wanted: &'scope [FileBlockSelection],
    ) -> Result<FileBlockStream, VolumeError> {
        let cores = std::thread::available_parallelism().map_or(1, NonZero::get);
        let blocks = wanted.iter().map(|it| it.numbers.len()).fold(0, usize::saturating_add);
        let count = cores.clamp(2, MAX_READER_THREADS).min(blocks);
        let mut threads = Vec::with_capacity(count);
        for turn in 0..count {
            let (to, read) = sync_channel(READ_AHEAD_BLOCKS);
            let work = move || self.read_turns(turn, count, wanted, &to);
            let started = Builder::new().name("volume".to_owned()).spawn_scoped(scope, work);
            started.map_err(|error| VolumeError::io("cannot start a thread", error))?;
            threads.push(read);
        }
        Ok(FileBlockStream { threads, next: 0 })
    }

    /// Runs one of `count` reader threads, which reads every `count`th file block until the receiver is dropped.
    fn read_turns(
        &self,
        turn: usize,
        count: usize,
        wanted: &[FileBlockSelection],
        to: &SyncSender<BlockReadResult>,
    ) {
        let (mut before, mut scratch) = (0, Vec::new());
        for file in wanted {
            let first = first_block_for_thread(before, turn, count);
            before = (before + file.numbers.len()) % count;
            let mut own = file.numbers.iter().skip(first).step_by(count).peekable();
            if own.peek().is_none() {
                continue;
            }
            let open = self.tree.open(&file.path);
            for number in own {
                let read = match &open {
                    Ok(Some(open)) => {
                        let length = length_of(*number, file.size);
                        let mut data = self.buffers.take(length);
                        let read = self.tree.read_block(open, &file.path, *number, &mut data);
                        read.map(|()| {
                            let digest = self.hasher.digest(&data, &mut scratch);
                            Some(HashedBlock { digest, data })
                        })
                    }
                    Ok(None) => Ok(None),
                    Err(error) => Err(error.clone()),
                };
                if to.send(read).is_err() {
                    return;
                }
            }
        }
    }

    /// Computes the digests of the requested blocks of each file in a volume; `None` for files that no longer exist.
    pub(super) fn digests(
        &self,
        wanted: &[FileBlockSelection],
    ) -> Result<Vec<Option<BlockDigests>>, VolumeError> {
        std::thread::scope(|scope| {
            let mut blocks = self.begin(scope, wanted)?;
            let of_file = |file: &FileBlockSelection| -> Result<Option<BlockDigests>, VolumeError> {
                let digest = |read: Option<HashedBlock>| read.map(|it| it.digest);
                let read = file.numbers.iter().map(|_| blocks.next().map(digest));
                // All of them are read, even if the first has vanished.
                let read = read.collect::<Result<Vec<_>, VolumeError>>()?;
                Ok(read.into_iter().collect())
            };
            wanted.iter().map(of_file).collect()
        })
    }
}

impl FileBlockStream {
    /// Returns the next file block that the reader threads have read and hashed; `None` if its file no longer exists.
    pub(super) fn next(&mut self) -> BlockReadResult {
        let stopped = || {
            VolumeError::Interrupted(
                "a thread that reads the volume's files has stopped unexpectedly",
            )
        };
        let thread = self.threads.get(self.next).ok_or_else(stopped)?;
        self.next = (self.next + 1) % self.threads.len();
        thread.recv().unwrap_or_else(|_| Err(stopped()))
    }
}

/// Returns the index of the first block of a file that thread number `turn` of `count` reads, given that blocks are
/// distributed round-robin and `before` blocks precede the file.
const fn first_block_for_thread(before: usize, turn: usize, count: usize) -> usize {
    (turn + count - before % count) % count
}

/// The length of a block: the last one of a file may be shorter.
fn length_of(number: u64, size: u64) -> usize {
    let rest = size.saturating_sub(number.saturating_mul(BLOCK_SIZE as u64));
    usize::try_from(rest).unwrap_or(BLOCK_SIZE).min(BLOCK_SIZE)
}

#[cfg(test)]
mod tests {
    use swarm_runtime::RootUserMapping;

    use super::*;

    #[test]
    fn every_block_is_read_by_one_thread_and_comes_in_order() {
        for count in 1..5 {
            let mut at = 0;
            for length in [0_usize, 1, 7, 2, 0, 5, 1, 1] {
                for block in 0..length {
                    let takes = |turn: &usize| {
                        let first = first_block_for_thread(at, *turn, count);
                        block >= first && (block - first).is_multiple_of(count)
                    };
                    let who: Vec<_> = (0..count).filter(takes).collect();
                    assert_eq!(who, [(at + block) % count], "block {block} after {at}");
                }
                at += length;
            }
        }
    }

    #[test]
    fn blocks_of_many_files_are_digested_in_order() {
        let dir = tempfile::tempdir().unwrap();
        let mut wanted = Vec::new();
        for (number, length) in
            [5, 0, BLOCK_SIZE, 3 * BLOCK_SIZE + 1, 17, 2 * BLOCK_SIZE].into_iter().enumerate()
        {
            let path = Bytes::from(format!("{number}"));
            let byte = |it: usize| u8::try_from((it / 1000 + number) % 251).unwrap();
            let data: Vec<u8> = (0..length).map(byte).collect();
            std::fs::write(dir.path().join(number.to_string()), data).unwrap();
            let file = VolumeFile { path, size: length as u64, ..VolumeFile::default() };
            wanted.push(FileBlockSelection::all_of(&file));
        }
        let gone = FileBlockSelection { path: Bytes::from("gone"), size: 9, numbers: vec![0] };
        wanted.insert(2, gone);
        let tree = VolumeTree { root: dir.path().to_owned(), owner: RootUserMapping::default() };
        for hasher in [BlockHasher::Sha256, BlockHasher::Keyed(AesGcmMacKey::new(&[1; 32]).into())]
        {
            let reader = BlockReader::new(tree.clone(), hasher.clone());
            let digests = reader.digests(&wanted).unwrap();
            assert_eq!(digests.iter().filter(|it| it.is_none()).count(), 1);
            for (file, digests) in wanted.iter().zip(digests) {
                let Some(digests) = digests else { continue };
                let name = String::from_utf8(file.path.to_vec()).unwrap();
                let data = std::fs::read(dir.path().join(name)).unwrap();
                let expected = data.chunks(BLOCK_SIZE).map(|it| hasher.digest(it, &mut Vec::new()));
                assert_eq!(digests, expected.collect::<BlockDigests>());
            }
        }
    }
}

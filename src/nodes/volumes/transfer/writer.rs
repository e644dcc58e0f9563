//! Writes the blocks of a copy. Whole blocks are written and read back by direct I/O, several at a time: the page cache
//! would cost more CPU time than all the rest of a copy, and would evict the data of the node's own services.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread::{Builder, JoinHandle};

use bytes::Bytes;
use nix::fcntl::{FallocateFlags, fallocate};
use swarm_env::files;
use swarm_wire::node::{VolumeBlock, VolumeFile};

use crate::blocks::{BlockHasher, Digest};
use crate::error::VolumeError;
use crate::tree::{BLOCK_SIZE, VolumeTree};

/// Number of blocks that are written concurrently: network disks have a high latency, but handle many requests at once.
const BLOCK_WRITER_THREADS: usize = 8;
/// Direct I/O needs buffers that are aligned to the disk's sector size; this value suits all common disks.
const DIRECT_IO_ALIGNMENT: usize = 4 << 10;

/// A file on the target node of a volume transfer, to which the received blocks are written.
#[derive(Debug)]
pub(crate) struct TransferTargetFile {
    pub(crate) path: Bytes,
    display_path: String,
    size: u64,
    cached: File,
    /// A second handle to the file being received, opened for direct I/O; `None` unless the file has at least one
    /// full-size block and the file system supports direct I/O.
    direct: Option<File>,
}

#[derive(Debug)]
pub(crate) struct WrittenFileBlock {
    pub(crate) path: Bytes,
    pub(crate) number: u64,
    /// The digest of the data that was read back from disk; `None` if the block is only in the page cache so far.
    pub(crate) digest: Option<Digest>,
}

type BlockWriteRequest = (Arc<TransferTargetFile>, VolumeBlock);
type BlockWriteResult = Result<Vec<WrittenFileBlock>, VolumeError>;

/// A pool of threads that write the full-size blocks of a volume transfer to disk. Blocks are distributed over the
/// threads round-robin.
#[derive(Debug)]
pub(crate) struct BlockWriter {
    queues: Vec<SyncSender<BlockWriteRequest>>,
    threads: Vec<JoinHandle<BlockWriteResult>>,
    next: usize,
}

impl BlockWriter {
    pub(crate) fn begin(hasher: &BlockHasher) -> Result<Self, VolumeError> {
        let mut writer = Self { queues: Vec::new(), threads: Vec::new(), next: 0 };
        for _ in 0..BLOCK_WRITER_THREADS {
            let ((queue, requests), hasher) = (sync_channel(1), hasher.clone());
            let work = move || write_all(&requests, &hasher);
            let thread = Builder::new().name("volume".to_owned()).spawn(work);
            writer
                .threads
                .push(thread.map_err(|error| VolumeError::io("cannot start a thread", error))?);
            writer.queues.push(queue);
        }
        Ok(writer)
    }

    /// Queues a file block for writing, and waits if the queue is full. Returns `false` if writing has failed:
    /// [`Self::end`] then returns the error.
    pub(crate) fn add(&mut self, file: Arc<TransferTargetFile>, block: VolumeBlock) -> bool {
        self.next = (self.next + 1) % self.queues.len();
        self.queues[self.next].send((file, block)).is_ok()
    }

    /// Waits until all queued blocks are written, and returns them.
    pub(crate) fn end(self) -> BlockWriteResult {
        drop(self.queues);
        let stopped = |_| Err(VolumeError::Interrupted("a thread that writes blocks has panicked"));
        // All threads end, even if the first has failed.
        let each: Vec<_> =
            self.threads.into_iter().map(|it| it.join().unwrap_or_else(stopped)).collect();
        let each = each.into_iter().collect::<Result<Vec<_>, _>>()?;
        Ok(each.into_iter().flatten().collect())
    }
}

fn write_all(requests: &Receiver<BlockWriteRequest>, hasher: &BlockHasher) -> BlockWriteResult {
    let mut room = vec![0; BLOCK_SIZE + DIRECT_IO_ALIGNMENT];
    let start = room.as_ptr().addr().wrapping_neg() % DIRECT_IO_ALIGNMENT;
    let aligned = &mut room[start..start + BLOCK_SIZE];
    let mut written = Vec::new();
    for (file, block) in requests {
        let digest = match file.write_and_read(&block, aligned) {
            Ok(()) => Some(hasher.digest_in_place(aligned)),
            // Some file systems refuse direct I/O only on the first write.
            Err(error) if error.kind() == ErrorKind::InvalidInput => {
                file.write(&block)?;
                None
            }
            Err(error) => return Err(file.failed(error)),
        };
        written.push(WrittenFileBlock { path: file.path.clone(), number: block.number, digest });
    }
    Ok(written)
}

impl TransferTargetFile {
    /// Opens an existing regular file.
    pub(crate) fn new(tree: &VolumeTree, file: &VolumeFile) -> Result<Self, VolumeError> {
        let (path, size) = (file.path.clone(), file.size);
        let cached = tree.open_for_writing(&path)?;
        let direct = (size >= BLOCK_SIZE as u64).then(|| tree.open_direct(&path)).flatten();
        if direct.is_some() {
            // A large page in the cache could span both a block that is written directly and one that is not.
            files::drop_cached_range(&cached, 0..0);
        }
        Ok(Self { display_path: tree.display_path(&path), path, size, cached, direct })
    }

    fn failed(&self, error: io::Error) -> VolumeError {
        VolumeError::io(&self.display_path, error)
    }

    /// The offset and the length of a block.
    fn extent(&self, block: &VolumeBlock) -> (u64, u64) {
        let start = block.number.saturating_mul(BLOCK_SIZE as u64);
        (start, self.size.saturating_sub(start).min(BLOCK_SIZE as u64))
    }

    /// Whether a block can be written with direct I/O by a [`BlockWriter`].
    pub(crate) fn supports_direct_write(&self, block: &VolumeBlock) -> bool {
        self.direct.is_some()
            && block.data.len() == BLOCK_SIZE
            && self.extent(block).1 == BLOCK_SIZE as u64
    }

    /// Writes a full-size file block to disk with direct I/O, and reads it back for verification into the buffer
    /// `aligned`.
    fn write_and_read(&self, block: &VolumeBlock, aligned: &mut [u8]) -> io::Result<()> {
        let direct = self.direct.as_ref().ok_or(ErrorKind::InvalidInput)?;
        let (start, _) = self.extent(block);
        aligned.copy_from_slice(&block.data);
        direct.write_all_at(aligned, start)?;
        direct.read_exact_at(aligned, start)
    }

    /// Writes a block through the page cache. A block without data becomes a hole in the file.
    pub(crate) fn write(&self, block: &VolumeBlock) -> Result<(), VolumeError> {
        let (start, length) = self.extent(block);
        let write = |data| self.cached.write_all_at(data, start).map_err(|it| self.failed(it));
        if !block.data.is_empty() {
            if block.data.len() as u64 != length {
                return Err(VolumeError::Refused(
                    "received a block whose length does not match its file".to_owned(),
                ));
            }
            return write(&block.data[..]);
        }
        let hole = FallocateFlags::FALLOC_FL_PUNCH_HOLE | FallocateFlags::FALLOC_FL_KEEP_SIZE;
        let (Ok(from), Ok(count)) = (i64::try_from(start), i64::try_from(length)) else {
            return Err(VolumeError::Refused(
                "received a block whose offset is out of range".to_owned(),
            ));
        };
        if count == 0 || fallocate(&self.cached, hole, from, count).is_ok() {
            return Ok(());
        }
        // Not every file system has holes.
        write(&vec![0; usize::try_from(length).unwrap_or(BLOCK_SIZE)])
    }
}

#[cfg(test)]
mod tests {
    use swarm_runtime::RootUserMapping;

    use super::*;

    #[test]
    fn blocks_are_written_with_direct_io_and_without() {
        let dir = tempfile::tempdir().unwrap();
        let tree = VolumeTree { root: dir.path().to_owned(), owner: RootUserMapping::default() };
        let (count, hasher) = (20, BlockHasher::negotiate(&[3; 32]));
        let data = |number: u64| vec![u8::try_from(number).unwrap() + 1; BLOCK_SIZE];
        for (name, may_be_direct) in [("direct", true), ("cached", false)] {
            File::create(dir.path().join(name)).unwrap();
            let (path, size) = (Bytes::from(name), count * BLOCK_SIZE as u64);
            let mut file =
                TransferTargetFile::new(&tree, &VolumeFile { path, size, ..VolumeFile::default() })
                    .unwrap();
            file.direct = file.direct.filter(|_| may_be_direct);
            let (is_direct, file) = (file.direct.is_some(), Arc::new(file));
            let mut writer = BlockWriter::begin(&hasher).unwrap();
            for number in 0..count {
                let block = VolumeBlock { number, data: data(number).into() };
                assert!(writer.add(Arc::clone(&file), block));
            }
            let written = writer.end().unwrap();
            assert_eq!(written.len() as u64, count);
            for WrittenFileBlock { number, digest, .. } in written {
                let expected = hasher.digest_in_place(&mut data(number));
                assert_eq!(digest, is_direct.then_some(expected), "{name}, block {number}");
            }
            let expected: Vec<_> = (0..count).map(data).collect();
            assert!(std::fs::read(dir.path().join(name)).unwrap() == expected.concat(), "{name}");
        }
    }

    #[test]
    fn disk_error_stops_writing_and_is_reported() {
        let full = || File::options().write(true).open("/dev/full").unwrap();
        let (path, display_path) = (Bytes::from("x"), "/data/x".to_owned());
        let file = TransferTargetFile {
            path,
            display_path,
            size: u64::MAX,
            cached: full(),
            direct: Some(full()),
        };
        let (file, data) = (Arc::new(file), Bytes::from(vec![1; BLOCK_SIZE]));
        let mut writer = BlockWriter::begin(&BlockHasher::Sha256).unwrap();
        let mut add =
            |number| writer.add(Arc::clone(&file), VolumeBlock { number, data: data.clone() });
        assert!(!(0..100).all(&mut add));
        let error = writer.end().unwrap_err();
        assert!(
            matches!(&error, VolumeError::Io { error, .. } if error.kind() == ErrorKind::StorageFull)
        );
        let error = error.to_string();
        assert!(error.starts_with("/data/x: No space left"), "{error}");
    }
}

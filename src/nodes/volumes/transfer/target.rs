//! The target side of a volume transfer: it writes what the source sends, and reports the digests of the data that it
//! reads back from disk.
//!
//! Whole blocks are [written and read back](super::writer) while more data arrives; the rest is read back at the end of
//! each copy pass. Later passes read back only what they have written.

use std::collections::BTreeMap;
use std::fs::File;
use std::sync::Arc;

use bytes::Bytes;
use swarm_domain::Timestamp;
use swarm_domain::collections::CollectMap as _;
use swarm_domain::volume::copy::{InactiveVolumeCopyKind, NonCurrentCopyMarker};
use swarm_domain::volume::data_set::VolumeDataSetId;
use swarm_env::files;
use swarm_wire::node::volume_frame::Kind as Frame;
use swarm_wire::node::{VolumeBlock, VolumeEnd, VolumeFile, VolumeFileKind as Kind};
use tokio::sync::mpsc;

use super::digest_cache::{CachedFileDigests, VolumeDigestCache};
use super::source::send_frame;
use super::writer::{BlockWriter, TransferTargetFile};
use crate::blocks::{
    BlockDigests, BlockHasher, BlockReader, Digest, FileBlockSelection, block_count,
};
use crate::error::VolumeError;
use crate::marker;
use crate::tree::{BLOCK_SIZE, OverwrittenPathKind, ScannedFile, VolumeTree, hard_link, parent_of};

/// Number of files that the target node of a volume transfer reports to the source node in one batch.
const REPORT_BATCH_SIZE: usize = 1024;

#[derive(Debug)]
pub(crate) struct VolumeCopyTarget {
    tree: VolumeTree,
    hasher: BlockHasher,
    reader: BlockReader,
    /// The volume's directories.
    folders: BTreeMap<Bytes, VolumeFile>,
    /// The volume's hard links: each link's path, mapped to the first path of the same file.
    links: BTreeMap<Bytes, Bytes>,
    /// The files that the volume transfer has changed on this node in the current round of copying, by path.
    touched: BTreeMap<Bytes, VolumeFile>,
    /// The digests of the blocks of regular files, as read back from disk.
    digests: BTreeMap<Bytes, BlockDigests>,
    /// For each file, the indexes of the received blocks that were written but not yet read back from disk for
    /// verification.
    written: BTreeMap<Bytes, Vec<u64>>,
    writer: Option<BlockWriter>,
    /// The file to which the next received blocks are written.
    open: Option<Arc<TransferTargetFile>>,
    /// The volume size in bytes for which this node has already checked that it has enough free disk space.
    checked_size: u64,
    /// The ID of the volume data that is being received, if known. The ID stays the same when a volume moves, and changes
    /// when it is restored.
    data_set: Option<VolumeDataSetId>,
    /// The cache of a standby copy that is updated again and again.
    cache: Option<VolumeDigestCache>,
    serial: u64,
}

impl VolumeCopyTarget {
    pub(crate) fn new(tree: VolumeTree, hasher: BlockHasher) -> Self {
        Self {
            reader: BlockReader::new(tree.clone(), hasher.clone()),
            hasher,
            tree,
            folders: BTreeMap::new(),
            links: BTreeMap::new(),
            touched: BTreeMap::new(),
            digests: BTreeMap::new(),
            written: BTreeMap::new(),
            writer: None,
            open: None,
            checked_size: 0,
            data_set: None,
            cache: None,
            serial: 0,
        }
    }

    /// Sets the ID of the volume data that is being received; the ID stays the same when a volume moves between nodes. If
    /// the received volume is kept as a standby copy for failover, the file that marks it as such records this ID.
    pub(crate) fn with_data_set(self, data_set: Option<VolumeDataSetId>) -> Self {
        Self { data_set, ..self }
    }

    /// Sets the [serial](crate::serial) to store with the complete copy; 0 for none.
    pub(crate) fn with_serial(self, serial: u64) -> Self {
        Self { serial, ..self }
    }

    /// Does not read the files that are unchanged since an earlier transfer with the same cache.
    pub(crate) fn with_cache(self, cache: Option<VolumeDigestCache>) -> Self {
        Self { cache, ..self }
    }

    /// Runs the receiving side of a volume transfer: handles protocol messages until the manager ends the transfer.
    pub(crate) fn run(
        mut self,
        frames: mpsc::Receiver<Frame>,
        out: &mpsc::Sender<Frame>,
    ) -> Result<(), VolumeError> {
        let worked = self.work(frames, out);
        // No thread outlives the copy.
        let written = self.end_writing();
        worked.and(written)
    }

    fn work(
        &mut self,
        mut frames: mpsc::Receiver<Frame>,
        out: &mpsc::Sender<Frame>,
    ) -> Result<(), VolumeError> {
        let found = self.tree.scan()?;
        self.load_digests(&found);
        let mut unread = Vec::new();
        for file in found.values().map(|it| &it.file) {
            self.track_file(file);
            if file.kind() == Kind::Regular && !self.digests.contains_key(&file.path) {
                self.written.insert(file.path.clone(), (0..block_count(file.size)).collect());
                unread.push(file);
            }
        }
        // An interrupted copy may still be in the page cache: one flush is faster than one for each file.
        unread.extend(self.folders.values());
        self.tree.flush(unread.into_iter())?;
        let files: Vec<_> = found.into_values().map(|it| it.file).collect();
        self.report_files(&files, out)?;
        send_frame(out, Frame::Ready(true))?;
        while let Some(frame) = frames.blocking_recv() {
            match frame {
                Frame::Size(size) => self.check_free_space(size.bytes)?,
                Frame::Gone(path) => {
                    self.open = None;
                    self.tree.remove(&path)?;
                    self.folders.remove(&path);
                    self.links.remove(&path);
                    self.digests.remove(&path);
                    self.touched.remove(&path);
                    self.touch_folder(&path);
                }
                Frame::File(file) => self.create_file(&file)?,
                Frame::Block(block) => self.write(block)?,
                Frame::Over(_) => {
                    self.finish_pass(out)?;
                    send_frame(out, Frame::Settled(true))?;
                }
                Frame::End(end) => return self.end(&end),
                other => {
                    return Err(VolumeError::Refused(format!(
                        "unexpected frame for the target of a copy: {other:?}"
                    )));
                }
            }
        }
        Err(VolumeError::Interrupted("the copy was aborted: the volume is marked as unfinished"))
    }

    fn load_digests(&mut self, found: &BTreeMap<Bytes, ScannedFile>) {
        let cached = self.cache.iter().flat_map(|it| it.load(&self.tree, &self.hasher));
        let unchanged = cached.filter(|(path, cached)| {
            found
                .get(path)
                .is_some_and(|it| (it.inode, it.changed) == (cached.inode, cached.changed))
        });
        self.digests = unchanged.map(|(path, cached)| (path, cached.digests)).collect_map();
    }

    fn store_digests(&mut self) -> Result<(), VolumeError> {
        let Some(cache) = &self.cache else { return Ok(()) };
        let entries = self.tree.scan()?.into_iter().filter_map(|(path, it)| {
            let digests = self.digests.remove(&path)?;
            Some((path, CachedFileDigests { inode: it.inode, changed: it.changed, digests }))
        });
        cache.store(&self.tree, &self.hasher, entries.collect_map());
        Ok(())
    }

    fn track_file(&mut self, file: &VolumeFile) {
        self.links.remove(&file.path);
        if file.kind() != Kind::Regular {
            self.digests.remove(&file.path);
        }
        match file.kind() {
            Kind::Directory => drop(self.folders.insert(file.path.clone(), file.clone())),
            Kind::Link => drop(self.links.insert(file.path.clone(), file.target.clone())),
            Kind::Regular | Kind::Symlink | Kind::Fifo | Kind::Character | Kind::Block => {}
        }
    }

    /// Reports the files that were flushed to disk to the source node of the volume transfer, with the digests of their
    /// blocks as read back from disk.
    fn report_files(
        &mut self,
        files: &[VolumeFile],
        out: &mpsc::Sender<Frame>,
    ) -> Result<(), VolumeError> {
        for files in files.chunks(REPORT_BATCH_SIZE) {
            let mut unread = Vec::new();
            for file in files.iter().filter(|it| it.kind() == Kind::Regular) {
                let numbers = self.written.remove(&file.path).unwrap_or_default();
                if numbers.is_empty() {
                    continue;
                }
                let Some(open) = self.tree.open(&file.path)? else { continue };
                let blocks =
                    FileBlockSelection { path: file.path.clone(), size: file.size, numbers };
                evict_from_page_cache(&open, &blocks);
                unread.push(blocks);
            }
            let read = self.reader.digests(&unread)?;
            for (blocks, digests) in unread.into_iter().zip(read) {
                // Files that have vanished have no digests.
                for (number, digest) in blocks.numbers.into_iter().zip(digests.unwrap_or_default())
                {
                    self.record_digest(blocks.path.clone(), number, digest);
                }
            }
            for file in files {
                let mut file = file.clone();
                if file.kind() == Kind::Regular {
                    let known = self.digests.entry(file.path.clone()).or_default();
                    known.truncate(usize::try_from(block_count(file.size)).unwrap_or(usize::MAX));
                    file.digests = known.concat().into();
                }
                send_frame(out, Frame::Have(file))?;
            }
        }
        Ok(())
    }

    /// Records the digest of a block that was read back from disk.
    fn record_digest(&mut self, path: Bytes, number: u64, digest: Digest) {
        let Ok(place) = usize::try_from(number) else { return };
        let known = self.digests.entry(path).or_default();
        known.resize(known.len().max(place + 1), [0; 32]);
        known[place] = digest;
    }

    /// Waits until all blocks are written.
    fn end_writing(&mut self) -> Result<(), VolumeError> {
        let Some(writer) = self.writer.take() else { return Ok(()) };
        for block in writer.end()? {
            match block.digest {
                Some(digest) => self.record_digest(block.path, block.number, digest),
                None => self.written.entry(block.path).or_default().push(block.number),
            }
        }
        Ok(())
    }

    /// Checks that the disk has room for a volume of `bytes` plus 10 %. Data of the volume that is already on the disk
    /// counts towards that.
    fn check_free_space(&mut self, bytes: u64) -> Result<(), VolumeError> {
        if bytes <= self.checked_size {
            return Ok(());
        }
        let used: u64 = self.tree.scan()?.values().map(|it| it.allocated).sum();
        let disk = nix::sys::statvfs::statvfs(&self.tree.root)
            .map_err(|it| VolumeError::io(self.tree.root.display(), it))?;
        let free = disk.blocks_available().saturating_mul(disk.fragment_size());
        let needed = bytes.saturating_add(bytes / 10).saturating_sub(used);
        if needed <= free {
            self.checked_size = bytes.saturating_add(bytes / 10);
            return Ok(());
        }
        let mega = |bytes: u64| bytes.div_ceil(1_000_000);
        Err(VolumeError::Refused(format!(
            "the volume needs {} MB more on the target node, but only {} MB are free: free up \
             space first",
            mega(needed),
            mega(free)
        )))
    }

    fn create_file(&mut self, file: &VolumeFile) -> Result<(), VolumeError> {
        self.open = None;
        let is_link = self.links.contains_key(&file.path);
        self.tree.create(
            file,
            if is_link { OverwrittenPathKind::HardLink } else { OverwrittenPathKind::NotHardLink },
        )?;
        self.track_file(file);
        self.touch_folder(&file.path);
        self.touched.insert(file.path.clone(), file.clone());
        if file.kind() == Kind::Regular {
            self.open = Some(Arc::new(TransferTargetFile::new(&self.tree, file)?));
        }
        Ok(())
    }

    /// Records the parent directory of `path` as changed, since a directory's modification time changes with its entries.
    fn touch_folder(&mut self, path: &[u8]) {
        if let Some(folder) = parent_of(path).and_then(|it| self.folders.get(it)) {
            self.touched.insert(folder.path.clone(), folder.clone());
        }
    }

    fn write(&mut self, block: VolumeBlock) -> Result<(), VolumeError> {
        let open = self.open.clone().ok_or_else(|| {
            VolumeError::Refused(
                "received a block of file data before the file's metadata".to_owned(),
            )
        })?;
        if !open.supports_direct_write(&block) {
            open.write(&block)?;
            self.written.entry(open.path.clone()).or_default().push(block.number);
            return Ok(());
        }
        let writer = match self.writer.take() {
            Some(writer) => writer,
            None => BlockWriter::begin(&self.hasher)?,
        };
        let goes_on = self.writer.insert(writer).add(open, block);
        if goes_on { Ok(()) } else { self.end_writing() }
    }

    /// Ends one round of an incremental volume transfer: flushes the changed files to disk, reads them back, and reports
    /// their digests to the source node.
    fn finish_pass(&mut self, out: &mpsc::Sender<Frame>) -> Result<(), VolumeError> {
        self.open = None;
        self.end_writing()?;
        let touched = std::mem::take(&mut self.touched);
        // A directory's entries come before its own modification time is set.
        touched.values().rev().try_for_each(|file| self.tree.apply_metadata(file))?;
        self.tree.flush(touched.values())?;
        let mut there = Vec::with_capacity(touched.len());
        for (path, file) in touched {
            let Some(found) = self.tree.read(&path)? else { continue };
            let first = match file.kind() {
                Kind::Link => self.tree.read(&file.target)?,
                _ => None,
            };
            let is_same = first.is_some_and(|first| first.inode == found.inode);
            there.push(if is_same { hard_link(&path, &file.target) } else { found.file });
        }
        self.report_files(&there, out)
    }

    /// Ends a volume transfer on the target node. If containers are to use the volume now, removes the file that marks it
    /// as an incomplete copy. Otherwise marks the volume as a complete standby copy, which is kept for failover.
    fn end(&mut self, end: &VolumeEnd) -> Result<(), VolumeError> {
        self.store_digests()?;
        let place = &self.tree.root;
        if end.usable {
            marker::remove(place)?;
        } else if marker::read(place).is_some() {
            crate::serial::store(place, self.serial)?;
            let (as_of, data_set) = (Timestamp(end.as_of), self.data_set);
            return marker::write(
                place,
                NonCurrentCopyMarker { kind: InactiveVolumeCopyKind::Standby, as_of, data_set },
            );
        } else {
            // The copy for a backup has no marker.
            return Ok(());
        }
        let Some(root) = self.folders.get(&Bytes::new()) else { return Ok(()) };
        self.tree.apply_metadata(root)?;
        self.tree.flush([root].into_iter())
    }
}

/// Evicts blocks from the page cache, so that the next read verifies what is on the disk.
fn evict_from_page_cache(file: &File, blocks: &FileBlockSelection) {
    let (first, last) = (blocks.numbers.iter().min(), blocks.numbers.iter().max());
    if let (Some(first), Some(last)) = (first, last) {
        let place = |number: u64| number.saturating_mul(BLOCK_SIZE as u64);
        files::drop_cached_range(file, place(*first)..place(last.saturating_add(1)));
    }
}

//! The source side of a volume transfer: it tracks what the target has, and sends what differs.
//!
//! A transfer copies the volume in incremental passes. A file's change time alone does not show whether a memory-mapped
//! page was written again, so files are flushed before a pass reads them while containers run: the next write then
//! updates the change time. Each later pass reads the files that have changed since shortly before the previous pass
//! began.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use swarm_domain::collections::CollectMap as _;
use swarm_env::Clock;
use swarm_wire::node::volume_frame::Kind as Frame;
use swarm_wire::node::{
    VolumeBlock, VolumeFile, VolumeFileKind, VolumePass, VolumeProgress, VolumeSize,
};
use tokio::sync::mpsc;

use super::digest_cache::{CachedDigests, CachedFileDigests, VolumeDigestCache};
use crate::blocks::{
    BlockDigests, BlockHasher, BlockReader, FileBlockSelection, FileBlockStream, block_count,
};
use crate::error::VolumeError;
use crate::tree::{ScannedFile, VolumeTree};

/// Tolerance for file timestamps that lag behind the clock, in nanoseconds.
const TIMESTAMP_TOLERANCE_NANOS: i64 = 1_000_000_000;
/// The source node of a volume transfer reports progress to the manager each time it has compared this many bytes with
/// the target's copy.
const PROGRESS_REPORT_BYTES: u64 = 32 << 20;
/// Maximum size of a file in a volume transfer. The limit exists because a sparse file can be so large that the list of
/// its blocks does not fit into memory.
const MAX_FILE_BYTES: u64 = 64 << 40;

/// The state of a file on the target node of a volume transfer, as the source node tracks it.
#[derive(Debug, Default)]
struct FileStateOnTransferTarget {
    file: VolumeFile,
    digests: BlockDigests,
    /// The inode number that the file had on the source node when it was last compared with the target node's copy; 0 if
    /// the two were not compared yet.
    inode: u64,
    /// The change time (ctime) that the file had on the source node when it was last compared with the target node's
    /// copy. It is stored because the clock may have been set back since.
    changed: i64,
}

#[derive(Debug)]
pub(crate) struct VolumeCopySource {
    tree: VolumeTree,
    reader: Arc<BlockReader>,
    clock: Arc<dyn Clock>,
    known: BTreeMap<Bytes, FileStateOnTransferTarget>,
    /// When the volume transfer's previous round of copying changed files began, in nanoseconds since 1970; `None` before
    /// the first round.
    began: Option<i64>,
    progress: VolumeProgress,
    reported: u64,
    hasher: BlockHasher,
    /// The cache of a volume that is sent again and again to update a standby copy.
    cache: Option<VolumeDigestCache>,
    cached: CachedDigests,
    /// The inode numbers and change times of the files when the containers were paused.
    when_paused: Option<Vec<(u64, i64)>>,
    /// The [serial](crate::serial) to store after a pass with paused containers; 0 for none.
    serial: u64,
}

impl VolumeCopySource {
    pub(crate) fn new(tree: VolumeTree, hasher: BlockHasher, clock: Arc<dyn Clock>) -> Self {
        let (known, progress) = (BTreeMap::new(), VolumeProgress::default());
        let reader = Arc::new(BlockReader::new(tree.clone(), hasher.clone()));
        let (cache, cached) = (None, CachedDigests::new());
        Self {
            tree,
            reader,
            clock,
            known,
            began: None,
            progress,
            reported: 0,
            hasher,
            cache,
            cached,
            when_paused: None,
            serial: 0,
        }
    }

    /// Skips the files that have not changed since an earlier transfer with the same cache, if the target has them.
    pub(crate) fn with_cache(self, cache: Option<VolumeDigestCache>) -> Self {
        let cached = cache.as_ref().map(|it| it.load(&self.tree, &self.hasher)).unwrap_or_default();
        Self { cache, cached, ..self }
    }

    pub(crate) fn with_serial(self, serial: u64) -> Self {
        Self { serial, ..self }
    }

    /// Runs the sending side of a volume transfer: handles protocol messages until the manager ends the transfer.
    pub(crate) fn run(
        mut self,
        mut frames: mpsc::Receiver<Frame>,
        out: &mpsc::Sender<Frame>,
    ) -> Result<(), VolumeError> {
        while let Some(frame) = frames.blocking_recv() {
            match frame {
                Frame::Have(file) => self.record_target_file(file),
                Frame::Pass(pass) => self.pass(&pass, out)?,
                Frame::Settled(_) => send_frame(out, Frame::Passed(self.progress.clone()))?,
                Frame::Verify(_) => {
                    self.verify_unchanged()?;
                    send_frame(out, Frame::Passed(VolumeProgress::default()))?;
                }
                other => {
                    return Err(VolumeError::Refused(format!(
                        "the source node of a volume transfer received an unexpected message: \
                         {other:?}"
                    )));
                }
            }
        }
        Ok(())
    }

    /// Records the state of a file as the target node has reported it. Once copying has begun, a report that does not
    /// match what was sent counts as a verification failure.
    fn record_target_file(&mut self, mut file: VolumeFile) {
        let digests = std::mem::take(&mut file.digests);
        let digests: BlockDigests = digests.as_chunks::<32>().0.to_vec();
        let known = self.known.get(&file.path);
        if known.is_some_and(|known| known.file == file && known.digests == digests) {
            return;
        }
        if self.began.is_some() {
            self.progress.differing += 1;
            self.progress.example.clone_from(&file.path);
        }
        let cached = self.cached.remove(&file.path);
        let cached = cached.filter(|it| self.began.is_none() && it.digests == digests);
        let (inode, changed) = cached.map(|it| (it.inode, it.changed)).unwrap_or_default();
        self.known
            .insert(file.path.clone(), FileStateOnTransferTarget { file, digests, inode, changed });
    }

    fn pass(&mut self, pass: &VolumePass, out: &mpsc::Sender<Frame>) -> Result<(), VolumeError> {
        let now = i64::try_from(self.clock.now().0).unwrap_or(i64::MAX);
        // Before the first pass, only files from the cache are known, and it has none that had just changed.
        let since = self
            .began
            .replace(now)
            .map_or(i64::MAX, |began| began.saturating_sub(TIMESTAMP_TOLERANCE_NANOS));
        let found = self.tree.scan()?;
        if let Some(it) = found.values().find(|it| it.file.size > MAX_FILE_BYTES) {
            let path = self.tree.display_path(&it.file.path);
            return Err(VolumeError::Refused(format!(
                "{path}: a file of {} bytes is too large to be copied: the maximum is 64 TiB",
                it.file.size
            )));
        }
        let sum = |of: fn(&ScannedFile) -> u64| -> u64 { found.values().map(of).sum() };
        self.progress = VolumeProgress { total: sum(|it| it.file.size), ..Default::default() };
        self.reported = 0;
        send_frame(out, Frame::Size(VolumeSize { bytes: sum(|it| it.allocated) }))?;
        let is_gone = |path: &&Bytes| !found.contains_key(*path);
        let gone: Vec<_> = self.known.keys().rev().filter(is_gone).cloned().collect();
        for path in gone {
            self.known.remove(&path);
            send_frame(out, Frame::Gone(path))?;
        }
        let due = found.values().filter(|it| self.is_due(it, since));
        let due: Vec<_> = due.map(|it| &it.file).collect();
        if !pass.last {
            self.tree.flush(due.iter().copied())?;
        }
        let due: Vec<_> = due.into_iter().map(FileBlockSelection::all_of).collect();
        let reader = Arc::clone(&self.reader);
        self.when_paused = (pass.freeze && self.cache.is_some()).then(|| change_times(&found));
        std::thread::scope(|scope| {
            let mut blocks = reader.begin(scope, &due)?;
            found.into_values().try_for_each(|it| self.send_file(it, since, &mut blocks, out))
        })?;
        if !pass.hold {
            self.verify_unchanged()?;
        }
        send_frame(out, Frame::Over(true))?;
        if pass.freeze && self.serial > 0 {
            crate::serial::store(&self.tree.root, self.serial)?;
        }
        self.store_digests(now.saturating_sub(TIMESTAMP_TOLERANCE_NANOS));
        Ok(())
    }

    /// Fails if a file has changed since the containers were paused. Pausing does not hold back a process of the host, or a
    /// container that is started, stopped or unpaused meanwhile.
    fn verify_unchanged(&mut self) -> Result<(), VolumeError> {
        match self.when_paused.take() {
            Some(before) if before != change_times(&self.tree.scan()?) => {
                Err(VolumeError::Refused(
                    "the volume changed while its containers were paused".to_owned(),
                ))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Caches the digests of the files that last changed before a time. A later change may not have altered the change time.
    fn store_digests(&self, changed_before: i64) {
        let Some(cache) = &self.cache else { return };
        let stable = self.known.iter().filter(|(_, it)| {
            it.file.kind() == VolumeFileKind::Regular
                && it.inode != 0
                && it.changed < changed_before
        });
        let entries = stable.map(|(path, it)| {
            let (inode, changed, digests) = (it.inode, it.changed, it.digests.clone());
            (path.clone(), CachedFileDigests { inode, changed, digests })
        });
        cache.store(&self.tree, &self.hasher, entries.collect_map());
    }

    /// Whether a file's content may have changed since the volume transfer read it in the previous round of copying.
    fn is_due(&self, found: &ScannedFile, since: i64) -> bool {
        let known = self.known.get(&found.file.path);
        let is_same =
            known.is_some_and(|known| (known.inode, known.changed) == (found.inode, found.changed));
        found.file.kind() == VolumeFileKind::Regular && !(is_same && found.changed < since)
    }

    /// Sends the metadata and the blocks of a file that the target node does not have yet.
    fn send_file(
        &mut self,
        found: ScannedFile,
        since: i64,
        blocks: &mut FileBlockStream,
        out: &mpsc::Sender<Frame>,
    ) -> Result<(), VolumeError> {
        let is_due = self.is_due(&found, since);
        let ScannedFile { file, inode, changed, .. } = found;
        let mut known = self.known.remove(&file.path).unwrap_or_default();
        let mut is_named = known.file != file;
        if is_named {
            send_frame(out, Frame::File(file.clone()))?;
        }
        if known.file.kind != file.kind {
            known.digests.clear();
        }
        if is_due {
            let (mut digests, mut has_vanished) = (BlockDigests::new(), false);
            for number in 0..block_count(file.size) {
                let Some(block) = blocks.next()? else {
                    has_vanished = true;
                    continue;
                };
                let length = block.data.len() as u64;
                if known.digests.get(digests.len()) != Some(&block.digest) {
                    if !std::mem::replace(&mut is_named, true) {
                        send_frame(out, Frame::File(file.clone()))?;
                    }
                    let data =
                        if is_zero(&block.data) { Bytes::new() } else { block.data.freeze() };
                    self.progress.sent += data.len() as u64;
                    send_frame(out, Frame::Block(VolumeBlock { number, data }))?;
                }
                digests.push(block.digest);
                self.add_progress(length, out)?;
            }
            known = match has_vanished {
                false => FileStateOnTransferTarget { digests, inode, changed, ..known },
                // The next pass removes it there, too.
                true => {
                    FileStateOnTransferTarget { digests: BlockDigests::new(), inode: 0, ..known }
                }
            };
        } else {
            self.progress.done += file.size;
        }
        self.known.insert(file.path.clone(), FileStateOnTransferTarget { file, ..known });
        Ok(())
    }

    fn add_progress(&mut self, bytes: u64, out: &mpsc::Sender<Frame>) -> Result<(), VolumeError> {
        self.progress.done += bytes;
        if self.progress.done - self.reported < PROGRESS_REPORT_BYTES {
            return Ok(());
        }
        self.reported = self.progress.done;
        send_frame(out, Frame::Progress(self.progress.clone()))
    }
}

/// The inode numbers and change times of a volume's files, which differ after any write.
fn change_times(found: &BTreeMap<Bytes, ScannedFile>) -> Vec<(u64, i64)> {
    found.values().map(|it| (it.inode, it.changed)).collect()
}

fn is_zero(block: &[u8]) -> bool {
    // Fold whole chunks, so that the compiler can vectorize the loop.
    block.chunks(4 << 10).all(|piece| piece.iter().fold(0, |all, byte| all | byte) == 0)
}

/// Sends a message of the volume transfer; blocks while the receiver is too slow (backpressure).
pub(crate) fn send_frame(out: &mpsc::Sender<Frame>, frame: Frame) -> Result<(), VolumeError> {
    out.blocking_send(frame).map_err(|_| VolumeError::Interrupted("the peer closed the connection"))
}

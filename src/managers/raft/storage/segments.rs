//! A [`RaftLogStorageBackend`] that stores the Raft log in a series of append-only files, called segments.
//!
//! ```text
//!   seg-1 [head, frames…, seal]   seg-2 [head, checkpoint, frames…, seal]   seg-3 [head, checkpoint, frames…
//!   a frame: records · a truncation · a purge · a named value
//! ```
//!
//! Every change is written as a frame (a checksummed record in the file), even a truncation, so that the device has the
//! changes in the order of the calls and a removed record cannot return. A barrier is one `fdatasync`. A full segment is
//! followed by a new one that begins with a checkpoint: a copy of the named metadata values. The new segment is durable
//! before the old one gets its end marker (seal), so an end marker without a next segment means damage. Segments without
//! records are removed from the front, after the barrier that made their purge durable.
//!
//! This module cannot tell whether entries at the end of the log are missing: `raft/log/floor` records
//! the last one.

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io::{self, Write as _};
use std::ops::RangeInclusive;
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use nix::fcntl::{Flock, FlockArg};
use parking_lot::{Mutex, MutexGuard, RwLock, RwLockReadGuard, RwLockWriteGuard};
use swarm_env::disk::{OpenError, RaftLogRecord, RaftLogStorageBackend};
use swarm_env::{Entropy, OsEntropy, files};

use frame::{PendingLogSegmentFrame, SEGMENT_HEADER_LEN, SegmentHeader, SegmentLogId};
use index::SegmentIndex;
use recover::{PartialWritesAfterCrash, RecoveredLog};

mod frame;
mod index;
mod recover;

/// Size in bytes at which a new log segment file begins. It is a tenth of the Raft log's maximum size, so that few purged
/// records stay on the disk.
const SEGMENT_SIZE: u64 = 4 << 20;
/// Number of records that [`RaftLogStorageBackend::scan`] looks up at a time.
const SCAN_BATCH_SIZE: usize = 256;

/// Raft log storage in a series of append-only files (segments).
#[derive(derive_more::Debug)]
#[debug("SegmentedLogStorage({dir:?})")]
pub(crate) struct SegmentedLogStorage {
    dir: PathBuf,
    log: SegmentLogId,
    writer: Mutex<ActiveSegment>,
    index: RwLock<SegmentIndex>,
    _lock: Flock<File>,
}

/// The log segment file to which new frames are appended, with the write position.
struct ActiveSegment {
    number: u64,
    file: Arc<File>,
    at: u64,
    /// The sequence number of the next frame (one checksummed change) to be appended to the Raft log's segment file.
    sequence: u64,
    /// The sequence number of the last frame (one checksummed change to the Raft log) that is synced to disk.
    durable: u64,
    /// The number of the oldest segment file that is still needed; earlier files are removed after the next disk sync.
    first_needed: u64,
    leftovers: Option<PartialWritesAfterCrash>,
}

impl SegmentedLogStorage {
    /// Whether a directory contains a Raft log that is stored in segment files.
    pub(crate) fn exists(dir: &Path) -> bool {
        recover::numbers(dir).is_ok_and(|numbers| !numbers.is_empty())
    }

    /// Opens the Raft log that is stored in segment files in a directory, or creates one.
    pub(crate) fn open(dir: &Path) -> Result<Self, OpenError> {
        files::private_dir(dir)?;
        let lock = lock(dir)?;
        for draft in files::list(dir, "")? {
            if draft.extension().is_some_and(|extension| extension == "tmp") {
                files::remove(&draft)?;
            }
        }
        let numbers = recover::numbers(dir)?;
        let found = if numbers.is_empty() { begin(dir)? } else { recover::recover(dir, &numbers)? };
        let RecoveredLog { log, index, number, at, sequence, leftovers } = found;
        let newest = index.segments.get(&number).map(|segment| Arc::clone(&segment.file));
        let file = newest.ok_or_else(|| OpenError::Damaged("it has no segment".to_owned()))?;
        let first_needed = index.purge.map_or(0, |(_, oldest)| oldest);
        let durable = sequence - 1;
        let writer = ActiveSegment { number, file, at, sequence, durable, first_needed, leftovers };
        let (writer, index) = (Mutex::new(writer), RwLock::new(index));
        Ok(Self { dir: dir.to_owned(), log, writer, index, _lock: lock })
    }

    /// Returns all named metadata values.
    pub(crate) fn all_meta(&self) -> BTreeMap<String, Vec<u8>> {
        self.index().meta.clone()
    }

    fn writer(&self) -> MutexGuard<'_, ActiveSegment> {
        self.writer.lock()
    }

    fn index(&self) -> RwLockReadGuard<'_, SegmentIndex> {
        self.index.read()
    }

    fn index_mut(&self) -> RwLockWriteGuard<'_, SegmentIndex> {
        self.index.write()
    }

    /// Appends a frame (one checksummed change) to the active segment file, and applies its change to the in-memory
    /// index.
    fn put(&self, writer: &mut ActiveSegment, draft: &PendingLogSegmentFrame) -> io::Result<()> {
        self.clear(writer)?;
        let is_full = writer.at + draft.size() as u64 > SEGMENT_SIZE;
        if is_full && writer.at > SEGMENT_HEADER_LEN as u64 {
            self.roll(writer)?;
        }
        self.write(writer, draft)?;
        Ok(())
    }

    fn write(&self, writer: &mut ActiveSegment, draft: &PendingLogSegmentFrame) -> io::Result<()> {
        let mut bytes = Vec::with_capacity(draft.size());
        draft.encode(&self.log, writer.sequence, writer.durable, &mut bytes);
        writer.file.write_all_at(&bytes, writer.at)?;
        let change = draft.change(writer.at).ok_or(io::ErrorKind::InvalidInput)?;
        self.index_mut().apply(writer.number, change);
        writer.at += bytes.len() as u64;
        writer.sequence += 1;
        Ok(())
    }

    /// Starts a new segment file, to which further changes to the Raft log are appended.
    fn roll(&self, writer: &mut ActiveSegment) -> io::Result<()> {
        let number = writer.number + 1;
        let first = writer.sequence + 1;
        let checkpoint = self.index().checkpoint();
        let (file, at, sequence) = create(&self.dir, self.log, number, first, &checkpoint)?;
        self.write(writer, &PendingLogSegmentFrame::seal())?;
        writer.file.sync_data()?;
        self.index_mut().add(number, Arc::clone(&file));
        *writer = ActiveSegment {
            number,
            file,
            at,
            sequence,
            durable: sequence - 1,
            first_needed: writer.first_needed,
            leftovers: None,
        };
        Ok(())
    }

    /// Erases the partially written bytes that a crash left after the end of the Raft log, so that they cannot later be
    /// mistaken for valid log data.
    fn clear(&self, writer: &mut ActiveSegment) -> io::Result<()> {
        let Some(PartialWritesAfterCrash { until, unused }) = writer.leftovers.take() else {
            return Ok(());
        };
        tracing::info!(
            bytes = until.saturating_sub(writer.at),
            "cleared a torn write at the end of the log"
        );
        if until > writer.at {
            let length = usize::try_from(until - writer.at).map_err(io::Error::other)?;
            writer.file.write_all_at(&vec![0; length], writer.at)?;
            writer.file.sync_data()?;
        }
        unused.map_or(Ok(()), |path| files::remove(&path))
    }
}

impl RaftLogStorageBackend for SegmentedLogStorage {
    fn append(&self, records: Vec<RaftLogRecord>) -> io::Result<()> {
        if records.is_empty() {
            return Ok(());
        }
        self.put(&mut self.writer(), &PendingLogSegmentFrame::records(&records))
    }

    fn truncate_after(&self, last: Option<u64>) -> io::Result<()> {
        self.put(&mut self.writer(), &PendingLogSegmentFrame::truncate(last))
    }

    fn purge_to(&self, upto: u64) -> io::Result<()> {
        let mut writer = self.writer();
        let oldest = {
            let mut index = self.index_mut();
            index.purge_to(upto);
            index.oldest()
        };
        self.put(&mut writer, &PendingLogSegmentFrame::purge(upto, oldest))?;
        writer.first_needed = oldest;
        Ok(())
    }

    fn put_meta(&self, name: &str, value: Vec<u8>) -> io::Result<()> {
        self.put(&mut self.writer(), &PendingLogSegmentFrame::meta(name, &value))
    }

    fn meta(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        Ok(self.index().meta.get(name).cloned())
    }

    fn scan(
        &self,
        indexes: RangeInclusive<u64>,
        visit: &mut dyn FnMut(RaftLogRecord) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut from = (*indexes.start(), 0);
        let to = (*indexes.end(), u16::MAX);
        while from <= to {
            let found: Vec<_> = {
                let index = self.index();
                let locations = index.records.range(from..=to).take(SCAN_BATCH_SIZE);
                let file = |segment| index.segments.get(segment).map(|it| Arc::clone(&it.file));
                locations
                    .map(|(key, location)| (*key, *location, file(&location.segment)))
                    .collect()
            };
            let Some(((index, part), ..)) = found.last() else { return Ok(()) };
            from = match part.checked_add(1) {
                Some(next) => (*index, next),
                None => (index.saturating_add(1), 0),
            };
            let is_end = (*index, *part) == (u64::MAX, u16::MAX);
            for ((index, part), location, file) in found {
                let file = file.ok_or(io::ErrorKind::NotFound)?;
                let length = usize::try_from(location.length).map_err(io::Error::other)?;
                let mut bytes = vec![0; length];
                file.read_exact_at(&mut bytes, location.at)?;
                visit(RaftLogRecord { index, part, bytes })?;
            }
            if is_end {
                return Ok(());
            }
        }
        Ok(())
    }

    fn barrier(&self) -> io::Result<()> {
        let mut writer = self.writer();
        writer.file.sync_data()?;
        writer.durable = writer.sequence - 1;
        let first_needed = writer.first_needed.min(writer.number);
        loop {
            let first = self.index().segments.keys().next().copied();
            let Some(first) = first.filter(|first| *first < first_needed) else { return Ok(()) };
            // Each removal is durable before the next one, so that no crash leaves a gap.
            files::remove(&recover::path(&self.dir, first))?;
            self.index_mut().segments.remove(&first);
        }
    }

    fn size(&self) -> u64 {
        let index = self.index();
        let length = |file: &File| file.metadata().map_or(0, |meta| meta.len());
        index.segments.values().map(|segment| length(&segment.file)).sum()
    }
}

fn lock(dir: &Path) -> Result<Flock<File>, OpenError> {
    let path = dir.join("lock");
    let mut options = OpenOptions::new();
    let file = options.create(true).truncate(false).write(true).mode(0o600).open(path)?;
    Flock::lock(file, FlockArg::LockExclusiveNonblock).map_err(|(_, error)| match error {
        nix::errno::Errno::EWOULDBLOCK => OpenError::Locked,
        error => OpenError::Io(error.into()),
    })
}

/// Creates an empty Raft log with its first segment file.
fn begin(dir: &Path) -> io::Result<RecoveredLog> {
    let mut log = SegmentLogId::default();
    let entropy: &dyn Entropy = &OsEntropy;
    log.copy_from_slice(&entropy.key()[..16]);
    let (file, at, sequence) = create(dir, log, 1, 1, &[])?;
    let mut index = SegmentIndex::default();
    index.add(1, file);
    Ok(RecoveredLog { log, index, number: 1, at, sequence, leftovers: None })
}

/// Creates a segment file of the Raft log durably. Returns the file, and the offset and sequence number of the next frame
/// (one checksummed change) to be written to it.
fn create(
    dir: &Path,
    log: SegmentLogId,
    number: u64,
    first: u64,
    checkpoint: &[PendingLogSegmentFrame],
) -> io::Result<(Arc<File>, u64, u64)> {
    let size: usize = checkpoint.iter().map(PendingLogSegmentFrame::size).sum();
    let at = (SEGMENT_HEADER_LEN + size) as u64;
    let mut content = SegmentHeader { log, number, first, checkpoint: at }.encode();
    let mut sequence = first;
    for draft in checkpoint {
        draft.encode(&log, sequence, first - 1, &mut content);
        sequence += 1;
    }
    let path = recover::path(dir, number);
    files::replace_with(&path, |file| {
        reserve(file)?;
        file.write_all(&content)
    })?;
    let file = OpenOptions::new().read(true).write(true).open(&path)?;
    Ok((Arc::new(file), at, sequence))
}

/// Allocates all blocks of a log segment file at once, so that a full disk is noticed when the file is created, and a
/// disk sync need not write the file's size.
fn reserve(file: &mut File) -> io::Result<()> {
    let length = i64::try_from(SEGMENT_SIZE).map_err(io::Error::other)?;
    let mode = nix::fcntl::FallocateFlags::empty();
    match nix::fcntl::fallocate(&*file, mode, 0, length) {
        Err(nix::errno::Errno::EOPNOTSUPP | nix::errno::Errno::ENOSYS) => Ok(()),
        done => done.map_err(io::Error::from),
    }
}

#[cfg(test)]
mod tests;

//! A sled database behind a write-ahead journal: two copies of the log, each of which is rebuilt from the other when it
//! is damaged.
//!
//! ```text
//!   log/journal/seg-…   every write and every read; its barrier is the log's barrier
//!   log/db, log/conf    a thread copies the changes in the background, in batches
//! ```
//!
//! A power failure may leave a database unreadable, but never a journal, and a commit waits for the journal only.
//! Releases without a journal use the database, which is complete after a clean shutdown. If they wrote to it, the
//! journal is the incomplete copy, so the caller of [`open`] decides between copies that differ.
//!
//! The database is updated at most every 50 ms.

use std::collections::BTreeMap;
use std::io;
use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use swarm_env::disk::{LogCompletenessCheck, OpenError, RaftLogRecord, RaftLogStorageBackend};
use swarm_env::files;

use super::segments::SegmentedLogStorage;
use super::sled_log::{SledLogStorage, open_probed};

const JOURNAL: &str = "journal";
const TEMPORARY_JOURNAL: &str = "journal.tmp";
/// Minimum interval between two batches that are copied from the journal to the sled database, so that the database does
/// not slow down the journal.
const BATCH_INTERVAL: Duration = Duration::from_millis(50);
/// The maximum size in bytes of a batch of Raft log records that is copied from the write-ahead journal to the sled
/// database; the batch ends once it reaches this size.
const MAX_BATCH_BYTES: usize = 256 << 10;

/// Whether a directory contains the write-ahead journal of a Raft log.
pub(super) fn exists(dir: &Path) -> bool {
    SegmentedLogStorage::exists(&dir.join(JOURNAL))
}

/// Opens the Raft log in a directory, or creates one. If an earlier release left only a sled database, a write-ahead
/// journal is created for it.
///
/// If neither the journal nor the database has a complete copy of the log, nothing is changed, and one of the incomplete
/// copies is returned so that the caller can see what is missing.
pub(super) fn open(
    dir: &Path,
    is_complete: LogCompletenessCheck<'_>,
) -> Result<Arc<dyn RaftLogStorageBackend>, OpenError> {
    files::private_dir(dir)?;
    files::remove_dir(&dir.join(TEMPORARY_JOURNAL))?;
    // A new log begins with its journal: a power cut may leave a new database unreadable.
    let has_journal = exists(dir) || !SledLogStorage::exists(dir);
    let journal = has_journal.then(|| SegmentedLogStorage::open(&dir.join(JOURNAL)));
    match (journal, open_probed(dir)) {
        (Some(Err(error @ OpenError::Locked)), _)
        | (_, Err(error @ OpenError::Locked))
        | (None, Err(error)) => Err(error),
        (Some(Ok(journal)), database) => with_journal(dir, journal, database, is_complete),
        (None, Ok(database)) if is_complete(&database) => with_database(dir, database),
        (None, Ok(database)) => Ok(Arc::new(database)),
        (Some(Err(damage)), Ok(database)) if is_complete(&database) => {
            tracing::warn!(%damage, "rebuilding the journal of the raft log from the database");
            with_database(dir, database)
        }
        (Some(Err(error)), Ok(_)) | (Some(Err(error @ OpenError::Io(_))), Err(_)) => Err(error),
        (Some(Err(journal)), Err(database)) => {
            let what = format!("its journal ({journal}), and the database behind it ({database})");
            Err(OpenError::Damaged(what))
        }
    }
}

/// Opens a Raft log whose write-ahead journal is readable.
fn with_journal(
    dir: &Path,
    journal: SegmentedLogStorage,
    database: Result<SledLogStorage, OpenError>,
    is_complete: LogCompletenessCheck<'_>,
) -> Result<Arc<dyn RaftLogStorageBackend>, OpenError> {
    let pending = match &database {
        Ok(database) => PendingDatabaseChanges::between(&journal, database)?,
        Err(_) => PendingDatabaseChanges::all(&journal),
    };
    if !pending.is_empty() && !is_complete(&journal) {
        return match database {
            Ok(database) if is_complete(&database) => {
                tracing::info!("an earlier release wrote the raft log, without its journal");
                drop(journal);
                with_database(dir, database)
            }
            Ok(_) | Err(_) => Ok(Arc::new(journal)),
        };
    }
    let database = database.or_else(|damage| {
        tracing::warn!(%damage, "rebuilding the database of the raft log from the journal");
        SledLogStorage::remove(dir)?;
        open_probed(dir)
    });
    match database {
        Ok(database) => Ok(Arc::new(JournaledLogStorage::start(journal, database, pending)?)),
        Err(error) => {
            tracing::error!(%error, "cannot open the sled database of the raft log: only the log's journal is used \
                 until the daemon restarts");
            Ok(Arc::new(journal))
        }
    }
}

/// Opens a Raft log from its sled database alone, and creates its write-ahead journal from that database.
fn with_database(
    dir: &Path,
    database: SledLogStorage,
) -> Result<Arc<dyn RaftLogStorageBackend>, OpenError> {
    match begin_journal(dir, &database) {
        Ok(journal) => Ok(Arc::new(JournaledLogStorage::start(
            journal,
            database,
            PendingDatabaseChanges::default(),
        )?)),
        Err(error) => {
            tracing::error!(%error, "cannot create the journal of the raft log: only the log's sled database is \
                 used until the daemon restarts");
            files::remove_dir(&dir.join(TEMPORARY_JOURNAL))?;
            Ok(Arc::new(database))
        }
    }
}

/// Creates the Raft log's write-ahead journal from the contents of its sled database, atomically.
fn begin_journal(dir: &Path, database: &SledLogStorage) -> Result<SegmentedLogStorage, OpenError> {
    let (draft, path) = (dir.join(TEMPORARY_JOURNAL), dir.join(JOURNAL));
    let journal = SegmentedLogStorage::open(&draft)?;
    for (name, value) in database.all_meta()? {
        journal.put_meta(&name, value)?;
    }
    copy(database, 0, &journal)?;
    journal.barrier()?;
    drop(journal);
    files::remove_dir(&path)?;
    std::fs::rename(&draft, &path)?;
    files::sync_dir(dir)?;
    SegmentedLogStorage::open(&path)
}

/// Copies the Raft log records from a given index on from one storage backend to another.
fn copy(
    from: &dyn RaftLogStorageBackend,
    first: u64,
    to: &dyn RaftLogStorageBackend,
) -> io::Result<()> {
    let (mut batch, mut bytes) = (Vec::new(), 0);
    from.scan(first..=u64::MAX, &mut |record| {
        bytes += record.bytes.len();
        batch.push(record);
        if bytes < MAX_BATCH_BYTES {
            return Ok(());
        }
        bytes = 0;
        to.append(std::mem::take(&mut batch))
    })?;
    to.append(batch)
}

/// The Raft log changes that are in the write-ahead journal but not in the sled database yet.
#[derive(Debug, Default, PartialEq, Eq)]
struct PendingDatabaseChanges {
    /// The first Raft log index from which records must still be copied from the write-ahead journal to the sled
    /// database.
    first: Option<u64>,
    /// The Raft log index up to which purged records must still be removed from the sled database.
    purged: Option<u64>,
    named: BTreeMap<String, Vec<u8>>,
}

impl PendingDatabaseChanges {
    fn all(journal: &SegmentedLogStorage) -> Self {
        Self { first: Some(0), purged: None, named: journal.all_meta() }
    }

    fn between(journal: &SegmentedLogStorage, database: &SledLogStorage) -> io::Result<Self> {
        let mut pending = Self::default();
        let mut sums = BTreeMap::new();
        journal.scan(0..=u64::MAX, &mut |record| {
            sums.insert((record.index, record.part), crc32fast::hash(&record.bytes));
            Ok(())
        })?;
        let begin = sums.keys().next().map_or(u64::MAX, |(index, _)| *index);
        database.scan(0..=u64::MAX, &mut |record| {
            let sum = sums.remove(&(record.index, record.part));
            if record.index < begin {
                pending.purged = Some(record.index);
            } else if sum != Some(crc32fast::hash(&record.bytes)) {
                pending.changed_from(record.index);
            }
            Ok(())
        })?;
        if let Some((index, _)) = sums.keys().next() {
            pending.changed_from(*index);
        }
        for (name, value) in journal.all_meta() {
            if database.meta(&name)?.as_ref() != Some(&value) {
                pending.named.insert(name, value);
            }
        }
        Ok(pending)
    }

    fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    fn changed_from(&mut self, index: u64) {
        self.first = Some(self.first.map_or(index, |first| first.min(index)));
    }

    /// Copies the pending Raft log changes from the write-ahead journal to the sled database. Changes that the journal
    /// receives meanwhile belong to the next batch.
    fn apply(self, journal: &SegmentedLogStorage, database: &SledLogStorage) -> io::Result<()> {
        for (name, value) in self.named {
            database.put_meta(&name, value)?;
        }
        if let Some(first) = self.first {
            database.truncate_after(first.checked_sub(1))?;
            copy(journal, first, database)?;
        }
        database.barrier()?;
        // Only now, since a log is damaged if it lacks entries that its purge point does not cover.
        self.purged.map_or(Ok(()), |upto| database.purge_to(upto))
    }
}

/// The queue of Raft log changes that are in the write-ahead journal but not yet in the sled database. It is shared by
/// the log storage and the thread that copies the changes.
#[derive(Debug, Default)]
struct PendingChangeQueue {
    state: Mutex<DatabaseWriteQueueState>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct DatabaseWriteQueueState {
    pending: PendingDatabaseChanges,
    is_closed: bool,
}

impl PendingChangeQueue {
    fn change(&self, change: impl FnOnce(&mut DatabaseWriteQueueState)) {
        let mut state = self.state.lock();
        let was_idle = state.pending.is_empty();
        change(&mut state);
        if was_idle || state.is_closed {
            self.changed.notify_one();
        }
    }

    /// Waits for Raft log changes that must be copied to the sled database, and takes them from the queue; `None` once
    /// the log is closed and the queue is empty.
    fn next(&self) -> Option<PendingDatabaseChanges> {
        let is_idle =
            |state: &mut DatabaseWriteQueueState| state.pending.is_empty() && !state.is_closed;
        let mut state = self.state.lock();
        self.changed.wait_while(&mut state, is_idle);
        let pending = std::mem::take(&mut state.pending);
        (!pending.is_empty()).then_some(pending)
    }

    fn wait_between_batches(&self) {
        let is_open = |state: &mut DatabaseWriteQueueState| !state.is_closed;
        self.changed.wait_while_for(&mut self.state.lock(), is_open, BATCH_INTERVAL);
    }
}

/// Raft log storage that writes to a write-ahead journal, and copies the changes to a sled database in the background.
#[derive(Debug)]
struct JournaledLogStorage {
    journal: Arc<SegmentedLogStorage>,
    pending: Arc<PendingChangeQueue>,
    follower: Option<JoinHandle<()>>,
}

impl JournaledLogStorage {
    fn start(
        journal: SegmentedLogStorage,
        database: SledLogStorage,
        pending: PendingDatabaseChanges,
    ) -> io::Result<Self> {
        let journal = Arc::new(journal);
        let state = Mutex::new(DatabaseWriteQueueState { pending, is_closed: false });
        let pending = Arc::new(PendingChangeQueue { state, changed: Condvar::new() });
        let (ahead, shared) = (Arc::clone(&journal), Arc::clone(&pending));
        let follower = std::thread::Builder::new().name("raft-database".to_owned());
        let follower = follower.spawn(move || {
            while let Some(pending) = shared.next() {
                if let Err(error) = pending.apply(&ahead, &database) {
                    tracing::error!(%error, "cannot write the sled database of the raft log: only the log's journal \
                         is used until the daemon restarts");
                    return;
                }
                shared.wait_between_batches();
            }
        })?;
        Ok(Self { journal, pending, follower: Some(follower) })
    }
}

impl Drop for JournaledLogStorage {
    /// Waits until all pending changes are copied from the journal to the database.
    fn drop(&mut self) {
        self.pending.change(|state| state.is_closed = true);
        if let Some(follower) = self.follower.take() {
            drop(follower.join());
        }
    }
}

impl RaftLogStorageBackend for JournaledLogStorage {
    fn append(&self, records: Vec<RaftLogRecord>) -> io::Result<()> {
        let Some(first) = records.iter().map(|record| record.index).min() else { return Ok(()) };
        self.journal.append(records)?;
        self.pending.change(|state| state.pending.changed_from(first));
        Ok(())
    }

    fn truncate_after(&self, last: Option<u64>) -> io::Result<()> {
        self.journal.truncate_after(last)?;
        let first = last.map_or(0, |last| last.saturating_add(1));
        self.pending.change(|state| state.pending.changed_from(first));
        Ok(())
    }

    fn purge_to(&self, upto: u64) -> io::Result<()> {
        self.journal.purge_to(upto)?;
        self.pending.change(|state| state.pending.purged = state.pending.purged.max(Some(upto)));
        Ok(())
    }

    fn put_meta(&self, name: &str, value: Vec<u8>) -> io::Result<()> {
        self.journal.put_meta(name, value.clone())?;
        self.pending.change(|state| drop(state.pending.named.insert(name.to_owned(), value)));
        Ok(())
    }

    fn meta(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        self.journal.meta(name)
    }

    fn scan(
        &self,
        indexes: RangeInclusive<u64>,
        visit: &mut dyn FnMut(RaftLogRecord) -> io::Result<()>,
    ) -> io::Result<()> {
        self.journal.scan(indexes, visit)
    }

    fn barrier(&self) -> io::Result<()> {
        self.journal.barrier()
    }

    fn size(&self) -> u64 {
        self.journal.size()
    }
}

#[cfg(test)]
mod tests;

//! Raft's log behind openraft's storage traits, on a [`RaftLogStorageBackend`].
//!
//! The newest entries stay in memory, decoded, because the leader reads each of them once per peer; older entries are
//! read from the disk. An entry leaves the memory only once it is durable, so reading never waits for writing. The
//! modules `record`, `floor` (the durability watermark) and `log_writer` define and check the data on the disk.

pub(crate) mod compaction;
pub(crate) mod floor;
pub(crate) mod log_writer;
mod record;

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::path::Path;
use std::sync::Arc;

use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::{OptionalSend, RaftLogReader};
use parking_lot::{Mutex, MutexGuard};
use swarm_env::disk::RaftLogStorageBackend;
use swarm_env::writer_thread::{WriterClosed, WriterThread};
use swarm_env::{AsyncTaskScope, Env};
use tokio::sync::oneshot;

use self::log_writer::{LogWriteJob, LogWriter};
use self::record::EntryCipher;
use super::Error;
use super::codec::{self, RaftLogEntryId};
use super::leadership::stall_monitor::StallMonitor;
use super::types::{Entry, LogId, TypeConfig, Vote};

/// The maximum encoded size of the entries that are cached in memory. Decoded, they take about five times as much.
const MAX_CACHED_BYTES: usize = 4 << 20;

/// The maximum number of cached entries. A follower that lags further is served from the disk.
const MAX_CACHED_ENTRIES: usize = 256;
/// The maximum size of the entries in one message to a peer; a single entry may be larger.
const MAX_MESSAGE_BYTES: usize = 1 << 20;
/// The maximum number of jobs that may queue for the log's writer thread.
const QUEUE_CAPACITY: usize = 1_024;

/// The Raft log. Cheap to clone; the writer thread ends when the last clone is dropped.
#[derive(Clone, Debug)]
pub(super) struct RaftLog {
    shared: Arc<SharedRaftLog>,
    writer: WriterThread<LogWriteJob>,
}

/// The directory, the encryption key and the owner of a Raft log.
pub(super) struct RaftLogOpenOptions<'a> {
    /// The directory that holds the file named `floor`, which records the last entry and vote that the Raft log must
    /// contain.
    pub(super) dir: &'a Path,
    pub(super) key: &'a [u8; 32],
    pub(super) raft_id: u64,
}

#[derive(Debug)]
pub(super) struct SharedRaftLog {
    disk: Arc<dyn RaftLogStorageBackend>,
    cipher: EntryCipher,
    memory: Mutex<RaftLogCache>,
    stalls: Arc<StallMonitor>,
}

#[derive(Debug)]
struct RaftLogCache {
    vote: Option<Vote>,
    committed: Option<LogId>,
    purged: Option<LogId>,
    last: Option<LogId>,
    /// An in-memory cache of the newest Raft log entries, by index. It is contiguous and ends with the log's last entry.
    cached: BTreeMap<u64, Entry>,
    cached_bytes: usize,
    /// The encoded size of every entry in the log, by index.
    sizes: BTreeMap<u64, usize>,
    bytes: usize,
    durable: u64,
}

impl RaftLog {
    /// Opens the Raft log on a disk, or creates it, and checks that it still contains the last entry and vote that were
    /// made durable. The returned receiver completes when the writer thread has closed the disk.
    pub(super) fn open(
        env: &Env,
        scope: &AsyncTaskScope,
        disk: Arc<dyn RaftLogStorageBackend>,
        location: &RaftLogOpenOptions<'_>,
    ) -> Result<(Self, oneshot::Receiver<()>), Error> {
        let opened = log_writer::open(env, disk, location)?;
        let found = &opened.found;
        let memory = RaftLogCache {
            vote: found.vote,
            committed: found.committed,
            purged: found.purged.map(|purged| purged.stamp.into()),
            last: found.last,
            cached: BTreeMap::new(),
            cached_bytes: 0,
            sizes: found.sizes.clone(),
            bytes: found.sizes.values().sum(),
            durable: found.last.map_or(0, |last| last.index),
        };
        let shared = Arc::new(SharedRaftLog {
            disk: Arc::clone(&opened.disk),
            cipher: opened.cipher.clone(),
            memory: Mutex::new(memory),
            stalls: Arc::new(StallMonitor::new(Arc::clone(&env.clock))),
        });
        let mut writer = LogWriter::new(opened, Arc::clone(&shared), env);
        let stalls = Arc::clone(&shared.stalls);
        let work = move |group: Vec<LogWriteJob>| {
            let jobs = group.len();
            writer.work(group);
            stalls.written(jobs);
        };
        let (writer, ended) = WriterThread::start(scope, "raft-log", QUEUE_CAPACITY, work)
            .map_err(|error| Error::io("the writer thread of the raft log", error))?;
        Ok((Self { shared, writer }, ended))
    }

    pub(super) fn stalls(&self) -> Arc<StallMonitor> {
        Arc::clone(&self.shared.stalls)
    }

    /// Returns the total size in bytes of all entries in the Raft log.
    pub(super) fn bytes(&self) -> usize {
        self.shared.memory().bytes
    }

    /// Returns the ID of the last entry that was purged from the Raft log.
    pub(super) fn purged(&self) -> Option<LogId> {
        self.shared.memory().purged
    }

    /// Searches the Raft log on disk, after a given index, for the first entry in a format that only a newer release can
    /// read, and returns a description of that entry; `None` if this release can read all entries.
    pub(super) fn find_newer_format(&self, after: Option<u64>) -> io::Result<Option<String>> {
        let first = after.map_or(0, |index| index.saturating_add(1));
        let mut newer = None;
        record::scan(&*self.shared.disk, first..=u64::MAX, &mut |raw| {
            if newer.is_none() {
                newer =
                    self.shared.cipher.newer_format(&raw).map(|format| (raw.stamp.index, format));
            }
            Ok(())
        })?;
        let (found, known) = (newer, codec::NEWEST_FORMAT);
        Ok(found.map(|(index, format)| {
            format!(
                "entry {index} of its log has format {format}, and this release supports only \
                 up to {known}"
            )
        }))
    }

    async fn wait(&self, job: impl FnOnce(oneshot::Sender<()>) -> LogWriteJob) -> io::Result<()> {
        let (done, response) = oneshot::channel();
        self.send(job(done)).await?;
        response.await.map_err(|_| io::Error::other(WriterClosed))
    }

    async fn send(&self, job: LogWriteJob) -> io::Result<()> {
        self.shared.stalls.queued();
        self.writer.send(job).await.map_err(io::Error::other)
    }

    /// The log's entries from `first` up to `end`, limited to `bytes` bytes but at least one entry.
    fn read(&self, first: u64, end: u64, bytes: usize) -> io::Result<Vec<Entry>> {
        let (mut found, from_disk, until) = {
            let memory = self.shared.memory();
            let last = memory.last.map_or(0, |last| last.index + 1);
            let first = first.max(memory.purged.map_or(0, |purged| purged.index + 1));
            let end = memory.cap(first, end.min(last), bytes);
            if first >= end {
                return Ok(Vec::new());
            }
            let cached_from = memory.cached.keys().next().copied().unwrap_or(last);
            let cached = memory.cached.range(first.max(cached_from).min(end)..end);
            (cached.map(|(_, entry)| entry.clone()).collect(), first, cached_from.min(end))
        };
        if from_disk < until {
            let mut all = Vec::new();
            record::scan(&*self.shared.disk, from_disk..=until - 1, &mut |raw| {
                all.push(self.shared.cipher.open(&raw)?);
                Ok(())
            })?;
            all.append(&mut found);
            found = all;
        }
        Ok(found)
    }
}

impl SharedRaftLog {
    fn memory(&self) -> MutexGuard<'_, RaftLogCache> {
        self.memory.lock()
    }

    /// Records that entries up to an index are durable, so that they may be evicted from the cache.
    pub(super) fn mark_durable(&self, index: u64) {
        let mut memory = self.memory();
        memory.durable = index;
        memory.evict();
    }
}

impl RaftLogCache {
    fn push(&mut self, entry: Entry, size: usize) {
        let id = entry.log_id();
        self.last = Some(id);
        self.cached.insert(id.index, entry);
        self.cached_bytes += size;
        self.sizes.insert(id.index, size);
        self.bytes += size;
    }

    fn evict(&mut self) {
        while (self.cached_bytes > MAX_CACHED_BYTES || self.cached.len() > MAX_CACHED_ENTRIES)
            && let Some(first) = self.cached.first_entry()
            && *first.key() <= self.durable
        {
            let size = self.sizes.get(first.key()).copied().unwrap_or_default();
            first.remove();
            self.cached_bytes = self.cached_bytes.saturating_sub(size);
        }
    }

    fn remove(&mut self, indexes: impl RangeBounds<u64> + Clone) {
        let gone: Vec<u64> = self.sizes.range(indexes).map(|(index, _)| *index).collect();
        for index in gone {
            let size = self.sizes.remove(&index).unwrap_or_default();
            self.bytes = self.bytes.saturating_sub(size);
            if self.cached.remove(&index).is_some() {
                self.cached_bytes = self.cached_bytes.saturating_sub(size);
            }
        }
    }

    /// Returns the end index of the longest range of Raft log entries that starts at the index `first` and has a total
    /// size of at most `bytes`. A single entry may exceed that size.
    fn cap(&self, first: u64, end: u64, bytes: usize) -> u64 {
        if first >= end {
            return end;
        }
        let mut sum = 0;
        for (index, size) in self.sizes.range(first..end) {
            sum += size;
            if sum > bytes && *index > first {
                return *index;
            }
        }
        end
    }
}

impl RaftLogReader<TypeConfig> for RaftLog {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, io::Error> {
        let first = match range.start_bound() {
            Bound::Included(first) => *first,
            Bound::Excluded(before) => before.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(last) => last.saturating_add(1),
            Bound::Excluded(end) => *end,
            Bound::Unbounded => u64::MAX,
        };
        self.read(first, end, usize::MAX)
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<Entry>, io::Error> {
        self.read(start, end, MAX_MESSAGE_BYTES)
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        Ok(self.shared.memory().vote)
    }
}

impl RaftLogStorage<TypeConfig> for RaftLog {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, io::Error> {
        let memory = self.shared.memory();
        Ok(LogState { last_purged_log_id: memory.purged, last_log_id: memory.last })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        let vote = *vote;
        self.shared.memory().vote = Some(vote);
        self.wait(|done| LogWriteJob::Vote { vote, done }).await
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        self.shared.memory().committed = committed;
        self.send(LogWriteJob::Committed(committed)).await
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        Ok(self.shared.memory().committed)
    }

    async fn append<I>(
        &mut self,
        entries: I,
        callback: IOFlushed<TypeConfig>,
    ) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut encoded = Vec::new();
        {
            let mut memory = self.shared.memory();
            for entry in entries {
                let bytes = codec::encode_entry(&entry).map_err(io::Error::other)?;
                let stamp = RaftLogEntryId::from(entry.log_id());
                memory.push(entry, bytes.len());
                encoded.push((stamp, bytes));
            }
        }
        self.send(LogWriteJob::Append { entries: encoded, done: callback }).await
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> Result<(), io::Error> {
        {
            let mut memory = self.shared.memory();
            if last.map(|last| last.index) >= memory.last.map(|last| last.index) {
                return Ok(());
            }
            memory.remove(last.map_or(0, |last| last.index + 1)..);
            memory.last = last;
        }
        self.wait(|done| LogWriteJob::Truncate { last, done }).await
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), io::Error> {
        {
            let mut memory = self.shared.memory();
            memory.remove(..=log_id.index);
            memory.purged = memory.purged.max(Some(log_id));
            memory.last = memory.last.max(Some(log_id));
        }
        self.wait(|upto| LogWriteJob::Purge { upto: log_id, done: upto }).await
    }
}

#[cfg(test)]
mod tests;

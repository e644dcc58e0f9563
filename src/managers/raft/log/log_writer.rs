//! The writing side of the log: the jobs of its writer thread, and the checks when the log is
//! opened.
//!
//! Durability depends on the order within a group of jobs: (1) the writes to the disk, in the order of the jobs; the
//! durability watermark is lowered before the log is truncated, and a purge first syncs its purge point; (2) one sync to
//! disk (barrier); (3) the durability watermark; (4) the acknowledgements.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::{fmt, io};

use openraft::storage::IOFlushed;
use serde::{Deserialize, Serialize};
use swarm_env::disk::RaftLogStorageBackend;
use swarm_env::{Env, Failpoint, InjectedBug};
use tokio::sync::oneshot;

use super::floor::{SyncedLogPositionWatermark, SyncedLogWatermarkFile};
use super::record::{self, ChainHash, EntryCipher, UnreadableEntry};
use super::{RaftLogOpenOptions, SharedRaftLog};
use crate::Error;
use crate::codec::{self, CodecError, RaftLogEntryId};
use crate::types::{LogId, TypeConfig, Vote};

/// How messages name the file with the durability watermark.
const FLOOR_FILE: &str = "the file `floor` (the record of the raft log's last synced entry)";

pub(crate) enum LogWriteJob {
    Append {
        entries: Vec<(RaftLogEntryId, Vec<u8>)>,
        done: IOFlushed<TypeConfig>,
    },
    Vote {
        vote: Vote,
        done: oneshot::Sender<()>,
    },
    /// Removes the entries after `last`.
    Truncate {
        last: Option<LogId>,
        done: oneshot::Sender<()>,
    },
    /// Removes the entries up to and including `upto`.
    Purge {
        upto: LogId,
        done: oneshot::Sender<()>,
    },
    /// Stores the ID of the last committed Raft log entry; no caller waits for this write to become durable.
    Committed(Option<LogId>),
}

/// The last entry that was purged from the Raft log, and the running hash over all entries up to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PurgePoint {
    pub(crate) stamp: RaftLogEntryId,
    chain: ChainHash,
}

/// The state of a Raft log, as read from the disk when it was opened.
#[derive(Debug, Default)]
pub(crate) struct RecoveredLog {
    pub(crate) vote: Option<Vote>,
    pub(crate) committed: Option<LogId>,
    pub(crate) purged: Option<PurgePoint>,
    pub(crate) last: Option<LogId>,
    /// The encoded sizes of the entries, by index.
    pub(crate) sizes: BTreeMap<u64, usize>,
    chain: ChainHash,
    /// The running hash of the Raft log at the last entry that was recorded as durable (the durability watermark), if
    /// that entry is still in the log.
    at_floor: Option<ChainHash>,
    /// The first partially written entry after the last entry that was recorded as durable. It was never acknowledged, so
    /// it and all later entries are not part of the Raft log.
    torn: Option<UnreadableEntry>,
}

pub(crate) struct LogWriter {
    disk: Arc<dyn RaftLogStorageBackend>,
    cipher: EntryCipher,
    floor: SyncedLogPositionWatermark,
    file: SyncedLogWatermarkFile,
    chain: ChainHash,
    purged: Option<PurgePoint>,
    shared: Arc<SharedRaftLog>,
    env: Env,
}

impl fmt::Debug for LogWriteJob {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Append { entries, .. } => write!(f, "Append({} entries)", entries.len()),
            Self::Vote { vote, .. } => write!(f, "Vote({vote})"),
            Self::Truncate { last, .. } => write!(f, "Truncate({last:?})"),
            Self::Purge { upto, .. } => write!(f, "Purge({upto})"),
            Self::Committed(committed) => write!(f, "Committed({committed:?})"),
        }
    }
}

enum LogWriteReply {
    Appended(IOFlushed<TypeConfig>),
    Done(oneshot::Sender<()>),
}

impl LogWriter {
    pub(crate) fn new(opened: OpenedLog, shared: Arc<SharedRaftLog>, env: &Env) -> Self {
        let OpenedLog { disk, cipher, floor, file, found } = opened;
        let (chain, purged) = (found.chain, found.purged);
        Self { disk, cipher, floor, file, chain, purged, shared, env: env.clone() }
    }

    /// Writes a group of jobs and syncs them to disk once. A disk error ends the process.
    pub(crate) fn work(&mut self, group: Vec<LogWriteJob>) {
        let mut responses = Vec::with_capacity(group.len());
        for job in group {
            match self.write(job) {
                Ok(response) => responses.extend(response),
                Err(error) => {
                    self.env.device.abort_on_failure("the raft log could not be written", &error)
                }
            }
        }
        if responses.is_empty() {
            return; // no caller waits: the barrier of the next group is soon enough
        }
        if let Err(error) = self.make_durable(&responses) {
            self.env.device.abort_on_failure("the raft log could not be made durable", &error);
        }
        self.shared.mark_durable(self.floor.last.map_or(0, |stamp| stamp.index));
        for response in responses {
            match response {
                LogWriteReply::Appended(done) => done.io_completed(Ok(())),
                LogWriteReply::Done(done) => done.send(()).unwrap_or_default(),
            }
        }
    }

    fn make_durable(&mut self, responses: &[LogWriteReply]) -> io::Result<()> {
        let is_append = |response: &LogWriteReply| matches!(response, LogWriteReply::Appended(_));
        if self.env.faults.has(InjectedBug::AckBeforeBarrier) && responses.iter().all(is_append) {
            return Ok(());
        }
        let Env { faults, clock, metrics, .. } = &self.env;
        let began = clock.instant();
        faults.hit(Failpoint::RaftBeforeBarrier);
        self.disk.barrier()?;
        faults.hit(Failpoint::RaftBeforeFloor);
        self.file.write(&mut self.floor)?;
        faults.hit(Failpoint::RaftAfterFloor);
        metrics.raft_sync.observe(clock.instant().since(began));
        Ok(())
    }

    fn write(&mut self, job: LogWriteJob) -> io::Result<Option<LogWriteReply>> {
        match job {
            LogWriteJob::Vote { done, .. } if self.env.faults.has(InjectedBug::VoteNotWritten) => {
                Ok(Some(LogWriteReply::Done(done)))
            }
            LogWriteJob::Truncate { done, .. }
                if self.env.faults.has(InjectedBug::TruncateLost) =>
            {
                Ok(Some(LogWriteReply::Done(done)))
            }
            LogWriteJob::Append { entries, done } => {
                self.env.faults.hit(Failpoint::RaftBeforeAppend);
                let mut records = Vec::new();
                for (stamp, encoded) in entries {
                    let (cut, chain) = self.cipher.write(&self.chain, stamp, &encoded);
                    records.extend(cut);
                    self.chain = chain;
                    self.floor.last = Some(stamp);
                    self.floor.chain = chain;
                }
                let began = self.env.clock.instant();
                self.disk.append(records)?;
                self.env.faults.hit(Failpoint::RaftAfterAppend);
                self.env.metrics.raft_append.observe(self.env.clock.instant().since(began));
                Ok(Some(LogWriteReply::Appended(done)))
            }
            LogWriteJob::Vote { vote, done } => {
                self.disk.put_meta(VOTE, encode(&vote)?)?;
                self.env.faults.hit(Failpoint::RaftVote);
                self.floor.vote = Some(parts(&vote));
                Ok(Some(LogWriteReply::Done(done)))
            }
            LogWriteJob::Truncate { last, done } => {
                self.chain = self.chain_at(last)?;
                self.floor.last = last.map(RaftLogEntryId::from);
                self.floor.chain = self.chain;
                self.file.write(&mut self.floor)?;
                self.env.faults.hit(Failpoint::RaftTruncate);
                self.disk.truncate_after(last.map(|id| id.index))?;
                Ok(Some(LogWriteReply::Done(done)))
            }
            LogWriteJob::Purge { upto, done } => {
                self.purge(upto)?;
                Ok(Some(LogWriteReply::Done(done)))
            }
            LogWriteJob::Committed(committed) => {
                self.disk.put_meta(COMMITTED, encode(&committed)?)?;
                Ok(None)
            }
        }
    }

    fn purge(&mut self, upto: LogId) -> io::Result<()> {
        let stamp = RaftLogEntryId::from(upto);
        let is_all = self.floor.last.is_none_or(|last| last.index <= upto.index);
        let chain = match self.floor.last {
            Some(last) if last == stamp => self.chain,
            // A snapshot replaced all entries, so a new hash chain begins.
            Some(_) | None if is_all => stamp_chain(stamp),
            Some(_) | None => self.chain_at(Some(upto))?,
        };
        let purged = PurgePoint { stamp, chain };
        if is_all {
            self.chain = chain;
            self.floor.last = Some(stamp);
            self.floor.chain = chain;
        }
        self.purged = Some(purged);
        self.disk.put_meta(PURGED, encode(&purged)?)?;
        self.disk.barrier()?;
        self.env.faults.hit(Failpoint::RaftPurge);
        self.disk.purge_to(upto.index)
    }

    fn chain_at(&self, id: Option<LogId>) -> io::Result<ChainHash> {
        let Some(id) = id else { return Ok(ChainHash::default()) };
        if let Some(purged) = self.purged
            && purged.stamp == RaftLogEntryId::from(id)
        {
            return Ok(purged.chain);
        }
        let mut chain = None;
        record::scan(&*self.disk, id.index..=id.index.saturating_add(1), &mut |raw| {
            chain = Some(if raw.stamp.index == id.index { raw.chain } else { raw.before });
            Ok(())
        })?;
        chain.ok_or_else(|| UnreadableEntry::damaged(id.index, "is missing").into())
    }
}

/// A Raft log that was opened and verified to contain the last entry and vote that were made durable.
#[derive(Debug)]
pub(crate) struct OpenedLog {
    pub(crate) disk: Arc<dyn RaftLogStorageBackend>,
    pub(crate) cipher: EntryCipher,
    pub(crate) found: RecoveredLog,
    floor: SyncedLogPositionWatermark,
    file: SyncedLogWatermarkFile,
}

const VOTE: &str = "vote";
const COMMITTED: &str = "committed";
const PURGED: &str = "purged";

/// Opens a Raft log and checks that it still contains the last entry and vote that were recorded as durable, or creates
/// an empty log.
pub(crate) fn open(
    env: &Env,
    disk: Arc<dyn RaftLogStorageBackend>,
    location: &RaftLogOpenOptions<'_>,
) -> Result<OpenedLog, Error> {
    let RaftLogOpenOptions { dir, raft_id, .. } = *location;
    let cipher = EntryCipher::new(location.key, Arc::clone(&env.entropy));
    let (device, floor_path) = (&*env.device, dir.join("floor"));
    let key_check = cipher.check;
    let floor = match SyncedLogWatermarkFile::open(device, &floor_path) {
        Ok(floor) => floor,
        Err(error) if error.kind() == io::ErrorKind::InvalidData => {
            return Err(corrupt(dir, format!("{FLOOR_FILE}: {error}")));
        }
        Err(error) if error.kind() == io::ErrorKind::Unsupported => {
            return Err(newer(dir, format!("{FLOOR_FILE}: {error}")));
        }
        Err(error) => {
            return Err(Error::io(FLOOR_FILE, error));
        }
    };
    let Some((file, mut floor)) = floor else {
        let found = read(&*disk, dir)?;
        // The floor is written before the first entry or vote. Without it, a loss could not be detected.
        if found.last.is_some() || found.vote.is_some() {
            return Err(corrupt(dir, format!("{FLOOR_FILE} is missing")));
        }
        let floor = SyncedLogPositionWatermark {
            raft_id,
            key_check,
            ..SyncedLogPositionWatermark::default()
        };
        let file = SyncedLogWatermarkFile::create(device, &floor_path, &floor)
            .map_err(|error| Error::io(FLOOR_FILE, error))?;
        return Ok(OpenedLog { disk, cipher, found, floor, file });
    };
    if floor.key_check != key_check {
        return Err(Error::WrongKey);
    }
    if floor.raft_id != raft_id {
        return Err(Error::WrongMember { expected: raft_id, found: floor.raft_id });
    }
    let found = recover(env, &*disk, dir, &floor)?;
    let settled = sync_recovered(&*disk, &file, &mut floor, &found);
    settled.map_err(|error| Error::io("the raft log", error))?;
    Ok(OpenedLog { disk, cipher, found, floor, file })
}

/// Whether a copy of the Raft log still contains the last entry and vote that were recorded as durable, as [`open`]
/// requires. If the directory has no readable record of them (durability watermark), every copy is accepted.
pub(crate) fn is_intact(env: &Env, copy: &dyn RaftLogStorageBackend, dir: &Path) -> bool {
    match SyncedLogWatermarkFile::open(&*env.device, &dir.join("floor")) {
        Ok(Some((_, floor))) => recover(env, copy, dir, &floor).is_ok(),
        Ok(None) | Err(_) => true,
    }
}

/// Makes the recovered log durable: a killed process leaves unsynced writes in the page cache, and
/// this member may acknowledge those entries from now on without writing them again.
fn sync_recovered(
    disk: &dyn RaftLogStorageBackend,
    file: &SyncedLogWatermarkFile,
    floor: &mut SyncedLogPositionWatermark,
    found: &RecoveredLog,
) -> io::Result<()> {
    let last = found.last.map(RaftLogEntryId::from);
    if let Some(torn) = &found.torn {
        tracing::warn!(%torn, "dropped a torn tail of the raft log that was never acknowledged");
        disk.truncate_after(last.map(|last| last.index))?;
    }
    disk.barrier()?;
    let vote = found.vote.as_ref().map(parts);
    if (floor.vote, floor.last) == (vote, last) {
        return Ok(());
    }
    *floor = SyncedLogPositionWatermark { vote, last, chain: found.chain, ..*floor };
    file.write(floor)
}

/// Reads the Raft log up to its end, or up to damaged entries that were never acknowledged. Then checks that the log
/// still contains the last entry and vote that were recorded as durable.
fn recover(
    env: &Env,
    disk: &dyn RaftLogStorageBackend,
    path: &Path,
    floor: &SyncedLogPositionWatermark,
) -> Result<RecoveredLog, Error> {
    let mut found = read_meta(disk, path)?;
    if let Err(broken) = verify_chain(disk, &mut found, floor) {
        let is_above = floor.last.is_none_or(|last| broken.index > last.index);
        if broken.is_newer() || !is_above {
            return Err(unreadable(path, &broken));
        }
        found.torn = Some(broken);
    }
    if !env.faults.has(InjectedBug::FloorIgnored) {
        check_against_floor(&found, floor).map_err(|what| corrupt(path, what))?;
    }
    Ok(found)
}

fn read(disk: &dyn RaftLogStorageBackend, path: &Path) -> Result<RecoveredLog, Error> {
    let mut found = read_meta(disk, path)?;
    verify_chain(disk, &mut found, &SyncedLogPositionWatermark::default())
        .map_err(|broken| unreadable(path, &broken))?;
    Ok(found)
}

fn read_meta(disk: &dyn RaftLogStorageBackend, path: &Path) -> Result<RecoveredLog, Error> {
    let purged: Option<PurgePoint> = meta(disk, PURGED, path)?;
    Ok(RecoveredLog {
        vote: meta(disk, VOTE, path)?,
        committed: meta::<Option<LogId>>(disk, COMMITTED, path)?.flatten(),
        purged,
        last: purged.map(|purged| purged.stamp.into()),
        sizes: BTreeMap::new(),
        chain: purged.map(|purged| purged.chain).unwrap_or_default(),
        at_floor: None,
        torn: None,
    })
}

/// Verifies the running hash that links the Raft log's entries, from the last purged entry to the end of the log or to
/// the first broken entry.
fn verify_chain(
    disk: &dyn RaftLogStorageBackend,
    found: &mut RecoveredLog,
    floor: &SyncedLogPositionWatermark,
) -> Result<(), UnreadableEntry> {
    let first = found.purged.map_or(0, |purged| purged.stamp.index.saturating_add(1));
    let walked = record::scan(disk, first..=u64::MAX, &mut |raw| {
        let index = raw.stamp.index;
        let expected = found.last.map_or(first, |last| last.index + 1);
        if index != expected {
            return Err(UnreadableEntry::damaged(expected, "is missing").into());
        }
        if raw.before != found.chain {
            return Err(UnreadableEntry::damaged(index, "breaks the hash chain").into());
        }
        found.chain = raw.chain;
        found.last = Some(raw.log_id());
        if floor.last == Some(raw.stamp) {
            found.at_floor = Some(raw.chain);
        }
        found.sizes.insert(index, raw.size());
        Ok(())
    });
    walked.map_err(|error| {
        let index = found.last.map_or(first, |last| last.index + 1);
        let inner =
            error.get_ref().and_then(|inner| inner.downcast_ref::<UnreadableEntry>()).cloned();
        inner.unwrap_or_else(|| UnreadableEntry::damaged(index, format!("cannot be read: {error}")))
    })
}

fn check_against_floor(
    found: &RecoveredLog,
    floor: &SyncedLogPositionWatermark,
) -> Result<(), String> {
    let vote = found.vote.as_ref().map(parts);
    // A member that forgot its vote could vote twice in one term.
    if vote < floor.vote {
        return Err("the log has lost a vote that this manager had stored".to_owned());
    }
    let Some(least) = floor.last else { return Ok(()) };
    let last = found.last.map(RaftLogEntryId::from);
    let reached = last.is_some_and(|last| last.index >= least.index);
    if !reached {
        let end = last.map_or(0, |last| last.index);
        return Err(format!("it ends at entry {end} but had reached {}", least.index));
    }
    // A log can be long enough and still have other entries than those that were synced.
    let purged = found.purged.map(|purged| (purged.stamp, purged.chain));
    let is_same = match purged {
        Some((purged, _)) if purged.index > least.index => true,
        Some((purged, chain)) if purged.index == least.index => {
            purged == least && chain == floor.chain
        }
        Some(_) | None => found.at_floor == Some(floor.chain),
    };
    if is_same {
        Ok(())
    } else {
        Err(format!("its entry {} differs from the one that was written", least.index))
    }
}

fn meta<T: serde::de::DeserializeOwned>(
    disk: &dyn RaftLogStorageBackend,
    name: &'static str,
    path: &Path,
) -> Result<Option<T>, Error> {
    let bytes = disk.meta(name).map_err(|error| Error::io("the raft log", error))?;
    let value = bytes.map(|bytes| codec::decode_message(&bytes)).transpose();
    value.map_err(|error| {
        let what = format!("its {name}: {error}");
        match error {
            CodecError::Format { .. } => newer(path, what),
            CodecError::Damaged { .. } => corrupt(path, what),
        }
    })
}

fn encode<T: Serialize>(value: &T) -> io::Result<Vec<u8>> {
    codec::encode_message(value).map(Vec::from).map_err(io::Error::other)
}

fn parts(vote: &Vote) -> (u64, u64, bool) {
    (vote.leader_id.term, vote.leader_id.node_id, vote.committed)
}

fn stamp_chain(stamp: RaftLogEntryId) -> ChainHash {
    let mut hasher = swarm_env::crypto::Hasher::new();
    hasher.update(b"purged");
    hasher.update(&stamp.term.to_le_bytes());
    hasher.update(&stamp.leader.to_le_bytes());
    hasher.update(&stamp.index.to_le_bytes());
    hasher.finish()
}

fn corrupt(dir: &Path, what: String) -> Error {
    Error::Corrupt { dir: dir.to_owned(), what }
}

fn newer(dir: &Path, what: String) -> Error {
    Error::Newer { dir: dir.to_owned(), what }
}

fn unreadable(dir: &Path, broken: &UnreadableEntry) -> Error {
    let make_error = if broken.is_newer() { newer } else { corrupt };
    make_error(dir, broken.to_string())
}

//! The format of entries on the disk: encrypted, hash-chained, split into records with checksums.
//!
//! ```text
//!   raw entry   [format][chain before: 32][term: 8][leader: 8][encrypted entry]
//!   record      [CRC-32: 4][number of parts: 2][at most 4 090 bytes of the raw entry]
//!   chain       SHA-256(chain before, term, leader, index, encrypted entry)
//! ```
//!
//! The checksum detects a damaged record; the chain detects entries that are missing, changed or reordered; the
//! encryption keeps the content secret. Only the durability watermark (`floor`) detects that the log's *end* is missing.

use std::io;
use std::ops::RangeInclusive;
use std::sync::Arc;

use swarm_env::Entropy;
use swarm_env::crypto::{EncryptionKey, Hasher, hmac};
use swarm_env::disk::{MAX_RECORD_BYTES, RaftLogRecord, RaftLogStorageBackend};

use crate::codec::{self, FORMAT, RaftLogEntryId};
use crate::types::{Entry, LogId};

/// A running hash over a Raft log entry and all entries before it.
pub(crate) type ChainHash = [u8; 32];

const RECORD_HEADER_LEN: usize = 6;
const MAX_PART_LEN: usize = MAX_RECORD_BYTES - RECORD_HEADER_LEN;
const RAW_HEADER_LEN: usize = 1 + 32 + 8 + 8;

/// An entry as stored on the disk, its content still encrypted.
#[derive(Debug)]
pub(crate) struct EncryptedLogEntry {
    pub(crate) stamp: RaftLogEntryId,
    /// The running hash over all Raft log entries before this one.
    pub(crate) before: ChainHash,
    /// The running hash over all Raft log entries up to and including this one.
    pub(crate) chain: ChainHash,
    ciphertext: Vec<u8>,
}

impl EncryptedLogEntry {
    pub(crate) fn log_id(&self) -> LogId {
        self.stamp.into()
    }

    pub(crate) fn size(&self) -> usize {
        self.ciphertext.len()
    }
}

/// The error for a log entry that cannot be read: its index and the reason.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("entry {index} of the log {flaw}")]
pub(crate) struct UnreadableEntry {
    pub(crate) index: u64,
    pub(crate) flaw: UnreadableEntryReason,
}

/// The reason why a log entry cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum UnreadableEntryReason {
    #[error("{0}")]
    Damage(String),
    #[error("has format {0}, and this release supports only {FORMAT}")]
    Newer(u8),
}

impl UnreadableEntry {
    pub(crate) fn damaged(index: u64, reason: impl Into<String>) -> Self {
        Self { index, flaw: UnreadableEntryReason::Damage(reason.into()) }
    }

    /// Whether the entry is intact but was written by a newer release.
    pub(crate) const fn is_newer(&self) -> bool {
        matches!(self.flaw, UnreadableEntryReason::Newer(_))
    }
}

impl From<UnreadableEntry> for io::Error {
    fn from(broken: UnreadableEntry) -> Self {
        Self::new(io::ErrorKind::InvalidData, broken)
    }
}

#[derive(Clone, Debug)]
pub(crate) struct EntryCipher {
    key: EncryptionKey,
    entropy: Arc<dyn Entropy>,
    /// A check value derived from the Raft log's encryption key, used to detect that a wrong key was given.
    pub(crate) check: [u8; 16],
}

impl EntryCipher {
    /// Creates a cipher with the data key of this manager.
    pub(crate) fn new(key: &[u8; 32], entropy: Arc<dyn Entropy>) -> Self {
        let mut check = [0; 16];
        check.copy_from_slice(&hmac(key, b"swarm raft key check")[..16]);
        Self { key: EncryptionKey::new(key).derive(b"swarm raft log"), entropy, check }
    }

    /// Encrypts an encoded Raft log entry. Returns the records (chunks) in which it is stored, and the running hash of
    /// the log up to this entry.
    pub(crate) fn write(
        &self,
        before: &ChainHash,
        stamp: RaftLogEntryId,
        encoded: &[u8],
    ) -> (Vec<RaftLogRecord>, ChainHash) {
        let ciphertext = self.key.encrypt(&*self.entropy, &associated_data(stamp), encoded);
        let mut raw = Vec::with_capacity(RAW_HEADER_LEN + ciphertext.len());
        raw.push(FORMAT);
        raw.extend_from_slice(before);
        raw.extend_from_slice(&stamp.term.to_le_bytes());
        raw.extend_from_slice(&stamp.leader.to_le_bytes());
        raw.extend_from_slice(&ciphertext);
        (split_into_records(stamp.index, &raw), chain_of(before, stamp, &ciphertext))
    }

    /// Returns the data format version of a stored entry, if it is newer than this release can read.
    pub(crate) fn newer_format(&self, raw: &EncryptedLogEntry) -> Option<u8> {
        let encoded = self.key.decrypt(&associated_data(raw.stamp), &raw.ciphertext).ok()?;
        codec::newer_format(&encoded)
    }

    /// Decrypts and decodes a Raft log entry as it was read from disk.
    pub(crate) fn open(&self, raw: &EncryptedLogEntry) -> Result<Entry, UnreadableEntry> {
        let index = raw.stamp.index;
        let broken = |reason: String| UnreadableEntry::damaged(index, reason);
        let encoded = self
            .key
            .decrypt(&associated_data(raw.stamp), &raw.ciphertext)
            .map_err(|error| broken(format!("is not readable: {error}")))?;
        codec::decode_entry(&encoded).map_err(|error| broken(format!("is not readable: {error}")))
    }
}

/// Calls a function for each stored, still encrypted Raft log entry in a range of indexes, in order. Validates the chunks
/// in which each entry is stored, but not the running hash that links the entries.
pub(crate) fn scan(
    disk: &dyn RaftLogStorageBackend,
    indexes: RangeInclusive<u64>,
    visit: &mut dyn FnMut(EncryptedLogEntry) -> io::Result<()>,
) -> io::Result<()> {
    let mut pending: Option<PartiallyReadLogEntry> = None;
    disk.scan(indexes, &mut |record| {
        let part = LogEntryChunk::parse(record)?;
        let mut entry = match pending.take() {
            Some(entry) if entry.index == part.index => entry,
            Some(entry) => return Err(entry.incomplete().into()),
            None => PartiallyReadLogEntry::new(&part),
        };
        entry.add(&part)?;
        if entry.is_complete() {
            visit(entry.parse()?)?;
        } else {
            pending = Some(entry);
        }
        Ok(())
    })?;
    pending.map_or(Ok(()), |entry| Err(entry.incomplete().into()))
}

struct LogEntryChunk {
    index: u64,
    part: u16,
    parts: u16,
    bytes: Vec<u8>,
}

impl LogEntryChunk {
    fn parse(record: RaftLogRecord) -> Result<Self, UnreadableEntry> {
        let RaftLogRecord { index, part, mut bytes } = record;
        let broken = |reason: &str| UnreadableEntry::damaged(index, reason);
        let head: [u8; RECORD_HEADER_LEN] = bytes
            .get(..RECORD_HEADER_LEN)
            .and_then(|head| head.try_into().ok())
            .ok_or_else(|| broken("has a truncated record"))?;
        let [a, b, c, d, low, high] = head;
        if checksum(index, part, &bytes[4..]) != u32::from_le_bytes([a, b, c, d]) {
            return Err(broken("has a record with a wrong checksum"));
        }
        bytes.drain(..RECORD_HEADER_LEN);
        Ok(Self { index, part, parts: u16::from_le_bytes([low, high]), bytes })
    }
}

struct PartiallyReadLogEntry {
    index: u64,
    parts: u16,
    next: u16,
    raw: Vec<u8>,
}

impl PartiallyReadLogEntry {
    const fn new(first: &LogEntryChunk) -> Self {
        Self { index: first.index, parts: first.parts, next: 0, raw: Vec::new() }
    }

    fn add(&mut self, part: &LogEntryChunk) -> Result<(), UnreadableEntry> {
        if part.part != self.next || part.parts != self.parts {
            return Err(self.incomplete());
        }
        self.next += 1;
        self.raw.extend_from_slice(&part.bytes);
        Ok(())
    }

    const fn is_complete(&self) -> bool {
        self.next == self.parts
    }

    fn incomplete(&self) -> UnreadableEntry {
        UnreadableEntry::damaged(self.index, "is incomplete: one of its records is missing")
    }

    fn parse(self) -> Result<EncryptedLogEntry, UnreadableEntry> {
        let index = self.index;
        let cut_off = || UnreadableEntry::damaged(index, "is truncated");
        match *self.raw.first().ok_or_else(cut_off)? {
            FORMAT => {}
            0 => {
                return Err(UnreadableEntry::damaged(
                    index,
                    "has format version 0, which is invalid",
                ));
            }
            newer => {
                return Err(UnreadableEntry { index, flaw: UnreadableEntryReason::Newer(newer) });
            }
        }
        let (head, ciphertext) = self.raw.split_at_checked(RAW_HEADER_LEN).ok_or_else(cut_off)?;
        let number = |at: usize| {
            let mut bytes = [0; 8];
            bytes.copy_from_slice(&head[at..at + 8]);
            u64::from_le_bytes(bytes)
        };
        let mut before = [0; 32];
        before.copy_from_slice(&head[1..33]);
        let stamp = RaftLogEntryId { term: number(33), leader: number(41), index };
        let chain = chain_of(&before, stamp, ciphertext);
        Ok(EncryptedLogEntry { stamp, before, chain, ciphertext: ciphertext.to_vec() })
    }
}

fn split_into_records(index: u64, raw: &[u8]) -> Vec<RaftLogRecord> {
    let pieces: Vec<&[u8]> = raw.chunks(MAX_PART_LEN).collect();
    let parts = u16::try_from(pieces.len()).unwrap_or(u16::MAX);
    (0..parts)
        .zip(pieces)
        .map(|(part, chunk)| {
            let mut bytes = Vec::with_capacity(RECORD_HEADER_LEN + chunk.len());
            bytes.extend_from_slice(&[0; 4]);
            bytes.extend_from_slice(&parts.to_le_bytes());
            bytes.extend_from_slice(chunk);
            let sum = checksum(index, part, &bytes[4..]);
            bytes[..4].copy_from_slice(&sum.to_le_bytes());
            RaftLogRecord { index, part, bytes }
        })
        .collect()
}

/// Computes the CRC-32 of a record, which is one stored chunk of a Raft log entry. The checksum also covers the entry's
/// index and the chunk's number, so that a record stored under the wrong database key counts as damaged.
fn checksum(index: u64, part: u16, bytes: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&index.to_le_bytes());
    hasher.update(&part.to_le_bytes());
    hasher.update(bytes);
    hasher.finalize()
}

fn chain_of(before: &ChainHash, stamp: RaftLogEntryId, ciphertext: &[u8]) -> ChainHash {
    let mut hasher = Hasher::new();
    hasher.update(before);
    hasher.update(&associated_data(stamp));
    hasher.update(ciphertext);
    hasher.finish()
}

fn associated_data(stamp: RaftLogEntryId) -> [u8; 24] {
    let mut associated_data = [0; 24];
    associated_data[..8].copy_from_slice(&stamp.term.to_le_bytes());
    associated_data[8..16].copy_from_slice(&stamp.leader.to_le_bytes());
    associated_data[16..].copy_from_slice(&stamp.index.to_le_bytes());
    associated_data
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// Test helper that rewrites the stored records of a Raft log entry with another index and the next format version,
    /// as if a newer release had written them.
    pub(crate) fn in_newer_format(records: &[RaftLogRecord], index: u64) -> Vec<RaftLogRecord> {
        let mut raw: Vec<u8> =
            records.iter().flat_map(|it| &it.bytes[RECORD_HEADER_LEN..]).copied().collect();
        raw[0] = FORMAT + 1;
        split_into_records(index, &raw)
    }
}

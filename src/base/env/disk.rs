//! The disk of the Raft log: a strictly ordered store of small records.
//!
//! The trait is a log and not a key-value store, so that sled, segment files, both together (`raft/storage`) and a simulated
//! disk can implement it. The protection of the content (checksums, a hash chain, and the separately stored log index and vote
//! that the log must at least contain) is in `raft/log`, and so is the same for all of them.

use std::fmt::Debug;
use std::io;
use std::ops::RangeInclusive;

/// Longest record in bytes: sled stores longer values in separate files, which it never syncs.
pub const MAX_RECORD_BYTES: usize = 4_096;

/// A chunk of a Raft log entry, as it is stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RaftLogRecord {
    /// The index of the Raft log entry that this stored chunk belongs to.
    pub index: u64,
    /// The position of this chunk among the chunks into which a Raft log entry is split for storage, from 0.
    pub part: u16,
    /// The bytes of this chunk of a Raft log entry, at most [`MAX_RECORD_BYTES`].
    pub bytes: Vec<u8>,
}

/// Storage for the Raft log: ordered records, and a few named metadata values. Writes take effect in the order of the
/// calls, can be read at once, and are durable after the next [`Self::barrier`] (a disk sync). After an error, except one
/// of `scan` or `meta`, the storage is in an unknown state and the process must end.
pub trait RaftLogStorageBackend: Send + Sync + Debug + 'static {
    /// Appends Raft log records atomically: either all or none.
    fn append(&self, records: Vec<RaftLogRecord>) -> io::Result<()>;

    /// Removes all Raft log records above a log index; `None` removes all records.
    fn truncate_after(&self, last: Option<u64>) -> io::Result<()>;

    /// Removes all Raft log records up to and including a log index.
    fn purge_to(&self, upto: u64) -> io::Result<()>;

    /// Sets a named metadata value, such as the Raft vote.
    fn put_meta(&self, name: &str, value: Vec<u8>) -> io::Result<()>;

    /// Reads a named metadata value; `None` if it was never set.
    fn meta(&self, name: &str) -> io::Result<Option<Vec<u8>>>;

    /// Calls `visit` for each Raft log record in a range of log indexes, in order. Fails on an I/O error of the device, or an
    /// error of `visit`, which ends the scan.
    fn scan(
        &self,
        indexes: RangeInclusive<u64>,
        visit: &mut dyn FnMut(RaftLogRecord) -> io::Result<()>,
    ) -> io::Result<()>;

    /// Makes everything written so far durable.
    fn barrier(&self) -> io::Result<()>;

    /// Returns the number of bytes that the Raft log occupies on disk.
    fn size(&self) -> u64;
}

/// A predicate that checks whether a stored copy of the Raft log still contains every entry that this member has
/// acknowledged, as far as that can be determined.
pub type LogCompletenessCheck<'a> = &'a dyn Fn(&dyn RaftLogStorageBackend) -> bool;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LogStorageFormat {
    /// A sled database with a write-ahead journal (see `journaled`).
    #[default]
    Sled,
    /// The Raft log is stored in a series of append-only segment files (see the module `segments`).
    Segments,
}

impl LogStorageFormat {
    pub const ALL: [Self; 2] = [Self::Sled, Self::Segments];
}

impl std::fmt::Display for LogStorageFormat {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Sled => "sled",
            Self::Segments => "segments",
        })
    }
}

impl std::str::FromStr for LogStorageFormat {
    type Err = UnknownLogFormat;

    fn from_str(text: &str) -> Result<Self, UnknownLogFormat> {
        let found = Self::ALL.into_iter().find(|kind| kind.to_string() == text);
        found.ok_or_else(|| UnknownLogFormat(text.to_owned()))
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a Raft log storage format: expected sled or segments")]
pub struct UnknownLogFormat(String);

/// The error for a Raft log that cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error("it is in use by another process")]
    Locked,
    /// The stored Raft log is corrupt and cannot be read.
    #[error("{0}")]
    Damaged(String),
    /// The file system returned an error.
    #[error(transparent)]
    Io(#[from] io::Error),
}

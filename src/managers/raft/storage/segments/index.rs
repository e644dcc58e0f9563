//! The index of a segmented log in memory: the location of each record, and the number of records
//! per segment that the log still needs.

use std::collections::BTreeMap;
use std::fs::File;
use std::sync::Arc;

use super::frame::{PendingLogSegmentFrame, RaftLogFileChange, RecordLocation};

/// The location of a Raft log record on disk: its segment file, offset and length.
#[derive(Clone, Copy, Debug)]
pub(super) struct SegmentIndexEntry {
    pub(super) segment: u64,
    pub(super) at: u64,
    pub(super) length: u32,
}

/// An open segment file of the Raft log, with the number of its records that are still part of the log.
#[derive(Debug)]
pub(super) struct OpenSegment {
    pub(super) file: Arc<File>,
    /// The number of records in this segment file that are still part of the Raft log, that is, neither purged nor
    /// truncated.
    live: usize,
}

/// The in-memory index of a Raft log in segment files: the location of each record, the named metadata values, and the
/// open files.
#[derive(Debug, Default)]
pub(super) struct SegmentIndex {
    pub(super) records: BTreeMap<(u64, u16), SegmentIndexEntry>,
    pub(super) meta: BTreeMap<String, Vec<u8>>,
    pub(super) segments: BTreeMap<u64, OpenSegment>,
    /// The last purge of the Raft log: the highest purged log index, and the number of the oldest segment file that was
    /// still needed afterwards.
    pub(super) purge: Option<(u64, u64)>,
}

impl SegmentIndex {
    pub(super) fn add(&mut self, number: u64, file: Arc<File>) {
        self.segments.insert(number, OpenSegment { file, live: 0 });
    }

    /// Updates the in-memory index with one change to the Raft log that a segment file records.
    pub(super) fn apply(&mut self, segment: u64, change: RaftLogFileChange) {
        match change {
            RaftLogFileChange::Records(pieces) => {
                for RecordLocation { key, at, length } in pieces {
                    let replaced =
                        self.records.insert(key, SegmentIndexEntry { segment, at, length });
                    self.forget(replaced);
                    self.count(segment, 1);
                }
            }
            RaftLogFileChange::Truncate(last) => {
                let gone = match last {
                    None => std::mem::take(&mut self.records),
                    Some(u64::MAX) => BTreeMap::new(),
                    Some(last) => self.records.split_off(&(last + 1, 0)),
                };
                self.forget(gone.into_values());
            }
            RaftLogFileChange::Purge { upto, oldest } => {
                self.purge_to(upto);
                self.purge = Some((upto, oldest));
            }
            RaftLogFileChange::Meta { name, value } => {
                self.meta.insert(name, value);
            }
            RaftLogFileChange::Seal => {}
        }
    }

    /// Removes the Raft log records up to a log index from the in-memory index of the segment files.
    pub(super) fn purge_to(&mut self, upto: u64) {
        let kept = match upto {
            u64::MAX => BTreeMap::new(),
            upto => self.records.split_off(&(upto + 1, 0)),
        };
        let gone = std::mem::replace(&mut self.records, kept);
        self.forget(gone.into_values());
    }

    /// Returns the number of the oldest segment file that still contains a record of the Raft log, or of the newest
    /// segment file if the log is empty.
    pub(super) fn oldest(&self) -> u64 {
        let newest = self.segments.keys().next_back().copied().unwrap_or_default();
        let mut all = self.segments.iter();
        all.find(|(_, segment)| segment.live > 0).map_or(newest, |(number, _)| *number)
    }

    /// Returns the checkpoint with which a new segment file of the Raft log begins: a repetition of the last purge and of
    /// all metadata values, such as the vote. Because of this repetition, earlier segment files are needed only for their
    /// log records.
    pub(super) fn checkpoint(&self) -> Vec<PendingLogSegmentFrame> {
        let purge = self.purge.map(|(upto, oldest)| PendingLogSegmentFrame::purge(upto, oldest));
        let meta = self.meta.iter().map(|(name, value)| PendingLogSegmentFrame::meta(name, value));
        purge.into_iter().chain(meta).collect()
    }

    fn forget(&mut self, gone: impl IntoIterator<Item = SegmentIndexEntry>) {
        for entry in gone {
            self.count(entry.segment, -1);
        }
    }

    fn count(&mut self, segment: u64, by: isize) {
        if let Some(segment) = self.segments.get_mut(&segment) {
            segment.live = segment.live.saturating_add_signed(by);
        }
    }
}

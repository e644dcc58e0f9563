//! Reads a segmented log after a restart, and distinguishes an incomplete end from damage. The
//! files are not changed.
//!
//! Data that was written but not durable may be on the device in part, since pages are written in
//! any order. The log therefore ends at the first incomplete frame, unless a later frame or a later
//! segment with content proves that this frame had been durable: then the log is damaged.

use std::fs::{File, OpenOptions};
use std::io::{self, Read as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use swarm_env::disk::OpenError;
use swarm_env::files;

use super::frame::{
    self, FRAME_ALIGNMENT, FrameHeader, RaftLogFileChange, SEGMENT_HEADER_LEN, SegmentHeader,
    SegmentLogId,
};
use super::index::SegmentIndex;

const PREFIX: &str = "seg-";

/// The state of a Raft log as it was recovered from its segment files.
pub(super) struct RecoveredLog {
    pub(super) log: SegmentLogId,
    pub(super) index: SegmentIndex,
    /// The number of the segment file to which the recovered Raft log is appended next.
    pub(super) number: u64,
    /// The offset at which the valid content of the newest segment file ends.
    pub(super) at: u64,
    /// The sequence number for the next frame (one checksummed change) that is appended to the recovered Raft log.
    pub(super) sequence: u64,
    /// Leftovers of a crash that must be cleared before the next write.
    pub(super) leftovers: Option<PartialWritesAfterCrash>,
}

/// Data that a crash has left after the end of the Raft log: a torn write, or an unused segment file.
pub(super) struct PartialWritesAfterCrash {
    /// The offset after the last non-zero byte in the segment file.
    pub(super) until: u64,
    /// The path of a Raft log segment file that was created before a crash and never used.
    pub(super) unused: Option<PathBuf>,
}

pub(super) fn path(dir: &Path, number: u64) -> PathBuf {
    dir.join(format!("{PREFIX}{number:020}"))
}

/// Returns the numbers in the names of the Raft log segment files in a directory, in ascending order.
pub(super) fn numbers(dir: &Path) -> io::Result<Vec<u64>> {
    let name = |path: &PathBuf| Some(path.file_name()?.to_str()?.strip_prefix(PREFIX)?.to_owned());
    let parse = |path: &PathBuf| name(path)?.parse().ok();
    Ok(files::list(dir, PREFIX)?.iter().filter_map(parse).collect())
}

/// The state of one segment file of the Raft log, as it was read during recovery.
struct RecoveredSegment {
    head: SegmentHeader,
    at: usize,
    sequence: u64,
    is_sealed: bool,
    /// The offset after the last non-zero byte in the segment file.
    until: usize,
}

/// Recovers the Raft log from a directory that contains at least one segment file.
pub(super) fn recover(dir: &Path, numbers: &[u64]) -> Result<RecoveredLog, OpenError> {
    let mut index = SegmentIndex::default();
    let mut last: Option<(u64, RecoveredSegment)> = None;
    let mut unused = None;
    for (position, &number) in numbers.iter().enumerate() {
        let path = path(dir, number);
        let (file, bytes) = read(&path)?;
        let head = SegmentHeader::parse(&bytes)
            .filter(|head| head.number == number)
            .ok_or_else(|| damaged(&path, "its header is corrupt"))?;
        if let Some((before, end)) = &last {
            if head.log != end.head.log {
                return Err(damaged(&path, "it is a segment of another log"));
            }
            if number != before + 1 {
                return Err(missing_segment(dir, before + 1));
            }
            if !end.is_sealed {
                // A crash can come between creating the next segment and sealing this one. Then nothing was written to the next.
                // In any other case, this segment has lost its end.
                let is_untouched = usize::try_from(head.checkpoint)
                    .is_ok_and(|end| bytes.get(end..).is_some_and(is_zero));
                if position + 1 == numbers.len() && is_untouched {
                    unused = Some(path);
                    break;
                }
                return Err(damaged(&self::path(dir, *before), &lost_data_message(end)));
            }
            if head.first != end.sequence {
                return Err(damaged(
                    &path,
                    "this log segment does not start where the previous segment ends",
                ));
            }
        }
        index.add(number, Arc::new(file));
        let found = replay(&path, &bytes, head, &mut index)?;
        last = Some((number, found));
    }
    let Some((number, end)) = last else { return Err(missing_segment(dir, 1)) };
    // A segment is sealed only once its successor exists.
    if end.is_sealed {
        return Err(missing_segment(dir, number + 1));
    }
    let oldest = index.purge.map_or(1, |(_, oldest)| oldest);
    if numbers.first().is_some_and(|first| *first > oldest) {
        return Err(missing_segment(dir, oldest));
    }
    let is_torn = end.until > end.at;
    let leftovers = (is_torn || unused.is_some())
        .then_some(PartialWritesAfterCrash { until: end.until as u64, unused });
    let RecoveredSegment { head, at, sequence, .. } = end;
    Ok(RecoveredLog { log: head.log, index, number, at: at as u64, sequence, leftovers })
}

/// The content of a segment as stored on the device. Unsynced data of an earlier process is synced
/// first, and the page cache is dropped, since after a failed sync it holds data that the device
/// does not have.
fn read(path: &Path) -> Result<(File, Vec<u8>), OpenError> {
    let mut file = OpenOptions::new().read(true).write(true).mode(0o600).open(path)?;
    files::sync_and_drop_cache(&file)?;
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes)?;
    Ok((file, bytes))
}

fn replay(
    path: &Path,
    bytes: &[u8],
    head: SegmentHeader,
    index: &mut SegmentIndex,
) -> Result<RecoveredSegment, OpenError> {
    let until = bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
    let mut found = RecoveredSegment {
        head,
        at: SEGMENT_HEADER_LEN,
        sequence: head.first,
        is_sealed: false,
        until,
    };
    while !found.is_sealed
        && let Some(frame) = frame::parse(&head.log, bytes, found.at)
        && frame.sequence == found.sequence
    {
        found.is_sealed = frame.change == RaftLogFileChange::Seal;
        index.apply(head.number, frame.change);
        found.at = frame.end;
        found.sequence += 1;
    }
    if found.is_sealed {
        return Ok(found);
    }
    // The rest is a torn write, which nobody was told of, unless a later frame says that it had been synced.
    let rest = bytes.get(found.at..found.until.max(found.at)).unwrap_or_default();
    let was_durable = (0..rest.len()).step_by(FRAME_ALIGNMENT).any(|at| {
        let head = FrameHeader::parse(&head.log, &rest[at..]);
        head.is_some_and(|head| head.durable >= found.sequence)
    });
    if was_durable || (found.at as u64) < head.checkpoint {
        return Err(damaged(path, &lost_data_message(&found)));
    }
    Ok(found)
}

fn is_zero(bytes: &[u8]) -> bool {
    bytes.iter().all(|byte| *byte == 0)
}

fn lost_data_message(found: &RecoveredSegment) -> String {
    format!("durable data at byte {} is missing", found.at)
}

fn damaged(path: &Path, what: &str) -> OpenError {
    OpenError::Damaged(format!("{}: {what}", path.display()))
}

fn missing_segment(dir: &Path, number: u64) -> OpenError {
    damaged(&path(dir, number), "the segment is missing")
}

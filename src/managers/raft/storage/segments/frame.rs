//! The format of segment files: a header, then frames, then zeros.
//!
//! ```text
//!   head     [magic: 8][log: 16][number: 8][first sequence: 8][end of the checkpoint: 8][CRC-32: 4]
//!   frame    [CRC-32 of what follows in the frame's head: 4][length: 4][sequence: 8]
//!            [durable: 8][kind: 1][0: 3][CRC-32 of the payload: 4] payload, 0 to 7 zeros
//! ```
//!
//! Checksums include the id of the log, so that frames of another log are not accepted. `durable`
//! is the highest sequence number that was durable when the frame was written: it distinguishes an
//! incomplete end, which no later frame calls durable, from damage.

use swarm_env::disk::RaftLogRecord;

pub(super) const SEGMENT_HEADER_LEN: usize = 64;
/// The size in bytes of the header of a frame, which is one checksummed change in a Raft log segment file.
pub(super) const FRAME_HEADER_LEN: usize = 32;
/// The alignment in bytes of frames (checksummed changes) in a Raft log segment file, so that a search for frames need
/// not try every offset.
pub(super) const FRAME_ALIGNMENT: usize = 8;

const MAGIC: &[u8; 8] = b"swmsegm1";
const RECORD_HEADER_LEN: usize = 14;

const RECORDS: u8 = 1;
const TRUNCATE: u8 = 2;
const PURGE: u8 = 3;
const META: u8 = 4;
const SEAL: u8 = 5;

/// The random ID of a Raft log, which each of its segment files records so that files of another log are not accepted.
pub(super) type SegmentLogId = [u8; 16];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SegmentHeader {
    pub(super) log: SegmentLogId,
    pub(super) number: u64,
    /// The sequence number of the first frame (one checksummed change to the Raft log) in this segment file.
    pub(super) first: u64,
    /// The file offset at which the segment's checkpoint ends. The checkpoint consists of the log's metadata, which is
    /// repeated after the header of each segment file.
    pub(super) checkpoint: u64,
}

impl SegmentHeader {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(SEGMENT_HEADER_LEN);
        out.extend_from_slice(MAGIC);
        out.extend_from_slice(&self.log);
        for number in [self.number, self.first, self.checkpoint] {
            out.extend_from_slice(&number.to_le_bytes());
        }
        let sum = crc32fast::hash(&out);
        out.extend_from_slice(&sum.to_le_bytes());
        out.resize(SEGMENT_HEADER_LEN, 0);
        out
    }

    pub(super) fn parse(bytes: &[u8]) -> Option<Self> {
        let content = bytes.get(..48)?;
        let sum = u32::from_le_bytes(bytes.get(48..52)?.try_into().ok()?);
        if crc32fast::hash(content) != sum || !content.starts_with(MAGIC) {
            return None;
        }
        let log = content.get(8..24)?.try_into().ok()?;
        Some(Self {
            log,
            number: number(content, 24)?,
            first: number(content, 32)?,
            checkpoint: number(content, 40)?,
        })
    }
}

/// The header of a frame, which is one checksummed change in a log segment file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FrameHeader {
    length: u32,
    pub(super) sequence: u64,
    pub(super) durable: u64,
    kind: u8,
    sum: u32,
}

impl FrameHeader {
    /// Parses the header of a frame (one checksummed change in a segment file) at the start of the given bytes; `None` if
    /// they do not start with a frame of this Raft log.
    pub(super) fn parse(log: &SegmentLogId, bytes: &[u8]) -> Option<Self> {
        let head = bytes.get(..FRAME_HEADER_LEN)?;
        let word = |at: usize| Some(u32::from_le_bytes(head.get(at..at + 4)?.try_into().ok()?));
        if word(0)? != checksum(log, &head[4..]) {
            return None;
        }
        let (length, sum) = (word(4)?, word(28)?);
        Some(Self {
            length,
            sequence: number(head, 8)?,
            durable: number(head, 16)?,
            kind: head[24],
            sum,
        })
    }
}

/// A complete frame (one checksummed change) that was read from a log segment file.
pub(super) struct LogSegmentFrame {
    pub(super) sequence: u64,
    pub(super) change: RaftLogFileChange,
    /// The offset in the log segment file at which this frame (one checksummed change) ends and the next one begins.
    pub(super) end: usize,
}

/// Parses the frame at an offset of a log segment file; `None` if the frame is incomplete or missing.
pub(super) fn parse(log: &SegmentLogId, segment: &[u8], at: usize) -> Option<LogSegmentFrame> {
    let head = FrameHeader::parse(log, segment.get(at..)?)?;
    let begin = at + FRAME_HEADER_LEN;
    let end = begin.checked_add(usize::try_from(head.length).ok()?)?;
    let payload = segment.get(begin..end)?;
    if checksum(log, payload) != head.sum {
        return None;
    }
    let change = RaftLogFileChange::parse(head.kind, payload, begin as u64)?;
    Some(LogSegmentFrame {
        sequence: head.sequence,
        change,
        end: end.next_multiple_of(FRAME_ALIGNMENT),
    })
}

/// A change to the Raft log that one frame of a segment file records: an append, a truncation, a purge, a metadata value,
/// or the end of the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum RaftLogFileChange {
    Records(Vec<RecordLocation>),
    /// The Raft log was truncated: all records above the given log index were removed, or all records if there is no
    /// index.
    Truncate(Option<u64>),
    /// The Raft log was purged: all records up to the log index `upto` were removed, and the segment files numbered below
    /// `oldest` are no longer needed.
    Purge {
        upto: u64,
        oldest: u64,
    },
    /// A named metadata value, such as the Raft vote, was set.
    Meta {
        name: String,
        value: Vec<u8>,
    },
    /// This segment file is complete, and the Raft log continues in the next segment file.
    Seal,
}

/// The key, file offset and length of a log record within its segment file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RecordLocation {
    pub(super) key: (u64, u16),
    pub(super) at: u64,
    pub(super) length: u32,
}

/// A frame that is about to be written to a log segment file, and has no sequence number yet.
pub(super) struct PendingLogSegmentFrame {
    kind: u8,
    payload: Vec<u8>,
}

impl PendingLogSegmentFrame {
    pub(super) fn records(records: &[RaftLogRecord]) -> Self {
        let size = records.iter().map(|record| record.bytes.len() + RECORD_HEADER_LEN).sum();
        let mut payload = Vec::with_capacity(size);
        for record in records {
            payload.extend_from_slice(&record.index.to_le_bytes());
            payload.extend_from_slice(&record.part.to_le_bytes());
            let length = u32::try_from(record.bytes.len()).unwrap_or(u32::MAX);
            payload.extend_from_slice(&length.to_le_bytes());
            payload.extend_from_slice(&record.bytes);
        }
        Self { kind: RECORDS, payload }
    }

    pub(super) fn truncate(last: Option<u64>) -> Self {
        let payload = last.map(|last| last.to_le_bytes().to_vec()).unwrap_or_default();
        Self { kind: TRUNCATE, payload }
    }

    pub(super) fn purge(upto: u64, oldest: u64) -> Self {
        Self { kind: PURGE, payload: [upto.to_le_bytes(), oldest.to_le_bytes()].concat() }
    }

    pub(super) fn meta(name: &str, value: &[u8]) -> Self {
        let length = u8::try_from(name.len()).unwrap_or(u8::MAX);
        let payload = [&[length], name.as_bytes(), value].concat();
        Self { kind: META, payload }
    }

    pub(super) const fn seal() -> Self {
        Self { kind: SEAL, payload: Vec::new() }
    }

    /// Size of the frame in bytes.
    pub(super) const fn size(&self) -> usize {
        (FRAME_HEADER_LEN + self.payload.len()).next_multiple_of(FRAME_ALIGNMENT)
    }

    /// Returns the change to the Raft log that this frame records, with record positions computed for a frame written at
    /// the offset `at` of its segment file.
    pub(super) fn change(&self, at: u64) -> Option<RaftLogFileChange> {
        RaftLogFileChange::parse(self.kind, &self.payload, at + FRAME_HEADER_LEN as u64)
    }

    pub(super) fn encode(
        &self,
        log: &SegmentLogId,
        sequence: u64,
        durable: u64,
        out: &mut Vec<u8>,
    ) {
        let end = out.len() + self.size();
        let length = u32::try_from(self.payload.len()).unwrap_or(u32::MAX);
        let mut head = Vec::with_capacity(FRAME_HEADER_LEN);
        head.extend_from_slice(&length.to_le_bytes());
        head.extend_from_slice(&sequence.to_le_bytes());
        head.extend_from_slice(&durable.to_le_bytes());
        head.extend_from_slice(&[self.kind, 0, 0, 0]);
        head.extend_from_slice(&checksum(log, &self.payload).to_le_bytes());
        out.extend_from_slice(&checksum(log, &head).to_le_bytes());
        out.extend_from_slice(&head);
        out.extend_from_slice(&self.payload);
        out.resize(end, 0);
    }
}

impl RaftLogFileChange {
    /// Parses the body of a frame in a segment file into the Raft log change that it records; `at` is the body's offset
    /// in the file.
    fn parse(kind: u8, payload: &[u8], at: u64) -> Option<Self> {
        match kind {
            RECORDS => record_locations(payload, at).map(Self::Records),
            TRUNCATE if payload.is_empty() => Some(Self::Truncate(None)),
            TRUNCATE => Some(Self::Truncate(Some(number(payload, 0)?))),
            PURGE => Some(Self::Purge { upto: number(payload, 0)?, oldest: number(payload, 8)? }),
            META => {
                let (length, rest) = payload.split_first()?;
                let (name, value) = rest.split_at_checked(usize::from(*length))?;
                let name = String::from_utf8(name.to_vec()).ok()?;
                Some(Self::Meta { name, value: value.to_vec() })
            }
            SEAL => Some(Self::Seal),
            _ => None,
        }
    }
}

fn record_locations(payload: &[u8], begin: u64) -> Option<Vec<RecordLocation>> {
    let mut found = Vec::new();
    let mut at = 0;
    while at < payload.len() {
        let index = number(payload, at)?;
        let part = u16::from_le_bytes(payload.get(at + 8..at + 10)?.try_into().ok()?);
        let length = u32::from_le_bytes(payload.get(at + 10..at + 14)?.try_into().ok()?);
        at += RECORD_HEADER_LEN;
        found.push(RecordLocation { key: (index, part), at: begin + at as u64, length });
        at = at.checked_add(usize::try_from(length).ok()?)?;
    }
    (at == payload.len()).then_some(found)
}

fn number(bytes: &[u8], at: usize) -> Option<u64> {
    Some(u64::from_le_bytes(bytes.get(at..at + 8)?.try_into().ok()?))
}

fn checksum(log: &SegmentLogId, bytes: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(log);
    hasher.update(bytes);
    hasher.finalize()
}

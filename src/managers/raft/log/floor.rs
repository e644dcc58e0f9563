//! The durability watermark of the Raft log: the last entry and the last vote that the log must contain. It is kept in a
//! file named `floor` beside the log.
//!
//! sled may open a damaged database without an error, but with entries missing. A member that forgets its vote or
//! acknowledged entries can make the whole group lose data. So the watermark is written after the log is synced to disk
//! and before any acknowledgement, and it is lowered before the log is truncated. It is never ahead of an intact log; a
//! log that ends before its watermark is damaged.
//!
//! Writes alternate between two slots of 4 KiB, so that a torn write leaves the other slot intact.

use std::io;
use std::path::Path;

use serde::{Deserialize, Serialize};
use swarm_domain::RaftId;
use swarm_env::{OverwritableFile, StorageDevice};

use super::record::ChainHash;
use crate::codec::{self, CodecError, RaftLogEntryId};

const MAGIC: &[u8; 8] = b"swmfloor";
const SLOT_SIZE: usize = 4_096;

/// The durability watermark of the Raft log: the last entry and vote that were synced to disk. It is stored separately
/// from the log, so that a log that has lost acknowledged data can be detected.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SyncedLogPositionWatermark {
    /// A counter that increases with each write of the durability watermark (the record of the Raft log's last synced
    /// entry and vote). The file holds two copies of that record; the valid copy with the higher counter is current.
    pub(crate) sequence: u64,
    pub(crate) raft_id: u64,
    /// A check value derived from the Raft log's encryption key, used to detect that a wrong key was given.
    pub(crate) key_check: [u8; 16],
    /// The last Raft vote that was synced to disk: the term, the candidate, and whether the candidate has become the
    /// leader.
    pub(crate) vote: Option<(u64, u64, bool)>,
    /// The ID of the last Raft log entry that was synced to disk.
    pub(crate) last: Option<RaftLogEntryId>,
    /// The running hash over all Raft log entries up to and including the last one.
    pub(crate) chain: ChainHash,
}

/// The file that stores the Raft log's durability watermark (the last entry and vote that the log must contain). Writes
/// alternate between two slots, so that one copy survives a torn write.
#[derive(Debug)]
pub(crate) struct SyncedLogWatermarkFile {
    file: Box<dyn OverwritableFile>,
}

impl SyncedLogWatermarkFile {
    /// Creates the file that stores the Raft log's durability watermark (its last synced entry and vote), with an initial
    /// value.
    pub(crate) fn create(
        device: &dyn StorageDevice,
        path: &Path,
        floor: &SyncedLogPositionWatermark,
    ) -> io::Result<Self> {
        let mut content = slot(floor)?;
        content.resize(2 * SLOT_SIZE, 0);
        device.replace(path, &mut |out| out.write_all(&content))?;
        Ok(Self { file: device.open_slots(path)? })
    }

    /// Opens the file that stores the Raft log's durability watermark (its last synced entry and vote); `None` if the
    /// file does not exist.
    ///
    /// Fails with `InvalidData` if neither slot is valid. Fails with `Unsupported` if a newer release wrote a slot,
    /// because the other slot then holds an outdated watermark that must not be used.
    pub(crate) fn open(
        device: &dyn StorageDevice,
        path: &Path,
    ) -> io::Result<Option<(Self, SyncedLogPositionWatermark)>> {
        let Some(content) = device.read(path)? else { return Ok(None) };
        let slots: Result<Vec<SyncedLogPositionWatermark>, _> =
            content.chunks(SLOT_SIZE).filter_map(parse).collect();
        let newest = slots
            .map_err(|error| io::Error::new(io::ErrorKind::Unsupported, error))?
            .into_iter()
            .max_by_key(|floor| floor.sequence)
            .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "neither slot is valid"))?;
        Ok(Some((Self { file: device.open_slots(path)? }, newest)))
    }

    /// Writes the Raft log's durability watermark (its last synced entry and vote) to disk and syncs it. The file holds
    /// two copies, of which the older is overwritten.
    pub(crate) fn write(&self, floor: &mut SyncedLogPositionWatermark) -> io::Result<()> {
        floor.sequence += 1;
        let at = if floor.sequence.is_multiple_of(2) { 0 } else { SLOT_SIZE as u64 };
        self.file.write_at(at, &slot(floor)?)
    }
}

/// Returns the Raft ID of the member whose log is in a directory. The ID is read from the file `floor`, which records the
/// log's last synced entry and vote; `None` if that file does not exist.
pub fn owner(device: &dyn StorageDevice, dir: &Path) -> io::Result<Option<RaftId>> {
    Ok(SyncedLogWatermarkFile::open(device, &dir.join("floor"))?
        .map(|(_, floor)| RaftId(floor.raft_id)))
}

/// Encodes the Raft log's durability watermark (its last synced entry and vote) as one of the two copies in its file:
/// `[magic][length: 2][CRC-32: 4][bincode of the watermark]`, padded with zeros.
fn slot(floor: &SyncedLogPositionWatermark) -> io::Result<Vec<u8>> {
    let body = codec::encode_message(floor).map_err(io::Error::other)?;
    let length = u16::try_from(body.len()).map_err(io::Error::other)?;
    let mut out = Vec::with_capacity(SLOT_SIZE);
    out.extend_from_slice(MAGIC);
    out.extend_from_slice(&length.to_le_bytes());
    out.extend_from_slice(&crc32fast::hash(&body).to_le_bytes());
    out.extend_from_slice(&body);
    out.resize(SLOT_SIZE, 0);
    Ok(out)
}

/// Decodes one of the two stored copies of the Raft log's durability watermark (its last synced entry and vote); `None`
/// if the copy is empty or damaged.
fn parse(slot: &[u8]) -> Option<Result<SyncedLogPositionWatermark, CodecError>> {
    let rest = slot.strip_prefix(MAGIC)?;
    let (length, rest) = rest.split_at_checked(2)?;
    let (sum, rest) = rest.split_at_checked(4)?;
    let length = usize::from(u16::from_le_bytes(length.try_into().ok()?));
    let body = rest.get(..length)?;
    let sum = u32::from_le_bytes(sum.try_into().ok()?);
    match codec::decode_message(body) {
        _ if crc32fast::hash(body) != sum => None,
        Err(CodecError::Damaged { .. }) => None,
        floor => Some(floor),
    }
}

#[cfg(test)]
mod tests {
    use swarm_env::FileSystemStorage;

    use super::*;

    #[test]
    fn newest_intact_slot_is_used() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("floor");
        assert!(
            SyncedLogWatermarkFile::open(&FileSystemStorage::default(), &path).unwrap().is_none()
        );
        let mut floor =
            SyncedLogPositionWatermark { raft_id: 7, ..SyncedLogPositionWatermark::default() };
        let file =
            SyncedLogWatermarkFile::create(&FileSystemStorage::default(), &path, &floor).unwrap();
        for index in 1..=5 {
            floor.last = Some(RaftLogEntryId { term: 1, leader: 7, index });
            file.write(&mut floor).unwrap();
        }
        assert_eq!(
            SyncedLogWatermarkFile::open(&FileSystemStorage::default(), &path).unwrap().unwrap().1,
            floor
        );

        // A torn write of the sixth floor leaves the fifth.
        let mut content = std::fs::read(&path).unwrap();
        content[100..120].fill(0xff);
        content[8] ^= 1;
        std::fs::write(&path, &content).unwrap();
        assert_eq!(
            SyncedLogWatermarkFile::open(&FileSystemStorage::default(), &path).unwrap().unwrap().1,
            floor
        );

        // A slot of a newer release must not be skipped in favour of the older floor.
        let mut newer = content.clone();
        let body = SLOT_SIZE + MAGIC.len() + 6;
        newer[body] = codec::FORMAT + 1;
        let length = usize::from(newer[body - 6]);
        let sum = crc32fast::hash(&newer[body..body + length]);
        newer[body - 4..body].copy_from_slice(&sum.to_le_bytes());
        std::fs::write(&path, &newer).unwrap();
        let refused =
            SyncedLogWatermarkFile::open(&FileSystemStorage::default(), &path).unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::Unsupported, "{refused}");

        content[SLOT_SIZE + 20] ^= 1;
        std::fs::write(&path, &content).unwrap();
        let refused =
            SyncedLogWatermarkFile::open(&FileSystemStorage::default(), &path).unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::InvalidData);
    }
}

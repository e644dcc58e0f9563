//! The functions by which the fuzz tests reach the formats of Raft's messages and files.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use openraft::EntryPayload;
use openraft::entry::RaftEntry as _;
use openraft::raft::{AppendEntriesRequest, VoteRequest};
use swarm_env::{FileSystemStorage, crypto};
use swarm_state::{Change, Command};

use super::codec::{self, RaftLogEntryId};
use super::log::floor::{SyncedLogPositionWatermark, SyncedLogWatermarkFile};
use super::peer::messages::VoteOrPreVoteRequest;
use super::types::{CommandBatch, Entry, LogId, TypeConfig, Vote};

/// Decodes a request for a vote.
pub fn message(bytes: &[u8]) {
    if let Ok(ballot) = codec::decode_message::<VoteOrPreVoteRequest>(bytes) {
        assert_round_trip(&codec::encode_message(&ballot).unwrap(), |bytes| {
            let ballot = codec::decode_message::<VoteOrPreVoteRequest>(bytes).unwrap();
            codec::encode_message(&ballot).unwrap().to_vec()
        });
    }
}

/// Decodes an AppendEntries request.
pub fn append(bytes: &[u8]) {
    if let Ok(request) = codec::decode_append(bytes) {
        assert_round_trip(&codec::encode_append(&request).unwrap(), |bytes| {
            codec::encode_append(&codec::decode_append(bytes).unwrap()).unwrap().to_vec()
        });
    }
}

/// Decodes a snapshot, after adding the right digest to the fuzzed bytes.
pub fn snapshot(bytes: &[u8]) {
    assert!(
        codec::decode_snapshot(bytes).is_err()
            || crypto::digest(&bytes[..bytes.len() - 32]) == bytes[bytes.len() - 32..]
    );
    let signed = [bytes, &crypto::digest(bytes)].concat();
    if let Ok((meta, state)) = codec::decode_snapshot(&signed) {
        assert_round_trip(&codec::encode_snapshot(&meta, &state).unwrap(), |bytes| {
            let (meta, state) = codec::decode_snapshot(bytes).unwrap();
            codec::encode_snapshot(&meta, &state).unwrap().to_vec()
        });
    }
}

/// Decodes an entry of the log, as it is after decryption.
pub fn record(bytes: &[u8]) {
    if let Ok(entry) = codec::decode_entry(bytes) {
        assert_round_trip(&codec::encode_entry(&entry).unwrap(), |bytes| {
            codec::encode_entry(&codec::decode_entry(bytes).unwrap()).unwrap()
        });
    }
}

/// Decodes a floor, as the body of a slot and as a whole file.
pub fn floor(bytes: &[u8]) {
    drop(codec::decode_message::<SyncedLogPositionWatermark>(bytes));
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("floor");
    std::fs::write(&path, bytes).unwrap();
    drop(SyncedLogWatermarkFile::open(&FileSystemStorage::default(), &path));
}

/// Checks that encoded bytes are the same after they are decoded and encoded again.
fn assert_round_trip(bytes: &[u8], read_and_write: impl Fn(&[u8]) -> Vec<u8>) {
    assert_eq!(read_and_write(bytes), bytes);
}

fn entries(changes: Vec<Change>) -> Vec<Entry> {
    let id = |index: u64| LogId::from(RaftLogEntryId { term: 2, leader: 1, index });
    let proposed_at = swarm_domain::Timestamp(1_700_000_000_000_000_000);
    let command = Command { proposed_at, request: None, changes };
    vec![
        Entry::new_blank(id(1)),
        Entry::new(
            id(300),
            EntryPayload::Normal(CommandBatch {
                format: swarm_domain::Format::OLDEST,
                commands: vec![command].into(),
            }),
        ),
    ]
}

/// Encoded entries of the log.
pub fn records(changes: Vec<Change>) -> Vec<Vec<u8>> {
    entries(changes).iter().map(|entry| codec::encode_entry(entry).unwrap()).collect()
}

/// Encoded AppendEntries requests with entries.
pub fn appends(changes: Vec<Change>) -> Vec<Vec<u8>> {
    let request = AppendEntriesRequest::<TypeConfig> {
        vote: Vote::new_committed(5, 1),
        prev_log_id: Some(RaftLogEntryId { term: 1, leader: 1, index: 0 }.into()),
        entries: entries(changes),
        leader_commit: None,
    };
    vec![codec::encode_append(&request).unwrap().to_vec()]
}

/// Encoded requests for votes.
pub fn messages() -> Vec<Vec<u8>> {
    let request = || VoteRequest::<TypeConfig>::new(Vote::new(3, 7), None).into();
    [VoteOrPreVoteRequest::Vote(request()), VoteOrPreVoteRequest::PreVote(request())]
        .iter()
        .map(|ballot| codec::encode_message(ballot).unwrap().to_vec())
        .collect()
}

/// Encoded snapshots without their digests.
pub fn snapshots(state: &swarm_state::State) -> Vec<Vec<u8>> {
    let meta = super::types::SnapshotMeta::default();
    let mut bytes = codec::encode_snapshot(&meta, state).unwrap().to_vec();
    bytes.truncate(bytes.len() - 32);
    vec![bytes]
}

/// Encoded floors: the body of a slot, and a whole file.
pub fn floors() -> Vec<Vec<u8>> {
    let floor = SyncedLogPositionWatermark {
        raft_id: 7,
        vote: Some((3, 7, true)),
        ..SyncedLogPositionWatermark::default()
    };
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("floor");
    SyncedLogWatermarkFile::create(&FileSystemStorage::default(), &path, &floor).unwrap();
    vec![codec::encode_message(&floor).unwrap().to_vec(), std::fs::read(&path).unwrap()]
}

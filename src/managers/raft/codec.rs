//! The encoding of entries, snapshots and Raft's messages.
//!
//! ```text
//!   entry     [format][bincode: stamp, kind, lengths][prost bytes of each change]
//!   snapshot  [format][bincode: meta, clock][(length, prost bytes) of each object][SHA-256]
//!   message   [format][bincode of openraft's type or of one in `messages`], for AppendEntries followed by its entries
//! ```
//!
//! bincode cannot skip unknown fields, so it encodes only the envelope, whose layout changes only with the format number;
//! the extensible parts are prost. Entries and snapshots have the cluster's format (`domain::format`), so a manager that
//! does not support that format cannot take part by mistake. An unknown format is refused with a specific error.
//!
//! The floor is bincode, too. Node descriptions, the messages in tunnels to agents, and those between an agent and its reverse
//! proxy are JSON.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use openraft::EntryPayload;
use openraft::entry::RaftEntry;
use openraft::raft::AppendEntriesRequest;
use openraft::vote::leader_id_adv::LeaderId;
use prost::Message;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use swarm_domain::collections::CollectMap as _;
use swarm_domain::{Format, NodeId, Position, RequestId, Timestamp};
use swarm_env::crypto;
use swarm_state::{Change, Command, Object, State};
use swarm_wire::types;

use super::types::{
    CommandBatch, Entry, LogId, RaftNode, SnapshotMeta, StoredMembership, TypeConfig, Vote,
};
use crate::object::Protobuf as _;

/// The format version of Raft messages, and of data that is stored only on one manager's own disk.
pub(super) const FORMAT: u8 = 1;
/// The newest data format version of log entries and snapshots that this release can read. They are written in the
/// version that the cluster currently uses.
pub(super) const NEWEST_FORMAT: u8 = 9;

const DECODE_LIMIT: usize = 64 << 20;
const CONFIG: bincode::config::Configuration<
    bincode::config::LittleEndian,
    bincode::config::Varint,
    bincode::config::Limit<DECODE_LIMIT>,
> = bincode::config::standard().with_limit::<DECODE_LIMIT>();

/// An error in encoding or decoding Raft data.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum CodecError {
    /// The Raft data was written by a newer release, in a format version that this release cannot read.
    #[error(
        "version 0.{found} is not known to this program, which reads up to 0.{NEWEST_FORMAT}: a newer \
         release wrote it; upgrade this manager"
    )]
    Format { found: u8 },
    #[error("{what} cannot be decoded: {reason}")]
    Damaged { what: &'static str, reason: String },
}

/// The id of a log entry: term, leader and index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RaftLogEntryId {
    pub(super) term: u64,
    pub(super) leader: u64,
    pub(super) index: u64,
}

impl From<LogId> for RaftLogEntryId {
    fn from(id: LogId) -> Self {
        Self { term: id.leader_id.term, leader: id.leader_id.node_id, index: id.index }
    }
}

impl From<RaftLogEntryId> for LogId {
    fn from(stamp: RaftLogEntryId) -> Self {
        Self::new(LeaderId { term: stamp.term, node_id: stamp.leader }, stamp.index)
    }
}

/// Converts openraft's ID of a log entry to a Raft log position (term and index).
pub(super) fn position(id: &LogId) -> Position {
    Position { term: id.leader_id.term, index: id.index }
}

#[derive(Serialize, Deserialize)]
enum EncodedPayload {
    Blank,
    Commands(Vec<EncodedCommand>),
    Membership(EncodedMembership),
}

#[derive(Serialize, Deserialize)]
struct EncodedCommand {
    proposed_at: u64,
    request: Option<[u8; 16]>,
    changes: Vec<u32>, // encoded lengths, in bytes
}

#[derive(Serialize, Deserialize)]
struct EncodedMembership {
    configs: Vec<BTreeSet<u64>>,
    /// Each member's node ID and address. The text is `ID@ADDRESS` if the ID does not fit into the 16 bytes.
    nodes: BTreeMap<u64, ([u8; 16], String)>,
}

pub(super) fn encode_entry(entry: &Entry) -> Result<Vec<u8>, CodecError> {
    let mut tail = Vec::new();
    // The entries that openraft writes itself are the same in every format, unless they have a wide ID.
    let mut format = FORMAT;
    let body = match &entry.payload {
        EntryPayload::Blank => EncodedPayload::Blank,
        EntryPayload::Normal(batch) => {
            format = byte(batch.format);
            EncodedPayload::Commands(
                batch.commands.iter().map(|it| encode_command(it, &mut tail)).collect(),
            )
        }
        EntryPayload::Membership(membership) => {
            if membership.nodes().any(|(_, member)| member.node.is_wide()) {
                format = byte(Format::IMPORTED_IDS);
            }
            EncodedPayload::Membership(encode_membership(membership))
        }
    };
    let mut out = vec![format];
    put(&mut out, &(RaftLogEntryId::from(entry.log_id()), body), "an entry")?;
    out.extend_from_slice(&tail);
    Ok(out)
}

/// Returns the data format version of an encoded log entry, if it is newer than this release can read.
pub(super) fn newer_format(bytes: &[u8]) -> Option<u8> {
    bytes.first().copied().filter(|format| *format > NEWEST_FORMAT)
}

pub(super) fn decode_entry(bytes: &[u8]) -> Result<Entry, CodecError> {
    const WHAT: &str = "an entry of the log";
    let (format, content) = open_format(bytes, NEWEST_FORMAT, WHAT)?;
    let ((stamp, body), mut rest): ((RaftLogEntryId, EncodedPayload), _) = get(content, WHAT)?;
    let log_id = LogId::from(stamp);
    let entry = match body {
        EncodedPayload::Blank => Entry::new_blank(log_id),
        EncodedPayload::Commands(heads) => {
            let mut commands = Vec::with_capacity(heads.len());
            for head in heads {
                commands.push(decode_command(head, &mut rest)?);
            }
            let batch = CommandBatch { format, commands: commands.into() };
            Entry::new(log_id, EntryPayload::Normal(batch))
        }
        EncodedPayload::Membership(members) => {
            Entry::new(log_id, EntryPayload::Membership(decode_membership(members)?))
        }
    };
    if rest.is_empty() { Ok(entry) } else { Err(damaged(WHAT, "it has trailing bytes")) }
}

fn encode_command(command: &Command, tail: &mut Vec<u8>) -> EncodedCommand {
    let changes = command.changes.iter().map(|change| {
        let bytes = change.to_message().encode_to_vec();
        tail.extend_from_slice(&bytes);
        u32::try_from(bytes.len()).unwrap_or(u32::MAX)
    });
    EncodedCommand {
        changes: changes.collect(),
        proposed_at: command.proposed_at.0,
        request: command.request.map(RequestId::to_bytes),
    }
}

fn decode_command(head: EncodedCommand, rest: &mut &[u8]) -> Result<Command, CodecError> {
    const WHAT: &str = "a change in the log";
    let mut changes = Vec::with_capacity(head.changes.len());
    for length in head.changes {
        let bytes = take_bytes(rest, length, WHAT)?;
        let message = types::Change::decode(bytes).map_err(|error| damaged(WHAT, &error))?;
        changes.push(Change::from_message(message).map_err(|error| damaged(WHAT, &error))?);
    }
    Ok(Command {
        proposed_at: Timestamp(head.proposed_at),
        request: head.request.map(RequestId::from_bytes),
        changes,
    })
}

fn encode_membership(membership: &openraft::Membership<u64, RaftNode>) -> EncodedMembership {
    EncodedMembership {
        configs: membership.get_joint_config().clone(),
        nodes: membership.nodes().map(|(id, node)| (*id, encode_member(node))).collect_map(),
    }
}

fn encode_member(RaftNode { node, addr }: &RaftNode) -> ([u8; 16], String) {
    (node.low_bytes(), if node.is_wide() { format!("{node}@{addr}") } else { addr.to_string() })
}

fn decode_membership(
    members: EncodedMembership,
) -> Result<openraft::Membership<u64, RaftNode>, CodecError> {
    const WHAT: &str = "a list of members";
    let mut nodes = BTreeMap::new();
    for (id, (bytes, text)) in members.nodes {
        let (node, addr) = match text.split_once('@') {
            Some((node, addr)) => (node.parse().map_err(|error| damaged(WHAT, &error))?, addr),
            None => (NodeId::from_bytes(bytes), text.as_str()),
        };
        let addr = addr.parse().map_err(|error| damaged(WHAT, &error))?;
        nodes.insert(id, RaftNode { node, addr });
    }
    // The membership before the first election has no members, which openraft's constructor
    // refuses.
    if members.configs.is_empty() {
        return Ok(openraft::Membership::default());
    }
    openraft::Membership::new(members.configs, nodes).map_err(|error| damaged(WHAT, &error))
}

#[derive(Serialize, Deserialize)]
struct SnapshotHeader {
    last: Option<RaftLogEntryId>,
    membership_at: Option<RaftLogEntryId>,
    members: EncodedMembership,
    position: (u64, u64),
    clock: u64,
    objects: u64,
}

impl SnapshotHeader {
    fn into_meta(self) -> Result<SnapshotMeta, CodecError> {
        let membership = decode_membership(self.members)?;
        Ok(SnapshotMeta {
            last_log_id: self.last.map(LogId::from),
            last_membership: StoredMembership::new(self.membership_at.map(LogId::from), membership),
        })
    }
}

/// Encodes the cluster state as a Raft snapshot, together with openraft's snapshot metadata.
pub(super) fn encode_snapshot(meta: &SnapshotMeta, state: &State) -> Result<Bytes, CodecError> {
    let mut out = Vec::new();
    let mut objects = 0;
    for object in state.objects() {
        objects += 1;
        object
            .to_message()
            .encode_length_delimited(&mut out)
            .map_err(|error| damaged("a snapshot", &error))?;
    }
    let head = SnapshotHeader {
        last: meta.last_log_id.map(RaftLogEntryId::from),
        membership_at: meta.last_membership.log_id().map(RaftLogEntryId::from),
        members: encode_membership(meta.last_membership.membership()),
        position: (state.position.term, state.position.index),
        clock: state.clock.0,
        objects,
    };
    let mut prefix = vec![byte(state.format())];
    put(&mut prefix, &head, "a snapshot")?;
    out.splice(..0, prefix);
    let digest = crypto::digest(&out);
    out.extend_from_slice(&digest);
    Ok(out.into())
}

/// Checks the digest of a snapshot and decodes it.
pub(super) fn decode_snapshot(bytes: &[u8]) -> Result<(SnapshotMeta, State), CodecError> {
    let mut objects = Vec::new();
    let (meta, position, clock) = read_snapshot(bytes, |object| objects.push(object))?;
    Ok((meta, State::restore(position, clock, objects)))
}

/// Checks that a snapshot can be decoded, without the time and memory that its state would take.
pub(super) fn check_snapshot(bytes: &[u8]) -> Result<SnapshotMeta, CodecError> {
    read_snapshot(bytes, drop).map(|(meta, ..)| meta)
}

/// Decodes only the header of a snapshot, and does not check its digest.
pub(super) fn snapshot_meta(bytes: &[u8]) -> Result<SnapshotMeta, CodecError> {
    const WHAT: &str = "a snapshot";
    get::<SnapshotHeader>(open_format(bytes, NEWEST_FORMAT, WHAT)?.1, WHAT)?.0.into_meta()
}

fn read_snapshot(
    bytes: &[u8],
    mut take: impl FnMut(Object),
) -> Result<(SnapshotMeta, Position, Timestamp), CodecError> {
    const WHAT: &str = "a snapshot";
    let length = bytes.len().checked_sub(32).ok_or_else(|| damaged(WHAT, "it is too short"))?;
    let (content, digest) = bytes.split_at(length);
    let (_, body) = open_format(content, NEWEST_FORMAT, WHAT)?;
    if crypto::digest(content) != digest {
        return Err(damaged(WHAT, "its digest is wrong"));
    }
    let (head, mut rest): (SnapshotHeader, _) = get(body, WHAT)?;
    for _ in 0..head.objects {
        let message = types::Object::decode_length_delimited(&mut rest)
            .map_err(|error| damaged(WHAT, &error))?;
        take(Object::from_message(message).map_err(|error| damaged(WHAT, &error))?);
    }
    if !rest.is_empty() {
        return Err(damaged(WHAT, "it has trailing bytes"));
    }
    let ((term, index), clock) = (head.position, Timestamp(head.clock));
    Ok((head.into_meta()?, Position { term, index }, clock))
}

/// Encodes a message of openraft, or another small serde value.
pub(super) fn encode_message<T: Serialize>(message: &T) -> Result<Bytes, CodecError> {
    let mut out = vec![FORMAT];
    put(&mut out, message, "a message")?;
    Ok(out.into())
}

pub(super) fn decode_message<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
    const WHAT: &str = "a message from another manager";
    let (message, rest) = get(open_format(bytes, FORMAT, WHAT)?.1, WHAT)?;
    if rest.is_empty() { Ok(message) } else { Err(damaged(WHAT, "it has trailing bytes")) }
}

#[derive(Serialize, Deserialize)]
struct AppendHeader {
    vote: Vote,
    previous: Option<RaftLogEntryId>,
    committed: Option<RaftLogEntryId>,
    entries: Vec<u32>, // encoded lengths, in bytes
}

pub(super) fn encode_append(
    request: &AppendEntriesRequest<TypeConfig>,
) -> Result<Bytes, CodecError> {
    let mut body = Vec::new();
    let mut entries = Vec::with_capacity(request.entries.len());
    for entry in &request.entries {
        let bytes = encode_entry(entry)?;
        entries.push(u32::try_from(bytes.len()).map_err(|error| damaged("an entry", &error))?);
        body.extend_from_slice(&bytes);
    }
    let head = AppendHeader {
        vote: request.vote,
        previous: request.prev_log_id.map(RaftLogEntryId::from),
        committed: request.leader_commit.map(RaftLogEntryId::from),
        entries,
    };
    let mut out = vec![FORMAT];
    put(&mut out, &head, "a message")?;
    out.extend_from_slice(&body);
    Ok(out.into())
}

pub(super) fn decode_append(bytes: &[u8]) -> Result<AppendEntriesRequest<TypeConfig>, CodecError> {
    const WHAT: &str = "a message from the leader";
    let (head, mut rest): (AppendHeader, _) = get(open_format(bytes, FORMAT, WHAT)?.1, WHAT)?;
    let mut entries = Vec::with_capacity(head.entries.len());
    for length in head.entries {
        entries.push(decode_entry(take_bytes(&mut rest, length, WHAT)?)?);
    }
    Ok(AppendEntriesRequest {
        vote: head.vote,
        prev_log_id: head.previous.map(LogId::from),
        entries,
        leader_commit: head.committed.map(LogId::from),
    })
}

fn put<T: Serialize>(out: &mut Vec<u8>, value: &T, what: &'static str) -> Result<(), CodecError> {
    bincode::serde::encode_into_std_write(value, out, CONFIG)
        .map(drop)
        .map_err(|error| damaged(what, &error))
}

fn get<'a, T: DeserializeOwned>(
    bytes: &'a [u8],
    what: &'static str,
) -> Result<(T, &'a [u8]), CodecError> {
    let (value, used) =
        bincode::serde::decode_from_slice(bytes, CONFIG).map_err(|error| damaged(what, &error))?;
    Ok((value, bytes.get(used..).unwrap_or_default()))
}

/// Returns a data format version as the byte that encoded data starts with.
fn byte(format: Format) -> u8 {
    u8::try_from(format.0).unwrap_or(u8::MAX)
}

/// Checks the data format version in the first byte. Returns the version and the bytes after it.
fn open_format<'a>(
    bytes: &'a [u8],
    newest: u8,
    what: &'static str,
) -> Result<(Format, &'a [u8]), CodecError> {
    match bytes.split_first() {
        Some((0, _)) => Err(damaged(what, "its data format version is 0, which is invalid")),
        Some((&found, rest)) if found <= newest => Ok((Format(u32::from(found)), rest)),
        Some((&found, _)) => Err(CodecError::Format { found }),
        None => Err(damaged(what, "it is empty")),
    }
}

fn take_bytes<'a>(
    rest: &mut &'a [u8],
    length: u32,
    what: &'static str,
) -> Result<&'a [u8], CodecError> {
    let length = usize::try_from(length).unwrap_or(usize::MAX);
    let (bytes, after) =
        rest.split_at_checked(length).ok_or_else(|| damaged(what, "it is truncated"))?;
    *rest = after;
    Ok(bytes)
}

fn damaged(what: &'static str, reason: &(impl ToString + ?Sized)) -> CodecError {
    CodecError::Damaged { what, reason: reason.to_string() }
}

#[cfg(test)]
mod tests;

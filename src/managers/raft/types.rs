//! The types that openraft is configured with: an entry's content, its outcome, a member's address.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;

use openraft::alias::{EntryOf, LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf, VoteOf};
use openraft::rt::deterministic_rng::DeterministicRng;
use openraft_rt_tokio::TokioRuntime;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use swarm_domain::{Format, NodeId};
use swarm_state::{Command, Outcome};

openraft::declare_raft_types!(
    /// The type configuration that openraft is instantiated with.
    pub TypeConfig:
        D = CommandBatch,
        R = CommandOutcomes,
        NodeId = u64,
        Node = RaftNode,
        AsyncRuntime = Executor,
);

/// The tokio runtime, with random numbers that are determined by the member's seed.
pub(super) type Executor = DeterministicRng<TokioRuntime>;

pub(super) type Raft = openraft::Raft<TypeConfig, super::machine::StateMachine>;
pub(super) type Entry = EntryOf<TypeConfig>;
pub(super) type LogId = LogIdOf<TypeConfig>;
pub(super) type Vote = VoteOf<TypeConfig>;
pub(super) type StoredMembership = StoredMembershipOf<TypeConfig>;
pub(super) type SnapshotMeta = SnapshotMetaOf<TypeConfig>;
pub(super) type Snapshot = SnapshotOf<TypeConfig, bytes::Bytes>;

/// The state machine commands of one Raft log entry: the proposals that were queued while the previous entry was
/// replicated.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct CommandBatch {
    /// The data format version that the cluster uses once the commands of this Raft log entry are applied. A manager that
    /// does not support this version refuses the entry.
    pub(super) format: Format,
    pub(super) commands: Arc<Vec<Command>>,
}

impl fmt::Display for CommandBatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} commands", self.commands.len())
    }
}

/// The outcomes of an entry's commands, in their order; empty for entries without commands.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct CommandOutcomes(pub(super) Vec<Outcome>);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RaftNode {
    pub node: NodeId,
    /// The address of the Raft member's cluster management port (2377).
    pub addr: SocketAddr,
}

/// openraft's own storage tests name members by number only and need this default.
impl Default for RaftNode {
    fn default() -> Self {
        Self { node: NodeId::default(), addr: SocketAddr::from(([0, 0, 0, 0], 0)) }
    }
}

// openraft requires serde on `CommandBatch` and `CommandOutcomes`, for its own encodings of entries, which are never
// used: `codec` alone writes entries, and outcomes never leave the process.
const NOT_BY_SERDE: &str = "commands and outcomes are not encoded by serde but by raft/codec";

impl Serialize for CommandBatch {
    fn serialize<S: Serializer>(&self, _: S) -> Result<S::Ok, S::Error> {
        Err(serde::ser::Error::custom(NOT_BY_SERDE))
    }
}

impl<'de> Deserialize<'de> for CommandBatch {
    fn deserialize<D: Deserializer<'de>>(_: D) -> Result<Self, D::Error> {
        Err(serde::de::Error::custom(NOT_BY_SERDE))
    }
}

impl Serialize for CommandOutcomes {
    fn serialize<S: Serializer>(&self, _: S) -> Result<S::Ok, S::Error> {
        Err(serde::ser::Error::custom(NOT_BY_SERDE))
    }
}

impl<'de> Deserialize<'de> for CommandOutcomes {
    fn deserialize<D: Deserializer<'de>>(_: D) -> Result<Self, D::Error> {
        Err(serde::de::Error::custom(NOT_BY_SERDE))
    }
}

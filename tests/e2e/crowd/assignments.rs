//! How simulated nodes read their assignments. Thousands of them cannot each hold what nodes share, so one, the witness,
//! keeps everything as an agent does. The others read only their tasks, and name the witness's shards when they reconnect.

use std::sync::Mutex;

use bytes::Bytes;
use prost::Message as _;
use swarm_domain::{AssignmentSet, Position};
use swarm_wire::assignment::shards::KnownShards;
use swarm_wire::types;

/// The first byte of an `Item` message that holds a task.
const TASK_TAG: u8 = 0x0a;

/// An `AssignmentDiff` whose items are not decoded.
#[derive(prost::Message)]
struct ShallowDiff {
    #[prost(message, optional, tag = "2")]
    to: Option<types::Position>,
    #[prost(bytes = "bytes", repeated, tag = "3")]
    put: Vec<Bytes>,
}

/// The assignments of the witness.
#[derive(Debug, Default)]
pub(crate) struct Witness {
    pub(crate) assignments: Mutex<AssignmentSet>,
    digests: Mutex<(Position, Bytes)>,
}

impl Witness {
    /// The digests of the witness's shards.
    pub(super) fn digests(&self) -> Bytes {
        let (set, mut known) = (self.assignments.lock().unwrap(), self.digests.lock().unwrap());
        if known.0 != set.position {
            *known = (set.position, KnownShards::of(&set).digests());
        }
        known.1.clone()
    }

    pub(super) fn apply(&self, diff: types::AssignmentDiff, shards: KnownShards) {
        self.assignments.lock().unwrap().apply(shards.complete(diff).unwrap()).unwrap();
    }
}

/// Decodes the position of a diff and its tasks.
pub(super) fn decode_tasks(bytes: Bytes) -> types::AssignmentDiff {
    let ShallowDiff { to, put } = ShallowDiff::decode(bytes).unwrap();
    let tasks = put.iter().filter(|item| item.first() == Some(&TASK_TAG));
    let put = tasks.map(|item| types::Item::decode(&item[..]).unwrap()).collect();
    types::AssignmentDiff { to, put, ..types::AssignmentDiff::default() }
}

//! How simulated nodes read their assignments. Thousands of them cannot each hold what nodes share, so one, the witness,
//! keeps everything as an agent does. It is an ingress node, and so in all networks. The others read only their tasks, and name
//! the witness's shards of their own networks when they reconnect.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use bytes::Bytes;
use prost::Message as _;
use swarm_domain::node::assignment::{AssignmentItem, AssignmentItemKey};
use swarm_domain::{AssignmentSet, NetworkId, Position};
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
    /// The digests of the shards of the peers (`None`) and of some networks.
    digests: Mutex<BTreeMap<Option<NetworkId>, Bytes>>,
}

impl Witness {
    /// The digests of the shards that a node in these networks has.
    pub(super) fn digests(&self, networks: &BTreeSet<NetworkId>) -> Bytes {
        let (set, mut known) = (self.assignments.lock().unwrap(), self.digests.lock().unwrap());
        let compute = |group: &Option<NetworkId>| {
            let items: Vec<_> = match *group {
                None => set.peers().cloned().map(AssignmentItem::Peer).collect(),
                Some(id) => (set.items.get(&AssignmentItemKey::Network(id)).cloned().into_iter())
                    .chain(set.gateways_in(id).cloned().map(AssignmentItem::NetworkNode))
                    .chain(set.endpoints_in(id).cloned().map(AssignmentItem::Endpoints))
                    .collect(),
            };
            KnownShards::of(&AssignmentSet::of(Position::default(), items)).digests()
        };
        let groups = networks.iter().copied().map(Some).chain(networks.first().map(|_| None));
        groups.flat_map(|it| known.entry(it).or_insert_with_key(compute).clone()).collect()
    }

    pub(super) fn apply(&self, diff: types::AssignmentDiff, shards: KnownShards) {
        let diff = shards.complete(diff).unwrap();
        self.assignments.lock().unwrap().apply(diff).unwrap();
        self.digests.lock().unwrap().clear();
    }
}

/// Decodes the position of a diff and its tasks.
pub(super) fn decode_tasks(bytes: Bytes) -> types::AssignmentDiff {
    let ShallowDiff { to, put } = ShallowDiff::decode(bytes).unwrap();
    let tasks = put.iter().filter(|item| item.first() == Some(&TASK_TAG));
    let put = tasks.map(|item| types::Item::decode(&item[..]).unwrap()).collect();
    types::AssignmentDiff { to, put, ..types::AssignmentDiff::default() }
}

//! How simulated nodes read their assignments. Thousands of them cannot each hold what nodes share, so one, the witness,
//! keeps everything as an agent does. It is an ingress node, and so in all networks. The others read only their tasks, and name
//! the witness's shards of their own networks when they reconnect.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use bytes::Bytes;
use prost::Message as _;
use swarm_domain::node::assignment::{AssignmentItem, AssignmentItemKey as Key};
use swarm_domain::{AssignmentSet, NetworkId, Position};
use swarm_wire::assignment::shards::KnownShards;
use swarm_wire::types;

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
                Some(id) => (set.items.get(&Key::Network(id)).cloned().into_iter())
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
        let (mut set, mut known) = (self.assignments.lock().unwrap(), self.digests.lock().unwrap());
        let changed = diff.endpoints.iter().map(|it| Key::Network(it.network));
        for key in diff
            .put
            .iter()
            .map(AssignmentItem::key)
            .chain(diff.remove.iter().copied())
            .chain(changed)
        {
            match key {
                Key::Peer(_) => known.remove(&None),
                Key::Network(id) | Key::NetworkNode(id, _) | Key::Endpoints(id, _) => {
                    known.remove(&Some(id))
                }
                _ => None,
            };
        }
        set.apply(diff).unwrap();
    }
}

/// The length of the fields of an encoded diff that precede the shared items; `None` if none of these is there yet.
pub(super) fn own_length(diff: &[u8]) -> Option<usize> {
    let mut rest = diff;
    loop {
        let (&tag, mut after_tag) = rest.split_first()?;
        let length = prost::decode_length_delimiter(&mut after_tag).ok()?;
        // Field 3 holds the items, of which kinds 1 to 4 belong to tasks. The positions come before it.
        if tag >> 3 > 3 || tag >> 3 == 3 && after_tag.first()? >> 3 > 4 {
            return Some(diff.len() - rest.len());
        }
        rest = after_tag.get(length..)?;
    }
}

/// Decodes the position of a diff and its tasks.
pub(super) fn decode_tasks(diff: &[u8]) -> types::AssignmentDiff {
    types::AssignmentDiff::decode(&diff[..own_length(diff).unwrap_or(diff.len())]).unwrap()
}

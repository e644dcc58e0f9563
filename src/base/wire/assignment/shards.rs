//! Divides the assignment items that nodes share into shards, which are identified by a digest of their content.
//!
//! An agent that opens a session sends the digests of the shards that it has, and the manager leaves those out of the
//! complete assignments. This works with any manager and after any absence, since no manager needs to know an earlier
//! state. Releases that divide or encode items differently only find fewer matches.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;

use bytes::Bytes;
use prost::Message as _;
use swarm_domain::node::assignment::{
    AssignmentDiff, AssignmentItem, AssignmentItemKey, NetworkWideAssignmentDiff,
};
use swarm_domain::{AssignmentSet, NetworkId};

use crate::parts::invalid_field;
use crate::{DecodeError, types};

/// The items of a network, or the peers, form a single shard if they are fewer than this.
const MIN_ITEMS_TO_DIVIDE: usize = 128;
/// The number of shards into which more items are divided.
const SHARDS: u8 = 16;
/// The number of digests that are read from a message. A node with more shards gets the others again.
const MAX_DIGESTS: usize = 4_096;

/// The first half of the SHA-256 of a shard's encoding.
pub type ShardDigest = [u8; 16];

/// Shared assignment items or their changes, encoded as an `AssignmentDiff` message without positions. Protobuf decodes
/// concatenated messages as one, with the elements of all their repeated fields.
#[derive(Debug)]
pub struct EncodedShard {
    bytes: Bytes,
    digest: OnceLock<ShardDigest>,
}

impl EncodedShard {
    /// Encodes a diff of shared items.
    pub fn all_of(diff: NetworkWideAssignmentDiff) -> Vec<Self> {
        let mut shards: Vec<_> = divide(diff.put).iter().map(|items| Self::of(items)).collect();
        if !diff.remove.is_empty() || !diff.endpoints.is_empty() {
            shards.push(Self::new(&types::AssignmentDiff {
                remove: diff.remove.iter().map(types::ItemKey::from).collect(),
                endpoints: diff.endpoints.iter().map(types::EndpointsChange::from).collect(),
                ..types::AssignmentDiff::default()
            }));
        }
        shards
    }

    fn of(items: &[AssignmentItem]) -> Self {
        let mut put: Vec<_> = items.iter().map(types::Item::from).collect();
        for item in &mut put {
            // No node reads a gateway's times and revisions, which are almost half of its bytes.
            if let Some(types::item::Kind::NetworkNode(gateway)) = &mut item.kind {
                gateway.meta = None;
            }
        }
        Self::new(&types::AssignmentDiff { put, ..types::AssignmentDiff::default() })
    }

    fn new(message: &types::AssignmentDiff) -> Self {
        Self { bytes: message.encode_to_vec().into(), digest: OnceLock::new() }
    }

    pub const fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// The digest, which is computed when it is first needed.
    pub fn digest(&self) -> ShardDigest {
        *self.digest.get_or_init(|| {
            let sum = ring::digest::digest(&ring::digest::SHA256, &self.bytes);
            sum.as_ref().first_chunk().copied().unwrap_or_default()
        })
    }
}

/// The shards that an agent has when it opens a session.
#[derive(Debug, Default)]
pub struct KnownShards(BTreeMap<ShardDigest, Vec<AssignmentItem>>);

impl KnownShards {
    /// Finds the shards of a node's assignments. Secrets and configs are left out, since the agent cannot tell the
    /// reverse proxy's from those of its tasks.
    pub fn of(set: &AssignmentSet) -> Self {
        let shared = set.complete().put.into_iter().filter(|it| group(&it.key()).is_some());
        let shards = divide(shared.collect()).into_iter();
        Self(shards.map(|items| (EncodedShard::of(&items).digest(), items)).collect())
    }

    /// The value of `Hello.shards`.
    pub fn digests(&self) -> Bytes {
        self.0.keys().flatten().copied().collect()
    }

    /// Decodes a diff, and adds the items of the shards that the manager has left out.
    pub fn complete(
        mut self,
        message: types::AssignmentDiff,
    ) -> Result<AssignmentDiff, DecodeError> {
        let kept = message.kept.clone();
        let mut diff = AssignmentDiff::try_from(message)?;
        for digest in kept.chunks(size_of::<ShardDigest>()) {
            let items = ShardDigest::try_from(digest).ok().and_then(|it| self.0.remove(&it));
            diff.put.extend(items.ok_or_else(|| invalid_field("kept", "unknown shard"))?);
        }
        Ok(diff)
    }
}

/// Reads the value of `Hello.shards`.
pub fn decode_digests(digests: &[u8]) -> BTreeSet<ShardDigest> {
    digests.as_chunks().0.iter().take(MAX_DIGESTS).copied().collect()
}

/// Items that may share a shard.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum ShardGroup {
    Peers,
    Network(NetworkId),
}

/// The group of an item, and the ID by which a large group is divided.
const fn group(key: &AssignmentItemKey) -> Option<(ShardGroup, [u8; 16])> {
    match *key {
        AssignmentItemKey::Peer(node) => Some((ShardGroup::Peers, node.low_bytes())),
        AssignmentItemKey::Network(id) => Some((ShardGroup::Network(id), id.low_bytes())),
        AssignmentItemKey::NetworkNode(id, node) => {
            Some((ShardGroup::Network(id), node.low_bytes()))
        }
        AssignmentItemKey::Endpoints(id, service) => {
            Some((ShardGroup::Network(id), service.low_bytes()))
        }
        AssignmentItemKey::Task(_)
        | AssignmentItemKey::SpecVersion(..)
        | AssignmentItemKey::VolumeLease(_)
        | AssignmentItemKey::Secret(_)
        | AssignmentItemKey::Config(_) => None,
    }
}

/// Divides items into shards, each in the order of its keys.
fn divide(mut items: Vec<AssignmentItem>) -> Vec<Vec<AssignmentItem>> {
    items.sort_by_key(AssignmentItem::key);
    let mut sizes: BTreeMap<ShardGroup, usize> = BTreeMap::new();
    for (group, _) in items.iter().filter_map(|it| group(&it.key())) {
        *sizes.entry(group).or_default() += 1;
    }
    let mut shards: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for item in items {
        let shard = group(&item.key()).map(|(group, id)| {
            (group, if sizes[&group] < MIN_ITEMS_TO_DIVIDE { 0 } else { id[15] % SHARDS })
        });
        shards.entry(shard).or_default().push(item);
    }
    shards.into_values().collect()
}

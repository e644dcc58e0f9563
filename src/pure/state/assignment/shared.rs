//! The assignment items that several nodes share. They are divided into sections, such as one for each network, so that a
//! change is compared and encoded once, whichever combinations of networks the nodes are in.

pub(crate) mod shared_items;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use parking_lot::{Mutex, MutexGuard};
use swarm_domain::node::assignment::{
    AssignmentItem, AssignmentItemKey, NetworkWideAssignmentDiff,
};
use swarm_domain::{NetworkId, Position};

use self::shared_items::SharedItems;
use super::index::NetworkMembership;

/// The assignment items that a node shares with the other nodes of its networks, such as endpoints and peers. They may
/// come from a slightly older state snapshot than the node's own tasks.
#[derive(Clone, Debug)]
pub struct NetworkWideAssignments {
    pub(super) membership: Arc<NetworkMembership>,
    pub(super) index: Arc<SharedItems>,
}

/// Diffs between versions of sections, each in its encoded form `E`. A diff is encoded when a node first needs it, and only the
/// threads that need the same one wait for that.
#[derive(Debug, Default)]
pub struct SectionDiffCache<E>(Mutex<CachedDiffs<E>>);

/// A diff is `None` if the items turn out to be the same.
type CachedDiffs<E> = BTreeMap<SectionDiffKey, Arc<OnceLock<Option<E>>>>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct SectionDiffKey {
    section: AssignmentSection,
    /// `None` for all items of the section.
    from: Option<Position>,
    to: Option<Position>,
}

/// A part of the shared assignment items that a node gets either whole or not at all.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum AssignmentSection {
    ReverseProxy,
    /// All nodes, so that the network policy can distinguish hosts from external addresses.
    Peers,
    /// The peers of a node without a WireGuard key. It is of an older release, and would send in the clear to nodes behind NAT.
    PeersWithoutNat,
    /// A network with its gateways and endpoint sets.
    Network(NetworkId),
}

impl<E: Clone> SectionDiffCache<E> {
    /// Returns the encoded diffs that together turn a node's `earlier` shared items into those of `now`.
    pub fn diffs(
        &self,
        now: &NetworkWideAssignments,
        earlier: Option<&NetworkWideAssignments>,
        encode: impl Fn(NetworkWideAssignmentDiff) -> E,
    ) -> Vec<E> {
        let mut diffs = Vec::new();
        if let Some(earlier) = earlier {
            let left = earlier.sections().filter(|it| !now.has(*it));
            let keys = left.flat_map(|section| section.items(&earlier.index)).map(|it| it.key());
            let remove: Vec<_> = keys.filter(|key| now.item(key).is_none()).collect();
            if !remove.is_empty() {
                diffs.push(encode(NetworkWideAssignmentDiff { remove, ..Default::default() }));
            }
        }
        for section in now.sections() {
            let known = earlier.filter(|it| it.has(section));
            let (from, to) =
                (known.and_then(|it| it.index.version_of(section)), now.index.version_of(section));
            if from == to {
                continue;
            }
            let diff = || match known {
                Some(known) => section.diff(&known.index, &now.index),
                None => Some(NetworkWideAssignmentDiff {
                    put: section.items(&now.index),
                    ..Default::default()
                }),
            };
            let cached =
                Arc::clone(self.entries().entry(SectionDiffKey { section, from, to }).or_default());
            diffs.extend(cached.get_or_init(|| diff().map(&encode)).clone());
        }
        diffs
    }

    /// Returns the cache for a later version of the shared items, with the complete sections that have not changed.
    #[must_use]
    pub fn next(&self, now: &SharedItems) -> Self {
        let mut entries = self.entries().clone();
        entries.retain(|it, _| it.from.is_none() && it.to == now.version_of(it.section));
        Self(Mutex::new(entries))
    }

    fn entries(&self) -> MutexGuard<'_, CachedDiffs<E>> {
        self.0.lock()
    }
}

/// Two values are equal if they have the same sections, and no shared item has changed between them.
impl PartialEq for NetworkWideAssignments {
    fn eq(&self, other: &Self) -> bool {
        self.index.is_unchanged_since(&other.index) && self.membership == other.membership
    }
}

impl NetworkWideAssignments {
    /// Returns the changes since an earlier state in one diff, without a cache; all items if there is no earlier state.
    pub fn since(&self, earlier: Option<&Self>) -> NetworkWideAssignmentDiff {
        let mut all = NetworkWideAssignmentDiff::default();
        for diff in SectionDiffCache::default().diffs(self, earlier, |diff| diff) {
            all.put.extend(diff.put);
            all.remove.extend(diff.remove);
            all.endpoints.extend(diff.endpoints);
        }
        all
    }

    pub(super) fn item(&self, key: &AssignmentItemKey) -> Option<AssignmentItem> {
        AssignmentSection::of(key).find(|it| self.has(*it))?.item(&self.index, key)
    }

    pub fn network_count(&self) -> usize {
        self.membership.networks.len()
    }

    fn sections(&self) -> impl Iterator<Item = AssignmentSection> {
        use AssignmentSection::{Network, Peers, PeersWithoutNat, ReverseProxy};
        let common = [ReverseProxy, Peers, PeersWithoutNat].into_iter().filter(|it| self.has(*it));
        common.chain(self.membership.networks.iter().copied().map(Network))
    }

    fn has(&self, section: AssignmentSection) -> bool {
        let NetworkMembership { networks, has_key } = &*self.membership;
        match section {
            AssignmentSection::ReverseProxy => true,
            AssignmentSection::Peers => !networks.is_empty() && *has_key,
            AssignmentSection::PeersWithoutNat => !networks.is_empty() && !has_key,
            AssignmentSection::Network(id) => networks.binary_search(&id).is_ok(),
        }
    }
}

impl AssignmentSection {
    /// The sections that may have an item with this key. A node gets at most one of them.
    pub(super) fn of(key: &AssignmentItemKey) -> impl Iterator<Item = Self> {
        let sections = match *key {
            AssignmentItemKey::Task(_)
            | AssignmentItemKey::SpecVersion(..)
            | AssignmentItemKey::VolumeLease(_) => [None, None],
            AssignmentItemKey::Secret(_) | AssignmentItemKey::Config(_) => {
                [Some(Self::ReverseProxy), None]
            }
            AssignmentItemKey::Peer(_) => [Some(Self::Peers), Some(Self::PeersWithoutNat)],
            AssignmentItemKey::Network(id)
            | AssignmentItemKey::NetworkNode(id, _)
            | AssignmentItemKey::Endpoints(id, _) => [Some(Self::Network(id)), None],
        };
        sections.into_iter().flatten()
    }

    fn item(self, index: &SharedItems, key: &AssignmentItemKey) -> Option<AssignmentItem> {
        let item = match *key {
            AssignmentItemKey::Task(_)
            | AssignmentItemKey::SpecVersion(..)
            | AssignmentItemKey::VolumeLease(_) => None,
            AssignmentItemKey::Secret(id) => {
                index.proxy_secrets.get(&id).cloned().map(AssignmentItem::Secret)
            }
            AssignmentItemKey::Config(id) => {
                index.pages.get(&id).cloned().map(AssignmentItem::Config)
            }
            AssignmentItemKey::Peer(id) => index.peers.get(&id).cloned().map(AssignmentItem::Peer),
            AssignmentItemKey::Network(id) => {
                index.networks.get(&id).cloned().map(AssignmentItem::Network)
            }
            AssignmentItemKey::NetworkNode(network, node) => {
                index.gateways.get(&(network, node)).cloned().map(AssignmentItem::NetworkNode)
            }
            AssignmentItemKey::Endpoints(network, service) => {
                index.sets.get(&(network, service)).cloned().map(AssignmentItem::Endpoints)
            }
        };
        item.filter(|item| !self.hides(item))
    }

    fn items(self, index: &SharedItems) -> Vec<AssignmentItem> {
        match self {
            Self::ReverseProxy => {
                let secrets = index.proxy_secrets.values().cloned().map(AssignmentItem::Secret);
                secrets.chain(index.pages.values().cloned().map(AssignmentItem::Config)).collect()
            }
            Self::Peers | Self::PeersWithoutNat => {
                let peers = index.peers.values().cloned().map(AssignmentItem::Peer);
                peers.filter(|peer| !self.hides(peer)).collect()
            }
            Self::Network(id) => {
                let network = index.networks.get(&id).cloned().map(AssignmentItem::Network);
                let gateways = index.gateways_in(id).cloned().map(AssignmentItem::NetworkNode);
                let sets = index.sets_in(id).cloned().map(AssignmentItem::Endpoints);
                network.into_iter().chain(gateways).chain(sets).collect()
            }
        }
    }

    /// Compares the section's items in two versions of the shared items; `None` if they are the same. If only the
    /// tasks of an endpoint set changed, the diff holds just that incremental change.
    fn diff(self, before: &SharedItems, now: &SharedItems) -> Option<NetworkWideAssignmentDiff> {
        let mut diff = NetworkWideAssignmentDiff::default();
        for key in &now.differences_in(before, self) {
            match (self.item(before, key), self.item(now, key)) {
                (Some(item), Some(new)) if item.same(&new) => {}
                (Some(AssignmentItem::Endpoints(set)), Some(AssignmentItem::Endpoints(new))) => {
                    match set.change(&new) {
                        Some(change) => diff.endpoints.push(change),
                        None => diff.put.push(AssignmentItem::Endpoints(new)),
                    }
                }
                (_, Some(new)) => diff.put.push(new),
                (Some(_), None) => diff.remove.push(*key),
                (None, None) => {}
            }
        }
        (diff != NetworkWideAssignmentDiff::default()).then_some(diff)
    }

    fn hides(self, item: &AssignmentItem) -> bool {
        self == Self::PeersWithoutNat
            && matches!(item, AssignmentItem::Peer(it) if it.nat.is_some() && it.key.is_some())
    }
}

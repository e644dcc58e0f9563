//! Selects the node from which another node gets a blob.
//!
//! Besides the holders, the nodes that have recently fetched a blob through this manager are sources. Each source serves a
//! few large transfers at a time, so the number of sources multiplies with every round while many nodes wait.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use swarm_domain::NodeId;
use swarm_domain::cluster_image::blob_store::{BLOB_CACHE_LIFETIME, SMALL_BLOB_BYTES};
use swarm_domain::cluster_image::{BlobDescriptor, ContentDigest};
use swarm_env::Instant;
use tokio::sync::Notify;

/// The number of large blobs that one source sends concurrently for this manager.
const MAX_TRANSFERS_PER_SOURCE: usize = 4;
/// The number of cached copies that are remembered for one blob.
const MAX_CACHED_COPIES: usize = 64;

/// This manager's record of cached copies and running transfers. Losing the record only slows pulls down.
#[derive(Debug, Default)]
pub(crate) struct BlobSources {
    table: Mutex<SourceTable>,
    transfer_ended: Notify,
}

#[derive(Debug, Default)]
struct SourceTable {
    /// The nodes that have fetched each blob, with the time of the fetch, oldest first.
    cached: BTreeMap<ContentDigest, VecDeque<(NodeId, Instant)>>,
    /// The number of running transfers by source.
    transfers: BTreeMap<NodeId, usize>,
}

/// The permission for one transfer from a source. Dropping the permit lets a waiting transfer start.
#[derive(Debug)]
pub(super) struct BlobTransferPermit {
    pub(super) node: NodeId,
    sources: Arc<BlobSources>,
}

impl BlobSources {
    fn table(&self) -> MutexGuard<'_, SourceTable> {
        self.table.lock()
    }

    /// Records that a node has fetched a blob, and forgets the copies that have expired.
    pub(super) fn add_cached_copy(&self, digest: ContentDigest, node: NodeId, now: Instant) {
        let cached = &mut self.table().cached;
        cached.retain(|_, copies| {
            copies.retain(|(_, fetched_at)| now.since(*fetched_at) < BLOB_CACHE_LIFETIME);
            !copies.is_empty()
        });
        let copies = cached.entry(digest).or_default();
        copies.retain(|(known, _)| *known != node);
        if copies.len() == MAX_CACHED_COPIES {
            copies.pop_front();
        }
        copies.push_back((node, now));
    }

    /// Forgets a cached copy that its node has failed to send.
    pub(super) fn remove_cached_copy(&self, digest: ContentDigest, node: NodeId) {
        if let Some(copies) = self.table().cached.get_mut(&digest) {
            copies.retain(|(known, _)| *known != node);
        }
    }

    /// Waits until one of the usable sources of a blob has room, and returns a permit for the least busy one. Returns `None`
    /// if no source is usable.
    pub(super) async fn acquire(
        self: &Arc<Self>,
        blob: BlobDescriptor,
        holders: &BTreeSet<NodeId>,
        is_usable: impl Fn(NodeId) -> bool,
    ) -> Option<BlobTransferPermit> {
        loop {
            let transfer_ended = self.transfer_ended.notified();
            {
                let SourceTable { cached, transfers } = &mut *self.table();
                let copies = cached.get(&blob.digest).into_iter().flatten().rev().map(|it| it.0);
                let usable = holders.iter().copied().chain(copies).filter(|it| is_usable(*it));
                let node = usable.min_by_key(|node| transfers.get(node).copied())?;
                let running = transfers.entry(node).or_default();
                if *running < MAX_TRANSFERS_PER_SOURCE || blob.size <= SMALL_BLOB_BYTES {
                    *running += 1;
                    return Some(BlobTransferPermit { node, sources: Arc::clone(self) });
                }
            }
            transfer_ended.await;
        }
    }
}

impl Drop for BlobTransferPermit {
    fn drop(&mut self) {
        let transfers = &mut self.sources.table().transfers;
        if let Some(running @ 2..) = transfers.remove(&self.node) {
            transfers.insert(self.node, running - 1);
        }
        self.sources.transfer_ended.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn a_busy_holder_is_relieved_by_the_nodes_that_it_has_served() {
        let [holder, first] = [1, 2].map(|number| NodeId::from_bytes([number; 16]));
        let blob = BlobDescriptor { digest: ContentDigest::of(b""), size: SMALL_BLOB_BYTES + 1 };
        let (sources, holders) = (Arc::<BlobSources>::default(), BTreeSet::from([holder]));
        let acquire = |blob| sources.acquire(blob, &holders, |_| true);
        let mut permits: Vec<_> =
            (0..MAX_TRANSFERS_PER_SOURCE).map(|_| acquire(blob).now_or_never().unwrap()).collect();
        let mut waiting = Box::pin(acquire(blob));
        assert!((&mut waiting).now_or_never().is_none(), "the holder is busy");
        assert!(acquire(BlobDescriptor { size: 1, ..blob }).now_or_never().is_some());

        sources.add_cached_copy(blob.digest, first, Instant::default());
        permits.pop();
        assert_eq!(waiting.now_or_never().unwrap().unwrap().node, first);

        let later = Instant::default().after(BLOB_CACHE_LIFETIME);
        sources.add_cached_copy(ContentDigest::of(b"other"), first, later);
        let others = sources.acquire(blob, &holders, |node| node != holder);
        assert!(others.now_or_never().unwrap().is_none(), "the cached copy has expired");
    }
}

//! Remembers the addresses of tasks that have ended, so that the firewall can refuse their traffic.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use super::{DesiredNetworkState, DesiredOverlayNetwork, ServiceChange};

/// The maximum number of IP addresses of removed tasks that are remembered, so that clients that still send to them get a
/// TCP reset.
const MAX_REMOVED_ADDRESSES: usize = 500;

/// A task that has left its service's endpoints.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RemovedTask {
    pub(crate) addr: Ipv4Addr,
    pub(crate) is_at_most_once: bool,
}

impl DesiredNetworkState {
    /// Returns the removed tasks whose addresses have not been reassigned to other tasks or nodes.
    pub(super) fn next_removed_tasks(
        &self,
        next: &Self,
        changed: &[ServiceChange<'_>],
    ) -> Vec<RemovedTask> {
        let (mut gone, mut added) = (self.gone.clone(), BTreeSet::new());
        for change in changed {
            let (ended, new) = change.tasks();
            let is_at_most_once = change.before.is_some_and(|it| it.source.is_at_most_once);
            gone.extend(ended.into_iter().map(|addr| RemovedTask { addr, is_at_most_once }));
            added.extend(new);
        }
        gone.retain(|it| !added.contains(&it.addr));
        if !gone.is_empty() && next.segments != self.segments {
            let gateways =
                |it: &DesiredOverlayNetwork| it.gateways.values().copied().collect::<Vec<_>>();
            let gateways: BTreeSet<_> = next.segments.values().flat_map(gateways).collect();
            let is_ours = |addr| next.segments.values().any(|it| it.contains(addr));
            gone.retain(|it| !gateways.contains(&it.addr) && is_ours(it.addr));
        }
        gone.drain(..gone.len().saturating_sub(MAX_REMOVED_ADDRESSES));
        gone
    }
}

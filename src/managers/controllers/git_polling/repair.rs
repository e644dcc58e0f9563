//! Decides when a stack's commit is deployed again, because no node has an image that its deployment has built or uploaded.

use std::collections::BTreeSet;
use std::time::Duration;

use swarm_domain::node::Reachability;
use swarm_domain::{ClusterImageId, NodeId, Timestamp};
use swarm_env::{ExponentialBackoff, Instant};
use swarm_state::State;

/// How long all holders of an image must be down before it is built again, which restarts its services.
pub(super) const REPAIR_DELAY: Duration = Duration::from_secs(60);
/// The backoff between repairs that fail, for example because no node can build.
const RETRY_BACKOFF: ExponentialBackoff =
    ExponentialBackoff::new(Duration::from_secs(60), Duration::from_secs(3600));

/// Returns the images of a stack's services whose holders are all removed, or have been down for `down_for`. Images with a
/// tag are left out, since users push those.
pub(super) fn lost_images(
    state: &State,
    stack: &str,
    now: Timestamp,
    down_for: Duration,
) -> BTreeSet<ClusterImageId> {
    let is_gone = |id: &NodeId| {
        state.node(*id).is_none_or(|node| {
            node.status.reachability != Reachability::Reachable
                && now.since(node.status.since) >= down_for
        })
    };
    let lost = state.cluster_images.values().filter(|it| {
        it.holders.iter().all(is_gone) && it.tags.is_empty() && it.repository.is_in_stack(stack)
    });
    let lost: BTreeSet<_> = lost.map(|it| it.id()).collect();
    if lost.is_empty() {
        return lost;
    }
    let used =
        state.stack_services(stack).flat_map(|(_, spec)| spec.task_template.cluster_images());
    let used = used.filter_map(|reference| Some(state.resolve_cluster_image(&reference)?.id()));
    used.filter(|id| lost.contains(id)).collect()
}

/// The leader's memory of the lost images that the deployments of one stack have not restored.
#[derive(Debug, Default)]
pub(super) struct RepairSchedule {
    unrepaired: BTreeSet<ClusterImageId>,
    failures: u32,
    /// When to try again. It is absent after a successful deployment, which has restored all that the commit can.
    retry_at: Option<Instant>,
}

impl RepairSchedule {
    /// Whether a deployment should begin for these lost images.
    pub(super) fn is_due(&self, lost: &BTreeSet<ClusterImageId>, now: Instant) -> bool {
        !lost.is_subset(&self.unrepaired)
            || !lost.is_empty() && self.retry_at.is_some_and(|at| at <= now)
    }

    /// Records the images that were lost both before and after a successful deployment.
    pub(super) fn record_success(&mut self, unrepaired: BTreeSet<ClusterImageId>) {
        *self = Self { unrepaired, ..Self::default() };
    }

    /// Records the images that were lost both before and after a failed deployment.
    pub(super) fn record_failure(&mut self, unrepaired: BTreeSet<ClusterImageId>, now: Instant) {
        let failures = if unrepaired.is_empty() { 0 } else { self.failures + 1 };
        let retry_at = Some(now.after(RETRY_BACKOFF.delay_after(failures.saturating_sub(1))));
        *self = Self { unrepaired, failures, retry_at };
    }
}

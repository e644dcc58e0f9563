//! The timings that are in force in a cluster.

use swarm_domain::Format;
use swarm_domain::cluster::timing::{MAX_NODES_WITH_FAST_HEARTBEATS, Timing};

use super::State;

impl State {
    /// Adapts timings to the cluster's size and to its heartbeat period.
    #[must_use]
    pub fn timing(&self, base: Timing) -> Timing {
        let period = self.cluster.as_ref().and_then(|it| it.spec.dispatcher.chosen_period());
        let most = if self.format().has(Format::SLOW_HEARTBEATS) {
            usize::MAX
        } else {
            MAX_NODES_WITH_FAST_HEARTBEATS
        };
        base.for_nodes(self.nodes.len().min(most)).with_heartbeat_period(period.unwrap_or_default())
    }
}

//! The timings that are in force in a cluster.

use swarm_domain::cluster::timing::Timing;

use super::State;

impl State {
    /// Adapts timings to the cluster's size and to its heartbeat period.
    pub fn timing(&self, base: Timing) -> Timing {
        let period = self.cluster.as_ref().and_then(|it| it.spec.dispatcher.chosen_period());
        base.for_nodes(self.nodes.len()).with_heartbeat_period(period.unwrap_or_default())
    }
}

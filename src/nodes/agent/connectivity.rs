//! Checks that clients can reach services, without waiting for a client to fail.
//!
//! `backends`: this node's tasks listen on the ports of their routes · `prober`: other nodes and tasks respond through the
//! overlay network · `peers`: single probes of nodes · `silent_nodes`: reports on the nodes that the managers do not hear ·
//! `tunnel_port`: other nodes reach the WireGuard port, before all networks are encrypted ·
//! `primary_listeners`: servers listen on all addresses of their tasks.

mod backends;
pub(super) mod peers;
mod primary_listeners;
mod prober;
pub(crate) mod routing;
mod silent_nodes;
pub(super) mod tunnel_port;

use std::collections::BTreeSet;
use std::sync::Arc;

use swarm_domain::NodeId;

use super::AgentHandle;
use super::channels::ConnectivityInputs;

impl AgentHandle {
    /// Starts the checks that run for as long as the agent does.
    pub(super) fn spawn_connectivity_checks(&self) {
        let (env, node, work) = (&self.deps.env, self.settings.node, &self.work);
        let channels = || ConnectivityInputs::of(&self.channels);
        let probes =
            silent_nodes::run(env.clone(), Arc::clone(&self.deps.overlay), channels(), node);
        work.spawn("silent node probes", probes);
        work.spawn("backend checks", backends::run(env.clone(), channels(), node, work.clone()));
        work.spawn(
            "listener checks",
            primary_listeners::run(env.clone(), channels(), work.clone()),
        );
        let overlay = Arc::clone(&self.deps.overlay);
        work.spawn("overlay probes", prober::run(env.clone(), overlay, channels(), node));
    }

    /// Probes nodes through the overlay networks that this node shares with them, and returns those that respond on every path.
    pub async fn probe_nodes(&self, nodes: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        let set = self.channels.assignments.set.borrow().clone();
        let paths = peers::paths_to(&set, self.settings.node, nodes);
        peers::responding(&self.deps.env, &*self.deps.overlay, &paths, peers::PROBE_TIMEOUT).await
    }
}

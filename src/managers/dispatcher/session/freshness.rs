//! Withholds a state that is, or may be, older than that of the nodes (`raft/freshness`).

use swarm_domain::Position;
use swarm_raft::StateFreshness;
use swarm_wire::node::Hello;

use super::AgentSession;

impl AgentSession {
    /// Records the position in an agent's Hello message, and returns whether this manager has lost what the agent has seen.
    pub(super) fn check_if_ahead(&self, hello: &Hello) -> bool {
        let position = hello.position.map(Position::from).unwrap_or_default();
        self.shared.store.freshness().connect(self.peer.node, position)
    }

    /// Whether the agent is to go on with the assignments that it has. The manager's own agent would have been put back
    /// together with the manager, so only the others can confirm the state for it.
    pub(super) fn keeps_its_assignments(&self) -> bool {
        match self.shared.store.freshness().get() {
            StateFreshness::Current => false,
            StateFreshness::Unconfirmed => self.peer.node == self.shared.node,
            StateFreshness::Outdated => true,
        }
    }
}

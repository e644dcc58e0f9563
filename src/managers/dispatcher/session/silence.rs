//! Tells a silent agent from one that has closed its session.
//!
//! A closed session means to the leader that the host runs and only its daemon has exited: its tasks are replaced later, and
//! those that must never run twice not at all. So a session that silence has ended is never reported as closed.

use std::time::Duration;

use swarm_transport::PING_INTERVAL;
use tonic::Status;

use super::AgentSession;

impl AgentSession {
    fn silent_for(&self) -> Duration {
        self.shared.env.clock.instant().since(self.last_seen)
    }

    /// The time until the node's lease expires, unless a message arrives.
    pub(super) fn lease_left(&self) -> Duration {
        self.timing.lease.saturating_sub(self.silent_for())
    }

    /// Returns the time until the next check, or an error if the lease has expired.
    pub(super) fn check_lease(&self) -> Result<Duration, Status> {
        let left = Some(self.lease_left()).filter(|it| !it.is_zero());
        left.ok_or_else(|| Status::deadline_exceeded("the agent's heartbeat timed out"))
    }

    /// How much longer the session stays open once the manager counts as having no leader. In a large cluster, the cause may be
    /// load, to which thousands of new sessions would add.
    pub(super) fn leaderless_grace(&self) -> Duration {
        if self.has_fenced_tasks { Duration::ZERO } else { self.timing.reconnect_delay * 3 }
    }

    /// Stops reporting an agent that has missed heartbeats, when this manager has lost its leader. The agent's host may have
    /// failed together with the leader.
    pub(super) fn drop_if_unresponsive(&self) {
        if self.silent_for() > self.timing.agent_heartbeat * 2 {
            self.shared.reporter.forget(self.peer.node, self.id);
        }
    }

    pub(super) async fn report_end(self) {
        let node = self.peer.node;
        let session = self.id;
        let shared = self.shared.clone();
        if self.silent_for() < self.timing.lease.min(PING_INTERVAL) {
            return shared.reporter.close(node, session);
        }
        // A long lease outlasts the connection. If the reports ended now, the leader would give the node time to find
        // another manager.
        let lease_left = self.lease_left();
        drop(self);
        shared.env.clock.sleep(lease_left).await;
        shared.reporter.forget(node, session);
    }
}

//! Handles an agent's heartbeats, and acknowledges them.

use swarm_wire::node::{Heard, Heartbeat};
use tonic::Status;

use super::{AgentSession, ToAgent};

impl AgentSession {
    /// Handles an agent's heartbeat by renewing its node's liveness lease. If the agent requests it, also acknowledges
    /// the latest heartbeat that this manager has reported to the leader. A heartbeat that has not been reported yet is
    /// not acknowledged, since the leader may not have renewed the lease.
    pub(super) async fn handle_heartbeat(
        &mut self,
        handle_heartbeat: Heartbeat,
    ) -> Result<(), Status> {
        let (node, reporter) = (self.peer.node, &self.shared.reporter);
        let applied =
            handle_heartbeat.applied.map(|it| self.confirmations.record_applied(it.into()));
        reporter.renew(node, self.id, applied);
        self.drains = handle_heartbeat.drains;
        reporter.drain(node, self.id, &handle_heartbeat);
        let acked = self.confirmations.take_acked_heartbeat(reporter.reported_until());
        if handle_heartbeat.sent_ms > 0 {
            // Every batch that is sent to the leader from now on includes this heartbeat.
            self.confirmations
                .record_heartbeat(handle_heartbeat.sent_ms, self.shared.env.clock.instant());
            if let Some(sent_ms) = acked {
                self.send(ToAgent::Heard(Heard { sent_ms })).await?;
            }
        }
        self.amend().await;
        Ok(())
    }
}

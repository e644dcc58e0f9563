//! Handles an agent's heartbeats, and acknowledges them.

use std::time::Duration;

use swarm_domain::cluster::timing::MAX_FENCED_HEARTBEAT;
use swarm_wire::node::{Echo, Heard, Heartbeat, Welcome};
use tonic::Status;

use super::{AgentSession, BudgetShare, ToAgent};

impl AgentSession {
    fn heartbeat_interval(&self) -> Duration {
        let interval = self.timing.agent_heartbeat;
        if self.has_fenced_tasks { interval.min(MAX_FENCED_HEARTBEAT) } else { interval }
    }

    /// Accepts the session, or tells the agent new timings.
    pub(super) async fn send_welcome(&self) -> Result<(), Status> {
        let millis = |it: Duration| u32::try_from(it.as_millis()).unwrap_or(u32::MAX);
        self.send(ToAgent::Welcome(Welcome {
            session: self.id.encode(),
            heartbeat_ms: millis(self.heartbeat_interval()),
            reconnect_ms: millis(self.timing.reconnect_delay),
            hears: true,
            echoes: true,
        }))
        .await
    }

    /// Handles an agent's heartbeat by renewing its node's liveness lease. If the agent requests it, also acknowledges
    /// the latest heartbeat that this manager has reported to the leader. A heartbeat that has not been reported yet is
    /// not acknowledged, since the leader may not have renewed the lease.
    ///
    /// No heartbeat is acknowledged before the first assignments are sent: an agent that does not know yet that its
    /// at-most-once tasks were given up must still stop them by itself. An agent that keeps its assignments is exempt, since
    /// nothing is planned meanwhile.
    pub(super) async fn handle_heartbeat(&mut self, heartbeat: Heartbeat) -> Result<(), Status> {
        let node = self.peer.node;
        let reporter = &self.shared.reporter;
        let applied = heartbeat.applied.map(|it| self.confirmations.record_applied(it.into()));
        reporter.renew(node, self.id, applied);
        self.drains = heartbeat.drains;
        reporter.drain(node, self.id, &heartbeat);
        let acked = self.confirmations.take_acked_heartbeat(reporter.reported_until());
        if heartbeat.sent_ms > 0 {
            // Every batch that is sent to the leader from now on includes this heartbeat.
            self.confirmations.record_heartbeat(heartbeat.sent_ms, self.shared.env.clock.instant());
            let is_informed = self.delivery.is_synchronized() || self.keeps_its_assignments();
            if let Some(sent_ms) = acked.filter(|_| is_informed) {
                self.send(ToAgent::Heard(Heard { sent_ms })).await?;
            }
        }
        let interval = self.heartbeat_interval();
        self.has_fenced_tasks = heartbeat.sent_ms > 0;
        if self.heartbeat_interval() != interval {
            self.send_welcome().await?;
        }
        if self.is_exempt_from_budget() && self.budget_share.is_waiting() {
            self.budget_share = BudgetShare::new(&self.shared.transfers);
            let frame = self.shared.feed.watch().borrow().clone();
            self.update(&frame, self.acked).await?;
        }
        if heartbeat.echo {
            self.send(ToAgent::Echo(Echo {})).await?;
        }
        self.amend().await;
        Ok(())
    }
}

//! Records what containers have asked of a worker's engine. A worker has no audit log of its own.
//!
//! A record gets the time of its arrival. Up to 1,000 wait in the worker's memory, and further ones go to its daemon's log.

use std::time::Duration;

use swarm_domain::NodeId;
use swarm_domain::access::audit::AuditEvent;
use swarm_env::TokenBucketRate;
use swarm_state::Change;
use swarm_wire::node::LineHead;
use tonic::Status;

use super::NodeTunnels;
use super::api_clients::{calling_container, printable};

/// The limit for each worker, so that none can quickly push older records out of the log.
const RATE: TokenBucketRate = TokenBucketRate::new(Duration::from_secs(1), 1_000);
/// Shorter than the worker's wait for the response.
const WRITE_TIMEOUT: Duration = Duration::from_secs(2);

impl NodeTunnels {
    /// Stores the audit event in the first frame of a tunnel. The worker chooses only the action and its object.
    pub(super) async fn record_for_worker(
        &self,
        node: NodeId,
        head: &LineHead,
    ) -> Result<(), Status> {
        let view = self.store.view();
        self.limit_audit_rate(node)?;
        let sent = AuditEvent::read(&head.audit_event);
        let (who, from) = view.audit_names(&calling_container(node, head));
        let event = AuditEvent {
            who,
            from,
            manager: view.node(self.node).map(|it| it.title()).unwrap_or_default(),
            action: printable(&sent.action),
            what: printable(&sent.what),
            name: printable(&sent.name),
            result: if matches!(sent.result.as_str(), "done" | "refused") {
                sent.result
            } else {
                "begun".to_owned()
            },
            ..AuditEvent::default()
        };
        let record = Change::Note { text: event.to_text() };
        let written = self.store.propose(None, vec![record], WRITE_TIMEOUT).await;
        written.map(drop).map_err(|error| Status::unavailable(error.to_string()))
    }

    fn limit_audit_rate(&self, node: NodeId) -> Result<(), Status> {
        let (limits, now) = (&mut self.registry().audit_limits, self.env.clock.instant());
        limits.retain(|_, bucket| !bucket.is_full(now));
        let taken = limits.entry(node).or_default().take(RATE, now);
        taken.map_err(|_| Status::resource_exhausted("this node sends too many audit events"))
    }
}

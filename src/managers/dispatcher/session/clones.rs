//! Keeps the clone of a host from taking the session, and with it the tasks, of the original.
//!
//! Only the first session of a process is checked, because the query could outlast the lease of a node whose address has changed.
//! Sessions that keep replacing each other count as clones only if they come from different processes or addresses.

use swarm_domain::node::usage::{UsageQuery, UsageReportKind};
use swarm_wire::node::Hello;
use tonic::Status;

use super::AgentSession;

impl AgentSession {
    /// Refuses a new agent process at another address than the node's, if the node still responds in another session.
    pub(super) async fn refuse_clone(&self, hello: &Hello) -> Result<(), Status> {
        let node = self.peer.node;
        let known = self.shared.store.view().node(node).and_then(|it| it.status.addr);
        let is_elsewhere = self.from.zip(known).is_some_and(|(from, it)| from.to_canonical() != it);
        let query =
            UsageQuery { about: UsageReportKind::Nodes, node: Some(node), ..UsageQuery::default() };
        if hello.first && is_elsewhere && !self.shared.usage.query(&query).await.is_empty() {
            tracing::warn!(node.id = %node, from = ?self.from, "refused a clone of a connected node");
            return Err(Status::already_exists("another host is connected as this node"));
        }
        Ok(())
    }
}

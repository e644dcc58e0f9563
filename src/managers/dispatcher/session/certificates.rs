//! Tells an agent which root certificates to trust, and when to renew its own.

use swarm_domain::node::{Membership, Role};
use swarm_env::InjectedBug;
use swarm_state::{Change, State};
use swarm_wire::node::RoleChange;
use swarm_wire::node::manager_message::Kind as ToAgent;
use tonic::Status;

use super::AgentSession;
use crate::status::StatusBatch;
use crate::trust::TrustBundleSyncStep;

impl AgentSession {
    /// Tells the agent which root certificates to trust, and records the agent's confirmation.
    pub(super) async fn sync_trust(&mut self, state: &State) -> Result<(), Status> {
        if self.keeps_its_assignments() {
            return Ok(());
        }
        let step = self.trust.step(state, self.peer.node);
        match step.map_err(|error| Status::internal(error.to_string()))? {
            TrustBundleSyncStep::Nothing => Ok(()),
            TrustBundleSyncStep::Notify(trust) => self.send(ToAgent::Trust(trust)).await,
            TrustBundleSyncStep::Record(trust) => {
                // The change counts as part of the previous report: both are committed in this order.
                let (committed, number) = (self.committed.clone(), self.reports);
                let changes = vec![Change::ReportTrust { node: self.peer.node, trust }];
                let report = StatusBatch { changes, committed, number };
                self.shared.reports.push(report).await;
                Ok(())
            }
        }
    }

    /// Tells a node to renew its certificate when its role has changed. A promoted node is told at once; a demoted
    /// manager is told after it has left the Raft group.
    pub(super) async fn sync_role(&mut self, state: &State) -> Result<(), Status> {
        let Some(node) = state.node(self.peer.node) else { return Ok(()) };
        let wanted = node.spec.role;
        let in_group = node.manager.is_some_and(|part| part.membership != Membership::Removed);
        // `certified` is the role of the newest certificate. A node that lost this certificate before it was on disk connects
        // with the previous one. A member of the Raft group that does so has an old disk: it must not vote with an empty log.
        let is_other = wanted != node.certified || !in_group && wanted != self.peer.role;
        let due = is_other && (wanted == Role::Manager || !in_group);
        if !due || self.shared.env.faults.has(InjectedBug::RoleChangeNotSent) {
            self.role_sent = None;
        } else if self.role_sent != Some(wanted) {
            self.role_sent = Some(wanted);
            let role = u32::from(wanted == Role::Manager);
            self.send(ToAgent::Role(RoleChange { role })).await?;
        }
        Ok(())
    }
}

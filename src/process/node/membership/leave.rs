//! A node leaves its cluster: it stops its tasks and removes the files of its membership.

use swarm_api::{LeaveMode, NodeControlError};
use swarm_domain::NodeId;
use swarm_runtime::spec;

use super::{NodeHandle, NodeMembershipState, RunningNode, internal};
use crate::membership::record::MembershipRecord;
use crate::{manager, worker};

impl NodeHandle {
    /// Stops a node and removes its tasks. Returns an error message for each container that remains.
    pub(super) async fn take_down(
        &self,
        mut running: RunningNode,
        leave: LeaveMode,
    ) -> Vec<String> {
        self.stop_manager(&mut running).await;
        let left = match running.worker.take() {
            Some(worker) => worker.tear_down(leave).await,
            None => Vec::new(),
        };
        running.scope.cancel();
        left
    }

    /// Leaves the cluster: stops the node and removes its tasks and files from this host.
    pub(crate) async fn leave_cluster(
        &self,
        running: RunningNode,
        leave: LeaveMode,
    ) -> Result<(), NodeControlError> {
        let node = running.record.node;
        let left = self.take_down(running, leave).await;
        self.remove_membership_files();
        self.publish_inactive();
        leave_result(node, &left)
    }

    /// Leaves the cluster although no component of the node is running. The membership record (`node.json`) identifies
    /// the containers to remove.
    pub(crate) async fn leave_cluster_while_stopped(&self) -> Result<(), NodeControlError> {
        let NodeMembershipState { env, settings, scope, keyring, .. } = &*self.inner;
        let record = MembershipRecord::load(&settings.state_dir).ok().flatten().map(|it| it.node);
        // If the record cannot be read, the certificate names the node that the containers belong to.
        let certified = || Some(keyring.certificates().certificate().ok()??.identity.node);
        let node = record.or_else(certified);
        let left = match node {
            Some(node) => {
                let scope = scope.child("departure");
                let runtime = self.engine(node, &scope);
                let left =
                    worker::clean_up_stopped_worker(env, settings, &*runtime, node, &scope).await;
                scope.cancel();
                left
            }
            None => Vec::new(),
        };
        self.remove_membership_files();
        self.publish_inactive();
        node.map_or(Ok(()), |node| leave_result(node, &left))
    }

    pub(crate) fn remove_membership_files(&self) {
        let state_dir = &self.inner.settings.state_dir;
        let marked = match MembershipRecord::load(state_dir) {
            Ok(Some(record)) => MembershipRecord { is_remnant: true, ..record }.save(state_dir),
            Ok(None) | Err(_) => Ok(()),
        };
        let agent = swarm_agent::remove_data_except_held_blobs(&state_dir.join("agent"));
        let removed = [
            marked.map_err(anyhow::Error::from),
            // The certificate goes first: after a crash, a manager's certificate without its log would let this node vote twice
            // in one term.
            self.inner.keyring.certificates().remove().map_err(anyhow::Error::from),
            manager::remove_manager_data(state_dir, &self.inner.keyring),
            agent.map_err(anyhow::Error::from),
            MembershipRecord::remove(state_dir).map_err(anyhow::Error::from),
        ];
        for error in removed.into_iter().filter_map(Result::err) {
            tracing::warn!(
                error = format!("{error:#}"),
                "cannot remove some of this node's membership files"
            );
        }
    }
}

/// Returns the result of leaving a cluster: an error that lists any containers that could not be removed, since nothing
/// manages them any more.
pub(crate) fn leave_result(node: NodeId, left: &[String]) -> Result<(), NodeControlError> {
    if left.is_empty() {
        return Ok(());
    }
    Err(internal(format!(
        "this node has left the swarm, but some of its task containers could not be removed: \
         {}. Remove them with: docker rm --force $(docker ps --all --quiet --filter \
         label={}={node})",
        left.join("; "),
        spec::LABEL_NODE
    )))
}

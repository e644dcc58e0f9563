//! Authorizes callers against the replicated state.

use async_trait::async_trait;
use swarm_domain::node::Role;
use swarm_identity::{NodeIdentity, RpcCallerRequirement};
use swarm_raft::Store;
use swarm_state::State;
use swarm_transport::{ClusterMembershipLookup, MembershipStatus};

use super::READ_TIMEOUT;

/// Authorizes the nodes that call a manager, using the replicated cluster state. A node that the manager's local state
/// permits is accepted at once. Before a node is refused, the latest state is read from the leader, since a follower may
/// not yet have the entry of a node that has just joined or was just promoted.
#[derive(Clone, Debug)]
pub struct StateBackedNodeDirectory {
    store: Store,
}

impl StateBackedNodeDirectory {
    /// Creates the node directory, which looks nodes up in the given cluster state store.
    pub const fn new(store: Store) -> Self {
        Self { store }
    }
}

fn authorize(
    state: &State,
    peer: NodeIdentity,
    requirement: RpcCallerRequirement,
) -> MembershipStatus {
    let Some(node) = state.node(peer.node) else { return MembershipStatus::Removed };
    if requirement.role() == Some(Role::Manager) && node.certified != Role::Manager {
        return MembershipStatus::Demoted;
    }
    MembershipStatus::Authorized
}

#[async_trait]
impl ClusterMembershipLookup for StateBackedNodeDirectory {
    async fn membership_status(
        &self,
        peer: NodeIdentity,
        requirement: RpcCallerRequirement,
    ) -> MembershipStatus {
        let local = authorize(&self.store.view(), peer, requirement);
        if local == MembershipStatus::Authorized || requirement == RpcCallerRequirement::Anyone {
            return MembershipStatus::Authorized;
        }
        if requirement == RpcCallerRequirement::Peer {
            // Raft's messages bring a follower's view up to date, so an old view must not refuse
            // them; only the leader's view may.
            let leads = self.store.leadership().borrow().is_self;
            return if leads { local } else { MembershipStatus::Authorized };
        }
        match self.store.read_index(READ_TIMEOUT).await {
            Ok(view) => authorize(&view, peer, requirement),
            Err(_) => MembershipStatus::Unknown,
        }
    }
}

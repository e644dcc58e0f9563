//! This node's requests to join and to leave the Raft group.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::Context as _;
use futures::future::select_ok;
use swarm_domain::{Autolock, Format, NodeId, RaftId};
use swarm_env::Env;
use swarm_transport::ManagerChannelPool;
use swarm_wire::cluster::autolock;
use swarm_wire::manager::membership_client::MembershipClient;
use swarm_wire::manager::{JoinRequest, LeaveRequest};

/// How long a manager may take to commit a change of the Raft group's membership.
const MEMBERSHIP_TIMEOUT: Duration = Duration::from_secs(10);

/// A client that asks the other managers to add this node to the Raft group or remove it.
#[derive(Debug)]
pub(crate) struct RaftMembershipClient<'a> {
    pub(crate) channels: &'a ManagerChannelPool,
    pub(crate) env: &'a Env,
}

impl RaftMembershipClient<'_> {
    /// Asks a manager to make this node, which will listen on `advertise`, a member of the Raft
    /// group. Returns the node's raft id and the cluster's autolock setting.
    pub(crate) async fn join(
        &self,
        manager: SocketAddr,
        advertise: SocketAddr,
    ) -> anyhow::Result<(RaftId, Autolock)> {
        let mut client = MembershipClient::new(self.channels.channel(manager));
        let request = JoinRequest { addr: advertise.to_string(), format: Format::NEWEST.0 };
        let call = client.join(request);
        let response = self.env.clock.timeout(MEMBERSHIP_TIMEOUT, call).await;
        let reply = response
            .with_context(|| format!("the manager at {manager} did not respond"))?
            .map_err(|status| anyhow::anyhow!("{}", status.message()))
            .with_context(|| {
                format!("the manager at {manager} refused to add this node to the Raft group")
            })?;
        let reply = reply.into_inner();
        let lock = autolock(reply.lock_generation, &reply.unlock_key)?;
        Ok((RaftId(reply.raft_id), lock))
    }

    /// Notifies the other managers that a manager is leaving the Raft group. This is best effort, since the manager
    /// leaves in any case. All managers are called concurrently, so that unreachable ones cause no delay.
    pub(crate) async fn leave(&self, managers: &[SocketAddr], node: NodeId) {
        if managers.is_empty() {
            return;
        }
        let request = LeaveRequest { node: node.encode() };
        let call = managers.iter().map(|manager| {
            let mut client = MembershipClient::new(self.channels.channel(*manager));
            let request = request.clone();
            Box::pin(async move { client.leave(request).await })
        });
        match self.env.clock.timeout(MEMBERSHIP_TIMEOUT, select_ok(call)).await {
            Ok(Ok(_)) => {}
            Ok(Err(status)) => {
                tracing::warn!(%status, "cannot notify the other managers that this node is leaving")
            }
            Err(elapsed) => {
                tracing::warn!(%elapsed, "cannot notify the other managers that this node is leaving")
            }
        }
    }
}

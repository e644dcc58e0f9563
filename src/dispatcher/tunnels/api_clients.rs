//! Determines for whom a node forwards a connection to this manager's API.

use std::net::IpAddr;

use swarm_domain::NodeId;
use swarm_domain::access::AccessRole;
use swarm_wire::node::LineHead;
use tokio_util::sync::CancellationToken;
use tonic::Status;

use super::NodeTunnels;

/// The client of an API connection that a node has forwarded to this manager.
#[derive(Clone, Debug)]
pub enum ForwardedApiClient {
    /// A container or a worker's own socket, which has this role without authenticating.
    Role(AccessRole),
    /// A client of the node's reverse proxy at the dashboard's host name, which must authenticate.
    Dashboard {
        /// The client's address, as the reverse proxy has seen it.
        addr: IpAddr,
        /// The token that closes the connection when it is cancelled, and that is cancelled when the connection ends.
        closed: CancellationToken,
    },
}

impl NodeTunnels {
    /// Returns the client that the first frame of a node's tunnel names, if the node may forward such a client.
    pub(super) fn api_client(
        &self,
        node: NodeId,
        head: &LineHead,
        closed: CancellationToken,
    ) -> Result<ForwardedApiClient, Status> {
        if head.dashboard_client.is_empty() {
            return self.role_of(node, &head.role).map(ForwardedApiClient::Role);
        }
        if self.store.view().dashboard_host().is_none() {
            return Err(Status::failed_precondition("the dashboard is not published"));
        }
        let invalid =
            |_| Status::invalid_argument("the dashboard's client has no valid IP address");
        let addr = head.dashboard_client.parse().map_err(invalid)?;
        Ok(ForwardedApiClient::Dashboard { addr, closed })
    }
}

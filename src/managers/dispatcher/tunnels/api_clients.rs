//! Determines for whom a node forwards a connection to this manager's API.

use std::net::IpAddr;

use swarm_domain::NodeId;
use swarm_domain::access::AccessRole;
use swarm_domain::access::audit::CallingContainer;
use swarm_wire::node::LineHead;
use tokio_util::sync::CancellationToken;
use tonic::Status;

use super::NodeTunnels;

/// The client of an API connection that a node has forwarded to this manager.
#[derive(Clone, Debug)]
pub enum ForwardedApiClient {
    /// A container or a worker's own socket, which has this role without authenticating.
    Role(AccessRole, CallingContainer),
    /// A client of the node's reverse proxy at the dashboard's host name, which must authenticate.
    Dashboard {
        /// The client's address, as the reverse proxy has seen it.
        addr: IpAddr,
        /// The token that closes the connection when it is cancelled, and that is cancelled when the connection ends.
        closed: CancellationToken,
    },
}

/// Returns the container that a node names in the first frame of a tunnel. A node can name only containers of its own.
pub(super) fn calling_container(node: NodeId, head: &LineHead) -> CallingContainer {
    let (id, name) = (printable(&head.container_id), printable(&head.container_name));
    CallingContainer { node: Some(node), id, name }
}

/// Reduces a node's text to what may stand in the audit log.
pub(super) fn printable(text: &str) -> String {
    text.chars().filter(char::is_ascii_graphic).take(200).collect()
}

impl NodeTunnels {
    /// Returns the RBAC role for an API connection that a node forwards to this manager. A role that the node requests is
    /// granted only if one of the node's tasks has that role. If the node requests no role, it gets the viewer role,
    /// provided that the cluster permits workers to read the API.
    fn role_of(&self, node: NodeId, claimed: &str) -> Result<AccessRole, Status> {
        let view = self.store.view();
        if claimed.is_empty() {
            let may = view.cluster.as_ref().is_some_and(|it| it.spec.worker_reads == Some(true));
            let text = "workers may not read the swarm's state";
            return if may { Ok(AccessRole::Viewer) } else { Err(Status::permission_denied(text)) };
        }
        let tasks = view.tasks_on(node).filter(|task| !task.status.state.is_terminal());
        let specs = tasks.filter_map(|task| view.spec(task.service, task.spec));
        let mut roles = specs.filter_map(|version| version.spec.api_role());
        let found = roles.find(|role| role.as_str() == claimed);
        found.ok_or_else(|| {
            Status::permission_denied(
                "no service with a task on this node has the requested API role",
            )
        })
    }

    /// Returns the client that the first frame of a node's tunnel names, if the node may forward such a client.
    pub(super) fn api_client(
        &self,
        node: NodeId,
        head: &LineHead,
        closed: CancellationToken,
    ) -> Result<ForwardedApiClient, Status> {
        if head.dashboard_client.is_empty() {
            let role = self.role_of(node, &head.role)?;
            return Ok(ForwardedApiClient::Role(role, calling_container(node, head)));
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

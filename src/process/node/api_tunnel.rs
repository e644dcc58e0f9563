//! Tunnels from this node to a manager's API: for containers whose service has API access, for read requests on a
//! worker's own socket, and for the reverse proxy's clients at the dashboard's host name.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use swarm_domain::access::AccessRole;
use swarm_domain::access::audit::{AuditEvent, CallingContainer};
use swarm_env::AsyncTaskScope;
use swarm_reverse_proxy::DashboardConnection;
use swarm_transport::{
    KeyedConnectionLimiter, MAX_GRPC_MESSAGE_BYTES, TUNNEL_QUEUE_CAPACITY, TrafficClass, Tunnel,
};
use swarm_wire::node::lines_client::LinesClient;
use swarm_wire::node::{LineFrame, LineHead};
use tokio::io::DuplexStream;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::Code;

use super::membership::NodeHandle;

/// How long a manager may take to accept the connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// The buffer size in bytes for each direction of a connection that is tunneled to a manager's API.
const BUFFER_BYTES: usize = 64 << 10;
/// The maximum number of dashboard requests and WebSockets that a node forwards at once: in total, and for one address.
/// They share the 320 streams of a connection to a manager with the node's other tunnels.
const MAX_DASHBOARD_CONNECTIONS: (usize, usize) = (192, 160);
/// The role that a tunnel for the dashboard requests. It is no RBAC role, so a manager of an earlier release refuses it.
const DASHBOARD_ROLE: &str = "dashboard";
/// The role that a tunnel with an audit event requests, for the same reason.
const AUDIT_ROLE: &str = "audit";
/// The maximum number of audit events that wait for a manager, and the delay before the first is sent again.
const MAX_QUEUED_AUDIT_EVENTS: usize = 1_000;
const AUDIT_RETRY_DELAY: Duration = Duration::from_secs(2);

fn head_of(role: &str, container: &CallingContainer) -> LineHead {
    let (container_id, container_name) = (container.id.clone(), container.name.clone());
    LineHead { role: role.to_owned(), container_id, container_name, ..LineHead::default() }
}

impl NodeHandle {
    /// Starts sending the audit events of this node's containers to managers, in order. Returns the queue for these events.
    pub(super) fn forward_audit_events(
        &self,
        scope: &AsyncTaskScope,
    ) -> mpsc::Sender<(CallingContainer, AuditEvent)> {
        let (queue, mut events) =
            mpsc::channel::<(CallingContainer, AuditEvent)>(MAX_QUEUED_AUDIT_EVENTS);
        let node = self.clone();
        scope.spawn("audit events", async move {
            while let Some((container, event)) = events.recv().await {
                let head =
                    LineHead { audit_event: event.to_text(), ..head_of(AUDIT_ROLE, &container) };
                while node.local().node.is_some()
                    && let Err(error) = node.open_api_tunnel(&head).await
                {
                    tracing::debug!(error, "cannot send an audit record to a manager; retrying");
                    node.inner.env.clock.sleep(AUDIT_RETRY_DELAY).await;
                }
            }
        });
        queue
    }

    /// Starts forwarding the reverse proxy's dashboard connections to managers. Returns the queue for these connections.
    pub(super) fn forward_dashboard_connections(
        &self,
        scope: &AsyncTaskScope,
    ) -> mpsc::Sender<DashboardConnection> {
        let (total, per_address) = MAX_DASHBOARD_CONNECTIONS;
        // More waiting connections than may be open would only evict each other.
        let (queue, mut connections) = mpsc::channel(total);
        let limiter = KeyedConnectionLimiter::new(total, per_address, &CancellationToken::new());
        let (node, limiter, owner) = (self.clone(), Arc::new(limiter), scope.clone());
        scope.spawn("dashboard connections", async move {
            while let Some(connection) = connections.recv().await {
                let (node, limiter) = (node.clone(), Arc::clone(&limiter));
                owner.spawn("dashboard connection", async move {
                    if let Err(error) =
                        node.forward_dashboard_connection(connection, &limiter).await
                    {
                        tracing::debug!(
                            error,
                            "cannot forward a dashboard connection to a manager"
                        );
                    }
                });
            }
        });
        queue
    }

    async fn forward_dashboard_connection(
        &self,
        connection: DashboardConnection,
        limiter: &KeyedConnectionLimiter<IpAddr>,
    ) -> Result<(), String> {
        let header = self.inner.env.clock.timeout(CONNECT_TIMEOUT, connection.read_client()).await;
        let (client, mut stream) =
            header.map_err(|error| error.to_string())?.map_err(|error| error.to_string())?;
        let slot = limiter.enter(client);
        let (role, dashboard_client) = (DASHBOARD_ROLE.to_owned(), client.to_string());
        let head = LineHead { role, dashboard_client, ..LineHead::default() };
        let mut manager = self.open_api_tunnel(&head).await?;
        let copy = tokio::io::copy_bidirectional(&mut stream, &mut manager);
        let copied = slot.token().run_until_cancelled(copy).await;
        copied
            .ok_or("this node has too many dashboard connections")?
            .map_err(|it| it.to_string())?;
        Ok(())
    }

    /// Opens a connection from this node to a manager's API, for a container with the RBAC role of its service, or else for
    /// the node itself.
    pub(super) async fn connect_to_manager_api(
        &self,
        client: Option<(AccessRole, &CallingContainer)>,
    ) -> Result<DuplexStream, String> {
        let head = client.map(|(role, container)| head_of(role.as_str(), container));
        self.open_api_tunnel(&head.unwrap_or_default()).await
    }

    /// Opens a tunnel to the API of the first manager that accepts it, beginning with the manager of the agent's session.
    async fn open_api_tunnel(&self, head: &LineHead) -> Result<DuplexStream, String> {
        let (channels, managers) =
            self.manager_endpoints().await.map_err(|error| error.to_string())?;
        let mut last_error = "this node has no manager address".to_owned();
        for manager in managers {
            let (outgoing, frames) = mpsc::channel(TUNNEL_QUEUE_CAPACITY);
            let head = Some(head.clone());
            // The queue is empty, so the first frame has room.
            drop(outgoing.try_send(LineFrame { head, ..LineFrame::default() }));
            let mut client = LinesClient::new(channels.channel_for(manager, TrafficClass::Bulk))
                .max_decoding_message_size(MAX_GRPC_MESSAGE_BYTES)
                .max_encoding_message_size(MAX_GRPC_MESSAGE_BYTES);
            let call = client.ask(ReceiverStream::new(frames));
            match self.inner.env.clock.timeout(CONNECT_TIMEOUT, call).await {
                Ok(Ok(response)) => {
                    let tunnel = Tunnel::new(outgoing, Box::pin(response.into_inner()));
                    let (near, far) = tokio::io::duplex(BUFFER_BYTES);
                    self.inner.scope.spawn("api tunnel", async move {
                        if let Err(error) = tunnel.join(far).await {
                            tracing::debug!(%error, "a connection to a manager's API ended");
                        }
                    });
                    return Ok(near);
                }
                Ok(Err(status)) if status.code() == Code::PermissionDenied => {
                    return Err(status.message().to_owned());
                }
                Ok(Err(status)) => last_error = status.message().to_owned(),
                Err(elapsed) => last_error = elapsed.to_string(),
            }
        }
        Err(last_error)
    }
}

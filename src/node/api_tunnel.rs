//! Tunnels from this node to a manager's API: for containers whose service has API access, for read requests on a
//! worker's own socket, and for the reverse proxy's clients at the dashboard's host name.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use swarm_domain::access::AccessRole;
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

impl NodeHandle {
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

    /// Opens a connection from this node to a manager's API. Requests on it are authorized with `role`, the RBAC role of
    /// a service that runs on this node. If `role` is `None`, they are authorized as the node itself.
    pub(super) async fn connect_to_manager_api(
        &self,
        role: Option<AccessRole>,
    ) -> Result<DuplexStream, String> {
        let role = role.map(|role| role.as_str().to_owned()).unwrap_or_default();
        self.open_api_tunnel(&LineHead { role, ..LineHead::default() }).await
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

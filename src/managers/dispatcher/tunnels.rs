//! Tunnels from a manager to any node's agent: directly to the agents that are connected to this manager, and to all
//! others through the managers that they are connected to.
//!
//! A [`Tunnel`] never shares a connection with a session: the request goes through the agent's session, and the agent
//! connects back separately. Small requests (logs, usage) go through the session itself.

mod api_clients;
mod worker_audit;

pub use api_clients::ForwardedApiClient;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures::stream::{FuturesUnordered, StreamExt as _};
use parking_lot::{Mutex, MutexGuard};
use swarm_domain::node::{Membership, Reachability};
use swarm_domain::{NodeId, SessionId, TaskId};
use swarm_env::{AsyncTaskScope, Env, TokenBucket};
use swarm_leader::DialManager;
use swarm_raft::Store;
use swarm_transport::{
    MAX_GRPC_MESSAGE_BYTES, TUNNEL_QUEUE_CAPACITY, Tunnel, TunnelError, TunnelFrames, TunnelStream,
    peer,
};
use swarm_wire::node::lines_client::LinesClient;
use swarm_wire::node::manager_message::Kind as ToAgent;
use swarm_wire::node::tunnel_request::Kind;
use swarm_wire::node::{
    EngineRequest, LineCall, LineFrame, LineHead, ManagerMessage, TaskPort, TunnelRequest,
    lines_server,
};
use tokio::io::DuplexStream;
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Code, Request, Response, Status, Streaming};

use super::blobs::BlobSources;

/// Timeout for an agent to connect back after a tunnel request.
const CALLBACK_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for an agent to accept a tunnel request after it has connected back. It is longer than the agent's own timeout
/// for its container engine.
const ACCEPT_TIMEOUT: Duration = Duration::from_secs(12);
/// Time added to the timeout of a tunnel request that is relayed through another manager.
const RELAY_TIMEOUT_MARGIN: Duration = Duration::from_millis(500);
/// How long requests to a node that counts as reachable are retried: its agent may be switching to another manager.
const RETRY_TIMEOUT: Duration = Duration::from_secs(3);
/// Delay between two attempts to open a tunnel to a node that counts as reachable.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// Buffer size in bytes for each direction of a node's connection to the API.
const API_BUFFER_BYTES: usize = 64 << 10;

pub(super) type AgentOutbox = mpsc::Sender<Result<ManagerMessage, Status>>;
type TunnelId = [u8; 16];
/// Serves the API on a connection that a node has forwarded.
type ApiConnectionHandler = dyn Fn(DuplexStream, ForwardedApiClient) + Send + Sync;

#[derive(Clone, Debug)]
pub(super) struct ConnectedAgent {
    pub(super) session: SessionId,
    pub(super) outbox: AgentOutbox,
}

/// Whether a message was queued for an agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SendOutcome {
    Queued,
    /// The message was not queued, because the agent is not connected to this manager or its queue is full.
    Dropped,
}

#[derive(Debug, Default)]
struct TunnelRegistry {
    agents: BTreeMap<NodeId, ConnectedAgent>,
    /// Tunnel requests that wait for the agent to connect back.
    pending: BTreeMap<TunnelId, (NodeId, oneshot::Sender<Tunnel>)>,
    /// The rate limits of the nodes that have recently sent audit events.
    audit_limits: BTreeMap<NodeId, TokenBucket>,
}

/// Opens tunnels from this manager to any node. Cheap to clone.
#[derive(Clone, derive_more::Debug)]
#[debug("NodeTunnels({registry:?})")]
pub struct NodeTunnels {
    node: NodeId,
    pub(super) env: Env,
    pub(super) store: Store,
    dial: DialManager,
    pub(super) scope: AsyncTaskScope,
    pub(super) blob_sources: Arc<BlobSources>,
    /// The connected agents and the pending tunnel requests. The lock is held for map operations only.
    registry: Arc<Mutex<TunnelRegistry>>,
    /// The handler for API connections that nodes forward to this manager, once the daemon has set it.
    api: Arc<OnceLock<Box<ApiConnectionHandler>>>,
}

/// The addresses of a task at which port forwarding looks for a listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PortForwardAddressScope {
    /// Port forwarding connects only to the task's IP address in its first network.
    Network,
    /// Port forwarding tries the task's IP address in its first network, and then its container's loopback interface.
    NetworkAndLoopback,
}

impl NodeTunnels {
    pub(super) fn new(
        node: NodeId,
        env: Env,
        store: Store,
        dial: DialManager,
        scope: &AsyncTaskScope,
    ) -> Self {
        let scope = scope.child("tunnels");
        let (blob_sources, registry, api) = Default::default();
        Self { node, env, store, dial, scope, blob_sources, registry, api }
    }

    fn registry(&self) -> MutexGuard<'_, TunnelRegistry> {
        // The maps are consistent after every operation, so a panic of another lock holder does no harm.
        self.registry.lock()
    }

    /// Sets the handler for API connections that nodes forward to this manager; only the first call has an effect.
    pub fn serve_api(
        &self,
        serve: impl Fn(DuplexStream, ForwardedApiClient) + Send + Sync + 'static,
    ) {
        // The API is the same as long as the process lives.
        drop(self.api.set(Box::new(serve)));
    }

    /// Adds the session of an agent. Returns whether it replaces another session of the node.
    pub(super) fn attach(&self, node: NodeId, agent: ConnectedAgent) -> bool {
        self.registry().agents.insert(node, agent).is_some()
    }

    /// Unregisters an agent session that has ended. Returns whether it was the newest session of its node.
    pub(super) fn forget(&self, node: NodeId, session: SessionId) -> bool {
        let agents = &mut self.registry().agents;
        let is_newest = agents.get(&node).is_some_and(|agent| agent.session == session);
        is_newest && agents.remove(&node).is_some()
    }

    pub fn connected(&self) -> Vec<NodeId> {
        self.registry().agents.keys().copied().collect()
    }

    /// Sends a message through the session of an agent that is connected here.
    pub(super) fn send_to_agent(&self, node: NodeId, kind: ToAgent) -> SendOutcome {
        let registry = self.registry();
        let Some(agent) = registry.agents.get(&node) else { return SendOutcome::Dropped };
        match agent.outbox.try_send(Ok(ManagerMessage { kind: Some(kind) })) {
            Ok(()) => SendOutcome::Queued,
            Err(_) => {
                tracing::debug!(node.id = %node, "dropped a message for an agent: its queue is full or closed");
                SendOutcome::Dropped
            }
        }
    }

    /// The message queue of a node's agent, if it is connected to this manager.
    pub(super) fn outbox(&self, node: NodeId) -> Option<AgentOutbox> {
        self.registry().agents.get(&node).map(|agent| agent.outbox.clone())
    }

    pub(super) fn other_managers(&self) -> Vec<SocketAddr> {
        let view = self.store.view();
        let others = view.nodes.values().filter(|node| node.id != self.node);
        let parts = others.filter_map(|node| node.manager);
        parts.filter(|part| part.membership != Membership::Removed).map(|part| part.addr).collect()
    }

    /// Opens a tunnel to a node's agent, whichever manager it is connected to.
    pub async fn open(&self, node: NodeId, request: TunnelRequest) -> Result<Tunnel, TunnelError> {
        let until = self.env.clock.instant().after(RETRY_TIMEOUT);
        loop {
            let status = match self.connect(node, &request).await {
                Ok(tunnel) => return self.wait_until_accepted(node, tunnel).await,
                Err(status) => status,
            };
            let is_away = status.code() != Code::FailedPrecondition;
            let view = self.store.view();
            let known = view.node(node).map(|it| it.status.reachability);
            let is_heard = known == Some(Reachability::Reachable);
            if !is_away || !is_heard || self.env.clock.instant() >= until {
                let name = self.name(node);
                return Err(match is_away {
                    true => TunnelError::Unavailable(format!(
                        "node {name} cannot be reached: {}; `swarm node ls` shows whether it is down",
                        status.message()
                    )),
                    false => TunnelError::Refused(format!("node {name} {}", status.message())),
                });
            }
            self.env.clock.sleep(RETRY_DELAY).await;
        }
    }

    /// Opens a connection to the API of a node's container engine.
    pub async fn engine(&self, node: NodeId) -> Result<TunnelStream, TunnelError> {
        self.stream(node, Kind::Engine(EngineRequest {})).await
    }

    pub async fn port(
        &self,
        node: NodeId,
        task: TaskId,
        port: u16,
        scope: PortForwardAddressScope,
    ) -> Result<TunnelStream, TunnelError> {
        let loopback = scope == PortForwardAddressScope::NetworkAndLoopback;
        let task = task.encode();
        self.stream(node, Kind::TaskPort(TaskPort { task, port: port.into(), loopback })).await
    }

    async fn stream(&self, node: NodeId, kind: Kind) -> Result<TunnelStream, TunnelError> {
        let tunnel = self.open(node, TunnelRequest { kind: Some(kind) }).await?;
        Ok(TunnelStream::over(tunnel, &self.scope))
    }

    /// Waits for the agent's first message on a tunnel, which confirms that the agent has accepted the tunnel request.
    async fn wait_until_accepted(
        &self,
        node: NodeId,
        mut tunnel: Tunnel,
    ) -> Result<Tunnel, TunnelError> {
        let first = self.env.clock.timeout(ACCEPT_TIMEOUT, tunnel.from.next()).await;
        let name = self.name(node);
        match first {
            Ok(Ok(_)) => Ok(tunnel),
            Ok(Err(error)) => Err(error.of_node(&name)),
            Err(late) => {
                Err(TunnelError::Unavailable(format!("node {name} is not responding: {late}")))
            }
        }
    }

    pub(super) fn name(&self, id: NodeId) -> String {
        let view = self.store.view();
        let Some(node) = view.node(id) else { return id.to_string() };
        let hostname = node.description.as_ref().map(|it| it.hostname.clone());
        let names = [Some(node.spec.name.clone()), hostname];
        let name = names.into_iter().flatten().find(|name| !name.is_empty());
        name.unwrap_or_else(|| id.to_string())
    }

    /// Requests a tunnel from the agent, directly or through the manager that it is connected to.
    async fn connect(&self, node: NodeId, request: &TunnelRequest) -> Result<Tunnel, Status> {
        let mut why = match self.connect_local(node, request.clone()).await {
            Err(status) if status.code() == Code::NotFound => status,
            other => return other,
        };
        let others = self.other_managers().into_iter();
        let mut asked: FuturesUnordered<_> =
            others.map(|addr| self.connect_via(addr, node, request.clone())).collect();
        while let Some(answer) = asked.next().await {
            match answer {
                Ok(tunnel) => return Ok(tunnel),
                Err(status) if status.code() == Code::NotFound => {}
                Err(status) => {
                    tracing::debug!(node.id = %node, %status, "another manager cannot open a tunnel to the node");
                    if status.code() == Code::FailedPrecondition {
                        return Err(status);
                    }
                    // The error of a manager that is down has no information about the node.
                    if status.code() == Code::DeadlineExceeded {
                        why = status;
                    }
                }
            }
        }
        Err(why)
    }

    /// Requests a tunnel from an agent that is connected to this manager.
    async fn connect_local(&self, node: NodeId, request: TunnelRequest) -> Result<Tunnel, Status> {
        if !self.registry().agents.contains_key(&node) {
            return Err(Status::not_found("no manager has a connection to the node"));
        }
        let id = self.env.entropy.id();
        let (answer, tunnel) = oneshot::channel();
        self.registry().pending.insert(id, (node, answer));
        let call = LineCall { line: Bytes::copy_from_slice(&id), request: Some(request) };
        let sent = self.send_to_agent(node, ToAgent::Line(call));
        let late = || Status::deadline_exceeded("its daemon is not responding");
        let answered = match sent {
            SendOutcome::Queued => self.env.clock.timeout(CALLBACK_TIMEOUT, tunnel).await.ok(),
            SendOutcome::Dropped => None,
        };
        self.registry().pending.remove(&id);
        answered.and_then(Result::ok).ok_or_else(late)
    }

    /// Requests a tunnel through another manager, to which the agent may be connected.
    async fn connect_via(
        &self,
        manager: SocketAddr,
        node: NodeId,
        request: TunnelRequest,
    ) -> Result<Tunnel, Status> {
        let (outgoing, frames) = mpsc::channel(TUNNEL_QUEUE_CAPACITY);
        let node = node.encode();
        let head = Some(LineHead { node, request: Some(request), ..LineHead::default() });
        // The queue is empty, so the first frame has room.
        drop(outgoing.try_send(LineFrame { head, ..LineFrame::default() }));
        let mut client = LinesClient::new((self.dial)(manager))
            .max_decoding_message_size(MAX_GRPC_MESSAGE_BYTES)
            .max_encoding_message_size(MAX_GRPC_MESSAGE_BYTES);
        let call = client.reach(ReceiverStream::new(frames));
        match self.env.clock.timeout(CALLBACK_TIMEOUT + RELAY_TIMEOUT_MARGIN, call).await {
            Ok(answer) => Ok(Tunnel::new(outgoing, Box::pin(answer?.into_inner()))),
            Err(_) => Err(Status::unavailable("another manager is not responding")),
        }
    }

    /// Passes the connection that an agent has opened in response to a tunnel request to the caller that made the
    /// request. Returns the stream of frames to send to the agent.
    fn complete_callback(
        &self,
        node: NodeId,
        id: &[u8],
        frames: TunnelFrames,
    ) -> Result<TunnelFrames, Status> {
        let nobody = || Status::cancelled("the tunnel request was cancelled or has timed out");
        let id = TunnelId::try_from(id).map_err(|_| nobody())?;
        let caller = {
            let pending = &mut self.registry().pending;
            let is_called = pending.get(&id).is_some_and(|(called, _)| *called == node);
            if is_called { pending.remove(&id) } else { None }
        };
        let (_, caller) = caller.ok_or_else(nobody)?;
        let (outgoing, receiver) = mpsc::channel(TUNNEL_QUEUE_CAPACITY);
        caller.send(Tunnel::new(outgoing, frames)).map_err(|_| nobody())?;
        Ok(Box::pin(ReceiverStream::new(receiver).map(Ok)))
    }

    /// Reads the first frame of a stream, whose header gives the stream's purpose.
    async fn head(&self, frames: &mut Streaming<LineFrame>) -> Result<LineHead, Status> {
        let first = self.env.clock.timeout(CALLBACK_TIMEOUT, frames.message()).await;
        let first = first
            .map_err(|_| Status::deadline_exceeded("timed out waiting for the first frame"))??;
        let head = first.and_then(|frame| frame.head);
        head.ok_or_else(|| {
            Status::invalid_argument("the first frame of a tunnel must have a header")
        })
    }
}

#[tonic::async_trait]
impl lines_server::Lines for NodeTunnels {
    type AnswerStream = TunnelFrames;
    type ReachStream = TunnelFrames;
    type AskStream = TunnelFrames;
    type FetchImageStream = TunnelFrames;

    async fn answer(
        &self,
        request: Request<Streaming<LineFrame>>,
    ) -> Result<Response<Self::AnswerStream>, Status> {
        let node = peer(&request)?.node;
        let mut frames = request.into_inner();
        let head = self.head(&mut frames).await?;
        let incoming = self.complete_callback(node, &head.line, Box::pin(frames))?;
        Ok(Response::new(incoming))
    }

    async fn reach(
        &self,
        request: Request<Streaming<LineFrame>>,
    ) -> Result<Response<Self::ReachStream>, Status> {
        let mut frames = request.into_inner();
        let head = self.head(&mut frames).await?;
        let node = NodeId::from_slice(&head.node);
        let node = node.ok_or_else(|| Status::invalid_argument("a node ID must have 16 bytes"))?;
        let tunnel = self.connect_local(node, head.request.unwrap_or_default()).await?;
        let (outgoing, incoming) = tunnel.into_frames();
        self.scope.spawn("tunnel-relay", async move {
            while let Ok(Some(frame)) = frames.message().await {
                if outgoing.send(frame).await.is_err() {
                    return;
                }
            }
        });
        Ok(Response::new(incoming))
    }

    async fn fetch_image(
        &self,
        request: Request<Streaming<LineFrame>>,
    ) -> Result<Response<Self::FetchImageStream>, Status> {
        let node = peer(&request)?.node;
        let mut frames = request.into_inner();
        let image = self.head(&mut frames).await?.image.unwrap_or_default();
        let (outgoing, receiver) = mpsc::channel(TUNNEL_QUEUE_CAPACITY);
        let tunnel = Tunnel::new(outgoing, Box::pin(frames));
        self.scope.spawn("image-fetch", self.clone().serve_image(node, image, tunnel));
        Ok(Response::new(Box::pin(ReceiverStream::new(receiver).map(Ok))))
    }

    async fn ask(
        &self,
        request: Request<Streaming<LineFrame>>,
    ) -> Result<Response<Self::AskStream>, Status> {
        let node = peer(&request)?.node;
        let mut frames = request.into_inner();
        let head = self.head(&mut frames).await?;
        if !head.audit_event.is_empty() {
            self.record_for_worker(node, &head).await?;
            return Ok(Response::new(Box::pin(futures::stream::empty())));
        }
        let closed = CancellationToken::new();
        let client = self.api_client(node, &head, closed.clone())?;
        let serve =
            self.api.get().ok_or_else(|| Status::unavailable("this manager is starting"))?;
        let (near, far) = tokio::io::duplex(API_BUFFER_BYTES);
        let (outgoing, receiver) = mpsc::channel(TUNNEL_QUEUE_CAPACITY);
        let tunnel = Tunnel::new(outgoing, Box::pin(frames));
        self.scope.spawn("api-tunnel", async move {
            if let Some(Err(error)) = closed.run_until_cancelled(tunnel.join(far)).await {
                tracing::debug!(node.id = %node, %error, "a node's connection to the API ended");
            }
            closed.cancel();
        });
        serve(near, client);
        Ok(Response::new(Box::pin(ReceiverStream::new(receiver).map(Ok))))
    }
}

#[cfg(any(test, feature = "test-util"))]
pub(super) mod simulated;
#[cfg(test)]
mod tests;

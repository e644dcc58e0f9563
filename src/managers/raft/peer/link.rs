//! The gRPC implementation of [`PeerTransport`].

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use swarm_env::Env;
use swarm_transport::{
    ConnectionState, MAX_GRPC_MESSAGE_BYTES, ManagerChannelPool, RequestQueue, RequestStream,
    StreamingRpcClient, TrafficClass,
};
use swarm_wire::manager::proposals_client::ProposalsClient;
use swarm_wire::manager::raft_client::RaftClient;
use swarm_wire::manager::{
    ProposeReply, ProposeRequest, RaftMessage, ReadIndexRequest, SnapshotChunk,
};
use tonic::{Code, Response, Status, Streaming};

use super::{HeartbeatSender, PeerError, PeerTransport, RaftPeer};

/// The number of snapshot bytes in one message.
const CHUNK_SIZE: usize = 1 << 20;
/// The delay between two attempts to connect to the leader.
const RECONNECT_DELAY: Duration = Duration::from_millis(250);
/// How long to wait, after a connection to a member has closed, for the probe that shows whether its address refuses new
/// connections.
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);

/// Creates the transport to other members over the pool of gRPC channels.
pub fn grpc_transport(env: Env, channels: ManagerChannelPool) -> Arc<dyn PeerTransport> {
    Arc::new(GrpcTransport { env, channels })
}

#[derive(derive_more::Debug)]
#[debug("GrpcTransport")]
struct GrpcTransport {
    env: Env,
    channels: ManagerChannelPool,
}

macro_rules! raft_client {
    ($self:ident, $to:expr, $lane:expr) => {
        RaftClient::new($self.channels.channel_for($to.addr, $lane))
            .max_decoding_message_size(MAX_GRPC_MESSAGE_BYTES)
            .max_encoding_message_size(MAX_GRPC_MESSAGE_BYTES)
    };
}

impl GrpcTransport {
    async fn request<T>(
        &self,
        addr: SocketAddr,
        limit: Duration,
        call: impl Future<Output = Result<Response<T>, Status>>,
    ) -> Result<T, PeerError> {
        with_timeout(&self.env, addr, limit, call).await.map(Response::into_inner)
    }

    /// Waits until a connection to an address is open.
    async fn connect(&self, addr: SocketAddr) {
        let state = self.channels.connection(addr, TrafficClass::Raft);
        loop {
            // The response is ignored: the call only makes the channel connect.
            self.channels.ensure_connected(addr, TrafficClass::Raft).await.ok();
            if *state.borrow() == ConnectionState::Connected {
                return;
            }
            self.env.clock.sleep(RECONNECT_DELAY).await;
        }
    }
}

#[async_trait]
impl PeerTransport for GrpcTransport {
    async fn vote(
        &self,
        to: RaftPeer,
        payload: Bytes,
        limit: Duration,
    ) -> Result<Bytes, PeerError> {
        let mut client = raft_client!(self, to, TrafficClass::Raft);
        let call = client.vote(message(to, payload));
        self.request(to.addr, limit, call).await.map(|response| response.payload)
    }

    async fn append(
        &self,
        to: RaftPeer,
        payload: Bytes,
        limit: Duration,
    ) -> Result<Bytes, PeerError> {
        let mut client = raft_client!(self, to, TrafficClass::Raft);
        let call = client.append(message(to, payload));
        self.request(to.addr, limit, call).await.map(|response| response.payload)
    }

    fn heartbeats(&self, to: RaftPeer) -> Option<Box<dyn HeartbeatSender>> {
        let calls = GrpcHeartbeatSender { to, channels: self.channels.clone() };
        let requests = RequestStream::new(calls);
        Some(Box::new(HeartbeatStream { env: self.env.clone(), requests }))
    }

    async fn transfer(
        &self,
        to: RaftPeer,
        payload: Bytes,
        limit: Duration,
    ) -> Result<Bytes, PeerError> {
        let mut client = raft_client!(self, to, TrafficClass::Raft);
        let call = client.transfer_leader(message(to, payload));
        self.request(to.addr, limit, call).await.map(|response| response.payload)
    }

    async fn snapshot(
        &self,
        to: RaftPeer,
        header: Bytes,
        data: Bytes,
        limit: Duration,
    ) -> Result<Bytes, PeerError> {
        let mut client = raft_client!(self, to, TrafficClass::Bulk);
        let chunk_count = data.len().div_ceil(CHUNK_SIZE);
        let chunks = (0..chunk_count).map(move |number| SnapshotChunk {
            target: to.id.0,
            header: if number == 0 { header.clone() } else { Bytes::new() },
            data: data.slice(number * CHUNK_SIZE..data.len().min((number + 1) * CHUNK_SIZE)),
        });
        let call = client.snapshot(futures::stream::iter(chunks));
        self.request(to.addr, limit, call).await.map(|response| response.payload)
    }

    async fn propose(
        &self,
        to: RaftPeer,
        request: ProposeRequest,
        limit: Duration,
    ) -> Result<ProposeReply, PeerError> {
        let mut client =
            ProposalsClient::new(self.channels.channel_for(to.addr, TrafficClass::Control))
                .max_decoding_message_size(MAX_GRPC_MESSAGE_BYTES)
                .max_encoding_message_size(MAX_GRPC_MESSAGE_BYTES);
        self.request(to.addr, limit, client.propose(request)).await
    }

    async fn read_index(&self, to: RaftPeer, limit: Duration) -> Result<u64, PeerError> {
        let mut client =
            ProposalsClient::new(self.channels.channel_for(to.addr, TrafficClass::Control));
        let call = client.read_index(ReadIndexRequest {});
        self.request(to.addr, limit, call).await.map(|response| response.index)
    }

    async fn closed(&self, to: RaftPeer) {
        let mut state = self.channels.connection(to.addr, TrafficClass::Raft);
        loop {
            self.connect(to.addr).await;
            // A refused connection is evidence only after an open connection was closed.
            let is_closed = |state: &ConnectionState| match state {
                ConnectionState::Closed { .. } => true,
                ConnectionState::Idle | ConnectionState::Connected => false,
            };
            if state.wait_for(is_closed).await.is_err() {
                return futures::future::pending().await;
            }
            let is_refused =
                |state: &ConnectionState| *state == ConnectionState::Closed { refused: true };
            let refused = state.wait_for(is_refused);
            if self.env.clock.timeout(PROBE_TIMEOUT, refused).await.is_ok() {
                return;
            }
        }
    }
}

/// A long-lived gRPC stream on which this member sends Raft heartbeats to one other member.
#[derive(Debug)]
struct HeartbeatStream {
    env: Env,
    requests: RequestStream<GrpcHeartbeatSender>,
}

#[async_trait]
impl HeartbeatSender for HeartbeatStream {
    async fn beat(&mut self, payload: Bytes, limit: Duration) -> Result<Bytes, PeerError> {
        let to = self.requests.calls().to;
        let call = self.requests.send(message(to, payload));
        with_timeout(&self.env, to.addr, limit, call).await.map(|response| response.payload)
    }
}

/// Sends Raft heartbeats to one member over a gRPC stream.
struct GrpcHeartbeatSender {
    to: RaftPeer,
    channels: ManagerChannelPool,
}

#[async_trait]
impl StreamingRpcClient for GrpcHeartbeatSender {
    type Request = RaftMessage;
    type Reply = RaftMessage;

    async fn open(
        &self,
        requests: RequestQueue<RaftMessage>,
    ) -> Result<Response<Streaming<RaftMessage>>, Status> {
        raft_client!(self, self.to, TrafficClass::Raft).heartbeats(requests).await
    }
}

async fn with_timeout<T>(
    env: &Env,
    addr: SocketAddr,
    limit: Duration,
    call: impl Future<Output = Result<T, Status>>,
) -> Result<T, PeerError> {
    match env.clock.timeout(limit, call).await {
        Ok(outcome) => outcome.map_err(|status| peer_error(addr, &status)),
        Err(_) => Err(PeerError::Timeout),
    }
}

fn message(to: RaftPeer, payload: Bytes) -> RaftMessage {
    RaftMessage { target: to.id.0, payload }
}

/// Translates a gRPC status into a [`PeerError`], which says whether the request may have been carried out. The module
/// `server` does the reverse translation.
fn peer_error(addr: SocketAddr, status: &Status) -> PeerError {
    if is_connect_error(status) {
        let reason = status.message().to_owned();
        return PeerError::Unreachable { addr, reason };
    }
    let message = status.message().to_owned();
    match status.code() {
        // These codes come from `server` or from the authorisation before it. `Unavailable` counts
        // only without a source, because a lost connection has one.
        Code::FailedPrecondition
        | Code::PermissionDenied
        | Code::Unauthenticated
        | Code::NotFound
        | Code::InvalidArgument
        | Code::Unimplemented => PeerError::Refused(message),
        Code::Unavailable if std::error::Error::source(status).is_none() => {
            PeerError::Refused(message)
        }
        Code::ResourceExhausted => PeerError::NoSpace(message),
        Code::DeadlineExceeded | Code::Cancelled => PeerError::Timeout,
        Code::Ok
        | Code::Unknown
        | Code::AlreadyExists
        | Code::Aborted
        | Code::OutOfRange
        | Code::Internal
        | Code::Unavailable
        | Code::DataLoss => PeerError::Other(message),
    }
}

/// Whether a call failed because there was no connection to send it on.
fn is_connect_error(status: &Status) -> bool {
    let mut cause = std::error::Error::source(status);
    while let Some(error) = cause {
        if error.is::<tonic::ConnectError>() {
            return true;
        }
        cause = error.source();
    }
    false
}

//! The gRPC services in front of [`InboundRpcHandler`]. Callers are authorised before a call arrives here.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use swarm_domain::RaftId;
use swarm_transport::{MAX_GRPC_MESSAGE_BYTES, ResponseStream, serve_requests};
use swarm_wire::manager::proposals_server::{Proposals, ProposalsServer};
use swarm_wire::manager::raft_server::{Raft, RaftServer};
use swarm_wire::manager::{
    ProposeReply, ProposeRequest, RaftMessage, ReadIndexReply, ReadIndexRequest, SnapshotChunk,
};
use tonic::{Request, Response, Status, Streaming};

use super::PeerError;
use super::inbound::InboundRpcHandler;

/// The maximum size in bytes of a Raft snapshot that is accepted from another member: ten times the snapshot of a cluster
/// of the maximum size.
const MAX_SNAPSHOT_SIZE: usize = 512 << 20;

/// The gRPC services that handle requests from other Raft members.
#[derive(Clone, Debug)]
pub struct RaftRpc {
    inbound: InboundRpcHandler,
}

impl RaftRpc {
    pub(crate) fn services(
        inbound: InboundRpcHandler,
    ) -> (RaftServer<Self>, ProposalsServer<Self>) {
        let rpc = Self { inbound };
        let raft = RaftServer::new(rpc.clone())
            .max_decoding_message_size(MAX_GRPC_MESSAGE_BYTES)
            .max_encoding_message_size(MAX_GRPC_MESSAGE_BYTES);
        let proposals = ProposalsServer::new(rpc)
            .max_decoding_message_size(MAX_GRPC_MESSAGE_BYTES)
            .max_encoding_message_size(MAX_GRPC_MESSAGE_BYTES);
        (raft, proposals)
    }

    fn payload(&self, request: Request<RaftMessage>) -> Result<Bytes, Status> {
        let RaftMessage { target, payload } = request.into_inner();
        self.inbound.check_target(RaftId(target)).map_err(status)?;
        Ok(payload)
    }

    fn reply(&self, payload: Result<Bytes, PeerError>) -> Result<Response<RaftMessage>, Status> {
        let payload = payload.map_err(status)?;
        Ok(Response::new(RaftMessage { target: 0, payload }))
    }
}

#[tonic::async_trait]
impl Raft for RaftRpc {
    async fn vote(&self, request: Request<RaftMessage>) -> Result<Response<RaftMessage>, Status> {
        let payload = self.payload(request)?;
        self.reply(self.inbound.vote(&payload).await)
    }

    async fn append(&self, request: Request<RaftMessage>) -> Result<Response<RaftMessage>, Status> {
        let payload = self.payload(request)?;
        self.reply(self.inbound.append(&payload).await)
    }

    type HeartbeatsStream = ResponseStream<RaftMessage>;

    async fn heartbeats(
        &self,
        request: Request<Streaming<RaftMessage>>,
    ) -> Result<Response<Self::HeartbeatsStream>, Status> {
        let (inbound, clock) = (self.inbound.clone(), Arc::clone(&self.inbound.local.env.clock));
        let response = move |message: RaftMessage| {
            let inbound = inbound.clone();
            async move {
                inbound.check_target(RaftId(message.target)).map_err(status)?;
                let payload = inbound.append(&message.payload).await.map_err(status)?;
                Ok(RaftMessage { target: 0, payload })
            }
        };
        Ok(Response::new(serve_requests(request.into_inner(), clock, response)))
    }

    async fn snapshot(
        &self,
        request: Request<Streaming<SnapshotChunk>>,
    ) -> Result<Response<RaftMessage>, Status> {
        let mut chunks = request.into_inner();
        let mut header = Bytes::new();
        let mut data = BytesMut::new();
        while let Some(chunk) = chunks.message().await? {
            self.inbound.check_target(RaftId(chunk.target)).map_err(status)?;
            if header.is_empty() {
                header = chunk.header;
            }
            if data.len() + chunk.data.len() > MAX_SNAPSHOT_SIZE {
                return Err(Status::invalid_argument("the snapshot is too large"));
            }
            data.extend_from_slice(&chunk.data);
        }
        self.reply(self.inbound.snapshot(&header, data.freeze()).await)
    }

    async fn transfer_leader(
        &self,
        request: Request<RaftMessage>,
    ) -> Result<Response<RaftMessage>, Status> {
        let payload = self.payload(request)?;
        self.reply(self.inbound.transfer(&payload).await)
    }
}

#[tonic::async_trait]
impl Proposals for RaftRpc {
    async fn propose(
        &self,
        request: Request<ProposeRequest>,
    ) -> Result<Response<ProposeReply>, Status> {
        self.inbound.propose(request.into_inner()).await.map(Response::new).map_err(status)
    }

    async fn read_index(
        &self,
        _request: Request<ReadIndexRequest>,
    ) -> Result<Response<ReadIndexReply>, Status> {
        let index = self.inbound.read_index().await.map_err(status)?;
        Ok(Response::new(ReadIndexReply { index }))
    }
}

/// Converts the error of a Raft request into a gRPC status. The calling member converts it back, in the module `link`.
fn status(error: PeerError) -> Status {
    match error {
        PeerError::Refused(message) => Status::failed_precondition(message),
        PeerError::NoSpace(message) => Status::resource_exhausted(message),
        error @ PeerError::Timeout => Status::deadline_exceeded(error.to_string()),
        error @ (PeerError::Unreachable { .. } | PeerError::Other(_)) => {
            Status::internal(error.to_string())
        }
    }
}

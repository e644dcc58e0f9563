//! The transport to other members as a trait, and openraft's network on top of that trait.
//!
//! [`PeerTransport`] is gRPC in production (`link`) and a simulated network in tests. Payloads are opaque bytes here;
//! `codec` encodes those of Raft.

pub(crate) mod forwarder;
pub(crate) mod inbound;
pub(crate) mod link;
pub(crate) mod messages;
pub(crate) mod server;

use std::fmt::Debug;
use std::future::Future;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::v2::RaftNetworkV2;
use openraft::network::{Backoff, RPCOption, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{AnyError, OptionalSend};
use swarm_domain::RaftId;
use swarm_env::ExponentialBackoff;
use swarm_wire::manager::{ProposeReply, ProposeRequest};
use tokio::sync::watch;

use self::messages::{AppendResponse, VoteOrPreVoteRequest};
use super::codec::{self, CodecError};
use super::leadership::watcher::RaftMembershipStatus;
use super::machine::StateMachine;
use super::types::{RaftNode, Snapshot, TypeConfig, Vote};

/// How long another member may take to write appended entries. It replaces openraft's timeout of one heartbeat interval,
/// which a slow disk would always exceed. A host that is gone is detected earlier by the kernel.
const APPEND_TIMEOUT: Duration = Duration::from_secs(3);
/// The initial delay between two attempts to reach a member.
const INITIAL_BACKOFF: Duration = Duration::from_millis(100);
/// The maximum delay between two attempts to send a snapshot: openraft reads the snapshot anew for each attempt, and
/// applies no entries meanwhile.
const MAX_SNAPSHOT_BACKOFF: Duration = Duration::from_secs(5);

/// The id and the address of another Raft member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RaftPeer {
    /// The Raft ID of the member that is called. If a different member now has the same address, it refuses the call.
    pub id: RaftId,
    /// The address of the other Raft member's cluster management port (2377).
    pub addr: SocketAddr,
}

/// An error in a call to another Raft member.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PeerError {
    /// No connection could be made, so the request was not sent.
    #[error("could not reach the manager at {addr}: {reason}")]
    Unreachable { addr: SocketAddr, reason: String },
    /// The member refused the request, because it is not the leader or not the addressed member. The request was not
    /// carried out.
    #[error("{0}")]
    Refused(String),
    /// The leader's disk is full. The request was not carried out.
    #[error("{0}")]
    NoSpace(String),
    /// The member did not respond in time; the request may have been carried out.
    #[error("the manager did not respond in time")]
    Timeout,
    /// Another error occurred; the request may have been carried out.
    #[error("{0}")]
    Other(String),
}

/// The transport for calls to other Raft members. Every call ends by its deadline.
#[async_trait]
pub trait PeerTransport: Send + Sync + Debug {
    async fn vote(&self, to: RaftPeer, payload: Bytes, limit: Duration)
    -> Result<Bytes, PeerError>;

    /// Sends entries, or a heartbeat.
    async fn append(
        &self,
        to: RaftPeer,
        payload: Bytes,
        limit: Duration,
    ) -> Result<Bytes, PeerError>;

    /// Returns a long-lived stream for sending heartbeats to one member; `None` if heartbeats go through
    /// [`Self::append`].
    fn heartbeats(&self, _to: RaftPeer) -> Option<Box<dyn HeartbeatSender>> {
        None
    }

    async fn transfer(
        &self,
        to: RaftPeer,
        payload: Bytes,
        limit: Duration,
    ) -> Result<Bytes, PeerError>;

    async fn snapshot(
        &self,
        to: RaftPeer,
        header: Bytes,
        data: Bytes,
        limit: Duration,
    ) -> Result<Bytes, PeerError>;

    /// Forwards a proposal to the leader. Fails with [`PeerError`]; after `Unreachable`, `Refused` and `NoSpace` nothing was
    /// written.
    async fn propose(
        &self,
        to: RaftPeer,
        request: ProposeRequest,
        limit: Duration,
    ) -> Result<ProposeReply, PeerError>;

    /// Requests the read index from the leader: the Raft log index that this member must have applied before it serves a
    /// linearizable read.
    async fn read_index(&self, to: RaftPeer, limit: Duration) -> Result<u64, PeerError>;

    /// Completes when a member's process has certainly ended: an open connection was closed, *and* a new connection is
    /// refused. A timeout alone does not count.
    async fn closed(&self, to: RaftPeer);
}

/// A stream to one member that stays open between heartbeats.
#[async_trait]
pub trait HeartbeatSender: Send + Sync + Debug {
    /// Sends one heartbeat, as [`PeerTransport::append`] does.
    async fn beat(&mut self, payload: Bytes, limit: Duration) -> Result<Bytes, PeerError>;
}

/// Creates openraft's clients for the other members.
#[derive(Clone, Debug)]
pub(super) struct PeerFactory {
    pub(super) link: Arc<dyn PeerTransport>,
    /// How long a heartbeat may take, which is until the next heartbeat is due.
    pub(super) heartbeat_timeout: Duration,
    /// The current addresses of the members: openraft keeps its clients when a member's address
    /// changes.
    pub(super) members: watch::Receiver<RaftMembershipStatus>,
    pub(super) machine: StateMachine,
}

impl RaftNetworkFactory<TypeConfig> for PeerFactory {
    type Network = PeerClient;

    async fn new_client(&mut self, target: u64, node: &RaftNode) -> PeerClient {
        let peer = RaftPeer { id: RaftId(target), addr: node.addr };
        PeerClient {
            link: Arc::clone(&self.link),
            peer,
            heartbeats: self.link.heartbeats(peer),
            heartbeat_timeout: self.heartbeat_timeout,
            max_backoff: INITIAL_BACKOFF,
            members: self.members.clone(),
            machine: self.machine.clone(),
        }
    }

    async fn new_snapshot_client(&mut self, target: u64, node: &RaftNode) -> PeerClient {
        PeerClient { max_backoff: MAX_SNAPSHOT_BACKOFF, ..self.new_client(target, node).await }
    }
}

/// openraft's network client for one other member.
#[derive(Debug)]
pub(super) struct PeerClient {
    link: Arc<dyn PeerTransport>,
    peer: RaftPeer,
    heartbeats: Option<Box<dyn HeartbeatSender>>,
    heartbeat_timeout: Duration,
    /// The maximum delay between two attempts to reach the other Raft member.
    max_backoff: Duration,
    members: watch::Receiver<RaftMembershipStatus>,
    machine: StateMachine,
}

impl PeerClient {
    /// Updates the client if the member's address has changed.
    fn refresh_address(&mut self) {
        if !self.members.has_changed().unwrap_or(false) {
            return;
        }
        let known = self.members.borrow_and_update().addrs.get(&self.peer.id).copied();
        let Some((_, addr)) = known.filter(|(_, addr)| *addr != self.peer.addr) else { return };
        self.peer.addr = addr;
        self.heartbeats = self.link.heartbeats(self.peer);
    }

    async fn ballot(
        &self,
        ballot: &VoteOrPreVoteRequest,
        option: &RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let payload = codec::encode_message(ballot).map_err(|error| codec_error(&error))?;
        let response = self.link.vote(self.peer, payload, option.hard_ttl()).await;
        codec::decode_message(&response.map_err(|error| rpc_error(&error))?)
            .map_err(|error| codec_error(&error))
    }
}

impl RaftNetworkV2<TypeConfig> for PeerClient {
    type SnapshotData = Bytes;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        self.refresh_address();
        let payload = codec::encode_append(&rpc).map_err(|error| codec_error(&error))?;
        let limit = self.heartbeat_timeout.min(option.hard_ttl());
        let response = match (rpc.entries.is_empty(), &mut self.heartbeats) {
            (true, Some(sender)) => sender.beat(payload, limit).await,
            (true, None) => self.link.append(self.peer, payload, limit).await,
            (false, _) => self.link.append(self.peer, payload, APPEND_TIMEOUT).await,
        };
        let response: AppendResponse =
            codec::decode_message(&response.map_err(|error| rpc_error(&error))?)
                .map_err(|error| codec_error(&error))?;
        let impossible =
            || PeerError::Other("it reports a conflict with the start of the log".to_owned());
        response.into_result(&rpc).ok_or_else(|| rpc_error(&impossible()))
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let request = if self.machine.has_outdated_format() {
            VoteOrPreVoteRequest::VoteToRaiseFormat(rpc.into())
        } else {
            VoteOrPreVoteRequest::Vote(rpc.into())
        };
        self.ballot(&request, &option).await
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let request = if self.machine.has_outdated_format() {
            VoteOrPreVoteRequest::PreVoteToRaiseFormat(rpc.into())
        } else {
            VoteOrPreVoteRequest::PreVote(rpc.into())
        };
        self.ballot(&request, &option).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        self.refresh_address();
        let header = codec::encode_message(&vote).map_err(|error| codec_error(&error))?;
        let sending = self.link.snapshot(self.peer, header, snapshot.snapshot, option.hard_ttl());
        let response = tokio::select! {
            biased;
            closed = cancel => return Err(StreamingError::Closed(closed)),
            response = sending => response.map_err(|error| rpc_error(&error))?,
        };
        Ok(codec::decode_message(&response).map_err(|error| codec_error(&error))?)
    }

    async fn transfer_leader(
        &mut self,
        req: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        let payload = codec::encode_message(&req).map_err(|error| codec_error(&error))?;
        let response = self.link.transfer(self.peer, payload, option.hard_ttl()).await;
        codec::decode_message(&response.map_err(|error| rpc_error(&error))?)
            .map_err(|error| codec_error(&error))
    }

    fn backoff(&self) -> Option<Backoff> {
        let mut pauses = ExponentialBackoff::new(INITIAL_BACKOFF, self.max_backoff);
        Some(Backoff::new(std::iter::from_fn(move || Some(pauses.advance()))))
    }
}

/// Converts a [`PeerError`] to openraft's `Unreachable` error, so that openraft pauses before it retries. After a network
/// error, openraft would retry at once.
fn rpc_error(error: &PeerError) -> RPCError<TypeConfig> {
    RPCError::Unreachable(Unreachable::new(&AnyError::new(error)))
}

fn codec_error(error: &CodecError) -> RPCError<TypeConfig> {
    RPCError::Network(NetworkError::new(&AnyError::new(error)))
}

//! The replica behind the store in production: this manager's state machine and its calls to the
//! leader.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use openraft::ReadPolicy;
use prost::Message as _;
use swarm_domain::cluster::format::SkippedRelease;
use swarm_domain::{RaftId, RequestId, Revision, Timestamp};
use swarm_env::{Env, InjectedBug, Instant};
use swarm_state::{Change, Event, View};
use swarm_wire::manager::propose_reply::Outcome;
use swarm_wire::manager::{ProposeReply, ProposeRequest};
use tokio::sync::{broadcast, mpsc, oneshot, watch};

use super::machine::StateMachine;
use super::peer::forwarder::{ForwardedProposal, MAX_BATCHED_BYTES, failure_reply};
use super::peer::{PeerError, PeerTransport, RaftPeer};
use super::proposer::{Proposal, measure};
use super::store::{
    EventBacklog, Leadership, ProposalForwarding, ProposeError, RaftReplica, ReadError,
};
use super::types::Raft;
use crate::object::{Protobuf as _, decode_rejection};

/// The mean delay between two attempts to find the leader.
const RETRY_DELAY: Duration = Duration::from_millis(25);
/// How long a leader may take to confirm its leadership before a reader looks for another leader.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(1);
/// The maximum number of linearizable reads that may be queued until the leader next confirms its leadership with a
/// quorum.
pub(super) const READ_QUEUE_CAPACITY: usize = 4_096;

/// The channel on which a waiting linearizable read receives the Raft log index that must be applied before it is served.
pub(super) type ReadWaiter = oneshot::Sender<Result<u64, ReadError>>;

/// This manager's replica of the state, which forwards proposals and reads to the leader.
#[derive(derive_more::Debug)]
#[debug("Local(raft id {me})")]
pub(super) struct LocalReplica {
    pub(super) me: RaftId,
    pub(super) env: Env,
    pub(super) machine: StateMachine,
    pub(super) link: Arc<dyn PeerTransport>,
    pub(super) leadership: watch::Sender<Leadership>,
    pub(super) clock_lag: watch::Sender<Duration>,
    pub(super) proposals: mpsc::Sender<Proposal>,
    pub(super) forwarded: mpsc::Sender<ForwardedProposal>,
    pub(super) reads: mpsc::Sender<ReadWaiter>,
}

/// The instant at which a request times out.
#[derive(Clone, Copy)]
struct Deadline(Instant);

impl Deadline {
    fn left(self, env: &Env) -> Duration {
        self.0.since(env.clock.instant())
    }
}

impl LocalReplica {
    /// Proposes on this manager, which must be the leader.
    pub(super) async fn propose_locally(
        &self,
        request: Option<RequestId>,
        changes: Vec<Change>,
        planned: Option<(u64, Timestamp)>,
        limit: Duration,
    ) -> Result<Revision, ProposeError> {
        let size = measure(&changes)?;
        let (response, outcome) = oneshot::channel();
        let (term, at) = planned.unzip();
        let at = at.unwrap_or_default();
        let proposal = Proposal { request, changes, size, term, at, reply: response };
        let whole = async {
            let stopping = || ProposeError::Unavailable("it is stopping".to_owned());
            self.proposals.send(proposal).await.map_err(|_| stopping())?;
            outcome.await.unwrap_or(Err(ProposeError::Unknown))
        };
        self.env.clock.timeout(limit, whole).await.unwrap_or(Err(ProposeError::Unknown))
    }

    async fn forward_proposal(
        &self,
        to: RaftPeer,
        request: ProposeRequest,
        limit: Duration,
    ) -> Result<Revision, ProposalAttemptError> {
        let reply = self.env.clock.timeout(limit, self.send_proposal(to, request, limit)).await;
        let error = match reply.ok().and_then(|it| it.unwrap_or_else(failure_reply).outcome) {
            Some(Outcome::Revision(revision)) => return Ok(Revision(revision)),
            Some(Outcome::Refused(_)) => return Err(ProposalAttemptError::Retryable),
            Some(Outcome::Rejection(rejection)) => {
                ProposeError::Rejected(decode_rejection(rejection))
            }
            Some(Outcome::NoSpace(reason)) => ProposeError::NoSpace(reason),
            None if self.env.faults.has(InjectedBug::UnknownIsRefused) => {
                return Err(ProposalAttemptError::Retryable);
            }
            None => ProposeError::Unknown,
        };
        Err(ProposalAttemptError::Fatal(error))
    }

    /// Sends a proposal together with others if possible, and otherwise alone.
    async fn send_proposal(
        &self,
        to: RaftPeer,
        request: ProposeRequest,
        limit: Duration,
    ) -> Result<ProposeReply, PeerError> {
        let (reply, replied) = oneshot::channel();
        if request.encoded_len() <= MAX_BATCHED_BYTES
            && self
                .forwarded
                .send(ForwardedProposal { to, request: request.clone(), reply })
                .await
                .is_ok()
        {
            return replied.await.map_err(|_| PeerError::Timeout)?;
        }
        self.link.propose(to, request, limit).await
    }

    /// Finds the Raft leader and sends it the proposal. Retries only after failures that certainly wrote nothing to the
    /// log.
    async fn propose_at_leader(
        &self,
        request: Option<RequestId>,
        changes: Vec<Change>,
        deadline: Deadline,
    ) -> Result<Revision, ProposeError> {
        measure(&changes)?;
        let mut leadership = self.leadership.subscribe();
        loop {
            let left = deadline.left(&self.env);
            if left.is_zero() {
                return Err(if self.machine.has_outdated_format() {
                    ProposeError::Unavailable(SkippedRelease.to_string())
                } else {
                    ProposeError::NoLeader
                });
            }
            let leader = leadership.borrow_and_update().leader;
            let missed = match leader {
                None => ProposalAttemptError::Retryable,
                // Either the leader is about to raise the format, or it is too old and would drop fields.
                Some(_) if self.machine.has_outdated_format() => ProposalAttemptError::Retryable,
                Some((id, _)) if id == self.me => {
                    match self.propose_locally(request, changes.clone(), None, left).await {
                        Err(ProposeError::NotLeader) => ProposalAttemptError::Retryable,
                        outcome => return outcome,
                    }
                }
                Some((id, addr)) => {
                    let message = ProposeRequest {
                        request: request
                            .map(|id| Bytes::copy_from_slice(&id.to_bytes()))
                            .unwrap_or_default(),
                        changes: changes.iter().map(Change::to_message).collect(),
                        deadline_ms: u32::try_from(left.as_millis()).unwrap_or(u32::MAX),
                        more: Vec::new(),
                    };
                    match self.forward_proposal(RaftPeer { id, addr }, message, left).await {
                        Ok(revision) => return Ok(revision),
                        Err(missed) => missed,
                    }
                }
            };
            match missed {
                ProposalAttemptError::Fatal(error) => return Err(error),
                ProposalAttemptError::Retryable => {
                    self.wait_for_leader(&mut leadership, left).await
                }
            }
        }
    }

    /// Waits for a short pause, or until the known leader changes.
    async fn wait_for_leader(&self, leadership: &mut watch::Receiver<Leadership>, left: Duration) {
        let pause = self.env.entropy.jitter(RETRY_DELAY).min(left);
        self.env.clock.timeout(pause, leadership.changed()).await.ok();
    }

    async fn wait_applied(&self, index: u64, limit: Duration) -> Option<View> {
        let mut views = self.machine.views();
        let reached = views.wait_for(|view| view.position.index >= index);
        let reached = self.env.clock.timeout(limit, reached).await.ok()?;
        reached.ok().map(|view| view.clone())
    }
}

/// The failure of one attempt to propose to the leader.
enum ProposalAttemptError {
    /// Nothing was written, so the proposal can be tried again.
    Retryable,
    /// The proposal failed and must not be tried again.
    Fatal(ProposeError),
}

#[async_trait]
impl RaftReplica for LocalReplica {
    fn views(&self) -> watch::Receiver<View> {
        self.machine.views()
    }

    fn leadership(&self) -> watch::Receiver<Leadership> {
        self.leadership.subscribe()
    }

    fn clock_lag(&self) -> Duration {
        *self.clock_lag.borrow()
    }

    fn events(&self) -> broadcast::Receiver<Arc<Vec<Event>>> {
        self.machine.events()
    }

    fn take_event_backlog(&self) -> Option<EventBacklog> {
        self.machine.take_event_backlog()
    }

    async fn propose(
        &self,
        request: Option<RequestId>,
        changes: Vec<Change>,
        forward: ProposalForwarding,
        limit: Duration,
    ) -> Result<Revision, ProposeError> {
        let deadline = Deadline(self.env.clock.instant().after(limit));
        let revision = match forward {
            ProposalForwarding::OnlyInTerm { term, at } => {
                self.propose_locally(request, changes, Some((term, at)), limit).await?
            }
            ProposalForwarding::ToLeader => {
                self.propose_at_leader(request, changes, deadline).await?
            }
        };
        let applied = self.wait_applied(revision.0, deadline.left(&self.env)).await;
        applied.map(|_| revision).ok_or(ProposeError::Unknown)
    }

    async fn read_index(&self, limit: Duration) -> Result<View, ReadError> {
        let deadline = Deadline(self.env.clock.instant().after(limit));
        let (waiter, index) = oneshot::channel();
        self.reads.send(waiter).await.map_err(|_| ReadError::NoLeader)?;
        let index = self.env.clock.timeout(limit, index).await;
        let index = index.map_err(|_| ReadError::Timeout)?.unwrap_or(Err(ReadError::NoLeader))?;
        self.wait_applied(index, deadline.left(&self.env)).await.ok_or(ReadError::Timeout)
    }
}

/// Serves linearizable reads in batches: all reads that are queued when a batch starts share one request for the leader's
/// read index.
pub(super) struct ReadBatcher {
    pub(super) local: Arc<LocalReplica>,
    pub(super) raft: Raft,
    pub(super) queue: mpsc::Receiver<ReadWaiter>,
    /// How long one batch of reads may wait for a leader.
    pub(super) timeout: Duration,
}

impl ReadBatcher {
    pub(super) async fn run(mut self) {
        while let Some(first) = self.queue.recv().await {
            let mut waiters = vec![first];
            while let Ok(next) = self.queue.try_recv() {
                waiters.push(next);
            }
            let index = self.round().await;
            for waiter in waiters {
                waiter.send(index.clone()).ok();
            }
        }
    }

    async fn round(&self) -> Result<u64, ReadError> {
        let env = &self.local.env;
        if env.faults.has(InjectedBug::ReadWithoutQuorum) {
            return Ok(self.local.machine.last().map_or(0, |last| last.index));
        }
        let deadline = Deadline(env.clock.instant().after(self.timeout));
        let mut leadership = self.local.leadership.subscribe();
        loop {
            let left = deadline.left(env);
            if left.is_zero() {
                return Err(ReadError::NoLeader);
            }
            let leader = leadership.borrow_and_update().leader;
            let limit = left.min(CONFIRM_TIMEOUT);
            let index = match leader {
                None => None,
                Some((id, _)) if id == self.local.me => {
                    env.clock.timeout(limit, read_index(&self.raft)).await.ok().flatten()
                }
                Some((id, addr)) => {
                    self.local.link.read_index(RaftPeer { id, addr }, limit).await.ok()
                }
            };
            match index {
                Some(index) => return Ok(index),
                None => self.local.wait_for_leader(&mut leadership, left).await,
            }
        }
    }
}

/// The index that a linearizable read must have applied, confirmed by a quorum; `None` if this member is not the leader.
/// Leader leases are not used, because a fast failover does not wait until a lease expires.
pub(super) async fn read_index(raft: &Raft) -> Option<u64> {
    let confirmed = raft.get_read_log_id(ReadPolicy::ReadIndex).await.ok()?;
    Some(confirmed.0.index())
}

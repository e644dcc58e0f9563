//! Handles requests from other Raft members, independent of the transport.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, join, join_all};
use openraft::EntryPayload;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::entry::RaftEntry;
use openraft::raft::TransferLeaderRequest;
use serde::Serialize;
use swarm_domain::{RaftId, RequestId};
use swarm_env::{Env, Instant};
use swarm_state::{Change, State};
use swarm_wire::manager::{ProposeReply, ProposeRequest, propose_reply};
use tokio::sync::watch;

use super::PeerError;
use super::forwarder::failure_reply;
use super::messages::{AppendResponse, VoteOrPreVoteRequest};
use crate::codec::{self, CodecError};
use crate::object::{Protobuf as _, encode_rejection};
use crate::replica::{LocalReplica, read_index};
use crate::space::DiskSpaceMonitor;
use crate::store::ProposeError;
use crate::types::{Entry, Raft, Snapshot, TypeConfig, Vote};

/// The maximum timeout of a request that a follower forwards to the Raft leader.
const MAX_FORWARDED_TIMEOUT: Duration = Duration::from_secs(60);

/// The handler for requests from other Raft members. Cheap to clone.
#[derive(Clone, derive_more::Debug)]
#[debug("InboundRpcHandler({local:?})")]
pub struct InboundRpcHandler {
    pub(crate) raft: Raft,
    pub(crate) local: Arc<LocalReplica>,
    pub(crate) space: Arc<DiskSpaceMonitor>,
    pub(crate) leader_contact: Arc<LeaderContact>,
}

/// Tracks two things about inbound Raft messages: when the leader's last message arrived, and the error for the first
/// message whose data format version is too new for this release.
#[derive(Debug)]
pub(crate) struct LeaderContact {
    micros: AtomicU64,
    newer: watch::Sender<Option<String>>,
}

impl LeaderContact {
    pub(crate) fn new(env: &Env) -> Self {
        let leader_contact = Self { micros: AtomicU64::new(0), newer: watch::Sender::new(None) };
        leader_contact.record(env);
        leader_contact
    }

    fn record(&self, env: &Env) {
        let micros = u64::try_from(env.clock.instant().0.as_micros()).unwrap_or(u64::MAX);
        self.micros.store(micros, Ordering::Relaxed);
    }

    /// The time since the leader's last message.
    pub(crate) fn silence(&self, env: &Env) -> Duration {
        let leader_contact = Instant(Duration::from_micros(self.micros.load(Ordering::Relaxed)));
        env.clock.instant().since(leader_contact)
    }
}

/// The methods return boxed futures, so that rustc proves once that they are `Send`, and not again
/// in each method of the server that awaits one.
impl InboundRpcHandler {
    /// Rejects a call that is addressed to another member: a network address may have been reassigned.
    pub fn check_target(&self, target: RaftId) -> Result<(), PeerError> {
        if target == self.local.me {
            return Ok(());
        }
        let me = self.local.me;
        Err(PeerError::Refused(format!("this is raft member {me}, not {target}")))
    }

    /// Handles a request for a vote or a pre-vote.
    pub fn vote<'a>(&'a self, payload: &'a [u8]) -> BoxFuture<'a, Result<Bytes, PeerError>> {
        Box::pin(async move {
            self.check_space_for_entries(&[])?;
            let ballot =
                codec::decode_message(payload).map_err(|error| self.undecodable(&error))?;
            let current = self.raft.metrics().borrow_watched().vote;
            let response = match ballot {
                VoteOrPreVoteRequest::Vote(request)
                | VoteOrPreVoteRequest::VoteToRaiseFormat(request) => {
                    self.raft.vote(request.into_request(current)).await
                }
                VoteOrPreVoteRequest::PreVote(request)
                | VoteOrPreVoteRequest::PreVoteToRaiseFormat(request) => {
                    self.raft.pre_vote(request.into_request(current)).await
                }
            };
            reply(&response.map_err(|error| failed(&error))?)
        })
    }

    /// Appends entries from the leader to the log, or accepts a heartbeat.
    pub fn append<'a>(&'a self, payload: &'a [u8]) -> BoxFuture<'a, Result<Bytes, PeerError>> {
        Box::pin(async move {
            let request =
                codec::decode_append(payload).map_err(|error| self.undecodable(&error))?;
            if !request.entries.is_empty() {
                self.check_space_for_entries(&request.entries)?;
            }
            let result = self.raft.append_entries(request).await.map_err(|error| failed(&error))?;
            let response = AppendResponse::from(result);
            if !matches!(response, AppendResponse::HigherVote(_)) {
                self.leader_contact.record(&self.local.env);
            }
            reply(&response)
        })
    }

    pub fn snapshot<'a>(
        &'a self,
        header: &'a [u8],
        data: Bytes,
    ) -> BoxFuture<'a, Result<Bytes, PeerError>> {
        Box::pin(async move {
            self.check_space()?;
            let vote: Vote =
                codec::decode_message(header).map_err(|error| self.undecodable(&error))?;
            let content = data.clone();
            let checked = self.local.machine.blocking(move || Ok(codec::check_snapshot(&content)));
            let meta = checked
                .await
                .map_err(|error| failed(&error))?
                .map_err(|error| self.undecodable(&error))?;
            self.leader_contact.record(&self.local.env);
            let snapshot = Snapshot { meta, snapshot: data };
            let response = self.raft.install_full_snapshot(vote, snapshot).await;
            reply(&response.map_err(|error| failed(&error))?)
        })
    }

    /// Handles a leadership transfer request: this member takes over if it is the target, and otherwise lets the target
    /// take over.
    pub fn transfer<'a>(&'a self, payload: &'a [u8]) -> BoxFuture<'a, Result<Bytes, PeerError>> {
        Box::pin(async move {
            let request: TransferLeaderRequest<TypeConfig> =
                codec::decode_message(payload).map_err(|error| self.undecodable(&error))?;
            reply(&self.raft.handle_transfer_leader(request).await.map_err(|error| failed(&error))?)
        })
    }

    /// Proposes changes on behalf of a follower. Fails with [`PeerError`]; after `Refused` and `NoSpace` nothing was written.
    pub fn propose(
        &self,
        mut request: ProposeRequest,
    ) -> BoxFuture<'_, Result<ProposeReply, PeerError>> {
        let more = std::mem::take(&mut request.more);
        let first = self.propose_one(request);
        if more.is_empty() {
            return first;
        }
        Box::pin(async move {
            let more = join_all(more.into_iter().map(|it| self.propose_one(it)));
            let (first, more) = join(first, more).await;
            let more = more.into_iter().map(|it| it.unwrap_or_else(failure_reply)).collect();
            Ok(ProposeReply { more, ..first.unwrap_or_else(failure_reply) })
        })
    }

    fn propose_one(
        &self,
        request: ProposeRequest,
    ) -> BoxFuture<'_, Result<ProposeReply, PeerError>> {
        Box::pin(async move {
            let changes =
                request.changes.into_iter().map(Change::from_message).collect::<Result<_, _>>();
            let changes: Vec<Change> =
                changes.map_err(|error| PeerError::Refused(error.to_string()))?;
            let limit =
                Duration::from_millis(request.deadline_ms.into()).min(MAX_FORWARDED_TIMEOUT);
            let id = RequestId::from_slice(&request.request);
            let outcome = match self.local.propose_locally(id, changes, None, limit).await {
                Ok(revision) => propose_reply::Outcome::Revision(revision.0),
                Err(ProposeError::Rejected(rejection)) => {
                    propose_reply::Outcome::Rejection(encode_rejection(&rejection))
                }
                Err(error @ (ProposeError::NotLeader | ProposeError::NoLeader)) => {
                    return Err(PeerError::Refused(error.to_string()));
                }
                Err(ProposeError::NoSpace(reason)) => return Err(PeerError::NoSpace(reason)),
                Err(ProposeError::Unknown) => return Err(PeerError::Timeout),
                Err(error @ ProposeError::Unavailable(_)) => {
                    return Err(PeerError::Other(error.to_string()));
                }
            };
            Ok(ProposeReply { outcome: Some(outcome), more: Vec::new() })
        })
    }

    /// Returns the Raft log index that a manager must have applied before it serves a linearizable read.
    pub fn read_index(&self) -> BoxFuture<'_, Result<u64, PeerError>> {
        Box::pin(async move {
            let refused = || PeerError::Refused("this manager is not the leader".to_owned());
            read_index(&self.raft).await.ok_or_else(refused)
        })
    }

    /// Returns a watch channel with the error of the first message that only a newer release can read.
    pub(crate) fn newer_format_error(&self) -> watch::Receiver<Option<String>> {
        self.leader_contact.newer.subscribe()
    }

    fn undecodable(&self, error: &CodecError) -> PeerError {
        if matches!(error, CodecError::Format { .. }) {
            self.leader_contact.newer.send_if_modified(|known| {
                let is_first = known.is_none();
                known.get_or_insert_with(|| error.to_string());
                is_first
            });
        }
        PeerError::Refused(error.to_string())
    }

    /// Checks that the disk has space for the given Raft log entries, or for a vote if there are no entries. On a full
    /// disk, a member still takes part in elections and accepts entries that revoke access.
    fn check_space_for_entries(&self, entries: &[Entry]) -> Result<(), PeerError> {
        let Err(error) = self.check_space() else { return Ok(()) };
        let view = self.local.machine.views().borrow().clone();
        let metrics = self.raft.metrics();
        let last_index = metrics.borrow_watched().last_log_index.unwrap_or_default();
        let fits = entries.iter().all(|entry| is_accepted_on_full_disk(entry, last_index, &view))
            && self.space.make_room_for_revocation();
        if fits { Ok(()) } else { Err(error) }
    }

    fn check_space(&self) -> Result<(), PeerError> {
        self.space.space_error().map_or(Ok(()), |reason| Err(PeerError::NoSpace(reason)))
    }
}

/// Whether a member whose log ends at `last_index` accepts an entry although its disk is full. A new leader also sends
/// entries that the member already has, which need no more space.
fn is_accepted_on_full_disk(entry: &Entry, last_index: u64, state: &State) -> bool {
    if entry.log_id().index <= last_index {
        return true;
    }
    match &entry.payload {
        EntryPayload::Blank => true,
        EntryPayload::Normal(batch) => {
            batch.commands.iter().all(|command| state.only_revokes_access(&command.changes))
        }
        EntryPayload::Membership(_) => false,
    }
}

fn reply<T: Serialize>(response: &T) -> Result<Bytes, PeerError> {
    codec::encode_message(response).map_err(|error| PeerError::Other(error.to_string()))
}

fn failed(error: &impl std::fmt::Display) -> PeerError {
    PeerError::Other(error.to_string())
}

#[cfg(test)]
mod tests {
    use swarm_domain::Format;
    use swarm_state::Command;

    use super::*;
    use crate::codec::RaftLogEntryId;
    use crate::types::{CommandBatch, LogId};

    #[test]
    fn full_disk_accepts_what_a_new_leader_sends_but_no_new_change() {
        let id = |index| LogId::from(RaftLogEntryId { term: 2, leader: 1, index });
        let change = |index| {
            let batch = CommandBatch {
                format: Format::OLDEST,
                commands: Arc::new(vec![Command::default()]),
            };
            Entry::new(id(index), EntryPayload::Normal(batch))
        };
        let accepts = |entry: Entry| is_accepted_on_full_disk(&entry, 33, &State::default());
        assert!(accepts(change(33)) && accepts(Entry::new_blank(id(34))));
        assert!(!accepts(change(34)));
    }
}

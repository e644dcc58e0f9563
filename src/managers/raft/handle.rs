//! The handle to a running Raft member: its store, its RPC handlers, its shutdown, and membership changes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use openraft::ChangeMembers;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use parking_lot::Mutex;
use swarm_domain::cluster::timing::Timing;
use swarm_domain::{NodeId, RaftId};
use swarm_env::crypto::EncryptionKey;
use swarm_env::{AsyncTaskScope, Env};
use swarm_state::Change;
use swarm_wire::manager::proposals_server::ProposalsServer;
use swarm_wire::manager::raft_server::RaftServer;
use tokio::sync::{oneshot, watch};

use super::Error;
use super::leadership::fitness::LeaderIneligibilityReason;
use super::leadership::stall_monitor::StallMonitor;
use super::leadership::watcher::RaftMembershipStatus;
use super::log::RaftLog;
use super::peer::inbound::InboundRpcHandler;
use super::peer::server::RaftRpc;
use super::store::Store;
#[cfg(test)]
use super::types::TypeConfig;
use super::types::{LogId, Raft, RaftNode};

/// The longest that each step of stopping a member may take.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// The longest that a transfer of leadership may take.
const TRANSFER_TIMEOUT: Duration = Duration::from_millis(1_500);

#[derive(Clone, derive_more::Debug)]
#[debug("RaftSettings({dir:?}, {raft_id:?}, {addr:?})")]
pub struct RaftSettings {
    /// The directory of the member's log and snapshots; created if it does not exist.
    pub dir: PathBuf,
    pub raft_id: RaftId,
    pub node: NodeId,
    /// The address at which the other Raft members reach this member's cluster management port (2377).
    pub addr: SocketAddr,
    /// The intervals of heartbeats and elections.
    pub timing: Timing,
    /// The key that encrypts the log and the snapshots on the disk.
    pub key: [u8; 32],
    /// The limits at which the log is compacted.
    pub compaction: CompactionPolicy,
}

/// The limits at which the Raft log is compacted into a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CompactionPolicy {
    /// The number of Raft log entries since the last snapshot at which a new snapshot is taken.
    pub entries: u64,
    /// The number of entries that stay in the log although a snapshot covers them, so that slightly lagging members need
    /// no snapshot.
    pub kept: u64,
    /// The total size of the log's entries, in bytes, at which a snapshot is taken.
    pub bytes: usize,
}

impl CompactionPolicy {
    /// The default compaction limits, which keep the Raft log's database under 50 MB including sled's overhead.
    pub const DEFAULT: Self = Self { entries: 5_000, kept: 500, bytes: 16 << 20 };
}

/// A Raft member's current term, and the indexes of its last, applied, snapshotted and purged log entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReplicationProgress {
    pub term: u64,
    /// The index of the last entry in this member's Raft log.
    pub last: u64,
    /// The index of the last Raft log entry that this member has applied to its state machine.
    pub applied: u64,
    /// The index of the last entry in the newest snapshot.
    pub snapshot: u64,
    /// The index of the last entry that was purged from the log.
    pub purged: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RaftMemberHealth {
    /// The member's current term and Raft log indexes.
    pub progress: ReplicationProgress,
    /// The total size in bytes of the entries in this member's Raft log.
    pub log_bytes: usize,
    /// The free space in bytes on the file system that holds the Raft log.
    pub free: u64,
    /// The error message that explains why the Raft log accepts no writes for lack of disk space; `None` while there is
    /// enough space.
    pub space_error: Option<String>,
    /// Whether this machine's wall clock has made a large jump, which is being ignored when Raft log entries are
    /// timestamped.
    pub clock_stepped: bool,
    /// The reasons why the member is too unhealthy to be the leader; empty if it is healthy.
    pub unfit_reasons: BTreeSet<LeaderIneligibilityReason>,
}

/// A handle to a running Raft member. Cheap to clone.
#[derive(Clone, Debug)]
pub struct RaftMemberHandle {
    member: Arc<LocalMember>,
}

#[derive(derive_more::Debug)]
#[debug("LocalMember({settings:?})")]
struct LocalMember {
    settings: RaftSettings,
    env: Env,
    raft: Raft,
    store: Store,
    inbound: InboundRpcHandler,
    members: watch::Receiver<RaftMembershipStatus>,
    scope: AsyncTaskScope,
    /// The log and a receiver that completes when the log's disk is closed; `None` once the member
    /// has stopped.
    log: Mutex<Option<(RaftLog, oneshot::Receiver<()>)>>,
    stalls: Arc<StallMonitor>,
}

impl RaftMemberHandle {
    pub(super) fn new(
        settings: RaftSettings,
        parts: (Store, InboundRpcHandler),
        members: watch::Receiver<RaftMembershipStatus>,
        scope: AsyncTaskScope,
        log: RaftLog,
        closed: oneshot::Receiver<()>,
    ) -> Self {
        let (store, inbound) = parts;
        let (raft, env) = (inbound.raft.clone(), inbound.local.env.clone());
        let stalls = log.stalls();
        let log = Mutex::new(Some((log, closed)));
        let member =
            LocalMember { settings, env, raft, store, inbound, members, scope, log, stalls };
        Self { member: Arc::new(member) }
    }

    /// Returns the handle for reading and changing the cluster state that Raft replicates.
    pub fn store(&self) -> Store {
        self.member.store.clone()
    }

    pub fn members(&self) -> watch::Receiver<RaftMembershipStatus> {
        self.member.members.clone()
    }

    /// Returns this member's current term and Raft log indexes.
    pub fn progress(&self) -> ReplicationProgress {
        let metrics = self.member.raft.metrics();
        let metrics = metrics.borrow_watched();
        let index = |id: Option<LogId>| id.map_or(0, |id| id.index);
        ReplicationProgress {
            term: metrics.current_term,
            last: metrics.last_log_index.unwrap_or_default(),
            applied: index(metrics.last_applied),
            snapshot: index(metrics.snapshot),
            purged: index(metrics.purged),
        }
    }

    /// Returns the directory and the encryption key of the audit log. The audit log is kept when a restore from backup
    /// replaces this member's Raft log. It is deleted together with the Raft log when the node leaves the cluster.
    pub fn audit_log_location(&self) -> (PathBuf, EncryptionKey) {
        let RaftSettings { dir, key, .. } = &self.member.settings;
        (dir.with_file_name("raft-audit"), EncryptionKey::new(key).derive(b"swarm audit log"))
    }

    pub fn health(&self) -> RaftMemberHealth {
        let LocalMember { inbound, stalls, log, .. } = &*self.member;
        let log = log.lock();
        RaftMemberHealth {
            progress: self.progress(),
            log_bytes: log.as_ref().map_or(0, |(log, _)| log.bytes()),
            free: inbound.space.free(),
            space_error: inbound.space.space_error(),
            clock_stepped: stalls.has_stepped(),
            unfit_reasons: stalls.unfit_reasons(),
        }
    }

    /// Records that the leader's planner (orchestrator and scheduler) starts a run, so that a stalled run can be
    /// detected.
    pub fn pass_started(&self) {
        self.member.stalls.pass_started();
    }

    /// Records that a run of the leader's planner (orchestrator and scheduler) has finished.
    pub fn pass_finished(&self) {
        self.member.stalls.pass_finished();
    }

    /// Records that the changes that the leader's planner (orchestrator and scheduler) proposed were rejected. After a
    /// long series of rejections, this member counts as too unhealthy to lead.
    pub fn plan_rejected(&self) {
        self.member.stalls.plan_rejected();
    }

    /// Records that the changes that the leader's planner (orchestrator and scheduler) proposed were applied.
    pub fn plan_applied(&self) {
        self.member.stalls.plan_applied();
    }

    /// Returns a watch channel with the error that is set when other members send data that only a newer release can
    /// read. This member then accepts none of that data and must stop.
    pub fn newer_format_error(&self) -> watch::Receiver<Option<String>> {
        self.member.inbound.newer_format_error()
    }

    /// The gRPC services that handle requests from other members.
    pub fn services(&self) -> (RaftServer<RaftRpc>, ProposalsServer<RaftRpc>) {
        RaftRpc::services(self.member.inbound.clone())
    }

    /// The handlers for requests from other members, for transports other than gRPC.
    pub fn inbound(&self) -> InboundRpcHandler {
        self.member.inbound.clone()
    }

    /// Initializes a cluster with this member alone and writes the cluster's first state.
    pub async fn bootstrap(&self, first: Vec<Change>) -> Result<(), Error> {
        let LocalMember { settings, raft, store, env, .. } = &*self.member;
        let node = RaftNode { node: settings.node, addr: settings.addr };
        let members = BTreeMap::from([(settings.raft_id.0, node)]);
        raft.initialize(members).await.map_err(|error| match error {
            RaftError::APIError(_) => Error::AlreadyInitialized,
            RaftError::Fatal(error) => Error::Stopped(error.to_string()),
        })?;
        let mut leadership = store.leadership();
        let elected = leadership.wait_for(|now| now.is_self);
        let elected = env.clock.timeout(Duration::from_secs(10), elected).await;
        if !elected.is_ok_and(|elected| elected.is_ok()) {
            return Err(Error::Stopped(
                "the first manager could not elect itself as the leader".to_owned(),
            ));
        }
        store.propose(None, first, Duration::from_secs(10)).await?;
        Ok(())
    }

    /// Adds a learner to the Raft group: a member that receives the log but does not vote. Succeeds if the member is
    /// already in the Raft group.
    pub async fn add_learner(
        &self,
        raft_id: RaftId,
        node: NodeId,
        addr: SocketAddr,
    ) -> Result<(), Error> {
        let known = self.member.members.borrow().addrs.get(&raft_id).copied();
        let entry = BTreeMap::from([(raft_id.0, RaftNode { node, addr })]);
        let change = match known {
            Some(known) if known == (node, addr) => return Ok(()),
            Some(_) => ChangeMembers::SetNodes(entry),
            None => ChangeMembers::AddNodes(entry),
        };
        self.change(change).await
    }

    /// Promotes a learner to voter. Succeeds if the member is a voter already.
    pub async fn promote(&self, raft_id: RaftId) -> Result<(), Error> {
        if self.member.members.borrow().voters.contains(&raft_id) {
            return Ok(());
        }
        self.change(ChangeMembers::AddVoterIds(BTreeSet::from([raft_id.0]))).await
    }

    /// Removes a member from the Raft group. Succeeds if it is not a member. The leader does not remove itself but
    /// transfers leadership, so that the next leader removes it.
    pub async fn remove(&self, raft_id: RaftId) -> Result<(), Error> {
        let members = self.member.members.borrow().clone();
        if !members.voters.contains(&raft_id) {
            if !members.addrs.contains_key(&raft_id) {
                return Ok(());
            }
            return self.change(ChangeMembers::RemoveNodes(BTreeSet::from([raft_id.0]))).await;
        }
        if members.voters.len() == 1 {
            return Err(Error::LastVoter);
        }
        if raft_id == self.member.settings.raft_id {
            self.hand_over().await;
            return Err(Error::NotLeader);
        }
        self.change(ChangeMembers::RemoveVoters(BTreeSet::from([raft_id.0]))).await
    }

    /// Completes a change of voters that was interrupted in joint consensus. Succeeds if no change
    /// is pending. A change of one voter needs no joint consensus, but release 0.8 uses it.
    pub async fn leave_joint(&self) -> Result<(), Error> {
        if !self.member.members.borrow().is_joint {
            return Ok(());
        }
        self.change(ChangeMembers::AddVoterIds(BTreeSet::new())).await
    }

    /// Transfers leadership to another voter. Fails with [`Error::NotLeader`] if this member does not lead, [`Error::Busy`] if
    /// no other member leads in time.
    pub async fn transfer(&self, to: RaftId) -> Result<(), Error> {
        let me = self.member.settings.raft_id;
        if to == me {
            return Ok(());
        }
        let mut leadership = self.member.store.leadership();
        if leadership.borrow_and_update().leader.is_none_or(|(leader, _)| leader != me) {
            return Err(Error::NotLeader);
        }
        self.member
            .raft
            .trigger()
            .transfer_leader(to.0)
            .await
            .map_err(|error| Error::Stopped(error.to_string()))?;
        let followed =
            leadership.wait_for(|now| now.leader.is_some_and(|(leader, _)| leader != me));
        match self.member.env.clock.timeout(TRANSFER_TIMEOUT, followed).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) | Err(_) => Err(Error::Busy),
        }
    }

    /// Stops this Raft member: transfers leadership, ends all its async tasks and closes the Raft log's storage.
    pub async fn shutdown(self) {
        self.hand_over().await;
        let LocalMember { raft, scope, env, log, .. } = &*self.member;
        if let Err(error) = raft.shutdown().await {
            tracing::warn!(%error, "raft did not shut down cleanly");
        }
        if !scope.shutdown(STOP_TIMEOUT).await {
            tracing::warn!("an async task of raft did not stop in time");
        }
        let log = log.lock().take();
        if let Some((log, closed)) = log {
            drop(log);
            if env.clock.timeout(STOP_TIMEOUT, closed).await.is_err() {
                tracing::warn!("the raft log was not closed in time");
            }
        }
    }

    /// Hands leadership to the voter with the longest log, if this member leads and another voter
    /// exists.
    async fn hand_over(&self) {
        let me = self.member.settings.raft_id.0;
        let to = {
            let metrics = self.member.raft.metrics();
            let metrics = metrics.borrow_watched();
            if metrics.current_leader != Some(me) {
                return;
            }
            let matched = metrics.replication.iter().flatten();
            matched
                .filter(|(id, _)| {
                    **id != me && metrics.membership_config.voter_ids().any(|v| v == **id)
                })
                .max_by_key(|(_, matched)| matched.map(|matched| matched.index))
                .map(|(id, _)| RaftId(*id))
        };
        if let Some(to) = to
            && let Err(error) = self.transfer(to).await
        {
            tracing::info!(%error, "leadership transfer failed");
        }
    }

    async fn change(&self, change: ChangeMembers<u64, RaftNode>) -> Result<(), Error> {
        match self.member.raft.change_membership(change, false).await {
            Ok(_) => Ok(()),
            Err(RaftError::Fatal(error)) => Err(Error::Stopped(error.to_string())),
            Err(RaftError::APIError(error)) => match error {
                ClientWriteError::ForwardToLeader(_) | ClientWriteError::LogEntryDiscarded(_) => {
                    Err(Error::NotLeader)
                }
                ClientWriteError::ChangeMembershipError(
                    ChangeMembershipError::InProgress(_)
                    | ChangeMembershipError::UncommittedLeaderLog(_),
                ) => Err(Error::Busy),
                error @ (ClientWriteError::ChangeMembershipError(_)
                | ClientWriteError::PreconditionFailed(_)) => {
                    Err(Error::Membership(error.to_string()))
                }
            },
        }
    }
}

#[cfg(test)]
impl RaftMemberHandle {
    /// Promotes several learners at once, which needs joint consensus.
    pub(super) async fn promote_all(&self, learners: &[RaftId]) -> Result<(), Error> {
        self.change(ChangeMembers::AddVoterIds(learners.iter().map(|it| it.0).collect())).await
    }

    /// Keeps this member from starting elections by itself.
    pub(super) fn disable_elections(&self) {
        self.member.raft.runtime_config().elect(false);
    }

    /// Stops this Raft member without transferring leadership, as if its process were killed, but still closes the Raft
    /// log's storage.
    pub(super) async fn kill(self) {
        let LocalMember { raft, scope, log, .. } = &*self.member;
        raft.shutdown().await.unwrap();
        scope.shutdown(STOP_TIMEOUT).await;
        let (log, closed) = log.lock().take().unwrap();
        drop(log);
        closed.await.unwrap();
    }

    /// Makes a snapshot and purges from the log every entry that the snapshot holds.
    pub(super) async fn compact_now(&self) {
        let raft = &self.member.raft;
        let applied = self.store().view().position.index;
        raft.trigger().snapshot().await.unwrap();
        let wait = raft.wait(Some(STOP_TIMEOUT));
        wait.metrics(|now| now.snapshot.is_some_and(|id| id.index >= applied), "snapshot")
            .await
            .unwrap();
        raft.trigger().purge_log(applied).await.unwrap();
        wait.metrics(|now| now.purged.is_some_and(|id| id.index >= applied), "purged")
            .await
            .unwrap();
    }

    pub(super) fn metrics(
        &self,
    ) -> openraft::alias::WatchReceiverOf<TypeConfig, openraft::RaftMetrics<TypeConfig>> {
        self.member.raft.metrics()
    }
}

//! Disaster recovery, which starts a new group from one member: reads the state in a member's directory without the other
//! members, and creates a directory in which a single member begins with a given state.
//!
//! ```text
//!   salvage:           snapshot + log (every entry, even if not known to be committed) ─▶ state
//!   seed_new_group:    state ─▶ snapshot at (epoch, index + a gap), a log that begins there, a vote of that term
//! ```
//!
//! The new member's raft id and first term are the **epoch**, which is larger than any term that
//! the old group can have reached. So agents take its messages as newer than all earlier ones, and
//! messages of old members (to raft ids that no longer exist, at lower terms) are refused.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use openraft::Membership;
use openraft::storage::RaftLogStorage;
use swarm_domain::{Position, Timestamp};
use swarm_env::{AsyncTaskScope, Env};
use swarm_state::{Change, Command, State, View};

use super::codec::{self, RaftLogEntryId};
use super::handle::RaftSettings;
use super::log::RaftLog;
use super::machine::snapshots::SnapshotStore;
use super::start::{open_log, open_machine};
use super::types::{LogId, RaftNode, SnapshotMeta, StoredMembership, Vote};
use super::{Error, ProposeError};

/// The granularity of epochs. An epoch is the initial Raft term of a new Raft group that a restore or a disaster recovery
/// creates. The step is so large that the old Raft group cannot reach the next epoch through elections.
const EPOCH_STEP: u64 = 1 << 20;
/// The number of Raft log indexes that a restore or recovery skips, so that the revisions and Raft IDs of lost entries
/// are not reused.
const INDEX_GAP: u64 = 1 << 16;
/// The maximum number of entries that are read from the log at once.
const REPLAY_BATCH_SIZE: u64 = 256;
/// How long closing the log's disk may take.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// The cluster state and Raft log positions that were recovered from a Raft member's data directory.
#[derive(Debug)]
pub struct SalvagedState {
    /// The recovered cluster state, after applying the last entry of the Raft log.
    pub view: View,
    /// The index up to which this member had recorded entries as committed; later entries may or may not exist on other
    /// members.
    pub committed: u64,
    /// The Raft log position of the last entry.
    pub last: Position,
    /// The highest term that this member has seen.
    pub term: u64,
}

/// Returns the epoch for a Raft group that a restore or recovery creates: a number that serves both as the group's first
/// term and as its first member's Raft ID. The epoch is derived from the time `now`, and is always greater than `term`,
/// the old group's highest term.
pub fn epoch(now: Timestamp, term: u64) -> u64 {
    let by_clock = (now.0 / 1_000_000_000).saturating_mul(EPOCH_STEP);
    let by_term = (term / EPOCH_STEP + 1).saturating_mul(EPOCH_STEP);
    by_clock.max(by_term)
}

/// Recovers the cluster state from a Raft member's data directory, without changing the directory. No other process may
/// use the directory meanwhile. Fails with [`Error`]; a damaged directory cannot be salvaged.
pub async fn salvage(
    settings: &RaftSettings,
    env: &Env,
    scope: &AsyncTaskScope,
) -> Result<SalvagedState, Error> {
    let (log, closed) = open_log(settings, env, scope).await?;
    let read = replay(settings, env, scope, log).await;
    if env.clock.timeout(CLOSE_TIMEOUT, closed).await.is_err() {
        tracing::warn!("the raft log was not closed in time");
    }
    read
}

async fn replay(
    settings: &RaftSettings,
    env: &Env,
    scope: &AsyncTaskScope,
    mut log: RaftLog,
) -> Result<SalvagedState, Error> {
    let failed = |error| Error::io("the raft log", error);
    let machine = open_machine(settings, env, scope, &log)?;
    let committed = log.read_committed().await.map_err(failed)?;
    let vote = openraft::RaftLogReader::read_vote(&mut log).await.map_err(failed)?;
    let end = log.get_log_state().await.map_err(failed)?.last_log_id;
    let end = end.map_or(0, |last| last.index.saturating_add(1));
    let mut next = machine.last().map_or(0, |last| last.index.saturating_add(1));
    let snapshot = machine.last().map_or(0, |last| last.index);
    while next < end {
        let until = end.min(next.saturating_add(REPLAY_BATCH_SIZE));
        let mut reader = log.clone();
        let entries = openraft::RaftLogReader::try_get_log_entries(&mut reader, next..until);
        machine.apply_entries(entries.await.map_err(failed)?);
        next = until;
    }
    let view = machine.views().borrow().clone();
    let last = machine.last().map(|last| codec::position(&last)).unwrap_or_default();
    let term = vote.map_or(0, |vote| vote.leader_id.term).max(last.term);
    let committed = committed.map_or(0, |committed| committed.index).max(snapshot);
    Ok(SalvagedState { view, committed: committed.min(last.index), last, term })
}

/// Creates the data directory for the only member of a new Raft group, from a cluster state and changes to that state.
/// The member's Raft ID must be a value returned by [`epoch`], which is also the group's first term. Anything in the
/// directory, such as the remains of an interrupted attempt, is removed.
pub async fn seed_new_group(
    settings: &RaftSettings,
    env: &Env,
    scope: &AsyncTaskScope,
    state: &State,
    changes: Vec<Change>,
) -> Result<(), Error> {
    let stored = |error| Error::io("the directory of the raft log", error);
    match std::fs::remove_dir_all(&settings.dir) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(stored(error)),
        Ok(()) | Err(_) => env.device.private_dir(&settings.dir).map_err(stored)?,
    }
    let (meta, content) = first_snapshot(settings, state, changes, env.clock.now())?;
    let Some(first) = meta.last_log_id else { return Ok(()) };
    let dir = settings.dir.join("snapshots");
    let snapshots = SnapshotStore::open(dir, &settings.key, env)?;
    snapshots.write(first.index, &content).map_err(stored)?;
    let (mut log, closed) = open_log(settings, env, scope).await?;
    let epoch = settings.raft_id.0;
    let written = async {
        log.save_vote(&Vote::new(epoch, epoch)).await?;
        log.purge(first).await
    };
    let written = written.await.map_err(|error| Error::io("the raft log", error));
    drop(log);
    if env.clock.timeout(CLOSE_TIMEOUT, closed).await.is_err() {
        tracing::warn!("the raft log was not closed in time");
    }
    written
}

fn first_snapshot(
    settings: &RaftSettings,
    state: &State,
    changes: Vec<Change>,
    now: Timestamp,
) -> Result<(SnapshotMeta, bytes::Bytes), Error> {
    let epoch = settings.raft_id.0;
    let index = state.position.index.saturating_add(INDEX_GAP);
    let id = LogId::from(RaftLogEntryId { term: epoch, leader: epoch, index });
    let mut state = state.clone();
    let command = Command { proposed_at: now.max(state.clock), request: None, changes };
    let (outcome, _) = swarm_state::apply(&mut state, &command, codec::position(&id));
    outcome.map_err(|rejection| Error::Propose(ProposeError::Rejected(rejection)))?;
    let node = RaftNode { node: settings.node, addr: settings.addr };
    let membership =
        Membership::new(vec![BTreeSet::from([epoch])], BTreeMap::from([(epoch, node)]))
            .map_err(|error| Error::Membership(error.to_string()))?;
    let last_membership = StoredMembership::new(Some(id), membership);
    let meta = SnapshotMeta { last_log_id: Some(id), last_membership };
    let content = codec::encode_snapshot(&meta, &state)
        .map_err(|error| Error::Membership(error.to_string()))?;
    Ok((meta, content))
}

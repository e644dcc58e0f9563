//! The handle to the replicated state, and its errors.

use std::fmt::Debug;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use swarm_domain::{RaftId, RequestId, Revision, Timestamp};
use swarm_state::{Change, Event, Rejection, View};
use tokio::sync::{broadcast, watch};

use super::FreshnessMonitor;

/// The current term and leader, as seen by this manager.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct Leadership {
    pub term: u64,
    /// The leader and its address; `None` while no leader is known.
    pub leader: Option<(RaftId, SocketAddr)>,
    /// Whether this manager is the leader *and* has applied the first entry of its own term, so that its copy of the
    /// cluster state is complete.
    pub is_self: bool,
}

/// An error in proposing changes to the replicated state.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// The proposal was committed, but the state machine rejected it.
    #[error(transparent)]
    Rejected(#[from] Rejection),
    /// No leader exists, or the leader has no quorum; nothing was written.
    #[error(
        "the swarm does not have a leader: it is possible that too few managers are online; make sure more than half of the managers are online"
    )]
    NoLeader,
    /// The Raft proposal timed out and its outcome is unknown: it may still take effect. A retry with the same IDs is
    /// safe.
    #[error("the outcome is unknown: the deadline passed; repeating the same request is safe")]
    Unknown,
    /// This manager is not the leader, or no longer. Only proposals that must not be forwarded to another manager fail
    /// this way.
    #[error("this manager is not the leader")]
    NotLeader,
    /// The leader's disk has too little space to accept a proposal.
    #[error("the manager's disk is full: {0}")]
    NoSpace(String),
    /// This manager is stopping or has failed.
    #[error("this manager is not available: {0}")]
    Unavailable(String),
}

/// Why a linearizable read failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// No leader exists, or the leader has no quorum.
    #[error(
        "the swarm does not have a leader: it is possible that too few managers are online; make sure more than half of the managers are online"
    )]
    NoLeader,
    /// The deadline passed before the read completed.
    #[error("timed out reading the current cluster state")]
    Timeout,
}

/// The number of applied Raft log entries whose change events are buffered for a slow subscriber; the subscriber misses
/// older events.
pub(super) const EVENT_BUFFER_SIZE: usize = 4_096;

/// A subscription to events that began before the log was replayed.
#[derive(Debug)]
pub struct EventBacklog {
    /// The cluster's time in the snapshot that the events follow.
    pub after: Timestamp,
    pub events: broadcast::Receiver<Arc<Vec<Event>>>,
}

/// The replica behind a [`Store`]: `LocalReplica` in production, an in-memory state machine in tests.
#[async_trait]
pub(super) trait RaftReplica: Send + Sync + Debug {
    fn views(&self) -> watch::Receiver<View>;
    fn leadership(&self) -> watch::Receiver<Leadership>;
    fn events(&self) -> broadcast::Receiver<Arc<Vec<Event>>>;
    fn take_event_backlog(&self) -> Option<EventBacklog> {
        None
    }
    fn clock_lag(&self) -> Duration {
        Duration::ZERO
    }
    async fn propose(
        &self,
        request: Option<RequestId>,
        changes: Vec<Change>,
        forward: ProposalForwarding,
        deadline: Duration,
    ) -> Result<Revision, ProposeError>;
    async fn read_index(&self, deadline: Duration) -> Result<View, ReadError>;
}

/// When a leader computed the changes that it proposes.
#[derive(Clone, Copy, Debug)]
pub struct ProposalOrigin {
    pub term: u64,
    /// The time on the leader's clock.
    pub at: Timestamp,
}

/// Whether a proposal may be forwarded to another manager.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ProposalForwarding {
    /// The proposal goes to the leader, whichever manager that is.
    ToLeader,
    /// The proposal stays on this manager, and is only made while this manager leads in the given
    /// term.
    OnlyInTerm {
        /// The term in which this manager must lead.
        term: u64,
        /// The time at which the leader computed the proposed changes. The timestamp of the Raft log entry is not
        /// earlier.
        at: Timestamp,
    },
}

/// The handle to the replicated state. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Store {
    replica: Arc<dyn RaftReplica>,
    freshness: FreshnessMonitor,
}

impl Store {
    pub(super) fn new(replica: Arc<dyn RaftReplica>) -> Self {
        Self { replica, freshness: FreshnessMonitor::default() }
    }

    pub(super) fn with_freshness(self, freshness: FreshnessMonitor) -> Self {
        Self { freshness, ..self }
    }

    /// The monitor that tells whether nodes have seen a later state than this manager's.
    pub const fn freshness(&self) -> &FreshnessMonitor {
        &self.freshness
    }

    /// The newest state that this manager has applied. The leader's state may be newer.
    pub fn view(&self) -> View {
        self.replica.views().borrow().clone()
    }

    /// Returns a watch channel with the newest cluster state. Entries that are applied together cause one update.
    pub fn watch(&self) -> watch::Receiver<View> {
        self.replica.views()
    }

    /// Subscribes to the events of each applied entry. A slow reader misses events and gets `RecvError::Lagged`.
    pub fn events(&self) -> broadcast::Receiver<Arc<Vec<Event>>> {
        self.replica.events()
    }

    /// Like [`Self::events`], but the first caller also gets the events since the store was opened.
    pub fn events_with_backlog(&self) -> EventBacklog {
        let from_now = || EventBacklog { events: self.events(), after: self.view().clock };
        self.replica.take_event_backlog().unwrap_or_else(from_now)
    }

    /// Returns a watch channel with the current leader.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.replica.leadership()
    }

    /// On the leader, how far cluster time was behind the wall clock at the last entry.
    pub fn clock_lag(&self) -> Duration {
        self.replica.clock_lag()
    }

    /// Proposes changes to the cluster state, atomically, through the current Raft leader. Returns when this manager has
    /// applied them, so that the caller reads its own write. The returned revision is the index of the Raft log entry. Fails
    /// with [`ProposeError`]; after `Unknown` the changes may yet take effect.
    pub async fn propose(
        &self,
        request: Option<RequestId>,
        changes: Vec<Change>,
        deadline: Duration,
    ) -> Result<Revision, ProposeError> {
        self.replica.propose(request, changes, ProposalForwarding::ToLeader, deadline).await
    }

    /// Proposes changes only if this manager is the leader in the given Raft term, as the orchestrator's and scheduler's
    /// changes require. The log entry's timestamp is no earlier than `at`, the time at which the changes were computed. Fails
    /// with `NotLeader` if this manager does not lead in `term`, and nothing was written; else as [`Self::propose`].
    pub async fn propose_in_term(
        &self,
        ProposalOrigin { term, at }: ProposalOrigin,
        changes: Vec<Change>,
        deadline: Duration,
    ) -> Result<Revision, ProposeError> {
        self.replica
            .propose(None, changes, ProposalForwarding::OnlyInTerm { term, at }, deadline)
            .await
    }

    /// Performs a linearizable read: returns a cluster state that includes every entry committed before the call (Raft
    /// §6.4).
    pub async fn read_index(&self, deadline: Duration) -> Result<View, ReadError> {
        self.replica.read_index(deadline).await
    }

    /// Waits until this manager has applied the Raft log entry at `index`, and returns the cluster state. If the deadline
    /// passes first, returns the newest state that it has.
    pub async fn applied(
        &self,
        index: u64,
        clock: &Arc<dyn swarm_env::Clock>,
        limit: Duration,
    ) -> View {
        let mut views = self.replica.views();
        let reached = views.wait_for(|view| view.position.index >= index);
        let outcome = clock.timeout(limit, reached).await;
        match outcome {
            Ok(Ok(view)) => view.clone(),
            Ok(Err(_)) | Err(_) => self.view(),
        }
    }
}

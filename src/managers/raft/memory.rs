//! An in-memory implementation of the replicated store, without a log, a disk or peers. Only tests of the code above Raft
//! use it; a real manager never does.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::Mutex;
use swarm_domain::{Position, RaftId, RequestId, Revision, Timestamp};
use swarm_env::Env;
use swarm_state::{Change, Command, Event, State, View};
use tokio::sync::{broadcast, watch};

use super::proposer::measure;
use super::store::{
    EVENT_BUFFER_SIZE, Leadership, ProposalForwarding, ProposeError, RaftReplica, ReadError, Store,
};

/// The term in which an in-memory store always leads.
const TERM: u64 = 1;

#[derive(Debug)]
struct InMemoryReplica {
    env: Env,
    /// The delay before a proposal is applied or a read is answered.
    latency: Duration,
    state: Mutex<State>,
    views: watch::Sender<View>,
    leadership: watch::Sender<Leadership>,
    events: broadcast::Sender<Arc<Vec<Event>>>,
}

impl Store {
    /// A store that lives in memory and always leads, in term 1. For tests.
    pub fn in_memory(env: Env) -> Self {
        Self::in_memory_with_latency(env, Duration::ZERO)
    }

    /// An in-memory store that delays proposals and reads, so that concurrent requests interleave. For tests.
    pub fn in_memory_with_latency(env: Env, latency: Duration) -> Self {
        let leader = (RaftId(1), SocketAddr::from((Ipv4Addr::LOCALHOST, 2377)));
        let leadership = Leadership { term: TERM, leader: Some(leader), is_self: true };
        Self::new(Arc::new(InMemoryReplica::new(env, leadership, latency)))
    }

    /// An in-memory store that begins with a state, as after a restore. For tests.
    pub fn in_memory_with_state(env: Env, state: State) -> Self {
        let leader = (RaftId(1), SocketAddr::from((Ipv4Addr::LOCALHOST, 2377)));
        let leadership = Leadership { term: TERM, leader: Some(leader), is_self: true };
        let replica = InMemoryReplica::new(env, leadership, Duration::ZERO);
        replica.views.send_replace(View::new(state.clone()));
        Self::new(Arc::new(InMemoryReplica { state: Mutex::new(state), ..replica }))
    }

    /// An in-memory store that reports the given leadership but accepts proposals as a leader does.
    /// For tests.
    pub fn in_memory_with_leadership(env: Env, leadership: Leadership) -> Self {
        Self::new(Arc::new(InMemoryReplica::new(env, leadership, Duration::ZERO)))
    }
}

impl InMemoryReplica {
    fn new(env: Env, leadership: Leadership, latency: Duration) -> Self {
        Self {
            env,
            latency,
            state: Mutex::default(),
            views: watch::Sender::default(),
            leadership: watch::Sender::new(leadership),
            events: broadcast::Sender::new(EVENT_BUFFER_SIZE),
        }
    }

    async fn delay(&self) {
        if !self.latency.is_zero() {
            self.env.clock.sleep(self.latency).await;
        }
    }
}

#[async_trait]
impl RaftReplica for InMemoryReplica {
    fn views(&self) -> watch::Receiver<View> {
        self.views.subscribe()
    }

    fn leadership(&self) -> watch::Receiver<Leadership> {
        self.leadership.subscribe()
    }

    fn events(&self) -> broadcast::Receiver<Arc<Vec<Event>>> {
        self.events.subscribe()
    }

    async fn propose(
        &self,
        request: Option<RequestId>,
        changes: Vec<Change>,
        forward: ProposalForwarding,
        _deadline: Duration,
    ) -> Result<Revision, ProposeError> {
        if !matches!(
            forward,
            ProposalForwarding::ToLeader | ProposalForwarding::OnlyInTerm { term: TERM, .. }
        ) {
            return Err(ProposeError::NotLeader);
        }
        measure(&changes)?;
        self.delay().await;
        let mut state = self.state.lock();
        let at = match forward {
            ProposalForwarding::OnlyInTerm { at, .. } => at,
            ProposalForwarding::ToLeader => Timestamp::default(),
        };
        let command = Command { proposed_at: self.env.clock.now().max(at), request, changes };
        let position = Position { term: TERM, index: state.position.index + 1 };
        let (outcome, events) = swarm_state::apply(&mut state, &command, position);
        self.views.send_replace(View::new(state.clone()));
        if !events.is_empty() {
            self.events.send(Arc::new(events)).ok();
        }
        Ok(outcome?)
    }

    async fn read_index(&self, _deadline: Duration) -> Result<View, ReadError> {
        self.delay().await;
        Ok(self.views.borrow().clone())
    }
}

#[cfg(test)]
mod tests {
    use swarm_domain::NodeId;

    use super::*;
    use crate::ProposalOrigin;

    #[tokio::test]
    async fn proposals_are_applied_and_seen() {
        let store = Store::in_memory(Env::system());
        assert!(store.leadership().borrow().is_self);
        let second = Duration::from_secs(1);
        let join = Change::JoinManager {
            node: NodeId::from_bytes([1; 16]),
            addr: SocketAddr::from(([10, 0, 0, 1], 2377)),
        };
        let refused = store
            .propose_in_term(
                ProposalOrigin { term: 2, at: Timestamp::default() },
                vec![join.clone()],
                second,
            )
            .await;
        assert_eq!(refused, Err(ProposeError::NotLeader));
        // The node does not exist, so the change must be rejected.
        let rejected = store.propose(None, vec![join], second).await;
        assert!(matches!(rejected, Err(ProposeError::Rejected(_))), "{rejected:?}");
        assert_eq!(store.read_index(second).await.unwrap().position.index, 1);
    }
}

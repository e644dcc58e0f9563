//! Lets sessions compute their updates a few at a time.
//!
//! A new state concerns all sessions at once. If all were runnable together, a heartbeat would wait behind every one of
//! them, and agents would leave a busy manager as if it hung. A turn is not a lock, so a blocked session delays no other.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::{Mutex, MutexGuard};
use swarm_domain::node::Role;
use swarm_domain::{NodeId, SessionId};
use swarm_env::AsyncTaskScope;
use swarm_identity::NodeIdentity;
use tokio::runtime::Handle;
use tokio::sync::Notify;

/// The number of sessions that are woken before the runtime reads from the network again.
const SESSIONS_PER_BATCH: usize = 8;

/// The sessions of a manager, and the order of their turns. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct UpdateQueue {
    state: Arc<Mutex<QueueState>>,
    scope: AsyncTaskScope,
}

#[derive(Debug, Default)]
struct QueueState {
    sessions: BTreeMap<(NodeId, SessionId), Arc<Waiter>>,
    /// Each waiter is here at most once.
    waiting: VecDeque<Arc<Waiter>>,
    /// Whether an async task wakes the waiters.
    is_waking: bool,
}

#[derive(Debug, Default)]
struct Waiter {
    turn: Notify,
    is_queued: AtomicBool,
    /// The runtime of a worker's session. Those of managers run on the daemon's.
    runtime: Option<Handle>,
}

impl Waiter {
    /// Returns whether the waiter must be added to the queue.
    fn mark_queued(&self) -> bool {
        !self.is_queued.swap(true, Ordering::Relaxed)
    }
}

impl UpdateQueue {
    pub(super) fn new(scope: AsyncTaskScope) -> Self {
        Self { state: Arc::default(), scope }
    }

    fn state(&self) -> MutexGuard<'_, QueueState> {
        self.state.lock()
    }

    /// Adds the calling session, until the result is dropped.
    pub(super) fn register(&self, peer: NodeIdentity, session: SessionId) -> UpdateTurns {
        let runtime = (peer.role == Role::Worker).then(Handle::current);
        let (key, waiter) =
            ((peer.node, session), Arc::new(Waiter { runtime, ..Waiter::default() }));
        self.state().sessions.insert(key, Arc::clone(&waiter));
        UpdateTurns { queue: self.clone(), key, waiter }
    }

    pub(super) fn push_all(&self) -> usize {
        let mut state = self.state();
        let QueueState { sessions, waiting, .. } = &mut *state;
        waiting.extend(sessions.values().filter(|it| it.mark_queued()).cloned());
        let count = sessions.len();
        self.start_waking(state);
        count
    }

    /// Gives the sessions of a few nodes an extra turn at once.
    pub(super) fn wake(&self, nodes: &BTreeSet<NodeId>) {
        let state = self.state();
        let sessions_of =
            |node: &NodeId| state.sessions.range((*node, SessionId::MIN)..=(*node, SessionId::MAX));
        nodes.iter().flat_map(sessions_of).for_each(|(_, it)| it.turn.notify_one());
    }

    /// Waits until the sessions that are in the queue now have had their turns.
    pub(super) async fn wait_for_queued(&self) {
        if !self.state().waiting.is_empty() {
            let waiter = Arc::default();
            self.push(&waiter);
            waiter.turn.notified().await;
        }
    }

    fn push(&self, waiter: &Arc<Waiter>) {
        let mut state = self.state();
        if waiter.mark_queued() {
            state.waiting.push_back(Arc::clone(waiter));
            self.start_waking(state);
        }
    }

    fn start_waking(&self, mut state: MutexGuard<'_, QueueState>) {
        if state.waiting.is_empty() || std::mem::replace(&mut state.is_waking, true) {
            return;
        }
        let runtime = state.sessions.values().find_map(|it| it.runtime.clone());
        drop(state);
        let (queue, _entered) = (self.clone(), runtime.as_ref().map(Handle::enter));
        self.scope.spawn("update turns", async move {
            while queue.wake_batch() {
                // Tokio continues this task when its thread has run all others and has polled the sockets.
                tokio::task::yield_now().await;
            }
        });
    }

    /// Returns whether any session was waiting.
    fn wake_batch(&self) -> bool {
        let mut state = self.state();
        let count = state.waiting.len().min(SESSIONS_PER_BATCH);
        for waiter in state.waiting.drain(..count) {
            waiter.is_queued.store(false, Ordering::Relaxed);
            waiter.turn.notify_one();
        }
        state.is_waking = count > 0;
        state.is_waking
    }
}

/// One session's registration in the [`UpdateQueue`].
#[derive(Debug)]
pub(super) struct UpdateTurns {
    queue: UpdateQueue,
    key: (NodeId, SessionId),
    waiter: Arc<Waiter>,
}

impl UpdateTurns {
    /// Queues the session, unless it is queued already.
    pub(super) fn request(&self) {
        self.queue.push(&self.waiter);
    }

    /// Waits for the session's next turn. Cancel safe.
    pub(super) async fn next(&self) {
        self.waiter.turn.notified().await;
    }
}

impl Drop for UpdateTurns {
    fn drop(&mut self) {
        self.queue.state().sessions.remove(&self.key);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use swarm_state::fixtures::node_id;

    use super::*;
    use crate::fuzz::worker;

    #[tokio::test]
    async fn sessions_get_their_turns_in_batches_even_if_earlier_ones_do_not_use_theirs() {
        let queue = UpdateQueue::new(AsyncTaskScope::root("test"));
        let register = |number| queue.register(worker(node_id(number)), SessionId::MIN);
        let turns: Vec<_> = (0..100).map(register).collect();
        let has_turn = |index: usize| turns[index].next().now_or_never().is_some();
        assert_eq!(queue.push_all(), 100);
        turns[0].next().await;
        queue.wake(&[node_id(98)].into());
        assert!(has_turn(98) && !has_turn(99));
        queue.wait_for_queued().await;
        assert!(has_turn(99) && !has_turn(0));
        turns[0].request();
        turns[0].next().await;
        drop(turns);
        assert_eq!(queue.push_all(), 0);
    }
}

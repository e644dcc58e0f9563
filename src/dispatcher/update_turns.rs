//! Lets sessions compute their updates a few at a time.
//!
//! A new state concerns all sessions at once. If all were runnable together, a heartbeat would wait behind every one of
//! them, and agents would leave a busy manager as if it hung. A turn is not a lock, so a blocked session delays no other.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use swarm_env::AsyncTaskScope;
use tokio::sync::oneshot;

/// The number of sessions that are woken before the runtime reads from the network again.
const SESSIONS_PER_BATCH: usize = 16;

/// The sessions that wait for their turn, each at most once; `None` while no async task wakes them. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct UpdateQueue(Arc<Mutex<Option<VecDeque<oneshot::Sender<()>>>>>);

impl UpdateQueue {
    fn waiting(&self) -> MutexGuard<'_, Option<VecDeque<oneshot::Sender<()>>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn push(&self, scope: &AsyncTaskScope) -> oneshot::Receiver<()> {
        let (wake, turn) = oneshot::channel();
        let mut waiting = self.waiting();
        let is_idle = waiting.is_none();
        waiting.get_or_insert_default().push_back(wake);
        drop(waiting);
        if is_idle {
            // A session starts it, so that it runs on the sessions' runtime.
            scope.spawn("update turns", self.clone().wake_all());
        }
        turn
    }

    /// Waits until the sessions that are in the queue now have had their turns.
    pub(super) async fn wait_for_queued(&self) {
        let (wake, turn) = oneshot::channel();
        let is_queued = self.waiting().as_mut().map(|queue| queue.push_back(wake)).is_some();
        if is_queued {
            turn.await.ok();
        }
    }

    async fn wake_all(self) {
        while self.wake_batch() {
            // Tokio continues this task when its thread has run all others and has polled the sockets.
            tokio::task::yield_now().await;
        }
    }

    /// Returns whether any session was waiting.
    fn wake_batch(&self) -> bool {
        let mut waiting = self.waiting();
        waiting.take_if(|queue| queue.is_empty());
        let Some(queue) = waiting.as_mut() else { return false };
        for wake in queue.drain(..queue.len().min(SESSIONS_PER_BATCH)) {
            // The session may have ended.
            wake.send(()).ok();
        }
        true
    }
}

/// One session's place in the [`UpdateQueue`].
#[derive(Debug, Default)]
pub(super) struct UpdateTurn(Option<oneshot::Receiver<()>>);

impl UpdateTurn {
    /// Waits for the session's turn. If this is cancelled, the session keeps its place.
    pub(super) async fn wait(&mut self, queue: &UpdateQueue, scope: &AsyncTaskScope) {
        self.0.get_or_insert_with(|| queue.push(scope)).await.ok();
        self.0 = None;
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn sessions_get_their_turns_in_batches_even_if_earlier_ones_do_not_use_theirs() {
        let (queue, scope) = (UpdateQueue::default(), AsyncTaskScope::root("test"));
        let mut turns: Vec<UpdateTurn> =
            std::iter::repeat_with(UpdateTurn::default).take(100).collect();
        assert!(turns.iter_mut().all(|it| it.wait(&queue, &scope).now_or_never().is_none()));
        turns[0].wait(&queue, &scope).await;
        assert!(turns[99].wait(&queue, &scope).now_or_never().is_none());
        queue.wait_for_queued().await;
        assert!(turns[99].wait(&queue, &scope).now_or_never().is_some());
        turns[0].wait(&queue, &scope).await;
    }
}

//! The recent events of the cluster in Docker's format, and their delivery to the readers of `GET /events`.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};

use swarm_domain::Timestamp;
use swarm_domain::collections::DynSort as _;
use swarm_env::{AsyncTaskScope, InjectedBug, InjectedFaults};
use swarm_raft::Store;
use tokio::sync::{broadcast, watch};

use super::convert::event::{self, ApiEventMessage};
use crate::ApiDependencies;

/// The number of cluster events that are kept for `GET /events?since=`, and that can be queued for a slow client. The
/// loss of a node causes one event for each service on it, so the number is higher than dockerd's 256.
const HISTORY_SIZE: usize = 4_096;

/// The hub that keeps recent cluster events and sends new ones to all readers.
#[derive(Clone, Debug)]
pub(crate) struct EventHub {
    sender: broadcast::Sender<Arc<ApiEventMessage>>,
    history: Arc<Mutex<VecDeque<Arc<ApiEventMessage>>>>,
}

impl EventHub {
    /// Starts the async task that publishes changes of the replicated store as events whenever this node is a manager.
    pub(crate) fn start(deps: &ApiDependencies, scope: &AsyncTaskScope) -> Self {
        let hub = Self { sender: broadcast::Sender::new(HISTORY_SIZE), history: Arc::default() };
        scope.spawn("events", hub.clone().follow(deps.store.clone(), deps.env.faults));
        hub
    }

    async fn follow(self, mut stores: watch::Receiver<Option<Store>>, faults: InjectedFaults) {
        loop {
            let store = stores.borrow_and_update().clone();
            let Some(store) = store else {
                if stores.changed().await.is_err() {
                    return;
                }
                continue;
            };
            tokio::select! {
                biased;
                changed = stores.changed() => if changed.is_err() { return },
                () = self.follow_one(&store, faults) => {
                    // The store is closing; `stores` announces the next one.
                    if stores.changed().await.is_err() { return }
                }
            }
        }
    }

    async fn follow_one(&self, store: &Store, faults: InjectedFaults) {
        let mut events = store.events();
        let mut earlier = store.view();
        loop {
            match events.recv().await {
                Ok(batch) => {
                    let view = store.view();
                    let is_lost = view.position.index.is_multiple_of(32);
                    if is_lost && faults.has(InjectedBug::ApiEventLost) {
                        continue;
                    }
                    let changes =
                        batch.iter().filter_map(|it| event::docker_event(it, &view, &earlier));
                    let mut messages: Vec<_> =
                        changes.chain(event::eviction_events(&batch, &view)).collect();
                    messages.dyn_sort_by_key(|message| message.at);
                    messages.into_iter().for_each(|message| self.publish(Arc::new(message)));
                    earlier = view;
                }
                Err(broadcast::error::RecvError::Lagged(missed)) => {
                    tracing::warn!(
                        missed,
                        "the event stream lagged behind and skipped state changes"
                    );
                }
                Err(broadcast::error::RecvError::Closed) => return,
            }
        }
    }

    /// Sends a cluster event to all subscribers, and keeps it for later `GET /events?since=` requests.
    pub(crate) fn publish(&self, message: Arc<ApiEventMessage>) {
        let mut history = self.history.lock().unwrap_or_else(PoisonError::into_inner);
        if history.len() == HISTORY_SIZE {
            history.pop_front();
        }
        history.push_back(Arc::clone(&message));
        // Sending fails only when nobody reads events, which is no error.
        drop(self.sender.send(message));
    }

    /// Returns the buffered events since a given time and a receiver for all later events. No event is lost between the
    /// two.
    pub(crate) fn subscribe(
        &self,
        since: Option<Timestamp>,
    ) -> (Vec<Arc<ApiEventMessage>>, broadcast::Receiver<Arc<ApiEventMessage>>) {
        let history = self.history.lock().unwrap_or_else(PoisonError::into_inner);
        let receiver = self.sender.subscribe();
        let past = since.map_or_else(Vec::new, |since| {
            history.iter().filter(|message| message.at >= since).cloned().collect()
        });
        (past, receiver)
    }
}

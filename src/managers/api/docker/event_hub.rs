//! The recent events of the cluster in Docker's format, and their delivery to the readers of `GET /events`.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use swarm_domain::Timestamp;
use swarm_domain::collections::DynSort as _;
use swarm_env::{AsyncTaskScope, InjectedBug, InjectedFaults};
use swarm_raft::{EventBacklog, Store};
use swarm_state::{Event, View};
use tokio::sync::{broadcast, watch};

use super::convert::event::{self, ApiEventMessage, SpecsOfEvents};
use crate::ApiDependencies;

/// The number of cluster events that are kept for `GET /events?since=`, and that can be queued for a slow client. The
/// loss of a node causes one event for each service on it, so the number is higher than dockerd's 256.
const HISTORY_SIZE: usize = 4_096;

/// The age, at the end of the replayed log, up to which its events are kept. No relay waits that long.
const MAX_REPLAYED_AGE: Duration = Duration::from_secs(300);

/// Past events, and a receiver for all later ones.
pub(crate) type EventSubscription =
    (Vec<Arc<ApiEventMessage>>, broadcast::Receiver<Arc<ApiEventMessage>>);

/// The events that the store applied while it opened. They continue the streams that an earlier daemon began.
#[derive(Debug)]
struct ReplayedEvents {
    /// Events up to this time may be missing.
    after: Timestamp,
    messages: Vec<Arc<ApiEventMessage>>,
}

impl ReplayedEvents {
    fn read(backlog: &mut EventBacklog, view: &View, specs: &mut SpecsOfEvents) -> Self {
        let (mut after, mut batches, mut has_gap) = (backlog.after, Vec::new(), false);
        loop {
            match backlog.events.try_recv() {
                Ok(batch) => {
                    let at = batch.last().map_or(after, |it| it.at);
                    if std::mem::take(&mut has_gap) || view.clock.since(at) > MAX_REPLAYED_AGE {
                        after = at;
                    } else {
                        specs.add(&batch);
                        batches.push(batch);
                    }
                }
                Err(broadcast::error::TryRecvError::Lagged(_)) => has_gap = true,
                Err(_) => break,
            }
        }
        // The spec of a service that is older than the backlog shows only in its removal, after the service's last event.
        let kept = batches.iter().flat_map(|it| messages(it, view, specs)).map(Arc::new).collect();
        batches.iter().for_each(|it| specs.forget_removed(it));
        Self { after, messages: kept }
    }
}

fn messages(batch: &[Event], view: &View, specs: &SpecsOfEvents) -> Vec<ApiEventMessage> {
    let changes = batch.iter().filter_map(|it| event::docker_event(it, view, specs));
    let mut messages: Vec<_> = changes.chain(event::eviction_events(batch, view)).collect();
    messages.dyn_sort_by_key(|message| message.at);
    messages
}

/// The hub that keeps recent cluster events and sends new ones to all readers.
#[derive(Clone, Debug)]
pub(crate) struct EventHub {
    sender: broadcast::Sender<Arc<ApiEventMessage>>,
    history: Arc<Mutex<VecDeque<Arc<ApiEventMessage>>>>,
    replayed: watch::Sender<Option<ReplayedEvents>>,
}

impl EventHub {
    /// Starts the async task that publishes changes of the replicated store as events whenever this node is a manager.
    pub(crate) fn start(deps: &ApiDependencies, scope: &AsyncTaskScope) -> Self {
        let hub = Self {
            sender: broadcast::Sender::new(HISTORY_SIZE),
            history: Arc::default(),
            replayed: watch::Sender::default(),
        };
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
        let mut backlog = store.events_with_backlog();
        let view = store.view();
        let mut specs = SpecsOfEvents::new(&view);
        self.replayed.send_replace(Some(ReplayedEvents::read(&mut backlog, &view, &mut specs)));
        drop(view);
        loop {
            match backlog.events.recv().await {
                Ok(batch) => {
                    let view = store.view();
                    let is_lost = view.position.index.is_multiple_of(32);
                    if is_lost && faults.has(InjectedBug::ApiEventLost) {
                        continue;
                    }
                    specs.add(&batch);
                    let messages = messages(&batch, &view, &specs);
                    specs.forget_removed(&batch);
                    messages.into_iter().for_each(|message| self.publish(Arc::new(message)));
                }
                Err(broadcast::error::RecvError::Lagged(missed)) => {
                    specs = SpecsOfEvents::new(&store.view());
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
        let mut history = self.history.lock();
        if history.len() == HISTORY_SIZE {
            history.pop_front();
        }
        history.push_back(Arc::clone(&message));
        // Sending fails only when nobody reads events, which is no error.
        drop(self.sender.send(message));
    }

    /// Like [`Self::subscribe`], on a manager, for a stream that another daemon has served until `interrupted`. Returns `None`
    /// if some of the events since then are no longer known.
    pub(crate) async fn resume(
        &self,
        since: Timestamp,
        interrupted: Timestamp,
    ) -> Option<EventSubscription> {
        let mut replayed = self.replayed.subscribe();
        let (after, mut past) = replayed
            .wait_for(Option::is_some)
            .await
            .ok()?
            .as_ref()
            .map(|it| (it.after, it.messages.clone()))?;
        let (recent, receiver) = self.subscribe(Some(Timestamp(0)));
        let after =
            recent.first().filter(|_| recent.len() == HISTORY_SIZE).map_or(after, |it| it.at);
        past.extend(recent);
        past.retain(|it| it.at >= since);
        (after < interrupted).then_some((past, receiver))
    }

    /// Returns the buffered events since a given time and a receiver for all later events. No event is lost between the
    /// two.
    pub(crate) fn subscribe(&self, since: Option<Timestamp>) -> EventSubscription {
        let history = self.history.lock();
        let receiver = self.sender.subscribe();
        let past = since.map_or_else(Vec::new, |since| {
            history.iter().filter(|message| message.at >= since).cloned().collect()
        });
        (past, receiver)
    }
}

#[cfg(test)]
mod tests {
    use swarm_domain::{Labels, ServiceSpec};
    use swarm_state::fixtures::{commit, create, service, service_id, small, version};
    use swarm_state::{Change, ObjectKey, Precondition};

    use super::*;

    #[test]
    fn the_events_of_a_service_that_is_already_gone_have_its_labels() {
        let mut state = small();
        let mut specs = SpecsOfEvents::new(&state);
        let labels = Labels::from([("com.docker.stack.namespace".to_owned(), "shop".to_owned())]);
        let spec = ServiceSpec { labels: labels.clone(), ..ServiceSpec::default() };
        let keys = [ObjectKey::Service(service_id(2)), ObjectKey::SpecVersion(service_id(2), 1)];
        let batches = [
            vec![create(service(2, 1)), create(version(2, 1, spec))],
            keys.map(|key| Change::Delete { key, expect: Precondition::Any }).into(),
        ];
        let batches = batches.map(|changes| commit(&mut state, changes).1);
        let view = View::new(state);
        for (batch, action) in batches.iter().zip(["create", "remove"]) {
            specs.add(batch);
            let [message] = &messages(batch, &view, &specs)[..] else { panic!("{batch:?}") };
            assert_eq!((message.action, &message.labels), (action, &labels));
            specs.forget_removed(batch);
        }
    }
}

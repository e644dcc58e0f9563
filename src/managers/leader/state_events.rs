//! Turns the store's events into the objects that the planner must examine.

use std::sync::Arc;

use swarm_planner::ObjectsToReplan;
use swarm_raft::Store;
use swarm_state::Event;
use tokio::sync::broadcast::Receiver;
use tokio::sync::broadcast::error::TryRecvError;

/// Takes the queued events and marks the affected objects for the next run of the planner. Returns whether there were any.
pub(super) fn drain(
    events: &mut Receiver<Arc<Vec<Event>>>,
    store: &Store,
    dirty: &mut ObjectsToReplan,
) -> bool {
    let mut has_events = false;
    loop {
        match events.try_recv() {
            Ok(batch) => dirty.merge(ObjectsToReplan::from_events(&store.view(), &batch)),
            Err(TryRecvError::Lagged(_)) => *dirty = ObjectsToReplan::All,
            Err(TryRecvError::Empty | TryRecvError::Closed) => return has_events,
        }
        has_events = true;
    }
}

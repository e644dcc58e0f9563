//! The newest snapshot of the cluster state, with the data that all agent sessions derive from it, so that this data is
//! computed only once.
//!
//! Changes of a node's own tasks are sent as soon as they are committed. The endpoints that nodes share change for all
//! nodes with every task that starts or ends, so their updates are rate-limited, and each diff is computed once for all
//! sessions that need it.

use std::sync::Arc;
use std::time::Duration;

use swarm_domain::Node;
use swarm_domain::node::ManagerStatus;
use swarm_env::{AsyncTaskScope, Clock, Env, Instant};
use swarm_raft::Store;
use swarm_state::assignment::AssignmentIndex;
use swarm_state::{State, View};
use swarm_wire::node::ManagerAddr;
use tokio::sync::watch;

use super::shared_diffs::EncodedSharedDiffs;
use super::update_turns::UpdateQueue;

/// Maximum interval between two updates of the service endpoints that are sent to all nodes. It is short enough that the
/// removal of a task's address reaches all nodes well before the task is stopped (`Timing::drain`).
const MAX_ENDPOINT_INTERVAL: Duration = Duration::from_millis(100);
/// Minimum interval between two updates of the service endpoints that are sent to all nodes, since each update makes the
/// nodes change their firewall rules.
const MIN_ENDPOINT_INTERVAL: Duration = Duration::from_millis(20);
/// After a new snapshot of the cluster state is published to the agent sessions, the next one is delayed by this time
/// multiplied by the number of open sessions. Each snapshot wakes all sessions, so the delay leaves CPU time for Raft and
/// lets further commits be batched.
const DELAY_PER_SESSION: Duration = Duration::from_micros(250);

/// A snapshot of the cluster state, with the service endpoints and manager addresses that all agent sessions need. Cheap
/// to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct StateFeedSnapshot {
    pub(crate) index: AssignmentIndex,
    /// The managers an agent may connect to.
    pub(crate) managers: Arc<[ManagerAddr]>,
    pub(super) shared_diffs: Arc<EncodedSharedDiffs>,
}

impl StateFeedSnapshot {
    fn next(&self, index: AssignmentIndex) -> Self {
        let managers = managers(index.view());
        let is_same = *self.managers == *managers;
        let managers = if is_same { Arc::clone(&self.managers) } else { managers.into() };
        let (before, now) = (self.index.shared(), index.shared());
        let shared_diffs = if Arc::ptr_eq(before, now) {
            Arc::clone(&self.shared_diffs)
        } else {
            Arc::new(self.shared_diffs.next(before, now))
        };
        Self { index, managers, shared_diffs }
    }
}

/// Publishes the newest cluster state to the agent sessions as a [`StateFeedSnapshot`]. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct ClusterStateFeed {
    frames: watch::Receiver<StateFeedSnapshot>,
}

impl ClusterStateFeed {
    /// Returns a watch receiver that always has the newest state snapshot.
    pub(crate) fn watch(&self) -> watch::Receiver<StateFeedSnapshot> {
        self.frames.clone()
    }
}

/// Starts the async task that publishes a [`StateFeedSnapshot`] when the cluster state in the store changes.
pub(crate) fn start(
    store: &Store,
    env: &Env,
    updates: UpdateQueue,
    scope: &AsyncTaskScope,
) -> ClusterStateFeed {
    let mut views = store.watch();
    let view = views.borrow_and_update().clone();
    let (sender, frames) =
        watch::channel(StateFeedSnapshot::default().next(AssignmentIndex::new(&view)));
    scope.spawn("feed", follow(views, sender, updates, Arc::clone(&env.clock), scope.clone()));
    ClusterStateFeed { frames }
}

async fn follow(
    mut views: watch::Receiver<View>,
    sender: watch::Sender<StateFeedSnapshot>,
    updates: UpdateQueue,
    clock: Arc<dyn Clock>,
    scope: AsyncTaskScope,
) {
    let (mut updated_at, mut others_wait, mut cooldown) =
        (Instant::default(), false, Duration::ZERO);
    let mut pace = MAX_ENDPOINT_INTERVAL;
    // The first view since the last update of the shared endpoints.
    let mut oldest = None;
    loop {
        let pause = updated_at.after(pace).since(clock.instant());
        tokio::select! {
            biased;
            changed = views.changed() => if changed.is_err() { return },
            () = clock.sleep(pause), if others_wait => {}
        }
        let view = views.borrow_and_update().clone();
        let before = sender.borrow().clone();
        let shared = before.index.shared();
        let now = clock.instant();
        // The first task of a node in a network waits for that network's endpoints, so a new
        // network shortens the interval; with few sessions an update is cheap.
        let grows = !view.network_nodes.differences(&shared.gateways).is_empty();
        let least = if grows { Duration::ZERO } else { MIN_ENDPOINT_INTERVAL };
        pace = MAX_ENDPOINT_INTERVAL.min(least.max(cooldown * 10));
        others_wait = now < updated_at.after(pace);
        let committed = *oldest.get_or_insert(now);
        let (mut index, next) = (before.index.clone(), view.clone());
        let advance = move || {
            index.update_tasks(&next);
            if !others_wait {
                index.update_endpoints();
            }
            index
        };
        let index = if view.is_large() { scope.blocking(advance).await } else { Some(advance()) };
        let Some(index) = index else { return };
        if !others_wait {
            oldest = None;
            // The commit before a task's shutdown often changes no endpoint.
            if !index.shared().differences(shared).is_empty() {
                updated_at = now;
                let waited = now.since(committed).as_micros();
                tracing::debug!(index = view.position.index, waited, "endpoints have changed");
            }
        }
        if sender.send(before.next(index)).is_err() {
            return;
        }
        cooldown = DELAY_PER_SESSION * u32::try_from(sender.receiver_count()).unwrap_or(u32::MAX);
        clock.sleep(cooldown).await;
        // On a busy manager, this makes for fewer and larger snapshots, and sessions that share one diff.
        updates.wait_for_queued().await;
    }
}

fn managers(state: &State) -> Vec<ManagerAddr> {
    let address = |(node, part): (&Arc<Node>, ManagerStatus)| ManagerAddr {
        node: node.id.encode(),
        addr: part.addr.to_string(),
    };
    state.managers().map(address).collect()
}

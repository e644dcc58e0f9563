//! The newest snapshot of the cluster state, with the data that all agent sessions derive from it, so that this data is
//! computed only once.
//!
//! All sessions are updated in rounds, whose rate falls with their number. The endpoints that nodes share change for all nodes
//! with every task that starts or ends, so each diff is computed once for all sessions that need it. A few nodes that have
//! tasks to start need not wait for a round.
//!
//! A round begins every 20 to 100 ms. The next version is published when all sessions have had their turns, so a busy manager
//! sends fewer and larger diffs. The removal of an endpoint ends the pause after a slow round.
//!
//! Every node is sent the addresses of all others, so the traffic of a cluster's first start grows with the square of its size.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use swarm_domain::node::ManagerStatus;
use swarm_domain::{Node, NodeId, TaskState};
use swarm_env::{AsyncTaskScope, Clock, Env, Instant};
use swarm_raft::Store;
use swarm_state::assignment::{AssignmentIndex, SharedItems};
use swarm_state::network::endpoints::has_withdrawn_task;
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
/// The minimum time between two rounds, for each open session. It leaves CPU time for Raft, and lets commits be batched.
const DELAY_PER_SESSION: Duration = Duration::from_micros(250);
/// After a slow round, the next one waits for this multiple of its duration, so that rounds do not take all CPU time.
const PAUSE_PER_ROUND_TIME: u32 = 3;
/// No pause puts two rounds further apart, since an agent that connects with a later state waits for the next one.
const MAX_ROUND_INTERVAL: Duration = Duration::from_secs(4);
/// With fewer sessions, the next round comes so soon that an extra update would only cost the node another disk write.
const MIN_SESSIONS_TO_EXPEDITE: usize = 20;
/// The number of nodes that may be updated out of turn between two rounds.
const MAX_EXPEDITED_NODES: usize = 64;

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
        let shared_diffs = if now.is_unchanged_since(before) {
            Arc::clone(&self.shared_diffs)
        } else {
            Arc::new(self.shared_diffs.next(now))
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
    let (clock, scope) = (Arc::clone(&env.clock), scope.clone());
    let publisher = Publisher { views, sender, updates, clock, scope: scope.clone() };
    scope.spawn("feed", async move {
        publisher.run().await;
    });
    ClusterStateFeed { frames }
}

struct Publisher {
    views: watch::Receiver<View>,
    sender: watch::Sender<StateFeedSnapshot>,
    updates: UpdateQueue,
    clock: Arc<dyn Clock>,
    scope: AsyncTaskScope,
}

/// The assignments that a new snapshot brings up to date.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Extent {
    OwnItems,
    All,
}

impl Publisher {
    /// Runs until the store or the dispatcher has stopped.
    async fn run(mut self) -> Option<()> {
        let (mut updated_at, mut extent, mut cooldown) =
            (Instant::default(), Extent::All, Duration::ZERO);
        let (mut pace, mut changed_nodes) = (MAX_ENDPOINT_INTERVAL, BTreeSet::new());
        // The first view since the last update of the shared endpoints.
        let mut oldest = None;
        loop {
            let pause = updated_at.after(pace).since(self.clock.instant());
            tokio::select! {
                biased;
                changed = self.views.changed() => changed.ok()?,
                () = self.clock.sleep(pause), if extent == Extent::OwnItems => {}
            }
            let view = self.views.borrow_and_update().clone();
            let (shared, now) = (self.shared_items(), self.clock.instant());
            // The first task of a node in a network waits for that network's endpoints, so a new
            // network shortens the interval; with few sessions an update is cheap.
            let grows = view.network_nodes.changes_since(&shared.gateways).next().is_some();
            let least = if grows { Duration::ZERO } else { MIN_ENDPOINT_INTERVAL };
            pace = MAX_ENDPOINT_INTERVAL.min(least.max(cooldown * 10));
            extent = if now < updated_at.after(pace) { Extent::OwnItems } else { Extent::All };
            let (committed, index) = (*oldest.get_or_insert(now), view.position.index);
            changed_nodes.extend(self.publish(view, extent).await?);
            if extent == Extent::All {
                oldest = None;
                // The commit before a task's shutdown often changes no endpoint.
                if !self.shared_items().is_unchanged_since(&shared) {
                    updated_at = now;
                    let waited = now.since(committed).as_micros();
                    tracing::debug!(index, waited, "endpoints have changed");
                }
            }
            let (sessions, started) = (self.updates.push_all(), self.clock.instant());
            cooldown = DELAY_PER_SESSION * u32::try_from(sessions).unwrap_or(u32::MAX);
            let nodes = std::mem::take(&mut changed_nodes);
            if sessions >= MIN_SESSIONS_TO_EXPEDITE && extent == Extent::All {
                self.expedite(nodes, MAX_EXPEDITED_NODES);
                changed_nodes = self.pause_after_round(cooldown).await?;
            }
            self.clock.sleep(started.after(cooldown).since(self.clock.instant())).await;
            // On a busy manager, this makes for fewer and larger snapshots, and sessions that share one diff.
            self.updates.wait_for_queued().await;
        }
    }

    fn shared_items(&self) -> Arc<SharedItems> {
        Arc::clone(self.sender.borrow().index.shared())
    }

    /// Publishes a view without waking the sessions. Returns the nodes whose tasks have changed.
    async fn publish(&self, view: View, extent: Extent) -> Option<BTreeSet<NodeId>> {
        let (sender, is_large) = (self.sender.clone(), view.is_large());
        let advance = move || {
            let before = sender.borrow().clone();
            let mut index = before.index.clone();
            let nodes = index.update_tasks(&view);
            if extent == Extent::All {
                index.update_endpoints();
            }
            sender.send(before.next(index)).ok().map(|()| nodes)
        };
        if is_large { self.scope.blocking(advance).await? } else { advance() }
    }

    /// Wakes the sessions of those nodes that have a task to start, unless the nodes are more than `limit`. A task that stops
    /// gains nothing, since all nodes must first remove its endpoints.
    fn expedite(&self, mut nodes: BTreeSet<NodeId>, limit: usize) {
        if nodes.len() <= limit {
            let view = self.sender.borrow().index.view().clone();
            nodes.retain(|node| {
                view.tasks_on(*node).any(|it| it.is_live() && it.status.state < TaskState::Running)
            });
            self.updates.wake(&nodes);
        }
    }

    /// Waits until a round is over and its pause has passed, or until a task must be taken out of load balancing. Expedites some
    /// nodes meanwhile, and returns them, since they may still need a network.
    async fn pause_after_round(&self, cooldown: Duration) -> Option<BTreeSet<NodeId>> {
        let (mut views, mut changed_nodes) = (self.views.clone(), BTreeSet::new());
        let (mut before, mut limit) =
            (self.sender.borrow().index.view().clone(), MAX_EXPEDITED_NODES);
        let mut pause = pin!(async {
            let started = self.clock.instant();
            self.updates.wait_for_queued().await;
            let took = self.clock.instant().since(started);
            self.clock
                .sleep(
                    MAX_ROUND_INTERVAL
                        .saturating_sub(took)
                        .min(took * PAUSE_PER_ROUND_TIME)
                        .max(cooldown.saturating_sub(took)),
                )
                .await;
        });
        loop {
            tokio::select! {
                biased;
                () = &mut pause => return Some(changed_nodes),
                changed = views.changed() => changed.ok()?,
            }
            let view = views.borrow_and_update().clone();
            if has_withdrawn_task(&view, &std::mem::replace(&mut before, view.clone())) {
                return Some(changed_nodes);
            }
            if limit > 0 {
                let nodes = self.publish(view, Extent::OwnItems).await?;
                changed_nodes.extend(&nodes);
                let left = limit.saturating_sub(nodes.len());
                self.expedite(nodes, std::mem::replace(&mut limit, left));
            }
        }
    }
}

fn managers(state: &State) -> Vec<ManagerAddr> {
    let address = |(node, part): (&Arc<Node>, ManagerStatus)| ManagerAddr {
        node: node.id.encode(),
        addr: part.addr.to_string(),
    };
    state.managers().map(address).collect()
}

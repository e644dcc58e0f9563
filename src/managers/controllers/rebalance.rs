//! Moves tasks to less loaded nodes, if the cluster label `swarm.rebalance` is `true`.

use std::sync::Arc;
use std::time::Duration;

use swarm_app::services::rebalance::move_changes;
use swarm_app::{App, ChangeOrigin};
use swarm_domain::Service;
use swarm_raft::Store;
use swarm_state::scheduling::rebalance::TaskMove;

use crate::periodic::repeat_while_leading;

/// How often automatic rebalancing checks for tasks to move.
const POLL_INTERVAL: Duration = Duration::from_secs(30);
/// How long a node must have been ready before tasks are moved to it automatically.
const NODE_STABILIZATION_DELAY: Duration = Duration::from_secs(60);

/// Rebalances periodically while this manager is the leader and automatic rebalancing is enabled.
pub(crate) async fn run(app: App) {
    repeat_while_leading(&app, POLL_INTERVAL, |store| rebalance_if_enabled(&app, store)).await;
}

async fn rebalance_if_enabled(app: &App, store: Store) {
    let (view, now) = (store.view(), app.env.clock.now());
    let is_wanted = view.cluster.as_ref().is_some_and(|it| it.spec.rebalances());
    let has_pending_move =
        |it: &Arc<Service>| it.slot_commands.iter().any(|order| order.to.is_some());
    if !is_wanted || view.services.values().any(has_pending_move) {
        return;
    }
    let is_steady = |shift: &TaskMove| {
        view.node(shift.to.0)
            .is_some_and(|it| now.since(it.status.since) >= NODE_STABILIZATION_DELAY)
    };
    let moves: Vec<TaskMove> = view.rebalancing_moves().into_iter().filter(is_steady).collect();
    if moves.is_empty() {
        return;
    }
    tracing::info!(tasks = moves.len(), "rebalancing: moving tasks to less loaded nodes");
    let ordered = app.change(&ChangeOrigin::daemon(), |read| Ok(move_changes(read, &moves))).await;
    if let Err(error) = ordered {
        tracing::warn!(%error, "failed to rebalance tasks");
    }
}

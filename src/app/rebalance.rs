//! Rebalancing: moves tasks to less loaded nodes, such as nodes that have come back. It runs on request, or automatically
//! if the cluster label `swarm.rebalance` is `true`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use swarm_domain::{Format, Service, ServiceId};
use swarm_raft::Store;
use swarm_state::rebalance::TaskMove;
use swarm_state::{Change, Object, Precondition};

use super::error::Error;
use super::{App, ChangeOrigin, RequestStateSnapshot, admit};

/// How often automatic rebalancing checks for tasks to move.
const POLL_INTERVAL: Duration = Duration::from_secs(30);
/// How long a node must have been ready before tasks are moved to it automatically.
const NODE_STABILIZATION_DELAY: Duration = Duration::from_secs(60);

/// Starts rebalancing. Returns the planned task moves and the state snapshot from which they were computed.
pub async fn start(
    app: &App,
    by: &ChangeOrigin,
) -> Result<(RequestStateSnapshot, Vec<TaskMove>), Error> {
    let read = app.read_to_change().await?;
    admit::require_format(&read.view, Format::PLACES, "task moves")?;
    let moves = read.view.rebalancing_moves();
    app.change(by, |read| Ok(move_changes(read, &moves))).await?;
    Ok((read, moves))
}

/// Returns the state changes that record the planned task moves in the affected services.
fn move_changes(read: &RequestStateSnapshot, moves: &[TaskMove]) -> Vec<Change> {
    let mut changed: BTreeMap<ServiceId, Service> = BTreeMap::new();
    for shift in moves {
        let known = changed.remove(&shift.service);
        let stored = || read.view.service(shift.service).map(|it| Service::clone(it));
        if let Some(service) = known.or_else(stored) {
            changed.insert(service.id, service.with_move(shift.slot, shift.to.0));
        }
    }
    let put = |service: Service| {
        let expect = Precondition::At(service.meta.revision);
        Change::Put { object: Object::Service(Arc::new(service)), expect }
    };
    changed.into_values().map(put).collect()
}

/// Rebalances periodically while this manager is the leader and automatic rebalancing is enabled.
pub async fn run(app: App) {
    app.repeat_while_leading(POLL_INTERVAL, |store| rebalance_if_enabled(&app, store)).await;
}

async fn rebalance_if_enabled(app: &App, store: Store) {
    let (view, now) = (store.view(), app.env.clock.now());
    let is_wanted = view.cluster.as_ref().is_some_and(|it| it.spec.rebalances());
    let has_pending_move =
        |it: &Arc<Service>| it.slot_commands.iter().any(|order| order.to.is_some());
    if !is_wanted
        || !view.format().has(Format::PLACES)
        || view.services.values().any(has_pending_move)
    {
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

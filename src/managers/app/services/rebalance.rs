//! Rebalancing: moves tasks to less loaded nodes, such as nodes that have come back. It runs on request, or automatically
//! (`controllers/rebalance`).

use std::collections::BTreeMap;
use std::sync::Arc;

use swarm_domain::{Service, ServiceId};
use swarm_state::scheduling::rebalance::TaskMove;
use swarm_state::{Change, Object, Precondition};

use crate::error::Error;
use crate::{App, ChangeOrigin, RequestStateSnapshot};

/// Starts rebalancing. Returns the planned task moves and the state snapshot from which they were computed.
pub async fn start(
    app: &App,
    by: &ChangeOrigin,
) -> Result<(RequestStateSnapshot, Vec<TaskMove>), Error> {
    let read = app.read_to_change().await?;
    let moves = read.view.rebalancing_moves();
    app.change(by, |read| Ok(move_changes(read, &moves))).await?;
    Ok((read, moves))
}

/// Returns the state changes that record the planned task moves in the affected services.
pub fn move_changes(read: &RequestStateSnapshot, moves: &[TaskMove]) -> Vec<Change> {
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

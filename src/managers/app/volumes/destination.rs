//! Finds the destination of a volume move: if the manager has chosen one that cannot take the data, it tries the next.

use swarm_dispatcher::VolumeTransfer;

use super::moves::{MovePlan, copy_while_running};
use super::steps::{ProgressEvent, ProgressSender};
use crate::{App, Error};

/// The maximum number of nodes that one move tries. An error of the source leaves an incomplete copy on each.
const MAX_DESTINATIONS: usize = 5;

/// Who has chosen the destination of a move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DestinationChoice {
    User,
    Manager,
}

/// Tells the client which volumes and services move where.
pub(super) async fn announce(plan: &MovePlan, steps: &ProgressSender) {
    let MovePlan { host, volumes, services, .. } = plan.clone();
    // Unlike progress, this event is never dropped: a client that reconnects resumes the move to this node.
    steps.0.send(ProgressEvent::Planned { host, volumes, services }).await.ok();
}

/// Copies the images and volumes of a move while its services run, so that a node that fails costs no downtime. Returns the
/// plan for the node that has them, and the open transfers.
pub(super) async fn fill(
    app: &App,
    mut plan: MovePlan,
    choice: DestinationChoice,
    rate: u64,
    steps: &ProgressSender,
) -> Result<(MovePlan, Vec<VolumeTransfer>), Error> {
    let mut failed = Vec::new();
    loop {
        announce(&plan, steps).await;
        let error = match copy_while_running(app, &plan, rate, steps).await {
            Ok(sessions) => return Ok((plan, sessions)),
            Err(error) => error,
        };
        failed.push(plan.to);
        if choice == DestinationChoice::User
            || failed.len() >= MAX_DESTINATIONS
            || steps.is_abandoned()
        {
            return Err(error);
        }
        let view = app.read_to_change().await?.view;
        let Ok(next) = MovePlan::to_best_node(&view, &plan.volumes[0], plan.from, &failed) else {
            return Err(error);
        };
        let text = format!("{error}; trying {} instead of {}", next.host, plan.host);
        steps.0.send(ProgressEvent::Warning(text)).await.ok();
        plan = next;
    }
}

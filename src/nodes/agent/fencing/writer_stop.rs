//! Stops writers at the leader's request, so that their volumes can fail over. The request bypasses the journal, whose disk may
//! be the one that has failed. That is safe because a task's status never goes back: a stopped task is not started again.

use std::collections::BTreeSet;

use bytes::Bytes;
use swarm_domain::{TaskId, TaskState, TaskStatus, Timestamp};
use swarm_wire::node::WriterStop;

use super::status::WriterStopMode;
use crate::channels::TunnelInputs;

/// The error of a task that was stopped in this way.
pub(crate) const STOPPED_FOR_FAILOVER: &str = "stopped: its volume has a fault, and fails over";

pub(crate) async fn begin(channels: &TunnelInputs, request: &WriterStop, now: Timestamp) {
    let ids = |all: &[Bytes]| all.iter().filter_map(|it| TaskId::from_slice(it)).collect();
    let (tasks, unacknowledged): (BTreeSet<_>, BTreeSet<_>) =
        (ids(&request.tasks), ids(&request.unacknowledged));
    let mode = if request.kill { WriterStopMode::Kill } else { WriterStopMode::Graceful };
    let set = channels.assignments.set.borrow().clone();
    channels.fencing.edit_volume_leases(|leases| {
        leases.stops.retain(|task, _| set.task(*task).is_some());
        leases.stops.extend(tasks.iter().map(|task| (*task, mode)));
    });
    // The supervisor passes the request on to the watchdog.
    channels.tasks.notify_task_changed();
    for task in unacknowledged.into_iter().filter(|it| set.task(*it).is_none()) {
        let (message, error) = ("shutdown".to_owned(), STOPPED_FOR_FAILOVER.to_owned());
        let state = TaskState::Shutdown;
        let status = TaskStatus { state, at: now, message, error, ..TaskStatus::default() };
        channels.tasks.report(task, status).await;
    }
}

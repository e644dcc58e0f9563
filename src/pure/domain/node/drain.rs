//! The rules and messages for following the drain of a node, which the command line and the API share.

use serde::{Deserialize, Serialize};

use crate::TaskState;

/// A replacement counts as failing after this many failed attempts, even while another attempt is running. Otherwise a
/// drain would wait for a crash loop forever.
const MAX_FAILED_ATTEMPTS: usize = 2;

/// What happens to a task when its node is drained or otherwise updated. The variants that need attention come first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum TaskRelocationOutcome {
    /// The task keeps running on the drained node until a user intervenes.
    Blocked,
    /// The task stops, and its replacement fits on no node.
    Unschedulable,
    WaitsForVolume,
    /// The task keeps running until its service's disruption budget allows it to stop.
    WaitsForBudget,
    /// The task keeps running until its replacement is ready on another node.
    WaitsForReplacement,
    Stopping,
    Stops,
    /// The task is replaced on another node.
    Moves,
    Starts,
    /// The task is a standalone container, which no drain stops.
    Stays,
}

/// Returns the reason why the replacement for a task is not running: no node is suitable, or its attempts fail.
/// `attempts` has the state and the error of each newer task of the same slot, oldest first.
pub fn replacement_failure<'a>(attempts: &[(TaskState, &'a str)]) -> Option<&'a str> {
    let is_failed = |state| matches!(state, TaskState::Failed | TaskState::Rejected);
    let (state, error) = *attempts.last()?;
    let failures: Vec<_> = attempts.iter().filter(|(state, _)| is_failed(*state)).collect();
    let reason = if (state <= TaskState::Pending && !error.is_empty()) || is_failed(state) {
        Some(error)
    } else {
        failures.last().filter(|_| failures.len() >= MAX_FAILED_ATTEMPTS).map(|(_, error)| *error)
    };
    reason.filter(|reason| !reason.is_empty())
}

/// The number of managers in a cluster, and how many of them remain reachable without one particular manager.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RemainingManagerCounts {
    pub total: usize,
    /// The number of reachable managers other than the drained one.
    pub reachable_others: usize,
}

impl RemainingManagerCounts {
    /// Whether the other managers can elect a leader.
    pub const fn have_quorum(self) -> bool {
        self.reachable_others > self.total / 2
    }
}

/// Returns the message for a node that a drain has emptied, with a warning if the other managers have no quorum without
/// the node. `managers` is `None` for a worker.
pub fn drained_message(node: &str, managers: Option<RemainingManagerCounts>) -> String {
    match managers.filter(|it| !it.have_quorum()) {
        Some(RemainingManagerCounts { total, .. }) => format!(
            "{node} is drained, but it is one of {total} managers and the others have no \
             quorum without it: while its host is off, running tasks continue but the swarm \
             cannot be changed"
        ),
        None => format!("{node} is drained: its host can be switched off"),
    }
}

pub fn down_message(node: &str) -> String {
    format!("{node} is down: its tasks are rescheduled on other nodes")
}

/// Returns the message for tasks that keep running because their replacements cannot start, for the given reasons.
pub fn blocked_replacement_message(reasons: &str) -> String {
    format!(
        "a replacement must run first, and none can start elsewhere: {reasons}; add capacity, or start \
         the nodes that are down; if the update order is start-first, you can also run \
         `swarm service update --update-order stop-first SERVICE`"
    )
}

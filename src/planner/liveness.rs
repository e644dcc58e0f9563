//! Determines from their leases which nodes are reachable.
//!
//! A node whose heartbeats stop is lost. A closed session only means a lost agent, which its host may restart with all
//! containers still running (docs/decisions.md#timings), unless the node announced that it is leaving. A new leader has
//! no leases yet and declares no node down before every node has had time to report. The same holds for a leader whose
//! host had lost its address. If the only manager's address changed, the other nodes cannot learn of it: they count as
//! unknown, not as lost, and keep their tasks.

use std::time::Duration;

use swarm_domain::node::{NodeStatus, Reachability};
use swarm_domain::{Node, NodeId, TaskState, Timestamp};
use swarm_state::ObjectKey;

use super::NodeLivenessLease;
use super::pass::{NodeSummary, PlanningPass};
use super::sorted_cursor::SortedCursor;

/// How long a node may be unreachable before its tasks are orphaned (Docker: `defaultNodeDownPeriod`).
const ORPHAN_TIMEOUT: Duration = Duration::from_secs(24 * 3600);

/// Docker's message for a node whose heartbeats stopped.
const HEARTBEAT_FAILURE: &str = "heartbeat failure";
const CLOSED: &str = NodeStatus::DAEMON_CLOSED;
const LEFT: &str = NodeStatus::LEFT;
const MANAGER_ADDRESS_UNKNOWN: &str = "it does not know the new address of the only manager";

/// The reachability of a node, as derived from its lease.
struct NodeLiveness {
    reachability: Reachability,
    message: &'static str,
    /// The time at which the node's reachability may change unless a heartbeat arrives first.
    until: Option<Timestamp>,
}

pub(super) fn decide(pass: &mut PlanningPass<'_>) {
    // Every planning pass examines every node, so one timer for the earliest deadline is enough.
    let mut next: Option<(Timestamp, NodeId)> = None;
    let mut leases = SortedCursor::new(pass.observed.leases.iter());
    for index in 0..pass.nodes.len() {
        let id = pass.nodes.id(index);
        let NodeSummary { reachability: before, since, .. } = pass.nodes.summaries()[index];
        let found = evaluate_lease(pass, before, leases.get(&id));
        if found.reachability != before {
            let now = pass.now;
            pass.nodes.edit(index, |node| {
                node.status.reachability = found.reachability;
                node.status.since = now;
                found.message.clone_into(&mut node.status.message);
            });
        }
        let until = match found.reachability {
            Reachability::Reachable => found.until,
            Reachability::Unreachable if before == Reachability::Unreachable => {
                Some(since.after(ORPHAN_TIMEOUT))
            }
            Reachability::Unreachable => Some(pass.now.after(ORPHAN_TIMEOUT)),
            Reachability::Unknown => None,
        };
        let until = until.filter(|at| *at > pass.now).map(|at| (at, id));
        if until.is_some() && (next.is_none() || until < next) {
            next = until;
        }
    }
    if let Some((at, id)) = next {
        pass.wake(at, ObjectKey::Node(id));
    }
}

fn evaluate_lease(
    pass: &PlanningPass<'_>,
    before: Reachability,
    lease: Option<&NodeLivenessLease>,
) -> NodeLiveness {
    let timing = &pass.observed.timing;
    let listening_since = pass.observed.leader_since.max(pass.observed.reachable_since);
    let grace_deadline = listening_since.after(timing.new_leader_grace);
    let (until, reason) = match lease {
        None => (grace_deadline, HEARTBEAT_FAILURE),
        Some(NodeLivenessLease { closed_at: Some(closed), left: true, .. }) => (*closed, LEFT),
        Some(NodeLivenessLease { closed_at: Some(closed), .. }) => {
            (closed.after(timing.restart_grace).max(grace_deadline), CLOSED)
        }
        Some(lease) => {
            let lapses = lease.renewed_at.after(timing.lease);
            let until = lapses.max(grace_deadline);
            if pass.now < lapses {
                let reachability = Reachability::Reachable;
                return NodeLiveness { reachability, message: "", until: Some(until) };
            }
            (until, HEARTBEAT_FAILURE)
        }
    };
    let last_heartbeat = lease.map_or_else(Timestamp::default, |lease| lease.renewed_at);
    let is_alone = pass.observed.raft.voters.len() <= 1;
    let has_stale_manager_address =
        is_alone && last_heartbeat < pass.observed.moved_at && reason != LEFT;
    let (reachability, message) = match before {
        Reachability::Reachable if pass.now >= until && has_stale_manager_address => {
            (Reachability::Unknown, MANAGER_ADDRESS_UNKNOWN)
        }
        Reachability::Reachable if pass.now >= until => (Reachability::Unreachable, reason),
        Reachability::Reachable | Reachability::Unknown | Reachability::Unreachable => (before, ""),
    };
    NodeLiveness { reachability, message, until: Some(until) }
}

/// Whether a node is down because its agent exited, so that its host and containers may still run. The node's status
/// message is the only record of this that survives a leader change.
pub(super) fn has_agent_exited(node: &Node) -> bool {
    node.status.message == CLOSED
}

/// Whether the tasks of a node are lost for good: the node was removed or has been down for too
/// long.
pub(super) fn is_permanently_lost(pass: &PlanningPass<'_>, id: NodeId) -> bool {
    pass.nodes.summary(id).is_none_or(|node| is_down_too_long(node, pass.now))
}

fn is_down_too_long(node: &NodeSummary, now: Timestamp) -> bool {
    node.reachability == Reachability::Unreachable && now >= node.since.after(ORPHAN_TIMEOUT)
}

/// The nodes that have been down for too long and have tasks that are not marked as orphaned yet.
pub(super) fn nodes_to_orphan<'a>(pass: &'a PlanningPass<'_>) -> impl Iterator<Item = NodeId> + 'a {
    let waits =
        |id: NodeId| pass.view.tasks_on(id).any(|task| task.status.state <= TaskState::Running);
    let lost = pass.nodes.matching(|node| is_down_too_long(node, pass.now));
    lost.map(|node| node.id).filter(move |id| waits(*id))
}

//! Determines from their leases which nodes are reachable.
//!
//! A node whose heartbeats stop is lost. A closed session only means a lost agent, which its host may restart with all
//! containers still running (docs/contributing/decisions.md#timings), unless the node announced that it is leaving. Only time in
//! which the managers were listening counts: a node that has lost its manager, or has not reached a new leader yet, gets the time
//! to find another. If the only manager's address changed, the other nodes cannot learn of it: they count as unknown, not as
//! lost, and keep their tasks.

use std::time::Duration;

use swarm_domain::node::{Reachability, UnreachableReason};
use swarm_domain::{NodeId, TaskState, Timestamp};
use swarm_state::ObjectKey;

use super::holds::{self, LivenessChanges};
use crate::NodeLivenessLease;
use crate::pass::sorted_cursor::SortedCursor;
use crate::pass::{NodeSummary, PlanningPass};

/// How long a node may be unreachable before its tasks are orphaned (Docker: `defaultNodeDownPeriod`).
const ORPHAN_TIMEOUT: Duration = Duration::from_secs(24 * 3600);

/// The reachability of a node, as derived from its lease.
struct NodeLiveness {
    reachability: Reachability,
    reason: Option<UnreachableReason>,
    /// The time at which the node's reachability may change unless a heartbeat arrives first.
    until: Option<Timestamp>,
}

pub(crate) fn decide(pass: &mut PlanningPass<'_>) {
    // Every planning pass examines every node, so one timer for the earliest deadline is enough.
    let mut next: Option<(Timestamp, NodeId)> = None;
    let mut leases = SortedCursor::new(pass.observed.leases.iter());
    let mut changes = LivenessChanges::default();
    for index in 0..pass.nodes.len() {
        let id = pass.nodes.id(index);
        let NodeSummary { reachability: before, since, .. } = pass.nodes.summaries()[index];
        let lease = leases.get(&id);
        let found = evaluate_lease(pass, index, lease);
        if found.reachability == Reachability::Reachable
            && found.until.is_some_and(|at| at <= holds::soon(pass))
        {
            changes.late += 1;
        }
        if found.reachability != before {
            if found.reachability == Reachability::Unreachable
                && found.reason != Some(UnreachableReason::Left)
            {
                changes.lost.push(index);
            }
            changes.returned.extend(pass.nodes.at(index).status.hold.map(|_| since));
            let now = pass.now;
            let is_unheard = lease.is_none() && found.reachability == Reachability::Unreachable;
            let unheard_since = pass.observed.outage_start.filter(|_| is_unheard);
            pass.nodes.edit(index, |node| {
                node.status.hold = None;
                node.status.unheard_since = unheard_since;
                node.status.reachability = found.reachability;
                node.status.since = now;
                node.status.set_reason(found.reason);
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
        pass.next_lease_check = Some(at);
        // With the node, the next pass examines all tasks of its services, and those of every global service.
        if !pass.view.is_large() {
            pass.wake(at, ObjectKey::Node(id));
        }
    }
    holds::decide(pass, &changes);
}

/// Returns the time at which a node is down unless it sends a heartbeat, and the reason.
fn deadline(
    pass: &PlanningPass<'_>,
    index: usize,
    lease: Option<&NodeLivenessLease>,
) -> (Timestamp, UnreachableReason) {
    let observed = pass.observed;
    let timing = &pass.observed.timing;
    let stretched = |timeout: Duration| timeout.saturating_mul(1 + observed.stalls);
    let listening_since = observed.leader_since.max(observed.reachable_since);
    let earliest = listening_since.after(timing.new_leader_grace);
    let reconnected_by = |since: Timestamp| since.after(stretched(timing.restart_grace));
    match lease {
        // A manager that Raft does not reach either has two witnesses against it.
        None if is_silent_voter(pass, index) => (earliest, UnreachableReason::HeartbeatFailure),
        None => (reconnected_by(listening_since), UnreachableReason::HeartbeatFailure),
        Some(NodeLivenessLease { closed_at: Some(closed), left: true, .. }) => {
            (*closed, UnreachableReason::Left)
        }
        Some(NodeLivenessLease { closed_at: Some(closed), unobserved, .. }) => (
            reconnected_by(closed.after(*unobserved)).max(earliest),
            UnreachableReason::DaemonClosed,
        ),
        Some(NodeLivenessLease { unreported_since: Some(since), .. }) => {
            (reconnected_by(*since).max(earliest), UnreachableReason::HeartbeatFailure)
        }
        Some(lease) => {
            let lapses = lease.renewed_at.after(lease.unobserved).after(stretched(timing.lease));
            (lapses.max(earliest), UnreachableReason::HeartbeatFailure)
        }
    }
}

fn is_silent_voter(pass: &PlanningPass<'_>, index: usize) -> bool {
    let raft = &pass.observed.raft;
    let is_silent = |id| raft.silent.contains(&id) && raft.voters.contains(&id);
    pass.nodes.summaries()[index].has_manager_status
        && pass.nodes.at(index).manager.is_some_and(|it| is_silent(it.raft_id))
}

fn evaluate_lease(
    pass: &PlanningPass<'_>,
    index: usize,
    lease: Option<&NodeLivenessLease>,
) -> NodeLiveness {
    let before = pass.nodes.summaries()[index].reachability;
    let length = pass.observed.timing.lease;
    let (until, reason) = deadline(pass, index, lease);
    if lease.is_some_and(|it| it.closed_at.is_none() && pass.now < it.renewed_at.after(length)) {
        return NodeLiveness {
            reachability: Reachability::Reachable,
            reason: None,
            until: Some(until),
        };
    }
    let last_heartbeat = lease.map_or_else(Timestamp::default, |lease| lease.renewed_at);
    let is_alone = pass.observed.raft.voters.len() <= 1;
    let has_stale_manager_address =
        is_alone && last_heartbeat < pass.observed.moved_at && reason != UnreachableReason::Left;
    let (reachability, reason) = match before {
        Reachability::Reachable if pass.now >= until && has_stale_manager_address => {
            (Reachability::Unknown, Some(UnreachableReason::ManagerAddressUnknown))
        }
        Reachability::Reachable if pass.now >= until => (Reachability::Unreachable, Some(reason)),
        Reachability::Reachable | Reachability::Unknown | Reachability::Unreachable => {
            (before, None)
        }
    };
    NodeLiveness { reachability, reason, until: Some(until) }
}

/// Whether the tasks of a node are lost for good: the node was removed or has been down for too
/// long.
pub(crate) fn is_permanently_lost(pass: &PlanningPass<'_>, id: NodeId) -> bool {
    pass.nodes.summary(id).is_none_or(|node| is_down_too_long(node, pass.now))
}

fn is_down_too_long(node: &NodeSummary, now: Timestamp) -> bool {
    node.reachability == Reachability::Unreachable && now >= node.since.after(ORPHAN_TIMEOUT)
}

/// The nodes that have been down for too long and have tasks that are not marked as orphaned yet.
pub(crate) fn nodes_to_orphan<'a>(pass: &'a PlanningPass<'_>) -> impl Iterator<Item = NodeId> + 'a {
    let waits =
        |id: NodeId| pass.view.tasks_on(id).any(|task| task.status.state <= TaskState::Running);
    let lost = pass.nodes.matching(|node| is_down_too_long(node, pass.now));
    lost.map(|node| node.id).filter(move |id| waits(*id))
}

//! Brings the Raft group in line with the nodes' roles, at most one change of membership at a time.
//!
//! A manager joins as a learner, votes when it has caught up, and is removed when it is demoted or
//! its node is gone. A change that would leave the group without a quorum of reachable members is
//! not made; a note says so instead.

use swarm_domain::cluster::MAX_MANAGERS;
use swarm_domain::node::{ManagerStatus, Membership, Node, Role};
use swarm_domain::{NodeId, RaftId};
use swarm_state::ObjectKey;

use crate::pass::PlanningPass;
use crate::{RaftMembers, RaftMembershipOrLeaderChange};

/// The maximum number of Raft log entries by which a learner may lag and still count as caught up. It receives that many
/// in less than a heartbeat interval.
const MAX_LEARNER_LAG: u64 = 256;

pub(crate) fn decide(pass: &mut PlanningPass<'_>) {
    let raft = &pass.observed.raft;
    if raft.me.is_none() || raft.voters.is_empty() {
        return; // the group is not known (yet)
    }
    record(pass, raft);
    if raft.is_joint {
        // The previous leader failed during a change of voters. Until the change is finished, a
        // quorum may need more managers than necessary.
        pass.effect = Some(RaftMembershipOrLeaderChange::LeaveJoint);
        return;
    }
    pass.effect = relocate(pass, raft)
        .or_else(|| promote(pass, raft))
        .or_else(|| add(pass, raft))
        .or_else(|| remove(pass, raft));
}

/// Records in the cluster state each manager's Raft membership, and whether the manager fails to respond to Raft
/// messages. This is tracked apart from the node's status because a node's agent may work while its Raft member does not,
/// for example with a damaged log.
fn record(pass: &mut PlanningPass<'_>, raft: &RaftMembers) {
    for index in 0..pass.nodes.len() {
        if !pass.nodes.summaries()[index].has_manager_status {
            continue;
        }
        let node = pass.nodes.at(index);
        let Some(manager) = node.manager else { continue };
        let found = if raft.voters.contains(&manager.raft_id) {
            Membership::Voter
        } else if raft.learners.contains_key(&manager.raft_id) {
            Membership::Learner
        } else if should_join(node, manager) {
            Membership::None
        } else {
            Membership::Removed
        };
        let silent = raft.silent.contains(&manager.raft_id);
        let now = ManagerStatus { membership: found, silent, ..manager };
        if now != manager {
            pass.nodes.edit(index, |node| node.manager = Some(now));
        }
    }
}

/// Whether a manager that is not in the Raft group should be added to it. That is the case if the manager is new. It is
/// also the case if it was demoted and promoted again before it received a worker's certificate, so that its Raft log and
/// Raft ID are still valid.
fn should_join(node: &Node, manager: ManagerStatus) -> bool {
    let is_new = manager.membership == Membership::None;
    node.spec.role == Role::Manager && (is_new || node.certified == Role::Manager)
}

/// Returns the nodes with the manager role, each with its status in the Raft group.
fn desired_managers<'a>(
    pass: &'a PlanningPass<'_>,
) -> impl Iterator<Item = (&'a Node, ManagerStatus)> + 'a {
    let nodes = pass.nodes.managers().filter(|node| node.spec.role == Role::Manager);
    nodes.filter_map(|node| node.manager.map(|manager| (&**node, manager)))
}

/// Updates the address of a Raft member whose host has a new address.
fn relocate(pass: &PlanningPass<'_>, raft: &RaftMembers) -> Option<RaftMembershipOrLeaderChange> {
    let has_moved =
        |it: &ManagerStatus| raft.addrs.get(&it.raft_id).is_some_and(|at| *at != it.addr);
    desired_managers(pass).find(|(_, it)| has_moved(it)).map(|(node, it)| {
        RaftMembershipOrLeaderChange::AddLearner {
            raft_id: it.raft_id,
            addr: it.addr,
            node: node.id,
        }
    })
}

/// Promotes a learner that has caught up to voter.
fn promote(
    pass: &mut PlanningPass<'_>,
    raft: &RaftMembers,
) -> Option<RaftMembershipOrLeaderChange> {
    let ready = desired_managers(pass)
        .filter(|(_, it)| raft.learners.get(&it.raft_id).is_some_and(|lag| *lag <= MAX_LEARNER_LAG))
        .map(|(node, it)| (node.id, it.raft_id))
        .next();
    let (node, raft_id) = ready?;
    if raft.voters.len() >= MAX_MANAGERS {
        let text = format!("not promoted: the cluster has {MAX_MANAGERS} voters already");
        pass.note(ObjectKey::Node(node), text);
        return None;
    }
    Some(RaftMembershipOrLeaderChange::Promote { raft_id })
}

/// Adds a manager to the Raft group if it has joined the swarm and is not a member yet.
fn add(pass: &PlanningPass<'_>, raft: &RaftMembers) -> Option<RaftMembershipOrLeaderChange> {
    if raft.voters.len() + raft.learners.len() > MAX_MANAGERS {
        return None;
    }
    desired_managers(pass)
        .find(|(_, it)| it.membership == Membership::None && !raft.voters.contains(&it.raft_id))
        .map(|(node, it)| RaftMembershipOrLeaderChange::AddLearner {
            raft_id: it.raft_id,
            addr: it.addr,
            node: node.id,
        })
}

/// Removes a member that should no longer be in the Raft group.
fn remove(pass: &mut PlanningPass<'_>, raft: &RaftMembers) -> Option<RaftMembershipOrLeaderChange> {
    let known: Vec<(RaftId, NodeId, bool)> = pass
        .nodes
        .managers()
        .filter_map(|node| Some((node.manager?.raft_id, node.id, node.spec.role == Role::Manager)))
        .collect();
    let members = raft.learners.keys().chain(&raft.voters).copied();
    let mut unwanted: Vec<(RaftId, Option<NodeId>)> = members
        .filter_map(|raft_id| {
            let owner = known.iter().find(|(id, ..)| *id == raft_id);
            match owner {
                Some((_, _, true)) => None,
                Some((_, node, false)) => Some((raft_id, Some(*node))),
                None => Some((raft_id, None)),
            }
        })
        .collect();
    // Unresponsive members are removed first, as the group is safer without them; the leader itself is removed last.
    unwanted.sort_by_key(|(id, _)| (raft.me == Some(*id), !raft.silent.contains(id), *id));
    for (raft_id, node) in unwanted {
        match removal(raft, raft_id) {
            Ok(effect) => return Some(effect),
            Err(text) => {
                let key = node.map_or(ObjectKey::Cluster, ObjectKey::Node);
                pass.note(key, text);
            }
        }
    }
    None
}

/// The Raft membership change that removes a member from the group, or the reason why the member cannot be removed.
fn removal(raft: &RaftMembers, raft_id: RaftId) -> Result<RaftMembershipOrLeaderChange, String> {
    if !raft.voters.contains(&raft_id) {
        return Ok(RaftMembershipOrLeaderChange::Remove { raft_id });
    }
    let rest: Vec<RaftId> = raft.voters.iter().copied().filter(|id| *id != raft_id).collect();
    let responsive: Vec<RaftId> =
        rest.iter().copied().filter(|id| !raft.silent.contains(id)).collect();
    if rest.is_empty() {
        return Err("not demoted: attempting to demote the last manager of the swarm".to_owned());
    }
    let quorum = rest.len() / 2 + 1;
    if responsive.len() < quorum {
        return Err(format!(
            "not demoted: this would result in a loss of quorum: {} of the {} remaining managers \
             are online and {quorum} are needed",
            responsive.len(),
            rest.len()
        ));
    }
    if raft.me == Some(raft_id) {
        return Ok(RaftMembershipOrLeaderChange::TransferLeader { to: responsive[0] });
    }
    Ok(RaftMembershipOrLeaderChange::Remove { raft_id })
}

//! Increases the data format version of the replicated state once all managers support a newer one.
//!
//! Every manager counts: voters, learners and managers that are about to join. Each node's session reports the data
//! format versions that its running binary supports; an unreachable manager might come back with any release. The version
//! is increased when all managers have supported it for `Timing::format_hold`, and is never decreased. Until then each
//! manager can be downgraded by one release; afterwards none can.

use swarm_domain::node::{ManagerStatus, Membership};
use swarm_domain::{Format, NodeId, Timestamp};
use swarm_state::ObjectKey;

use super::pass::PlanningPass;
use super::{NodeLivenessLease, RaftMembers};

pub(super) fn decide(pass: &mut PlanningPass<'_>) {
    let raft = &pass.observed.raft;
    if raft.me.is_none() || raft.voters.is_empty() || pass.cluster().is_none() {
        return; // the group is not known (yet)
    }
    let used = pass.format();
    if used >= Format::NEWEST {
        return;
    }
    match supported_by_all(pass, raft) {
        Ok((known, since)) => {
            let key = ObjectKey::Cluster;
            if known > used && pass.elapsed(since, pass.observed.timing.format_hold, key) {
                pass.edit_cluster(|cluster| cluster.format = known);
            }
        }
        Err(why) => pass.note(
            ObjectKey::Cluster,
            format!("the cluster version stays {}: {why}", used.version()),
        ),
    }
}

/// Returns the newest data format version that all managers support, and the time since which they do. If a manager
/// prevents the upgrade, returns a message that names that manager.
fn supported_by_all(
    pass: &PlanningPass<'_>,
    raft: &RaftMembers,
) -> Result<(Format, Timestamp), String> {
    let mut members = raft.voters.iter().chain(raft.learners.keys());
    let owned = |raft_id| managers(pass).any(|(_, manager)| manager.raft_id == raft_id);
    if let Some(raft_id) = members.find(|raft_id| !owned(**raft_id)) {
        return Err(format!("raft member {raft_id} has not left yet"));
    }
    let mut all = (Format::NEWEST, pass.observed.leader_since);
    for (node, _) in managers(pass) {
        let lease = pass.observed.leases.get(&node).filter(|lease| is_lease_valid(pass, lease));
        let lease = lease.ok_or_else(|| format!("manager {node} is not sending heartbeats"))?;
        if lease.format < Format::NEWEST {
            return Err(format!("manager {node} runs version {}", lease.format.version()));
        }
        all = (all.0.min(lease.format), all.1.max(lease.since));
    }
    Ok(all)
}

/// The managers that are in the Raft group or about to join, including the changes of this planning pass.
fn managers<'a>(pass: &'a PlanningPass<'_>) -> impl Iterator<Item = (NodeId, ManagerStatus)> + 'a {
    pass.nodes.managers().filter_map(|node| {
        let manager = node.manager.filter(|it| it.membership != Membership::Removed)?;
        Some((node.id, manager))
    })
}

fn is_lease_valid(pass: &PlanningPass<'_>, lease: &NodeLivenessLease) -> bool {
    lease.closed_at.is_none() && pass.now < lease.renewed_at.after(pass.observed.timing.lease)
}

//! Decides which nodes `swarm upgrade` changes, and in which order.

use swarm_api_types::status::StatusResponse;
use swarm_client::reply::{ApiNode, SwarmInfo};
use swarm_domain::node::Role;

use super::facts::{DaemonSupervisor, HostFacts};
use super::plan::{UNKNOWN_SUPERVISOR, missing_space_reason};
use super::program::NodeProgram;

/// A node's place in the order of an upgrade.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum UpgradeRank {
    Worker,
    /// A manager that is not the leader.
    Follower,
    Leader,
}

impl UpgradeRank {
    pub(crate) fn of(node: &ApiNode) -> Self {
        match &node.manager_status {
            Some(status) if status.leader => Self::Leader,
            None if node.spec.role == Role::Worker => Self::Worker,
            Some(_) | None => Self::Follower,
        }
    }
}

/// Returns the sizes of the batches for nodes that are sorted by rank: one worker, the other workers up to `batch_size` at a
/// time, then each manager alone.
pub(crate) fn batch_sizes(ranks: &[UpgradeRank], batch_size: usize) -> Vec<usize> {
    let workers = ranks.iter().filter(|rank| **rank == UpgradeRank::Worker).count();
    let (first, others) = ranks[..workers].split_at(workers.min(1));
    let batches =
        first.chunks(1).chain(others.chunks(batch_size)).chain(ranks[workers..].chunks(1));
    batches.map(<[UpgradeRank]>::len).collect()
}

/// Checks the host at a node's SSH address. Returns the supervisor that restarts its daemon, or `None` if the node already
/// runs the program. The error is the obstacle that prevents the upgrade.
pub(crate) fn check_host(
    node_id: &str,
    facts: &HostFacts,
    report: Option<&SwarmInfo>,
    program: &NodeProgram,
) -> Result<Option<DaemonSupervisor>, String> {
    if let Some(reason) = facts.missing_root_reason() {
        return Err(reason);
    }
    let daemon = facts
        .installation
        .daemon
        .as_ref()
        .filter(|_| report.is_some_and(|it| it.node_id == node_id));
    let Some(daemon) = daemon else {
        return Err("the node's daemon does not run at its SSH address: pass the right one with --ssh NODE=ssh://HOST".to_owned());
    };
    if daemon.digest == program.digest {
        return Ok(None);
    }
    if let Some(reason) = missing_space_reason(facts, program) {
        return Err(reason);
    }
    daemon.supervisor.map(Some).ok_or_else(|| UNKNOWN_SUPERVISOR.to_owned())
}

/// Returns why the cluster cannot afford the restart of a manager, or `None` if it can. A cluster of one or two managers
/// always pauses for a restart, and is accepted while all of them are reachable.
pub(crate) fn quorum_obstacle(status: &StatusResponse) -> Option<String> {
    let Some(cluster) = status.cluster.as_ref().filter(|cluster| cluster.leader.is_some()) else {
        return Some("the swarm has no leader: see `swarm status`".to_owned());
    };
    let managers = cluster.managers;
    (managers.reachable < managers.total && managers.reachable <= managers.quorum).then(|| {
        format!(
            "only {} of {} managers are reachable, so restarting one would lose the quorum: start or remove the others",
            managers.reachable, managers.total
        )
    })
}

//! Handles hosts that have rejoined the cluster. Their old node is deleted, since its identity never returns, and a
//! manager that a restore or recovery removed gets its labels, name and availability back. Until hosts have reported
//! after a restore, their volumes may be newer than those of a task (`state/volumes/lineage`).
//!
//! Labels decide where services run, so they are restored only for managers: a user who may add a manager may set any
//! label, whereas a user who may add a worker could give it any host name.
//!
//! Two live nodes never share an address, as the other nodes reach them by it. So a lost node is an
//! old identity if a reachable node with the same address and host name joined after the loss.
//! Nodes with labels or a name from the user are kept.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use swarm_domain::cluster::ClusterRestore;
use swarm_domain::node::{Availability, Membership, Reachability, Role};
use swarm_domain::volume::claim::VolumeClaimRole;
use swarm_domain::volume::mount::NodeBoundVolume;
use swarm_domain::{Node, NodeId, Task, TaskState, Timestamp, VolumeClaim};
use swarm_state::ObjectKey;

use crate::pass::{NodeSummary, PlanningPass};

/// How long the user-defined settings of a removed manager are kept, so that they can be restored if it rejoins.
const FORMER_MANAGER_RETENTION: Duration = Duration::from_secs(30 * 24 * 3600);

pub(crate) fn decide(pass: &mut PlanningPass<'_>) {
    restore_manager_settings(pass);
    remove_stale_nodes(pass);
    forget_reported_managers(pass);
}

/// Whether a task must stop because the cluster was restored, and a newer copy of one of its volumes exists or may exist.
///
/// A running task stops only if it is older than such a copy. A younger one has its own writes, so that a user must choose.
pub(crate) fn may_have_old_data(
    pass: &PlanningPass<'_>,
    task: &Task,
    node: NodeId,
    volume: &str,
) -> bool {
    let data = pass.data();
    let copy = pass.view.last_restore().and_then(|_| data.claimed_copy(node, volume));
    copy.and_then(|copy| pass.placer.uncertainty(data, &copy)).is_some_and(|uncertainty| {
        task.status.state < TaskState::Running
            || uncertainty.newer.iter().any(|it| it.since > task.meta.created_at)
    })
}

/// Whether a restored claim names a cache that was moved or overwritten after the backup, so that no task can start on it.
pub(crate) fn is_claim_on_marked_cache(pass: &PlanningPass<'_>, claim: &VolumeClaim) -> bool {
    let data = pass.data();
    pass.view.last_restore().is_some_and(|restore| claim.since < restore.at)
        && data.role(claim) == VolumeClaimRole::Replaceable
        && data.reported(claim.node, &claim.volume).is_some_and(|it| it.marker.is_some())
}

/// Whether a task was assigned to a node because of such a claim.
pub(crate) fn waits_on_marked_cache(
    pass: &PlanningPass<'_>,
    task: &Task,
    node: NodeId,
    volume: &NodeBoundVolume,
) -> bool {
    let data = pass.data();
    pass.view.last_restore().is_some()
        && task.status.state < TaskState::Running
        && !volume.tie.is_writer()
        && data.claimed_copy(node, &volume.name).is_none()
        && data.reported(node, &volume.name).is_some_and(|it| it.marker.is_some())
}

/// Stops waiting for the removed managers that have reported as new nodes, even if these nodes leave again.
fn forget_reported_managers(pass: &mut PlanningPass<'_>) {
    let awaited = pass.view.awaited_managers();
    let Some(restore) = pass.view.last_restore().filter(|it| it.awaited_managers != awaited) else {
        return;
    };
    let restore = ClusterRestore { at: restore.at, awaited_managers: awaited };
    pass.edit_cluster(|cluster| cluster.spec.last_restore = Some(restore));
}

fn restore_manager_settings(pass: &mut PlanningPass<'_>) {
    let former = pass.cluster().map(|it| it.spec.former_managers.clone()).unwrap_or_default();
    let mut left = former.clone();
    for known in former {
        let removed_at = Timestamp(known.removed_at.saturating_mul(1_000_000_000));
        let is_back = |node: &Arc<Node>| {
            let name = node.description.as_ref().map(|it| it.hostname.as_str());
            let is_manager = node.certified == Role::Manager && node.spec.role == Role::Manager;
            name == Some(known.hostname.as_str()) && is_manager
        };
        let back = pass.nodes.iter().position(is_back);
        if back.is_none() && !pass.elapsed(removed_at, FORMER_MANAGER_RETENTION, ObjectKey::Cluster)
        {
            continue;
        }
        left.retain(|it| it.hostname != known.hostname);
        let Some(index) = back else { continue };
        let node = Arc::clone(pass.nodes.at(index));
        let others =
            pass.nodes.iter().any(|it| it.id != node.id && it.takes_tasks_without_shortage());
        let is_active = node.spec.availability == Availability::Active;
        pass.nodes.edit(index, |node| {
            if node.spec.labels.is_empty() {
                node.spec.labels = known.spec.labels;
            }
            if node.spec.name.is_empty() {
                node.spec.name = known.spec.name;
            }
            // The only node that accepts tasks stays active.
            if others && is_active {
                node.spec.availability = known.spec.availability;
            }
        });
    }
    if pass.cluster().is_some_and(|it| it.spec.former_managers != left) {
        pass.edit_cluster(|cluster| cluster.spec.former_managers = left);
    }
}

/// Deletes the stale node objects of hosts that have rejoined the cluster under a new node ID.
fn remove_stale_nodes(pass: &mut PlanningPass<'_>) {
    let is_lost = |node: &NodeSummary| node.reachability == Reachability::Unreachable;
    let lost = pass.nodes.summaries().iter().filter(|node| is_lost(node));
    let Some(first_loss) = lost.map(|node| node.since).min() else { return };
    let has_joined_since = |node: &NodeSummary| {
        node.reachability == Reachability::Reachable && node.created_at > first_loss
    };
    let mut joined: BTreeMap<(IpAddr, &str), Timestamp> = BTreeMap::new();
    for node in pass.nodes.matching(has_joined_since) {
        if let Some(host) = host(node) {
            let last = joined.entry(host).or_default();
            *last = node.meta.created_at.max(*last);
        }
    }
    let is_former = |node: &&Arc<Node>| {
        let again = host(node).and_then(|host| joined.get(&host));
        let is_manager = node.spec.role == Role::Manager
            || node.manager.is_some_and(|part| part.membership != Membership::Removed);
        let is_plain = node.spec.labels.is_empty() && node.spec.name.is_empty();
        let was_lost = |joined: &Timestamp| *joined > node.status.since;
        !is_manager && is_plain && again.is_some_and(was_lost)
    };
    let former: Vec<_> =
        pass.nodes.matching(is_lost).filter(is_former).map(|node| node.id).collect();
    for id in former {
        pass.remove_node(id);
    }
}

fn host(node: &Node) -> Option<(IpAddr, &str)> {
    let name = node.description.as_ref().map(|it| it.hostname.as_str());
    node.status.addr.zip(name.filter(|name| !name.is_empty()))
}

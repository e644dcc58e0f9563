//! Says what a restore, a move or a standby copy would do, or why it would be refused. The checks are those of the operations.

use std::sync::Arc;

use swarm_dispatcher::DatabaseRestoreCommand;
use swarm_domain::access::Permission;
use swarm_domain::backup::name::BackupKind;
use swarm_domain::{Node, NodeId};
use swarm_state::volumes::group::VolumeGroup;
use swarm_state::{View, VolumeOperation};

use super::maintenance::is_lost;
use super::moves::{MovePlan, ranked_destinations};
use super::relocation::claims_to_replace;
use super::restores::{RestoreVolumeRequest, check_files};
use super::stored_backups::node_name;
use super::transfers::check_route;
use super::users::tasks_using;
use super::{dumps, failover, standby};
use crate::{App, Caller, Error};

/// The reasons why a caller cannot change a volume; `None` where it can.
#[derive(Debug)]
pub struct VolumeRefusals {
    /// For restoring and downloading backups.
    pub restore: Option<String>,
    /// For moving, copying and detaching the volume, and switching to another copy.
    pub transfer: Option<String>,
    /// For ending the updates of the standby copy.
    pub unschedule: Option<String>,
    pub remove: Option<String>,
}

fn refusal<T>(result: Result<T, Error>) -> Option<String> {
    result.err().map(|it| it.message)
}

/// Returns why the caller cannot change a node's volume.
pub fn refusals(caller: &Caller, view: &View, node: NodeId, volume: &str) -> VolumeRefusals {
    let transfer = refusal(caller.authorize(Permission::Admin));
    let labelled = || refusal(failover::check_not_labelled(view, node, volume));
    VolumeRefusals {
        restore: refusal(caller.authorize_volume(view, VolumeOperation::Restore, volume)),
        unschedule: transfer.clone().or_else(labelled),
        transfer,
        remove: refusal(caller.authorize_volume(view, VolumeOperation::Remove, volume)),
    }
}

/// What the restore of one backup or snapshot would do.
#[derive(Debug)]
pub struct RestoreEffects {
    pub kind: BackupKind,
    /// The name of the node on which the volume is restored.
    pub node: String,
    pub services: Vec<String>,
    /// Whether the node has data in the volume, which a new volume would keep.
    pub has_previous_data: bool,
    /// The name of another node whose copy the services would leave behind.
    pub previous_node: Option<String>,
}

/// Checks a restore against the cluster's state, and returns its effects.
pub fn restore_effects(
    caller: &Caller,
    view: &View,
    request: &RestoreVolumeRequest,
) -> Result<RestoreEffects, Error> {
    let (volume, node, data) = (request.volume.as_str(), request.node, view.data());
    caller.authorize_volume(view, VolumeOperation::Restore, volume)?;
    let kind = request.source.named_kind().ok_or_else(|| {
        Error::invalid("file: expected the path of one backup, or the name of a snapshot")
    })?;
    match kind {
        BackupKind::Files => check_files(view, request)?,
        BackupKind::Dump => {
            dumps::labelled_command(caller, view, request, DatabaseRestoreCommand::default())?;
            if tasks_using(view, node, volume).next().is_none() {
                return Err(Error::conflict(format!(
                    "a dump is loaded into the running database, but no task on {} uses volume {volume}: start its service",
                    node_name(view, node)
                )));
            }
        }
    }
    let previous_node = match view.node(node) {
        Some(target) if kind == BackupKind::Files && data.current_copy(node, volume).is_none() => {
            let claims = claims_to_replace(view, target, volume)?;
            claims.iter().find(|it| it.node != node).map(|it| (it.node, it.host.clone()))
        }
        _ => None,
    };
    let copy = data.claimed_copy(previous_node.as_ref().map_or(node, |it| it.0), volume);
    Ok(RestoreEffects {
        kind,
        node: node_name(view, node),
        services: VolumeGroup::of(data, copy.into_iter().collect()).users_of(volume),
        has_previous_data: data.reported(node, volume).is_some()
            || tasks_using(view, node, volume).next().is_some(),
        previous_node: previous_node.map(|it| it.1),
    })
}

/// Like [`restore_effects`], and checks that the node finds the backup: a directory need not be shared between nodes.
pub async fn plan_restore(
    app: &App,
    caller: &Caller,
    view: &View,
    request: &RestoreVolumeRequest,
) -> Result<RestoreEffects, Error> {
    let effects = restore_effects(caller, view, request)?;
    if !request.source.is_snapshot() {
        request.source.find(app, request.node).await?;
    }
    Ok(effects)
}

/// What a move or a standby copy of a volume to one node would do.
#[derive(Debug)]
pub struct TransferEffects {
    pub node: NodeId,
    pub hostname: String,
    /// The volumes that would move together; empty if the move is refused.
    pub volumes: Vec<String>,
    /// The services that would stop, and start on the node.
    pub services: Vec<String>,
    /// Whether the node has the standby copy, which a move would use up.
    pub is_standby: bool,
    pub move_refusal: Option<String>,
    pub standby_refusal: Option<String>,
}

/// Returns the effects of a transfer to each node other than `from`, the best destination first.
pub fn destinations(
    caller: &Caller,
    view: &View,
    volume: &str,
    from: NodeId,
) -> Result<Vec<TransferEffects>, Error> {
    caller.authorize(Permission::Admin)?;
    let copy = standby::claimed_copy(view, from, volume);
    let standby_node = copy.as_ref().ok().and_then(|it| it.standby()).map(|it| it.node);
    let effects = |to: &Arc<Node>| {
        let lost = [from, to.id].into_iter().find(|it| is_lost(view, *it));
        let down = lost.map(|it| format!("node {} is down", node_name(view, it)));
        let plan = MovePlan::new(view, volume, from, to);
        let plan = plan.and_then(|it| it.check_not_busy(view).map(|()| it));
        let (volumes, services) =
            plan.as_ref().map(|it| (it.volumes.clone(), it.services.clone())).unwrap_or_default();
        let copied = copy.clone().and_then(|_| check_route(view, volume, from, to));
        TransferEffects {
            node: to.id,
            hostname: to.title(),
            volumes,
            services,
            is_standby: standby_node == Some(to.id),
            move_refusal: down.clone().or_else(|| refusal(plan)),
            standby_refusal: down.or_else(|| refusal(copied)),
        }
    };
    Ok(ranked_destinations(view, volume, from).into_iter().map(effects).collect())
}

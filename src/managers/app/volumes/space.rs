//! The disk usage of volumes, and the detection and removal of unused volumes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use swarm_dispatcher::VolumeDiskUsage;
use swarm_domain::collections::{CollectMap as _, DynSort as _};
use swarm_domain::node::Reachability;
use swarm_domain::volume::claim::{MaintenanceOperation, VolumeExistenceCertainty};
use swarm_domain::volume::is_anonymous_name;
use swarm_domain::{NodeId, TaskState, VolumeClaim};
use swarm_health::name_of;
use swarm_health::volumes::{VolumeRow, find, volumes};
use swarm_state::volumes::copies::CurrentVolumeCopy;
use swarm_state::volumes::group::VolumeGroup;
use swarm_state::{Change, ObjectKey, Precondition, View, VolumeOperation};

use super::maintenance::busy;
use super::put_claims;
use super::users::tasks_using;
use crate::cluster_volumes::refuse_local_operation;
use crate::{App, Caller, ChangeOrigin, Error, ErrorKind, RequestStateSnapshot, lookup};

/// How long the removal of a volume waits for tasks that are stopping, as after `stack rm`.
const TASK_STOP_TIMEOUT: Duration = Duration::from_secs(30);
/// The interval at which [`wait_until`] polls the cluster state.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Waits until the state satisfies a condition or the timeout has passed, and returns the state at that time.
pub(super) async fn wait_until(
    app: &App,
    timeout: Duration,
    is_met: impl Fn(&View) -> bool,
) -> Result<View, Error> {
    let store = app.store()?;
    let polling = async {
        while !is_met(&store.view()) {
            app.env.clock.sleep(POLL_INTERVAL).await;
        }
    };
    let _timed_out = app.env.clock.timeout(timeout, polling).await;
    Ok(store.view())
}

/// The disk usage of volumes by node and volume name. Unreachable nodes have no entries.
pub type VolumeUsageByNode = BTreeMap<(NodeId, String), VolumeDiskUsage>;

/// Queries nodes for the disk usage of all their volumes, or of one volume.
pub async fn disk_usage(
    app: &App,
    view: &View,
    nodes: &[NodeId],
    volume: &str,
) -> VolumeUsageByNode {
    let Ok(tunnels) = app.tunnels() else { return VolumeUsageByNode::new() };
    let mut nodes = nodes.to_vec();
    nodes.dyn_sort();
    nodes.dedup();
    let is_reachable = |id: &NodeId| {
        view.node(*id).is_some_and(|it| it.status.reachability == Reachability::Reachable)
    };
    let counts = nodes.into_iter().filter(is_reachable).map(|node| {
        let tunnels = tunnels.clone();
        async move {
            let counted = tunnels.disk_usage(node, volume).await;
            let counted = counted.unwrap_or_else(|error| {
                tracing::warn!(%error, "failed to query the disk usage of a node's volumes");
                Vec::new()
            });
            counted.into_iter().map(move |it| ((node, it.name.clone()), it))
        }
    });
    join_all(counts).await.into_iter().flatten().collect_map()
}

fn has_service(view: &View, claim: &VolumeClaim) -> bool {
    view.service_named(&claim.service).is_some_and(|it| !it.removing)
}

/// Returns the name of an existing service that needs a node's volume, because the service writes or reads data there.
pub(super) fn needed_by(view: &View, node: NodeId, name: &str) -> Option<String> {
    let copy = view.data().claimed_copy(node, name)?;
    let owner = copy.claims().iter().find(|it| has_service(view, it));
    owner.map(|it| it.service.clone()).or_else(|| {
        let mut specs = view.user_services().filter_map(|it| view.current_spec(it));
        Some(specs.find(|spec| spec.common_volumes().contains(name))?.name.clone())
    })
}

/// If a node's volume is a standby copy (a periodically synced copy of a volume on another node), returns the volume
/// claim, which records where the original volume is.
fn original<'a>(view: &'a View, node: NodeId, name: &str) -> Option<&'a Arc<VolumeClaim>> {
    let mut claims = view.claim_table.on_volume(name);
    claims.find(|claim| claim.standby.as_ref().is_some_and(|it| it.node == node))
}

/// Whether a node's volume is in maintenance, or is the source or the destination of a move in progress.
pub(super) fn is_moving(view: &View, node: NodeId, name: &str) -> bool {
    view.claim_table.on_volume(name).any(|claim| {
        let work = claim.maintenance.map(|it| it.work);
        claim.is_in_maintenance() && claim.node == node
            || claim.switch.as_ref().is_some_and(|it| it.from == node)
            || matches!(work, Some(MaintenanceOperation::Move { to, .. }) if to == node)
    })
}

/// Returns the current copies on other nodes that have replaced a node's copy of a volume, with the volumes that can only
/// be used together with them.
fn replacements(view: &View, node: NodeId, name: &str) -> Vec<CurrentVolumeCopy> {
    let copies = view.data().current_copies(name).into_iter().filter(|it| it.node() != node);
    copies.flat_map(|copy| VolumeGroup::of(view.data(), vec![copy]).copies).collect()
}

/// Whether a restore of the cluster has lost track of a volume's copies, so that a node's copy may be the best one.
pub(super) fn is_untracked(view: &View, node: NodeId, name: &str) -> bool {
    let data = view.data();
    !data.uncertainties(name).is_empty()
        || data.has_lost_claims(node, name)
        || data.is_copy_of_lost_volume(node, name)
        || !is_anonymous_name(name) && !view.awaited_hosts().is_empty()
}

/// A volume that no container refers to and no service would use again.
#[derive(Debug)]
pub struct UnusedVolume {
    pub node: NodeId,
    pub name: String,
    /// Whether the engine generated the volume's name.
    pub is_anonymous: bool,
    /// The service slots whose data the volume held, such as `db.1`.
    pub owners: Vec<String>,
    pub bytes: Option<u64>,
}

/// Lists the unused volumes of one node or of all nodes.
///
/// An old copy is listed only if the nodes of its replacements confirm now that they have them. Their last reports do not
/// suffice, because an engine may have removed a volume since.
pub async fn unused(
    app: &App,
    view: &View,
    node: Option<&str>,
) -> Result<Vec<UnusedVolume>, Error> {
    let nodes = lookup::node_or_all(view, node)?;
    let mut existing = disk_usage(app, view, &nodes, "").await;
    let idle = existing.iter().filter(|(_, space)| space.idle);
    let candidates: Vec<_> = idle
        .filter(|((node, name), _)| {
            check(view, *node, name).is_ok() && !is_untracked(view, *node, name)
        })
        .map(|((node, name), space)| {
            let (node, name, bytes) = (*node, name.clone(), space.bytes);
            let owners = view.claims_on(node, &name).filter_map(|it| it.owner()).collect();
            let (is_anonymous, needed) =
                (is_anonymous_name(&name), replacements(view, node, &name));
            (UnusedVolume { node, name, is_anonymous, owners, bytes }, needed)
        })
        .collect();
    let holders = candidates.iter().flat_map(|(_, needed)| needed).map(CurrentVolumeCopy::node);
    let unasked: Vec<_> = holders.filter(|it| !nodes.contains(it)).collect();
    existing.extend(disk_usage(app, view, &unasked, "").await);
    let is_intact = |copy: &CurrentVolumeCopy| {
        view.data().is_usable(copy)
            && existing.contains_key(&(copy.node(), copy.volume().to_owned()))
    };
    let found = candidates.into_iter().filter(|(_, needed)| needed.iter().all(is_intact));
    Ok(found.map(|(volume, _)| volume).collect())
}

#[derive(Debug)]
pub struct RemoveVolumeRequest {
    /// The volume to remove, as `NAME` or `NODE/NAME`.
    pub volume: String,
    /// Whether a volume that does not exist is ignored.
    pub force: bool,
}

/// Removes a volume from its node, unless a service needs it.
pub async fn remove(
    app: &App,
    by: &ChangeOrigin,
    read: &RequestStateSnapshot,
    request: &RemoveVolumeRequest,
) -> Result<(), Error> {
    let volume = request.volume.split_once('/').map_or(request.volume.as_str(), |(_, name)| name);
    by.caller.authorize_volume(&read.view, VolumeOperation::Remove, volume)?;
    refuse_local_operation(&read.view, volume)?;
    let (node, name) = match resolve_volume(read, &request.volume) {
        Err(error) if request.force && error.kind == ErrorKind::NotFound => return Ok(()),
        other => other?,
    };
    let view =
        wait_until(app, TASK_STOP_TIMEOUT, |it| stopping_user(it, node, &name).is_none()).await?;
    if let Some(service) = stopping_user(&view, node, &name) {
        return Err(Error::conflict(format!(
            "volume {name} is still in use by the removed service {service}, whose tasks are \
             stopping: repeat the command when they have stopped"
        )));
    }
    // A service may have been created meanwhile.
    by.caller.authorize_volume(&view, VolumeOperation::Remove, &name)?;
    check(&view, node, &name)?;
    app.tunnels()?.remove_volume(node, &name).await?;
    // Only admins may change volume claims, which just record the removal here.
    let by = ChangeOrigin { caller: Caller::Root, ..by.clone() };
    app.change(&by, |read| Ok(forget(&read.view, node, &name))).await
}

/// Returns the name of a removed service that still holds a volume on a reachable node, because its tasks have not all
/// stopped. Returns `None` if a service that stays also uses the volume, since waiting would not free it.
fn stopping_user(view: &View, node: NodeId, name: &str) -> Option<String> {
    view.node(node).filter(|it| it.status.reachability == Reachability::Reachable)?;
    let of_tasks = tasks_using(view, node, name).filter_map(|(task, _)| view.service(task.service));
    let of_claims = view.claims_on(node, name).filter_map(|it| view.service_named(&it.service));
    let services: Vec<_> = of_tasks.chain(of_claims).collect();
    services.first().filter(|_| services.iter().all(|it| it.removing)).map(|it| it.name.clone())
}

/// Returns the changes to the volume claims (the records of which node holds a service's data) after a volume was removed
/// from a node, so that no service is scheduled back to the removed volume. While other copies of the volume remain, a
/// claim is kept to record that none of those copies is up to date.
pub(super) fn forget(view: &View, node: NodeId, name: &str) -> Vec<Change> {
    let data = view.data();
    let is_left = |other: NodeId| {
        let has_data = data.reported(other, name).is_some_and(|it| !it.empty)
            || data.other_copy(other, name).is_some();
        other != node && has_data && data.claimed_copy(other, name).is_none()
    };
    let has_other_copies = view.nodes.values().any(|it| is_left(it.id));
    let (mut changes, mut changed) = (Vec::new(), Vec::new());
    for claim in data.claims.on_volume(name) {
        let is_void = claim.node == node || claim.detached;
        // A service that was created in the meantime reports its volume as missing.
        let is_awaited = has_service(view, claim);
        let mut next = VolumeClaim::clone(claim);
        if is_void && !is_awaited && !has_other_copies {
            let expect = Precondition::At(claim.meta.revision);
            changes.push(Change::Delete { key: ObjectKey::Claim(claim.id), expect });
            continue;
        }
        if claim.node == node && (claim.detached || !is_awaited) {
            // A detached claim keeps its time, so that its slot joins the copy that other slots have created since.
            let since = if claim.detached { claim.since } else { view.clock };
            next = VolumeClaim { presence: VolumeExistenceCertainty::Reserved, ..next }
                .to_detached(since);
        }
        next.superseded.retain(|it| it.node != node);
        changed.extend(Some(next).filter(|next| *next != **claim));
    }
    changes.extend(put_claims(changed));
    changes
}

/// Resolves `NAME` or `NODE/NAME` to a node and a volume name. An anonymous volume must be given with its node, because
/// nodes do not report anonymous volumes.
fn resolve_volume(read: &RequestStateSnapshot, text: &str) -> Result<(NodeId, String), Error> {
    let rows = volumes(&read.view);
    match find(&rows, text) {
        Ok(VolumeRow { node, name, .. }) => Ok((*node, name.clone())),
        Err(reason) => match text.split_once('/') {
            Some((node, name)) if name.len() == 64 => {
                Ok((lookup::node(&read.view, node)?.id, name.to_owned()))
            }
            _ => Err(Error::missing(reason)),
        },
    }
}

/// Rejects the removal of a volume that a service needs, that is being moved or restored, or that is a regularly updated
/// standby copy.
fn check(view: &View, node: NodeId, name: &str) -> Result<(), Error> {
    let host = view.node(node).map(|it| name_of(it)).unwrap_or_default();
    let refused = |text| Err(Error::conflict(text));
    if is_moving(view, node, name) {
        return Err(busy(name));
    }
    let mut uncertainties = view.data().uncertainties(name).into_iter();
    if let Some(uncertainty) = uncertainties.find(|it| !it.newer.is_empty()) {
        let advice = swarm_health::volumes::lineage::advice(view.data(), &uncertainty);
        return refused(format!("first choose the copy of volume {name} to keep: {advice}"));
    }
    if let Some((_, spec)) = tasks_using(view, node, name)
        .find(|(task, _)| task.is_live() && task.status.state >= TaskState::Ready)
    {
        let service = &spec.name;
        return refused(format!(
            "volume {name} of {host} is in use by {service}: first `swarm service rm {service}`, or let it run without this volume"
        ));
    }
    if let Some(service) = needed_by(view, node, name) {
        return refused(format!(
            "volume {name} of {host} has the data of {service}, which still needs it: first run \
             `swarm service rm {service}`; or, to start the service with an empty volume \
             elsewhere, run `swarm volume detach {}`",
            view.volume_reference(node, name)
        ));
    }
    if let Some(claim) = original(view, node, name) {
        super::failover::check_not_labelled(view, claim.node, name)?;
        return refused(format!(
            "volume {name} of {host} is the standby copy of {0}: first stop updating it \
             with `swarm volume copy --every 0 {0} {1}`",
            view.volume_reference(claim.node, name),
            view.node(node).map(|it| view.node_reference(it)).unwrap_or_default()
        ));
    }
    Ok(())
}

//! Adopts a volume that a CSI plugin has already, and forgets a cluster volume. Neither changes the volume's data.
//!
//! The plugin is asked before anything is recorded, so a failed adoption leaves nothing to remove.
//!
//! The adoption is refused if another cluster volume has the ID, and warns if the plugin cannot validate it. It needs a topology
//! if the plugin reports topologies. The size is only recorded. `volume rm --keep-data` needs a volume without services and
//! snapshots, and waits for its detach unless it is forced.

use std::sync::Arc;
use std::time::Duration;

use swarm_domain::cluster_volume::csi::{CsiError, CsiResponse, ProvisionedVolume};
use swarm_domain::cluster_volume::spec::ClusterVolumeSpec;
use swarm_domain::cluster_volume::{ClusterVolume, ClusterVolumeStatus, plugin_name};
use swarm_domain::{ClusterVolumeId, Meta};
use swarm_state::{Change, Object, ObjectKey, Precondition, State};

use super::{
    StuckRemovalPolicy, check_driver, check_no_local_volume, check_unused, complete, find,
    find_identical, wait_for_driver, wait_for_removal,
};
use crate::cluster::imported_ids;
use crate::{App, Caller, ChangeOrigin, Error, RequestStateSnapshot};

const VALIDATION_TIMEOUT: Duration = Duration::from_secs(30);

/// Whether the plugin is asked about a volume before it is adopted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AdoptionValidation {
    AskPlugin,
    Skip,
}

/// Records an existing volume of a plugin, and returns whether the plugin has confirmed it. The request can be repeated.
pub async fn adopt(
    app: &App,
    by: &ChangeOrigin,
    spec: &ClusterVolumeSpec,
    info: &ProvisionedVolume,
    validation: AdoptionValidation,
) -> Result<bool, Error> {
    if !by.caller.is_admin() {
        return Err(Error::forbidden(
            "only an admin may adopt a volume, because it could hold anyone's data",
        ));
    }
    spec.validate().and_then(|()| info.validate()).map_err(Error::invalid)?;
    if spec.from_snapshot.is_some() {
        return Err(Error::invalid(
            "FromSnapshot: an adopted volume keeps its own data: omit the snapshot",
        ));
    }
    if validation == AdoptionValidation::AskPlugin {
        wait_for_driver(app, &spec.driver).await;
    }
    let view = app.read_to_change().await?.view;
    let id = ClusterVolumeId::from_bytes(app.env.entropy.id());
    let volume = Arc::new(ClusterVolume {
        id: imported_ids::chosen_or(app, by, ObjectKey::ClusterVolume, id).await?,
        meta: Meta::default(),
        spec: complete(&view, &by.caller, spec.clone())?,
        status: ClusterVolumeStatus { provisioned: Some(info.clone()), ..Default::default() },
    });
    plugin_name::check("Driver", &volume.spec.driver).map_err(Error::invalid)?;
    changes(&view, &by.caller, &volume)?;
    let is_confirmed = match validation {
        AdoptionValidation::AskPlugin => {
            check_driver(&view, &volume.spec.driver)?;
            Box::pin(ask_plugin(app, &view, &volume, &info.volume_id)).await?
        }
        AdoptionValidation::Skip => false,
    };
    app.change(by, |read: &RequestStateSnapshot| changes(&read.view, &by.caller, &volume)).await?;
    Ok(is_confirmed)
}

fn changes(
    state: &State,
    caller: &Caller,
    volume: &Arc<ClusterVolume>,
) -> Result<Vec<Change>, Error> {
    let name = &volume.spec.name;
    if let Some(existing) = find_identical(state, caller, &volume.spec)? {
        return (existing.status.provisioned == volume.status.provisioned).then(Vec::new).ok_or_else(|| {
            Error::conflict(format!(
                "cluster volume {name} exists with another ID or volume context: choose another name, or remove it with \
                 `swarm volume rm --keep-data {name}`"
            ))
        });
    }
    if let Some(other) = state.cluster_volume_with_same_data(volume) {
        let other = &other.spec.name;
        return Err(Error::conflict(format!(
            "VolumeID: cluster volume {other} has this ID already: use that volume, or remove it with \
             `swarm volume rm --keep-data {other}`"
        )));
    }
    check_no_local_volume(state, name)?;
    let object = Object::ClusterVolume(Arc::clone(volume));
    Ok(vec![Change::Put { object, expect: Precondition::Absent }])
}

/// CSI's validation does not tell where a volume is. Without a topology, a task could go to a node that does not have the data.
fn check_topology(state: &State, volume: &ClusterVolume) -> Result<(), Error> {
    let (driver, areas) = (&volume.spec.driver, volume.accessible_topology());
    let of_nodes = state
        .nodes
        .values()
        .filter_map(|it| Some((it, &it.csi_plugin(driver)?.accessible_topology)));
    let of_nodes: Vec<_> = of_nodes.filter(|it| !it.1.segments.is_empty()).collect();
    let problem = match areas {
        [] if of_nodes.is_empty() => return Ok(()),
        [] => "the plugin's volumes may not be accessible from every node",
        _ if of_nodes.iter().any(|it| it.1.is_within(areas)) => return Ok(()),
        _ => "no node with the plugin is in this topology",
    };
    let advice = of_nodes.first().map_or_else(
        || "omit it".to_owned(),
        |(node, topology)| {
            let segments: Vec<_> = topology.segments.iter().map(|(key, value)| format!("{key}={value}")).collect();
            let (host, segments) = (node.title(), segments.join(","));
            format!("say where the volume is with --topology-required; for example, {host} is in {segments}")
        },
    );
    Err(Error::invalid(format!("AccessibleTopology: {problem}: {advice}")))
}

async fn ask_plugin(
    app: &App,
    state: &State,
    volume: &ClusterVolume,
    id: &str,
) -> Result<bool, Error> {
    let driver = &volume.spec.driver;
    let failed = |error: CsiError| match error.is_definite() || error.is_plugin_failure {
        true => Error::invalid(format!(
            "the CSI plugin {driver} refuses the volume {id:?} ({error}): check its ID, context, topology and access mode"
        )),
        false => Error::unavailable(format!(
            "cannot validate the volume {id:?} ({error}): try again, or adopt it with --skip-validation"
        )),
    };
    let (node, request) = state.csi_validation_request(volume).map_err(failed)?;
    // This comes second, because a plugin that is down may never have reported its topology.
    check_topology(state, volume)?;
    let tunnels = app.tunnels()?;
    let response =
        app.env.clock.timeout(VALIDATION_TIMEOUT, tunnels.call_csi_plugin(node, &request)).await;
    let response =
        response.unwrap_or_else(|_| Err(CsiError::indeterminate("the plugin does not respond")));
    Ok(response.map_err(failed)? == CsiResponse::Validated)
}

/// Removes a cluster volume from the cluster once it is detached, and leaves it in the storage system.
pub async fn forget(
    app: &App,
    by: &ChangeOrigin,
    name: &str,
    if_stuck: StuckRemovalPolicy,
) -> Result<(), Error> {
    let view = app.read_to_change().await?.view;
    let volume = find(&view, &by.caller, name)?;
    let id = volume.id;
    if !can_forget_now(&view, &by.caller, volume, if_stuck)? {
        wait_for_removal(app, id, |it| !it.status.attachments.is_empty(), |_| true).await?;
    }
    let decide = |read: &RequestStateSnapshot| {
        let volume = find(&read.view, &by.caller, &id.to_string())?;
        if !can_forget_now(&read.view, &by.caller, volume, if_stuck)? {
            return Err(still_attached(&read.view, volume));
        }
        let expect = Precondition::At(volume.meta.revision);
        Ok(vec![Change::Delete { key: ObjectKey::ClusterVolume(id), expect }])
    };
    app.change(by, decide).await
}

/// Returns whether a volume need not be detached first. Fails if it cannot be forgotten even then.
fn can_forget_now(
    state: &State,
    caller: &Caller,
    volume: &ClusterVolume,
    if_stuck: StuckRemovalPolicy,
) -> Result<bool, Error> {
    let name = &volume.spec.name;
    if volume.status.removing {
        return Err(Error::conflict(format!(
            "cluster volume {name} is being deleted, so its data may be gone: see `swarm volume ls --cluster`"
        )));
    }
    if volume.status.provisioned.is_none() {
        return Err(Error::conflict(format!(
            "cluster volume {name} is not created yet, and has no data: remove it with `swarm volume rm {name}`"
        )));
    }
    check_unused(state, caller, volume)?;
    // A recovery drops the attachment to a former manager, which may still write.
    let is_detached =
        volume.status.attachments.is_empty() && volume.status.paused_for_host.is_none();
    let is_stuck =
        volume.users().next().is_none() && !state.cluster_volume_problems(volume).is_empty();
    Ok(is_detached || is_stuck && if_stuck == StuckRemovalPolicy::Forget)
}

fn still_attached(state: &State, volume: &ClusterVolume) -> Error {
    let name = &volume.spec.name;
    let reason = match state.cluster_volume_problems(volume).into_iter().next() {
        Some(problem) if volume.users().next().is_none() => {
            format!(
                "{problem}; to leave it attached, run `swarm volume rm --keep-data --force {name}`"
            )
        }
        Some(problem) => problem,
        None => "a task or the plugin has not finished: try again".to_owned(),
    };
    Error::conflict(format!("cluster volume {name} is still attached to a node: {reason}"))
}

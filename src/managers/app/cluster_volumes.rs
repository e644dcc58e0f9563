//! The use cases for cluster volumes. They change only the records; `reconciler` calls the CSI plugins.
//!
//! Removing a volume or snapshot that the plugin has not created yet cancels the creation. Its record stays until the plugin
//! responds, and a CSI call times out after 2 minutes.

pub(super) mod admission;
pub mod adoption;
pub mod snapshots;
pub mod storage_classes;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use swarm_domain::cluster::ClusterSpec;
use swarm_domain::cluster_volume::spec::{ClusterVolumeSpec, VolumeAvailability, VolumeSecret};
use swarm_domain::cluster_volume::{ClusterVolume, ClusterVolumeStatus, plugin_name};
use swarm_domain::collections::DynSort as _;
use swarm_domain::secret::masking::HIDDEN;
use swarm_domain::{ClusterVolumeId, Meta, Node, Revision};
use swarm_state::cluster_volumes::fencing::wait_for_removed_node;
use swarm_state::{Change, Object, ObjectKey, Precondition, Rejection, State, View};

use super::cluster::imported_ids;
use super::{App, Caller, ChangeOrigin, Error, RequestStateSnapshot, lookup};

/// How long a request waits for a plugin to delete a volume or a snapshot.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a request waits for the report on a plugin that it names, which may have been installed a moment ago.
const PLUGIN_REPORT_TIMEOUT: Duration = Duration::from_secs(3);

/// What a request to remove a cluster volume does if an earlier one could not finish.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StuckRemovalPolicy {
    /// The request waits for the plugin again.
    Wait,
    /// The cluster forgets the volume, which may remain in the storage system.
    Forget,
}

/// Looks up a cluster volume that the caller may see, by its name or ID.
pub fn find<'a>(state: &'a State, caller: &Caller, text: &str) -> Result<&'a ClusterVolume, Error> {
    let volume = state.find_cluster_volume(text).filter(|it| caller.sees(&it.spec.labels));
    volume.map(Arc::as_ref).ok_or_else(|| Error::not_found("cluster volume", text))
}

/// Lists the cluster volumes that the caller may see, by name.
pub fn list<'a>(state: &'a State, caller: &Caller) -> Vec<&'a ClusterVolume> {
    let all = state.cluster_volumes.values().map(Arc::as_ref);
    let mut visible: Vec<_> = all.filter(|it| caller.sees(&it.spec.labels)).collect();
    visible.dyn_sort_by(|a, b| a.spec.name.cmp(&b.spec.name));
    visible
}

/// Returns a volume as the caller may see it. Only admins see the values of plugin settings, which may hold credentials.
pub fn redacted(caller: &Caller, volume: &ClusterVolume) -> ClusterVolume {
    let mut volume = volume.clone();
    if !caller.is_admin() {
        let ClusterVolume { spec, status, .. } = &mut volume;
        let flags = &mut spec.options.access_mode.mount_volume.mount_flags;
        let of_volume = status.provisioned.iter_mut().map(|it| &mut it.volume_context);
        let contexts =
            of_volume.chain(status.attachments.values_mut().map(|it| &mut it.publish_context));
        hide(contexts.chain([&mut spec.driver_opts]).flat_map(|it| it.values_mut()).chain(flags));
    }
    volume
}

fn hide<'a>(values: impl Iterator<Item = &'a mut String>) {
    values.for_each(|value| HIDDEN.clone_into(value));
}

pub fn refuse_local_operation(state: &State, volume: &str) -> Result<(), Error> {
    let name = volume.split_once('/').map_or(volume, |(_, name)| name);
    let is_local = || state.nodes.values().flat_map(|it| it.volumes()).any(|it| it.name == name);
    if state.cluster_volume_named(name).is_none() || is_local() {
        return Ok(());
    }
    Err(Error::invalid(format!(
        "{name} is a cluster volume, and this command is for local volumes: a cluster volume follows its tasks by \
         itself, and `swarm volume snapshot {name}` saves its data"
    )))
}

/// Records a new cluster volume, which the leader then provisions. Repeating the request changes nothing.
pub async fn create(app: &App, by: &ChangeOrigin, spec: &ClusterVolumeSpec) -> Result<(), Error> {
    spec.validate().map_err(Error::invalid)?;
    wait_for_driver(app, &spec.driver).await;
    let id = ClusterVolumeId::from_bytes(app.env.entropy.id());
    let id = imported_ids::chosen_or(app, by, ObjectKey::ClusterVolume, id).await?;
    let decide = |read: &RequestStateSnapshot| {
        let state = &read.view;
        let spec = complete(state, &by.caller, spec.clone())?;
        if find_identical(state, &by.caller, &spec)?.is_some() {
            return Ok(Vec::new());
        }
        check_no_local_volume(state, &spec.name)?;
        check_driver(state, &spec.driver)?;
        let (meta, default_topology) = (Meta::default(), state.default_topology(&spec));
        let status = ClusterVolumeStatus { default_topology, ..Default::default() };
        let object = Object::ClusterVolume(Arc::new(ClusterVolume { id, meta, spec, status }));
        Ok(vec![Change::Put { object, expect: Precondition::Absent }])
    };
    app.change(by, decide).await
}

/// Returns the volume that an earlier request with this spec has recorded. Fails if another volume has the name.
fn find_identical<'a>(
    state: &'a State,
    caller: &Caller,
    spec: &ClusterVolumeSpec,
) -> Result<Option<&'a ClusterVolume>, Error> {
    let name = &spec.name;
    match state.cluster_volume_named(name).map(Arc::as_ref) {
        Some(it) if it.status.removing => Err(Error::conflict(format!(
            "cluster volume {name} is being removed: try again when `swarm volume ls --cluster` no longer lists it"
        ))),
        Some(it) if caller.sees(&it.spec.labels) && it.spec.has_same_settings(spec) => Ok(Some(it)),
        Some(_) => Err(Error::conflict(format!(
            "cluster volume {name} exists with other settings, which cannot change: choose another name"
        ))),
        None => Ok(None),
    }
}

/// Replaces the IDs of a new volume's secrets with their names, and adds the settings that follow from its class or snapshot.
fn complete(
    state: &State,
    caller: &Caller,
    mut spec: ClusterVolumeSpec,
) -> Result<ClusterVolumeSpec, Error> {
    spec.driver = plugin_name::normalize(&spec.driver).into();
    resolve_secrets(state, caller, &mut spec.options.secrets)?;
    storage_classes::apply(state, &mut spec)?;
    snapshots::inherit_settings(state, caller, &mut spec)?;
    Ok(spec)
}

fn resolve_secrets(
    state: &State,
    caller: &Caller,
    secrets: &mut [VolumeSecret],
) -> Result<(), Error> {
    for it in secrets {
        let secret =
            lookup::secret(state, &it.secret).ok().filter(|it| caller.sees(&it.spec.labels));
        let missing = || Error::invalid(format!("Secrets: secret {} not found", it.secret));
        it.secret = secret.ok_or_else(missing)?.spec.name.clone();
    }
    Ok(())
}

fn check_no_local_volume(state: &State, name: &str) -> Result<(), Error> {
    if let Some(node) =
        state.nodes.values().find(|it| it.volumes().iter().any(|it| it.name == name))
    {
        let host = node.title();
        return Err(Error::conflict(format!(
            "{host} has a local volume {name}: choose another name"
        )));
    }
    Ok(())
}

/// Waits briefly until a node reports a plugin's controller.
async fn wait_for_driver(app: &App, driver: &str) {
    let Ok(store) = app.store() else { return };
    let (driver, mut views) = (plugin_name::normalize(driver), store.watch());
    let is_known = |view: &View| {
        driver.is_empty() || view.nodes.values().any(|it| it.csi_controller(driver).is_some())
    };
    let wait = async { views.wait_for(is_known).await.is_ok() };
    app.env.clock.timeout(PLUGIN_REPORT_TIMEOUT, wait).await.ok();
}

fn check_driver(state: &State, driver: &str) -> Result<(), Error> {
    if state.nodes.values().all(|it| it.csi_plugin(driver).is_none()) {
        return Err(unknown_plugin(state, "Driver", driver));
    }
    Ok(())
}

fn unknown_plugin(state: &State, field: &str, name: &str) -> Error {
    let plugins =
        state.nodes.values().flat_map(|it| &it.description).flat_map(|it| &it.csi_plugins);
    let known: BTreeSet<_> = plugins.map(|it| it.plugin_name.as_str()).collect();
    let choice = match known.is_empty() {
        true => String::new(),
        false => format!("; the nodes have {}", Vec::from_iter(known).join(", ")),
    };
    Error::invalid(format!(
        "{field}: no node has a CSI plugin {name:?}: install it on the nodes as a managed plugin, or add its socket to the \
         section [csi-plugins] of their settings{choice}"
    ))
}

/// Normalizes the names of the CSI plugins that are declared to fence.
pub(super) fn normalize_fencing_plugins(spec: &mut ClusterSpec) {
    if let Some(names) = &mut spec.fencing_csi_plugins {
        *names = names.iter().map(|it| plugin_name::normalize(it).to_owned()).collect();
    }
}

/// Checks a change of the CSI plugins that are declared to fence.
pub(super) fn check_fencing_plugins(
    state: &State,
    new: &ClusterSpec,
    old: &ClusterSpec,
) -> Result<(), Error> {
    if new.fencing_csi_plugins == old.fencing_csi_plugins {
        return Ok(());
    }
    let is_new = |name: &&String| !old.fencing_csi_plugins.iter().any(|it| it.contains(*name));
    let mut added = new.fencing_csi_plugins.iter().flatten().filter(is_new);
    if let Some(name) = added.find(|it| state.csi_plugin_cannot_detach(it)) {
        return Err(Error::invalid(format!(
            "FencingCsiPlugins: the CSI plugin {name:?} cannot detach volumes (it lacks PUBLISH_UNPUBLISH_VOLUME), so it does \
             not fence: leave it out"
        )));
    }
    let is_known = |name: &String| {
        old.fencing_csi_plugins.iter().any(|it| it.contains(name))
            || state.nodes.values().any(|it| it.csi_plugin(name).is_some())
    };
    new.fencing_csi_plugins
        .iter()
        .flatten()
        .find(|it| !is_known(it))
        .map_or(Ok(()), |name| Err(unknown_plugin(state, "FencingCsiPlugins", name)))
}

/// Refuses to remove a node without force if that would let a volume move to which the node may still write.
pub(super) fn check_node_removal(state: &State, node: &Node) -> Result<(), Error> {
    for volume in state.cluster_volumes.values() {
        if let Some(wait) = state.wait_for_lost_node(volume, node) {
            let name = &volume.spec.name;
            return Err(Error::conflict(format!("cluster volume {name} waits for {wait}")));
        }
    }
    Ok(())
}

/// Sets whether tasks may use a cluster volume. With a `version`, fails if the volume's settings have changed since.
pub async fn set_availability(
    app: &App,
    by: &ChangeOrigin,
    name: &str,
    version: Option<Revision>,
    availability: VolumeAvailability,
) -> Result<(), Error> {
    let decide = |read: &RequestStateSnapshot| {
        let mut volume = find(&read.view, &by.caller, name)?.clone();
        let actual = volume.meta.spec_revision;
        if let Some(expected) = version.filter(|it| *it != actual) {
            return Err(Rejection::Stale { expected, actual }.into());
        }
        if availability == VolumeAvailability::Active {
            if let Some(wait) = wait_for_removed_node(&volume).filter(|_| !by.caller.is_admin()) {
                return Err(Error::conflict(format!("cluster volume {name} waits for {wait}")));
            }
            volume.status.paused_for_host = None;
        }
        volume.spec.options.availability = availability;
        Ok(vec![Change::update_cluster_volume(volume)])
    };
    app.change(by, decide).await
}

/// Deletes a cluster volume with its data, unless a service needs it, and waits for the plugin. The creation of a volume is
/// cancelled successfully even if the plugin has yet to respond.
pub async fn remove(
    app: &App,
    by: &ChangeOrigin,
    name: &str,
    if_stuck: StuckRemovalPolicy,
) -> Result<(), Error> {
    let id = find(&app.read_to_change().await?.view, &by.caller, name)?.id;
    let decide = |read: &RequestStateSnapshot| {
        let Some(volume) = read.view.cluster_volumes.get(&id) else { return Ok(Vec::new()) };
        let is_stuck =
            volume.status.removing && !read.view.cluster_volume_problems(volume).is_empty();
        if is_stuck && if_stuck == StuckRemovalPolicy::Forget {
            let expect = Precondition::At(volume.meta.revision);
            return Ok(vec![Change::Delete { key: ObjectKey::ClusterVolume(id), expect }]);
        }
        check_unused(&read.view, &by.caller, volume)?;
        let mut volume = ClusterVolume::clone(volume);
        volume.status.removing = true;
        Ok(vec![Change::update_cluster_volume(volume)])
    };
    app.change(by, decide).await?;
    let exists = |it: &ClusterVolume| it.status.provisioned.is_some();
    let Some(reason) = wait_for_removal(app, id, |_| true, exists).await? else { return Ok(()) };
    Err(Error::unavailable(format!(
        "cluster volume {name} is not deleted yet ({reason}): the cluster keeps trying; an admin can make it forget the \
         volume with `swarm volume rm --force {name}`"
    )))
}

fn check_unused(state: &State, caller: &Caller, volume: &ClusterVolume) -> Result<(), Error> {
    let name = &volume.spec.name;
    if let Some(service) = state.services_using_cluster_volume(volume).first() {
        let user = match caller.sees_service(state, service.id) {
            true => format!("service {}", service.name),
            false => "a service of another stack".to_owned(),
        };
        return Err(Error::conflict(format!(
            "cluster volume {name} is in use by {user}: remove the service or its mount first"
        )));
    }
    volume.status.snapshots.keys().next().map_or(Ok(()), |snapshot| {
        Err(Error::conflict(format!(
            "cluster volume {name} has snapshots: remove them first, as with `swarm volume rm {name}@{snapshot}`"
        )))
    })
}

/// Waits until a volume is gone or `remains` is false for it. Returns the reason if that has not happened in time,
/// and what is to be removed `exists` in the storage system.
async fn wait_for_removal(
    app: &App,
    id: ClusterVolumeId,
    remains: impl Fn(&ClusterVolume) -> bool + Send + Sync,
    exists: impl Fn(&ClusterVolume) -> bool + Send + Sync,
) -> Result<Option<String>, Error> {
    let store = app.store()?;
    let is_gone = |view: &View| view.cluster_volumes.get(&id).is_none_or(|it| !remains(it));
    let mut views = store.watch();
    app.env
        .clock
        .timeout(REMOVAL_TIMEOUT, async { views.wait_for(is_gone).await.is_ok() })
        .await
        .ok();
    let view = store.view();
    let Some(volume) = view.cluster_volumes.get(&id).filter(|it| remains(it) && exists(it)) else {
        return Ok(None);
    };
    let problem = view.cluster_volume_problems(volume).into_iter().next();
    Ok(Some(problem.unwrap_or_else(|| "a task or the plugin has not finished".to_owned())))
}

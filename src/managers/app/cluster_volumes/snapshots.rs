//! The use cases for the snapshots of cluster volumes.

use swarm_domain::cluster_volume::spec::{ClusterVolumeSpec, check_name};
use swarm_domain::cluster_volume::{ClusterVolume, SnapshotReference, VolumeSnapshot};
use swarm_state::{Change, State};

use super::{find, wait_for_removal};
use crate::{App, Caller, ChangeOrigin, Error, RequestStateSnapshot};

/// The maximum number of snapshots of one volume, which are all stored in its record.
const MAX_SNAPSHOTS: usize = 100;

fn find_snapshot<'a>(
    state: &'a State,
    caller: &Caller,
    reference: &SnapshotReference,
) -> Result<(&'a ClusterVolume, &'a VolumeSnapshot), Error> {
    let volume = find(state, caller, &reference.volume)?;
    let snapshot = volume.status.snapshots.get(&reference.snapshot);
    Ok((volume, snapshot.ok_or_else(|| Error::not_found("snapshot", &reference.to_string()))?))
}

/// Records a new snapshot, which the leader then has the plugin take.
pub async fn create(
    app: &App,
    by: &ChangeOrigin,
    reference: &SnapshotReference,
) -> Result<(), Error> {
    let SnapshotReference { volume: name, snapshot } = reference;
    check_name("Snapshot", snapshot).map_err(Error::invalid)?;
    let created_at = app.env.clock.now();
    let decide = |read: &RequestStateSnapshot| {
        let mut volume = find(&read.view, &by.caller, name)?.clone();
        let status = &mut volume.status;
        let problem = if status.provisioned.is_none() || status.removing {
            "the volume is being created or removed: see `swarm volume ls --cluster`"
        } else if status.snapshots.contains_key(snapshot) {
            "it exists already: choose another name"
        } else if status.snapshots.len() >= MAX_SNAPSHOTS {
            "the volume has the maximum number of snapshots: remove one first"
        } else {
            let new = VolumeSnapshot { created_at, ..VolumeSnapshot::default() };
            status.snapshots.insert(snapshot.clone(), new);
            return Ok(vec![Change::update_cluster_volume(volume)]);
        };
        Err(Error::conflict(format!("cannot take the snapshot {reference}: {problem}")))
    };
    app.change(by, decide).await
}

/// Deletes a snapshot, and waits for the plugin.
pub async fn remove(
    app: &App,
    by: &ChangeOrigin,
    reference: &SnapshotReference,
) -> Result<(), Error> {
    let id = find_snapshot(&app.read_to_change().await?.view, &by.caller, reference)?.0.id;
    let decide = |read: &RequestStateSnapshot| {
        let mut volume = find_snapshot(&read.view, &by.caller, reference)?.0.clone();
        let mut pending =
            read.view.cluster_volumes.values().filter(|it| it.status.provisioned.is_none());
        let is_source = |it: &SnapshotReference| {
            (&it.volume, &it.snapshot) == (&volume.spec.name, &reference.snapshot)
        };
        if pending.any(|it| it.spec.from_snapshot.as_ref().is_some_and(is_source)) {
            return Err(Error::conflict(format!(
                "a volume is being created from the snapshot {reference}: try again when it exists"
            )));
        }
        volume
            .status
            .snapshots
            .entry(reference.snapshot.clone())
            .and_modify(|it| it.removing = true);
        Ok(vec![Change::update_cluster_volume(volume)])
    };
    app.change(by, decide).await?;
    let remains = |it: &ClusterVolume| it.status.snapshots.contains_key(&reference.snapshot);
    let exists = |it: &ClusterVolume| {
        it.status.snapshots.get(&reference.snapshot).is_some_and(|it| it.provisioned.is_some())
    };
    wait_for_removal(app, id, remains, exists).await?.map_or(Ok(()), |reason| {
        Err(Error::unavailable(format!(
            "the snapshot {reference} is not deleted yet ({reason}): the cluster keeps trying"
        )))
    })
}

/// Gives a volume that is created from a snapshot the plugin settings of the snapshot's volume, and at least its size.
pub(super) fn inherit_settings(
    state: &State,
    caller: &Caller,
    spec: &mut ClusterVolumeSpec,
) -> Result<(), Error> {
    let Some(reference) = &mut spec.from_snapshot else { return Ok(()) };
    let (source, snapshot) = find_snapshot(state, caller, reference)?;
    if !snapshot.is_ready() {
        return Err(Error::conflict(format!(
            "the snapshot {reference} is not ready: see `swarm volume snapshots`"
        )));
    }
    if !spec.driver.is_empty() && spec.driver != source.spec.driver {
        let driver = &source.spec.driver;
        return Err(Error::invalid(format!(
            "Driver: the snapshot {reference} needs the driver {driver}"
        )));
    }
    reference.volume.clone_from(&source.spec.name);
    if !spec.has_plugin_settings() && spec.storage_class.is_empty() {
        spec.copy_plugin_settings(&source.spec);
    }
    spec.driver.clone_from(&source.spec.driver);
    let required = &mut spec.options.capacity_range.required_bytes;
    if *required == 0 {
        *required = source.status.provisioned.as_ref().map_or(0, |it| it.capacity_bytes);
    }
    Ok(())
}

//! The file by which a node notices that a volume has gone back in time, as when its host is put back to a snapshot.
//!
//! The source stores a serial after each update of the standby copy, before the managers commit the same one with that copy. So
//! a lower serial than theirs shows that the standby copy is newer. The file lies beside the volume's files, as the lineage does.
//!
//! The standby node stores the serial too. If the snapshot includes the only manager, that node tells it what it has forgotten.
//!
//! Until that node connects, the service runs on the older data, and what it writes meanwhile stays in the superseded copy. If
//! the volume cannot fail over, the service waits, and the alarm `data-blocked` offers both copies.

use std::io;
use std::path::{Path, PathBuf};

use swarm_domain::Task;
use swarm_domain::volume::copy::{InactiveVolumeCopyKind, NonCurrentCopyMarker};
use swarm_domain::volume::data_set::VolumeDataSetId;
use swarm_domain::volume::fault::{NumberedStandbyVersion, VolumeFault, VolumeFaultReport};
use swarm_env::{AsyncTaskScope, files};
use swarm_runtime::{Error, Runtime};
use tokio::sync::watch;

use super::backup::storage::failed_at;
use super::error::VolumeError;
use super::marker;

fn path(root: &Path) -> PathBuf {
    root.with_file_name("swarm-serial")
}

pub(super) fn store(root: &Path, serial: u64) -> Result<(), VolumeError> {
    let stored = match serial {
        0 => files::remove(&path(root)),
        _ => files::replace(&path(root), serial.to_string().as_bytes()),
    };
    stored.map_err(failed_at(&path(root)))
}

/// Returns the version of a standby copy, if it is later than the one that the managers know.
pub(super) fn unrecorded_version(
    root: &Path,
    data_set: Option<VolumeDataSetId>,
    known: NumberedStandbyVersion,
) -> Option<NumberedStandbyVersion> {
    let is_standby = |it: &NonCurrentCopyMarker| {
        it.kind == InactiveVolumeCopyKind::Standby && it.data_set == data_set
    };
    let as_of = marker::read(root).filter(is_standby)?.as_of;
    Some(NumberedStandbyVersion { as_of, serial: read(root).ok()? })
        .filter(|it| it.is_later_than(known))
}

/// A snapshot from before the first update has no file.
fn read(root: &Path) -> io::Result<u64> {
    match std::fs::read_to_string(path(root)) {
        Ok(text) => text.trim().parse().map_err(io::Error::other),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(0),
        Err(error) => Err(error),
    }
}

/// Checks that a volume has reached a serial, and reports to the managers if it has not.
pub(super) async fn check(
    faults: &watch::Sender<VolumeFaultReport>,
    scope: &AsyncTaskScope,
    volume: &str,
    root: PathBuf,
    expected: u64,
) -> Result<(), String> {
    if expected == 0 {
        return Ok(());
    }
    let file = path(&root);
    let stored = scope.blocking(move || read(&root)).await.ok_or("the node is stopping")?;
    let is_behind = stored.map_err(|error| format!("{}: {error}", file.display()))? < expected;
    faults.send_if_modified(|report| match is_behind {
        true => report.behind.insert(volume.to_owned(), expected) != Some(expected),
        false => report.behind.remove(volume).is_some(),
    });
    match is_behind {
        true => Err(format!("volume {volume} {}: see `swarm status`", VolumeFault::RolledBack)),
        false => Ok(()),
    }
}

/// Keeps a task from starting on a volume that is older than its standby copy.
pub async fn check_task(
    runtime: &dyn Runtime,
    faults: &watch::Sender<VolumeFaultReport>,
    scope: &AsyncTaskScope,
    task: &Task,
) -> Result<(), Error> {
    for volume in task.volumes.iter().filter(|it| it.serial > 0) {
        if let Some(root) = runtime.volume_dir(&volume.name).await? {
            check(faults, scope, &volume.name, root, volume.serial)
                .await
                .map_err(Error::Permanent)?;
        }
    }
    Ok(())
}

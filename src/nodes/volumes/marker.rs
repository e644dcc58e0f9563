//! The marker file, which marks a volume as a standby, incomplete or outdated copy instead of the current data. This
//! module also checks a task's volumes before the node creates a container.

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use swarm_domain::Timestamp;
use swarm_domain::volume::copy::{
    ExistingVolumeCopy, InactiveVolumeCopyKind, NonCurrentCopyMarker,
};
use swarm_env::files;
use swarm_runtime::{ContainerCreationInput, Error, Runtime, spec};
use swarm_transport::{Tunnel, TunnelError};
use swarm_wire::node::{VolumeAdoption, VolumeSupersession};

use super::backup::storage::blocking;
use super::error::VolumeError;
use super::transfer::staging;
use super::tree::MARKER_FILE;
use super::{VolumeManager, refused};

/// Maximum size that is read of the marker file, which marks a volume as a standby, incomplete or outdated copy. The
/// limit is needed because a container may have put any file there.
const MAX_MARKER_BYTES: u64 = 4 << 10;
/// Maximum number of entries in a volume's top directory that are examined to estimate when the volume last changed.
const MAX_SAMPLED_ENTRIES: usize = 1_000;

fn failed(root: &Path) -> impl Fn(io::Error) -> VolumeError {
    move |error| VolumeError::io(root.join(MARKER_FILE).display(), error)
}

/// Reads the marker file that marks a volume as a standby, incomplete or outdated copy; `None` if there is none. An
/// unreadable marker file counts as marking an incomplete copy.
pub(crate) fn read(root: &Path) -> Option<NonCurrentCopyMarker> {
    let path = root.join(MARKER_FILE);
    let found = std::fs::symlink_metadata(&path).ok()?;
    let is_plain = found.is_file() && found.len() <= MAX_MARKER_BYTES;
    let text = is_plain.then(|| std::fs::read_to_string(&path).ok()).flatten().unwrap_or_default();
    let seconds = u64::try_from(found.mtime()).unwrap_or_default();
    Some(NonCurrentCopyMarker::parse(
        &text,
        Timestamp::default().after(Duration::from_secs(seconds)),
    ))
}

/// Durably writes the marker file that marks a volume as a standby, incomplete or outdated copy. If `marker` has no time,
/// the current time is used.
pub(super) fn write(root: &Path, marker: NonCurrentCopyMarker) -> Result<(), VolumeError> {
    let write = |file: &mut File| {
        io::Write::write_all(file, marker.text().as_bytes())?;
        match marker.as_of.0 {
            0 => Ok(()),
            nanos => file.set_modified(UNIX_EPOCH + Duration::from_nanos(nanos)),
        }
    };
    files::replace_with(&root.join(MARKER_FILE), write).map_err(failed(root))
}

/// Durably removes a volume's marker file, so that the volume no longer counts as a standby, incomplete or outdated copy.
pub(super) fn remove(root: &Path) -> Result<(), VolumeError> {
    files::remove(&root.join(MARKER_FILE))
        .and_then(|()| files::sync_dir(root))
        .map_err(failed(root))
}

/// Returns what this node has in a volume for which a copy from another node arrives. `unmarked` stands for data without a
/// marker file.
pub(super) fn existing_copy(
    root: &Path,
    unmarked: ExistingVolumeCopy,
) -> Result<ExistingVolumeCopy, VolumeError> {
    Ok(match read(root) {
        Some(marker) => ExistingVolumeCopy::Marked(marker),
        None if std::fs::read_dir(root).map_err(failed(root))?.next().is_none() => {
            ExistingVolumeCopy::Nothing
        }
        None => unmarked,
    })
}

/// Returns the timestamp of the data in an outdated copy of a volume: the later of `until`, when the cluster stopped
/// using the copy, and the copy's last modification.
///
/// The modification time matters after the cluster state was restored from a backup. That state may lack a later move of
/// the volume to this node, so the newest copy would be dated as the oldest.
fn superseded_as_of(root: &Path, until: Timestamp) -> Timestamp {
    let entries = std::fs::read_dir(root).into_iter().flatten().flatten().take(MAX_SAMPLED_ENTRIES);
    // The directory itself changes when a move removes its marker. Unlike mtime, ctime is not copied.
    let metadata = entries.map(|it| it.metadata()).chain([root.metadata()]).flatten();
    let changed = metadata.filter_map(|it| {
        Some(Duration::new(it.ctime().try_into().ok()?, it.ctime_nsec().try_into().ok()?))
    });
    until.max(Timestamp::default().after(changed.max().unwrap_or_default()))
}

impl VolumeManager {
    /// Changes a volume's marker on a blocking thread, one change at a time: if its disk hangs, the agent must go on, and the
    /// managers' retries must not use up the threads.
    async fn change_marker<T: Send + 'static>(
        &self,
        volume: &str,
        change: impl FnOnce() -> Result<T, VolumeError> + Send + 'static,
    ) -> Result<T, TunnelError> {
        let lock = self.lock_volume(&format!("{volume}/{MARKER_FILE}")).await.map_err(|_| {
            TunnelError::Unavailable(format!("the disk of its volume {volume} does not respond"))
        })?;
        let changed = blocking(&self.scope, move || {
            let _lock = lock;
            change()
        });
        Ok(changed.await?)
    }

    /// Promotes this node's copy of a volume to the live one, so that containers may use it, by removing the file that
    /// marks it as a copy. The manager's request may ask for a dry run instead (`begin` is false).
    pub async fn adopt(&self, wanted: VolumeAdoption, tunnel: Tunnel) -> Result<(), TunnelError> {
        let VolumeAdoption { volume, begin, as_of, data_set, lineage } = wanted;
        let root = self.runtime.volume_dir(&volume).await.map_err(refused)?;
        let root =
            root.ok_or_else(|| TunnelError::Refused(format!("there is no volume {volume}")))?;
        if as_of > 0 {
            let version = staging::version(Timestamp(as_of), data_set.parse().ok());
            self.install_standby(&volume, &root, version).await?;
        }
        let (name, directory) = (volume.clone(), root.clone());
        let had_marker = self.change_marker(&volume, move || {
            let marker = read(&directory);
            if marker.is_some_and(|it| it.kind == InactiveVolumeCopyKind::Incomplete) {
                return Err(VolumeError::Refused(format!(
                    "its volume {name} is an incomplete copy, because the transfer was \
                     interrupted or is still running"
                )));
            }
            if begin {
                marker.map(|_| remove(&directory)).transpose()?;
                super::lineage::advance(&name, &directory, &lineage.into());
            }
            Ok(marker.is_some())
        });
        if had_marker.await? && begin {
            self.discard_staging_in_background(volume, root);
        }
        if begin {
            self.state.changes.send_modify(|count| *count += 1);
        }
        tunnel.to.send(Bytes::new()).await?;
        tunnel.to.end().await
    }

    /// Marks this node's copy of a volume as outdated, by writing a marker file into it. Does nothing if the volume is
    /// already marked as a standby, incomplete or outdated copy.
    pub async fn supersede(
        &self,
        wanted: VolumeSupersession,
        tunnel: Tunnel,
    ) -> Result<(), TunnelError> {
        let VolumeSupersession { volume, data_set, until } = wanted;
        let root = self.runtime.volume_dir(&volume).await.map_err(refused)?;
        let marked = self.change_marker(&volume, move || {
            let Some(root) = root.filter(|root| read(root).is_none()) else { return Ok(false) };
            let (kind, data_set) = (InactiveVolumeCopyKind::Superseded, data_set.parse().ok());
            let as_of = superseded_as_of(&root, Timestamp(until));
            write(&root, NonCurrentCopyMarker { kind, as_of, data_set }).map(|()| true)
        });
        if marked.await? {
            tracing::info!(volume, "marked this node's copy of a volume as outdated (superseded)");
        }
        self.state.changes.send_modify(|count| *count += 1);
        tunnel.to.send(Bytes::new()).await?;
        tunnel.to.end().await
    }
}

/// Returns the reason if one of a task's volumes prevents its containers from being created now. One reason is that this
/// node has only a standby, incomplete or outdated copy of the volume. The other is that a volume that must already exist
/// is missing, so that the engine would create an empty one.
pub async fn unusable_volume(
    runtime: &dyn Runtime,
    plan: &ContainerCreationInput,
) -> Result<Option<String>, Error> {
    for (name, _) in spec::named_volumes(plan)? {
        let root = match runtime.volume_dir(&name).await {
            Ok(root) => root,
            // The volume's data is not stored on this node.
            Err(Error::Permanent(_)) => continue,
            Err(error) => return Err(error),
        };
        let must_exist = plan.task.volumes.iter().any(|it| it.name == name && it.must_exist);
        let state = match root {
            Some(root) => read(&root).map(|marker| marker.kind.as_str()),
            None => must_exist.then_some("missing"),
        };
        if let Some(state) = state {
            return Ok(Some(format!(
                "volume {name} is {state} here: run `swarm status` for recovery options"
            )));
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copy_that_changed_after_it_was_superseded_has_the_time_of_that_change() {
        let volume = tempfile::tempdir().unwrap();
        let file = File::create(volume.path().join("rows")).unwrap();
        let modified = file.metadata().unwrap().modified().unwrap();
        let written = Timestamp::default().after(modified.duration_since(UNIX_EPOCH).unwrap());
        // A transfer sets the modification times of the source.
        file.set_modified(UNIX_EPOCH).unwrap();
        assert!(superseded_as_of(volume.path(), Timestamp(1)) >= written);
        let later = written.after(Duration::from_secs(3600));
        assert_eq!(superseded_as_of(volume.path(), later), later);
    }
}

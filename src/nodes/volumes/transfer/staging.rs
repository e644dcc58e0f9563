//! Double buffering of standby copies, so that an interrupted update never damages the last complete version.
//!
//! An update is written into a staging directory next to the volume's files. Once the managers have committed it, the two
//! directories are exchanged atomically. The next update then starts from the version before. Each directory's marker file
//! tells which version it has.
//!
//! The exchange needs a file system with `RENAME_EXCHANGE`. The second directory stays after `volume copy --every 0`.

use std::io;
use std::path::{Path, PathBuf};

use swarm_domain::Timestamp;
use swarm_domain::volume::copy::{
    ExistingVolumeCopy, ExistingVolumeCopyAction, InactiveVolumeCopyKind, NonCurrentCopyMarker,
};
use swarm_domain::volume::data_set::VolumeDataSetId;
use swarm_transport::TunnelError;

use crate::backup::storage::{blocking, failed_at};
use crate::error::VolumeError;
use crate::exchange::swap;
use crate::scratch::remove_all;
use crate::{VolumeManager, marker};

/// The name of the staging directory, next to the directory with the volume's files.
const STAGING_DIRECTORY: &str = "swarm-standby";

fn directory(root: &Path) -> PathBuf {
    root.with_file_name(STAGING_DIRECTORY)
}

/// Returns the marker of the complete standby copy of a given time.
pub(crate) const fn version(
    as_of: Timestamp,
    data_set: Option<VolumeDataSetId>,
) -> NonCurrentCopyMarker {
    NonCurrentCopyMarker { kind: InactiveVolumeCopyKind::Standby, as_of, data_set }
}

fn may_replace(version: NonCurrentCopyMarker, present: NonCurrentCopyMarker) -> bool {
    ExistingVolumeCopy::Marked(present).action(version.data_set) == ExistingVolumeCopyAction::Update
}

/// Makes a version the content of the volume if it is in the staging directory. Returns whether the volume has that
/// version afterwards. Data that is in use, or of another data set, is never replaced.
fn install(root: &Path, version: NonCurrentCopyMarker) -> Result<bool, VolumeError> {
    let Some(present) = marker::read(root) else { return Ok(false) };
    if present != version
        && may_replace(version, present)
        && marker::read(&directory(root)) == Some(version)
    {
        swap(root, &directory(root))?;
    }
    Ok(marker::read(root) == Some(version))
}

/// Prepares the staging directory of a volume for an update, and returns its path. The version that the managers have
/// committed is moved out of it first. The caller has moved any data of another data set out of the volume.
fn prepare(root: &Path, committed: NonCurrentCopyMarker) -> Result<PathBuf, VolumeError> {
    install(root, committed)?;
    // A copy without files keeps the marker of its data set, which would prevent every installation.
    if marker::read(root).is_none_or(|it| !may_replace(committed, it)) {
        marker::write(root, NonCurrentCopyMarker::INCOMPLETE)?;
    }
    let staging = directory(root);
    match std::fs::create_dir(&staging) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => {
            return Err(failed_at(&staging)(error));
        }
        Ok(()) | Err(_) => {}
    }
    marker::write(&staging, NonCurrentCopyMarker::INCOMPLETE)?;
    // A file system that cannot exchange directories must fail before the managers commit a version that it cannot install.
    if marker::read(root) == Some(NonCurrentCopyMarker::INCOMPLETE) {
        swap(root, &staging).and_then(|()| swap(root, &staging))?;
    }
    Ok(staging)
}

/// Removes the staging directory of a volume, if it has one.
fn discard(root: &Path) -> Result<(), VolumeError> {
    let staging = directory(root);
    if !staging.exists() {
        return Ok(());
    }
    // A directory that is partly removed must not pass for a complete version.
    marker::remove(&staging)?;
    remove_all(&staging).map_err(failed_at(&staging))
}

impl VolumeManager {
    /// Makes a version of a standby copy the content of its volume, or fails if this node does not have that version.
    pub(crate) async fn install_standby(
        &self,
        volume: &str,
        root: &Path,
        version: NonCurrentCopyMarker,
    ) -> Result<(), TunnelError> {
        // An update from a lost node holds the lock until its connection times out, but does not touch this directory.
        if marker::read(root) == Some(version) {
            return Ok(());
        }
        let _lock = self.lock_volume(volume).await?;
        let root = root.to_owned();
        if !blocking(&self.scope, move || install(&root, version)).await? {
            let time = version.as_of.brief();
            let text = format!("it does not have the standby copy of {time} of volume {volume}");
            return Err(TunnelError::Refused(text));
        }
        self.state.changes.send_modify(|count| *count += 1);
        Ok(())
    }

    /// Returns the directory into which a transfer writes, after marking it as incomplete. That is the staging directory if
    /// there is a `committed` version to keep, and else the volume's own. The caller holds the volume's lock.
    pub(crate) async fn prepare_target(
        &self,
        root: PathBuf,
        committed: Option<NonCurrentCopyMarker>,
    ) -> Result<PathBuf, VolumeError> {
        if let Some(committed) = committed {
            return blocking(&self.scope, move || prepare(&root, committed)).await;
        }
        blocking(&self.scope, move || {
            marker::write(&root, NonCurrentCopyMarker::INCOMPLETE)?;
            // A late request to install a staged version must not replace the newer data of this transfer.
            discard(&root).map(|()| root)
        })
        .await
    }

    async fn discard_staging(&self, root: &Path) -> Result<(), VolumeError> {
        let root = root.to_owned();
        blocking(&self.scope, move || discard(&root)).await
    }

    /// Frees the disk space of the staging directory of a volume that has become the current copy.
    pub(crate) fn discard_staging_in_background(&self, volume: String, root: PathBuf) {
        let own = self.clone();
        self.scope.spawn("discard-staging", async move {
            // An interrupted update may still be writing there.
            while directory(&root).exists() && marker::read(&root).is_none() {
                let Ok(_lock) = own.lock_volume(&volume).await else { continue };
                if let Err(error) = own.discard_staging(&root).await {
                    tracing::warn!(
                        volume,
                        %error,
                        "cannot remove the staging directory of a volume"
                    );
                }
                return;
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use swarm_domain::volume::data_set::VolumeDataOrigin;

    use super::*;

    fn of_second(second: u64) -> NonCurrentCopyMarker {
        let data_set = VolumeDataSetId { origin: VolumeDataOrigin::Empty, id: 1 };
        version(Timestamp((1_800_000_000 + second) * 1_000_000_000), Some(data_set))
    }

    /// Returns the directory of a volume that has version 1, with version 2 staged.
    fn staged_volume(parent: &Path) -> PathBuf {
        let root = parent.join("_data");
        fs::create_dir(&root).unwrap();
        for second in [1, 2] {
            let staging = prepare(&root, of_second(second - 1)).unwrap();
            fs::write(staging.join("rows"), second.to_string()).unwrap();
            marker::write(&staging, of_second(second)).unwrap();
        }
        root
    }

    fn rows(root: &Path) -> String {
        fs::read_to_string(root.join("rows")).unwrap()
    }

    #[test]
    fn an_interrupted_update_leaves_the_committed_version() {
        for (committed, lost) in [(1, 2), (2, 1)] {
            let parent = tempfile::tempdir().unwrap();
            let root = staged_volume(parent.path());
            let staging = prepare(&root, of_second(committed)).unwrap();
            fs::write(staging.join("rows"), "torn").unwrap();
            assert!(!install(&root, of_second(lost)).unwrap());
            assert!(install(&root, of_second(committed)).unwrap());
            assert_eq!(rows(&root), committed.to_string());
        }
    }

    #[test]
    fn an_empty_copy_of_another_data_set_is_replaced() {
        let parent = tempfile::tempdir().unwrap();
        let root = parent.path().join("_data");
        fs::create_dir(&root).unwrap();
        let data_set = Some(VolumeDataSetId { origin: VolumeDataOrigin::Copy, id: 2 });
        marker::write(&root, NonCurrentCopyMarker { data_set, ..of_second(1) }).unwrap();
        let staging = prepare(&root, of_second(0)).unwrap();
        marker::write(&staging, of_second(2)).unwrap();
        assert!(install(&root, of_second(2)).unwrap());
    }

    #[test]
    fn a_staged_version_replaces_neither_current_data_nor_another_data_set() {
        let parent = tempfile::tempdir().unwrap();
        let root = staged_volume(parent.path());
        marker::remove(&root).unwrap();
        assert!(!install(&root, of_second(2)).unwrap());
        let data_set = Some(VolumeDataSetId { origin: VolumeDataOrigin::Copy, id: 2 });
        marker::write(&root, NonCurrentCopyMarker { data_set, ..of_second(1) }).unwrap();
        assert!(!install(&root, of_second(2)).unwrap());
        assert_eq!(rows(&root), "1");
        discard(&root).unwrap();
        assert!(!directory(&root).exists());
    }
}

//! The file in which a copy of a volume records its lineage.
//!
//! It lies next to the directory with the volume's files: containers do not see it, and the engine removes it with the volume.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use swarm_domain::Task;
use swarm_domain::volume::lineage::VolumeLineage;
use swarm_env::{AsyncTaskScope, files};
use swarm_runtime::Runtime;

use super::backup::storage::failed_at;
use super::error::VolumeError;
use super::marker;

const LINEAGE_FILE: &str = "swarm-lineage";

fn path(root: &Path) -> PathBuf {
    root.with_file_name(LINEAGE_FILE)
}

/// Reads the lineage of the volume whose files are in `root`; empty if none is recorded.
pub(crate) fn read(root: &Path) -> VolumeLineage {
    let content = std::fs::read(path(root)).unwrap_or_default();
    serde_json::from_slice(&content).unwrap_or_default()
}

/// Durably changes the lineage of a volume.
fn update(root: &Path, edit: impl FnOnce(&VolumeLineage) -> VolumeLineage) -> io::Result<()> {
    // Tasks that share the volume may start at the same time.
    let directory = File::open(root.parent().unwrap_or(root))?;
    directory.lock()?;
    let known = read(root);
    let lineage = edit(&known);
    if lineage == known {
        return Ok(());
    }
    files::replace(&path(root), &serde_json::to_vec(&lineage)?)
}

/// Refuses a transfer that would replace a copy with data that it has succeeded.
pub(super) fn check_incoming(root: &Path, incoming: &VolumeLineage) -> Result<(), VolumeError> {
    match read(root).succeeded(incoming) {
        Some(_) => Err(VolumeError::Refused(
            "its copy of the volume is newer: see `swarm status`".to_owned(),
        )),
        None => Ok(()),
    }
}

/// Gives a copy that a transfer writes the lineage of its original.
pub(super) fn inherit(root: &Path, incoming: VolumeLineage) -> Result<(), VolumeError> {
    update(root, |_| incoming).map_err(failed_at(&path(root)))
}

pub async fn record(runtime: &dyn Runtime, scope: &AsyncTaskScope, task: &Task) {
    for volume in task.volumes.iter().filter(|it| !it.lineage.is_empty()) {
        let Ok(Some(root)) = runtime.volume_dir(&volume.name).await else { continue };
        let (name, lineage) = (volume.name.clone(), volume.lineage.clone());
        scope.blocking(move || advance(&name, &root, &lineage)).await;
    }
}

/// Adds to the lineage of a current copy. It never goes back, although the claims of a restored cluster do. A failure is only
/// logged: each listing of the volumes in use tries again.
pub(crate) fn advance(volume: &str, root: &Path, lineage: &VolumeLineage) {
    // The daemon may have no access to the engine's directory.
    if root.is_dir()
        && marker::read(root).is_none()
        && let Err(error) = update(root, |known| known.merged(lineage))
    {
        tracing::warn!(volume, %error, "cannot record the lineage of a volume");
    }
}

#[cfg(test)]
mod tests {
    use swarm_domain::Timestamp;

    use super::*;

    fn since(time: u64) -> VolumeLineage {
        [("db.1".to_owned(), Timestamp(time))].into_iter().collect()
    }

    #[test]
    fn lineage_stays_out_of_the_data_and_refuses_older_transfers() {
        let volume = tempfile::tempdir().unwrap();
        let root = volume.path().join("_data");
        std::fs::create_dir(&root).unwrap();
        check_incoming(&root, &since(1)).unwrap();
        advance("data", &root, &since(5));
        advance("data", &root, &since(3));
        assert_eq!(read(&root), since(5));
        assert_eq!(std::fs::read_dir(&root).unwrap().count(), 0);
        assert!(check_incoming(&root, &since(4)).is_err());
        check_incoming(&root, &since(5)).unwrap();
        inherit(&root, since(6)).unwrap();
        assert_eq!(read(&root), since(6));
    }
}

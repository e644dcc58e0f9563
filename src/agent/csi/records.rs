//! The files in which a node records the cluster volumes that it has mounted, so that a restarted agent knows them. Like
//! the mounts, they do not survive a reboot. All functions block.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use swarm_domain::ClusterVolumeId;
use swarm_domain::cluster_volume::AttachmentGeneration;
use swarm_domain::collections::CollectMap as _;
use swarm_runtime::spec::{csi_directory, csi_target_path};

use super::client::MountPaths;

const RECORD_FILE: &str = "mount.json";
const STAGING_DIRECTORY: &str = "staging";
/// The mode of the directories. An engine with remapped users can pass through them, but only root can list them.
const DIRECTORY_MODE: u32 = 0o711;

/// A cluster volume that is or may be mounted on this node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct MountRecord {
    pub(super) plugin: String,
    /// The plugin's ID for the volume.
    pub(super) volume_id: String,
    pub(super) generation: AttachmentGeneration,
    /// Whether the plugin has confirmed the mount, and has not been asked to undo it.
    pub(super) is_mounted: bool,
}

/// The directory with the mount points and the records of cluster volumes.
#[derive(Clone, Debug)]
pub(super) struct MountDirectory(PathBuf);

impl MountDirectory {
    pub(super) fn new(run_dir: &Path) -> Self {
        Self(csi_directory(run_dir))
    }

    fn of(&self, volume: ClusterVolumeId) -> PathBuf {
        self.0.join(volume.to_string())
    }

    pub(super) fn paths(&self, volume: ClusterVolumeId) -> MountPaths {
        MountPaths {
            staging: self.of(volume).join(STAGING_DIRECTORY).display().to_string(),
            target: csi_target_path(&self.0, volume).display().to_string(),
        }
    }

    pub(super) fn read_all(&self) -> BTreeMap<ClusterVolumeId, MountRecord> {
        let entries = fs::read_dir(&self.0).into_iter().flatten().flatten();
        let read = |entry: fs::DirEntry| {
            let json = fs::read(entry.path().join(RECORD_FILE)).ok()?;
            Some((entry.file_name().to_str()?.parse().ok()?, serde_json::from_slice(&json).ok()?))
        };
        entries.filter_map(read).collect_map()
    }

    /// Writes the record of a volume, and creates its staging directory.
    pub(super) fn write(&self, volume: ClusterVolumeId, record: &MountRecord) -> io::Result<()> {
        let directory = self.of(volume);
        let staging = directory.join(STAGING_DIRECTORY);
        // The directory may be the mount point of a broken file system, whose metadata cannot be read.
        if !directory.join(RECORD_FILE).exists() {
            DirBuilder::new().recursive(true).mode(DIRECTORY_MODE).create(staging)?;
        }
        let next = directory.join(RECORD_FILE).with_extension("tmp");
        fs::write(&next, serde_json::to_vec(record)?)?;
        fs::rename(next, directory.join(RECORD_FILE))
    }

    /// Removes the directories and the record of a volume. It fails while the volume is mounted, and is never recursive,
    /// so it cannot reach the volume's data.
    pub(super) fn remove(&self, volume: ClusterVolumeId) -> io::Result<()> {
        let unless_missing = |result: io::Result<()>| match result {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            result => result,
        };
        let directory = self.of(volume);
        unless_missing(fs::remove_dir(csi_target_path(&self.0, volume)))?;
        unless_missing(fs::remove_dir(directory.join(STAGING_DIRECTORY)))?;
        unless_missing(fs::remove_file(directory.join(RECORD_FILE)))?;
        // A plugin may have left files of its own, which do no harm.
        fs::remove_dir(directory).ok();
        Ok(())
    }
}

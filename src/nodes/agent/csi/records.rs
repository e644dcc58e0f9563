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
use swarm_runtime::docker::csi_plugins;
use swarm_runtime::spec::{csi_directory, csi_target_path};

use super::bind_mount;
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
    /// The path on the host at which a managed plugin publishes the volume; `None` for a plugin from the settings.
    #[serde(default)]
    pub(super) published: Option<PathBuf>,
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

    /// Returns the path that containers mount.
    pub(super) fn target(&self, volume: ClusterVolumeId) -> PathBuf {
        csi_target_path(&self.0, volume)
    }

    pub(super) fn paths(&self, volume: ClusterVolumeId, record: &MountRecord) -> MountPaths {
        match record.published {
            Some(_) => MountPaths {
                staging: format!("{}/{volume}", csi_plugins::STAGING_DIRECTORY),
                target: format!("{}/{volume}", csi_plugins::PUBLISH_DIRECTORY),
            },
            None => MountPaths {
                staging: self.of(volume).join(STAGING_DIRECTORY).display().to_string(),
                target: self.target(volume).display().to_string(),
            },
        }
    }

    /// Makes a volume that its plugin has published available to containers.
    pub(super) fn expose(&self, volume: ClusterVolumeId, record: &MountRecord) -> io::Result<()> {
        let target = self.target(volume);
        match &record.published {
            Some(published) => bind_mount::create(published, &target),
            None => fs::symlink_metadata(target).map(drop),
        }
    }

    /// Undoes [`Self::expose`].
    pub(super) fn withdraw(&self, volume: ClusterVolumeId, record: &MountRecord) -> io::Result<()> {
        let Some(published) = &record.published else { return Ok(()) };
        // A plugin that has crashed leaves such a mount, and its next process may be unable to remove it.
        if bind_mount::is_disconnected(published) {
            bind_mount::remove(published)?;
        }
        bind_mount::remove(&self.target(volume))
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
    pub(super) fn remove(&self, volume: ClusterVolumeId, record: &MountRecord) -> io::Result<()> {
        if let Some(Err(error)) = record.published.as_ref().map(fs::remove_dir)
            && error.kind() == io::ErrorKind::ResourceBusy
        {
            return Err(error);
        }
        let unless_missing = |result: io::Result<()>| match result {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            result => result,
        };
        let directory = self.of(volume);
        unless_missing(fs::remove_dir(self.target(volume)))?;
        unless_missing(fs::remove_dir(directory.join(STAGING_DIRECTORY)))?;
        unless_missing(fs::remove_file(directory.join(RECORD_FILE)))?;
        // A plugin may have left files of its own, which do no harm.
        fs::remove_dir(directory).ok();
        Ok(())
    }
}

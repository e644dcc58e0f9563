//! Restores a backup: it is unpacked next to the volume, and replaces the data once no container uses the volume. The
//! previous data is kept as a separate volume.

mod dump;
pub(crate) mod restore_attempts;
pub(crate) mod restore_test;
mod test_server;

use std::io::Read as _;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use swarm_domain::Labels;
use swarm_domain::backup::name::BackupKind;
use swarm_domain::volume::copy::NonCurrentCopyMarker;
use swarm_domain::volume::database::{DatabaseVersion, check_restored_files};
use swarm_transport::{Tunnel, TunnelError};
use swarm_wire::node::volume_frame::Kind as Frame;
use swarm_wire::node::{VolumeArchive, VolumeRestore};

use super::backup::lookup::StoredBackup;
use super::backup::storage::{blocking, failed_at};
use super::disk_space::check_free_space;
use super::error::VolumeError;
use super::inventory::disk_usage;
use super::scratch::{ScratchDirectoryPurpose, remove_all};
use super::tree::VolumeTree;
use super::{VolumeManager, encoded, marker, refused};

/// Name of a staging directory next to a volume's data directory. It holds the fully unpacked backup until the two
/// directories are swapped, and the volume's previous data afterwards.
const RESTORED_DIR: &str = "swarm-restored";
/// How far below the top of a volume PostgreSQL's data directory may be, as in `18/docker`.
const MAX_DATA_DIRECTORY_DEPTH: usize = 2;
const MAX_VERSION_BYTES: u64 = 16;

#[derive(Debug)]
enum RestoreSource {
    Backup(StoredBackup),
    /// The volume is restored from a snapshot, which is another volume on the same node. Holds the snapshot's name and
    /// its directory tree.
    Snapshot(String, VolumeTree),
}

impl VolumeManager {
    /// Restores a volume from a backup or a snapshot. The volume's data is replaced only after the manager confirms that
    /// the service that uses the volume may be stopped.
    pub async fn restore(&self, wanted: VolumeRestore, tunnel: Tunnel) -> Result<(), TunnelError> {
        let Tunnel { to, mut from } = tunnel;
        // Accept the request first, since an object store may be slow.
        to.send(Bytes::new()).await?;
        let attempt = self.begin_attempt(&wanted).await?;
        if let Some(former) = attempt.finished.clone() {
            // The manager still has its own steps to take.
            to.send(encoded(Frame::Ready(true))).await?;
            from.next().await?;
            to.send(encoded(Frame::Settled(true))).await?;
            to.send(encoded(Frame::Archive(VolumeArchive { file: former, bytes: 0 }))).await?;
            return to.end().await;
        }
        let source = self.restore_source(&wanted).await?;
        let VolumeRestore { volume, file: display_path, .. } = wanted.clone();
        let lock = self.lock_scratch(&volume, ScratchDirectoryPurpose::Restore).await;
        let _lock = lock?;
        let (root, bytes) = self.unpack_next_to_volume(&volume, source).await?;
        let restored = root.with_file_name(RESTORED_DIR);
        let ready = async {
            self.check_database_version(&volume, &display_path, root.clone()).await?;
            to.send(encoded(Frame::Ready(true))).await
        };
        if let Err(error) = ready.await {
            self.remove_scratch(restored).await;
            return Err(error);
        }
        let exchanged =
            self.exchange(&volume, root.as_path(), restored.as_path(), &to, &mut from).await;
        // Tasks may wait for their volume.
        self.state.changes.send_modify(|count| *count += 1);
        if let Err(error) = exchanged {
            drop(self.scope.blocking(move || remove_all(&restored)).await);
            return Err(error);
        }
        let former = self.move_to_new_volume(&volume, &restored).await?;
        let former = former.unwrap_or_default();
        self.record_finished(&wanted, &former).await;
        self.remove_scratch(restored).await;
        tracing::info!(volume, file = display_path, former, "restored a volume");
        to.send(encoded(Frame::Archive(VolumeArchive { file: former, bytes }))).await?;
        to.end().await
    }

    /// Refuses files of PostgreSQL that the server of this node's tasks cannot open. The version that the volume has now is
    /// always accepted, because the tag of a user's own image may mean something else.
    async fn check_database_version(
        &self,
        volume: &str,
        source: &str,
        root: PathBuf,
    ) -> Result<(), VolumeError> {
        let set = self.inputs.assignments.borrow().clone();
        let mut servers = Vec::new();
        for task in set.tasks().filter(|it| it.is_live()) {
            let Some(version) = set.spec(task.service, task.spec) else { continue };
            let volumes = version.spec.tied_volumes(task.slot).into_iter();
            let own = volumes.filter(|it| it.name == volume);
            servers.extend(own.filter_map(|it| version.spec.database_in(&it.source)));
        }
        if servers.is_empty() {
            return Ok(());
        }
        let find = move || {
            let directories = [root.with_file_name(RESTORED_DIR), root];
            Ok(directories.map(|it| postgres_versions(&it, MAX_DATA_DIRECTORY_DEPTH)))
        };
        let [files, present] = blocking(&self.scope, find).await?;
        servers.extend(present);
        check_restored_files(source, &files, &servers).map_err(VolumeError::Refused)
    }

    async fn restore_source(&self, wanted: &VolumeRestore) -> Result<RestoreSource, VolumeError> {
        let file = &wanted.file;
        if !file.contains('/') {
            let tree = self.complete_tree_of(file).await?;
            return Ok(RestoreSource::Snapshot(file.clone(), tree));
        }
        let found = self.find_backup(wanted, BackupKind::Files).await?;
        found.check_kind(BackupKind::Files)?;
        Ok(RestoreSource::Backup(found))
    }

    /// Unpacks a backup into [`RESTORED_DIR`]. Returns the volume's directory and the size of the files. A failure leaves
    /// nothing behind, not even a volume that was created for the restore.
    async fn unpack_next_to_volume(
        &self,
        volume: &str,
        source: RestoreSource,
    ) -> Result<(PathBuf, u64), TunnelError> {
        let known = self.runtime.volume_dir(volume).await.map_err(refused)?;
        let root = match &known {
            Some(root) => root.clone(),
            None => self.runtime.create_volume(volume, &Labels::new()).await.map_err(refused)?,
        };
        let VolumeTree { root, owner } = self.tree(root).await?;
        if known.is_none() {
            // A task that waits for its missing volume must not start on this empty one.
            marker::write(&root, NonCurrentCopyMarker::INCOMPLETE)?;
        }
        let former = root.with_file_name(RESTORED_DIR);
        if marker::read(&former).is_some() {
            // An earlier restore was interrupted after its exchange: only former data has a marker there.
            self.move_to_new_volume(volume, &former).await?;
        }
        let scratch = ScratchDirectoryPurpose::Restore.directory(&root);
        let unpacked = self.unpack(VolumeTree { root: scratch.clone(), owner }, source).await;
        if unpacked.is_err() {
            self.remove_scratch(scratch).await;
            if known.is_none() {
                // The original error is more informative than an error of the cleanup.
                self.runtime.remove_volume(volume).await.ok();
            }
        }
        Ok((root, unpacked?))
    }

    async fn unpack(&self, copy: VolumeTree, source: RestoreSource) -> Result<u64, VolumeError> {
        let (scratch, restored) = (copy.root.clone(), copy.root.with_file_name(RESTORED_DIR));
        let (new, stale) = (scratch.clone(), restored.clone());
        let prepare = move || {
            let removed = remove_all(&stale).and_then(|()| remove_all(&new));
            removed.and_then(|()| std::fs::create_dir(&new)).map_err(failed_at(&new))
        };
        blocking(&self.scope, prepare).await?;
        let bytes = match source {
            RestoreSource::Snapshot(name, from) => {
                let root = from.root.clone();
                let check = move || {
                    let bytes = disk_usage(&root, None).map_err(failed_at(&root))?;
                    check_free_space(&copy.root, bytes).map(|()| bytes)
                };
                let bytes = blocking(&self.scope, check).await?;
                self.copy_to_scratch(&name, from, &scratch).await.map(|_| bytes)?
            }
            RestoreSource::Backup(found) => {
                let unpack = move |content| {
                    copy.extract(content, |bytes| check_free_space(&copy.root, bytes))
                };
                found.read(unpack).await?
            }
        };
        std::fs::rename(&scratch, restored).map_err(failed_at(&scratch))?;
        Ok(bytes)
    }
}

/// Returns the versions of the data directories of PostgreSQL in a directory. It follows no symbolic link.
fn postgres_versions(directory: &Path, depth: usize) -> Vec<DatabaseVersion> {
    let file = directory.join("PG_VERSION");
    if file.symlink_metadata().is_ok_and(|it| it.is_file()) {
        let content = std::fs::File::open(file);
        let content = content.and_then(|it| std::io::read_to_string(it.take(MAX_VERSION_BYTES)));
        return Vec::from_iter(content.ok().and_then(|it| DatabaseVersion::of_postgres_files(&it)));
    }
    let Some(depth) = depth.checked_sub(1) else { return Vec::new() };
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    let directories = entries.filter(|it| it.file_type().is_ok_and(|it| it.is_dir()));
    directories.flat_map(|it| postgres_versions(&it.path(), depth)).collect()
}

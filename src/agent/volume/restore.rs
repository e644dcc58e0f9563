//! The return of a backup: it is unpacked beside the volume, and takes the place of the data once no
//! container uses the volume. The former data gets a volume of its own.

use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use nix::fcntl::{AT_FDCWD, RenameFlags, renameat2};
use prost::Message as _;

use super::census::disk_usage;
use super::lookup::FoundBackup;
use super::room::check_room;
use super::scratch::{ScratchUse, remove_all};
use super::storage::{blocking, failed_at};
use super::tree::{Failure, MARK, VolumeTree};
use super::{LOOK, VolumeCopier, encoded, is_partial, refused};
use crate::domain::Labels;
use crate::domain::backup_name::BackupKind;
use crate::env::files;
use crate::transport::{Line, LineError, LineReceiver};
use crate::wire::node::volume_frame::Kind as Frame;
use crate::wire::node::{VolumeArchive, VolumeFrame, VolumeRestore};

/// The directory beside a volume's files that has a completely unpacked backup, and after the exchange the former data.
const RESTORED: &str = "swarm-restored";

/// What a volume's files are restored from.
#[derive(Debug)]
enum RestoreSource {
    Backup(FoundBackup),
    /// A volume of the same node.
    Snapshot(String, VolumeTree),
}

impl VolumeCopier {
    /// Restores a volume, when the manager says that its service may stop.
    pub(in crate::agent) async fn restore(
        &self,
        wanted: VolumeRestore,
        line: Line,
    ) -> Result<(), LineError> {
        let Line { to, mut from } = line;
        // An object store may take its time.
        to.send(Bytes::new()).await?;
        let source = self.restore_source(&wanted).await.map_err(LineError::Refused)?;
        let VolumeRestore { volume, file: shown, .. } = wanted;
        let lock = self.lock_scratch(&volume, ScratchUse::Restore).await;
        let _lock = lock.map_err(LineError::Refused)?;
        let (root, bytes) = self.unpack_beside(&volume, source).await?;
        let beside = root.with_file_name(RESTORED);
        if let Err(error) = to.send(encoded(Frame::Ready(true))).await {
            self.remove_scratch(beside).await;
            return Err(error);
        }
        let exchanged =
            self.exchange(&volume, (root.as_path(), beside.as_path()), &to, &mut from).await;
        // Tasks may wait for their volume.
        self.board.copies.send_modify(|count| *count += 1);
        if let Err(error) = exchanged {
            drop(self.scope.blocking(move || remove_all(&beside)).await);
            return Err(error);
        }
        let former = self.keep_former(&volume, beside).await.map_err(LineError::Refused)?;
        tracing::info!(volume, file = shown, former, "a volume is restored");
        to.send(encoded(Frame::Archive(VolumeArchive { file: former, bytes }))).await?;
        to.end().await
    }

    async fn restore_source(&self, wanted: &VolumeRestore) -> Result<RestoreSource, Failure> {
        let file = &wanted.file;
        if !file.contains('/') {
            let tree = self.tree_of(file).await?;
            if is_partial(&tree.root) {
                return Err(format!(
                    "volume {file} is an incomplete copy: restore a backup instead"
                ));
            }
            return Ok(RestoreSource::Snapshot(file.clone(), tree));
        }
        let found = self.find_backup(wanted, BackupKind::Files).await?;
        found.check_kind(BackupKind::Files)?;
        Ok(RestoreSource::Backup(found))
    }

    /// Unpacks a backup into [`RESTORED`]. Returns the volume's directory, and the size of the files. A failure leaves nothing,
    /// not even a volume that was made for it.
    async fn unpack_beside(
        &self,
        volume: &str,
        source: RestoreSource,
    ) -> Result<(PathBuf, u64), LineError> {
        let known = self.runtime.volume_dir(volume).await.map_err(refused)?;
        let root = match &known {
            Some(root) => root.clone(),
            None => self.runtime.create_volume(volume, &Labels::new()).await.map_err(refused)?,
        };
        let VolumeTree { root, owner } = self.tree(root).await?;
        let scratch = ScratchUse::Restore.directory(&root);
        let unpacked = self.unpack(VolumeTree { root: scratch.clone(), owner }, source).await;
        if unpacked.is_err() {
            self.remove_scratch(scratch).await;
            if known.is_none() {
                // The first error says more than one of the removal.
                self.runtime.remove_volume(volume).await.ok();
            }
        }
        Ok((root, unpacked.map_err(LineError::Refused)?))
    }

    async fn unpack(&self, copy: VolumeTree, source: RestoreSource) -> Result<u64, Failure> {
        let (scratch, restored) = (copy.root.clone(), copy.root.with_file_name(RESTORED));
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
                    check_room(&copy.root, bytes).map(|()| bytes)
                };
                let bytes = blocking(&self.scope, check).await?;
                self.beside(&name, from, &scratch).await.map(|_| bytes)?
            }
            RestoreSource::Backup(found) => {
                let unpack =
                    move |content| copy.unarchive(content, |bytes| check_room(&copy.root, bytes));
                found.read(unpack).await?
            }
        };
        std::fs::rename(&scratch, restored).map_err(failed_at(&scratch))?;
        Ok(bytes)
    }

    /// Keeps containers from starting on the volume, waits until none uses it, and puts the restored
    /// files in its place.
    async fn exchange(
        &self,
        volume: &str,
        (root, beside): (&Path, &Path),
        to: &crate::transport::LineSender,
        from: &mut LineReceiver,
    ) -> Result<(), LineError> {
        let given_up = || LineError::Refused("the restore was given up".to_owned());
        while let Some(data) = from.next().await? {
            let frame = VolumeFrame::decode(data).ok().and_then(|frame| frame.kind);
            if matches!(frame, Some(Frame::End(_))) {
                break;
            }
        }
        let mark = root.join(MARK);
        let failed = |error: io::Error| LineError::Refused(format!("{}: {error}", root.display()));
        std::fs::write(&mark, "A backup takes the place of this volume.\n").map_err(failed)?;
        let idle = async {
            to.send(encoded(Frame::Settled(true))).await?;
            while !self.users(volume).await?.is_empty() {
                self.env.clock.sleep(LOOK).await;
            }
            Ok::<(), LineError>(())
        };
        let idle = tokio::select! {
            biased;
            idle = idle => idle,
            // The manager has no patience any more, or has gone.
            _ = from.next() => Err(given_up()),
        };
        let exchanged = idle.and_then(|()| {
            let flags = RenameFlags::RENAME_EXCHANGE;
            let done = renameat2(AT_FDCWD, beside, AT_FDCWD, root, flags);
            done.map_err(|error| failed(error.into()))
        });
        let marked = if exchanged.is_ok() { beside.join(MARK) } else { mark };
        files::remove(&marked).map_err(failed)?;
        exchanged
    }

    /// Gives the former data a volume of its own. Returns its name; empty if there was no data.
    async fn keep_former(&self, volume: &str, beside: PathBuf) -> Result<String, Failure> {
        let failed = |error: io::Error| format!("{}: {error}", beside.display());
        if std::fs::read_dir(&beside).map_err(failed)?.next().is_none() {
            return remove_all(&beside).map(|()| String::new()).map_err(failed);
        }
        let now = self.env.clock.now().to_string();
        let stamp: String = now.chars().take(19).filter(|it| *it != ':').collect();
        let name = format!("{volume}-before-{stamp}Z");
        let root = self.runtime.create_volume(&name, &Labels::new()).await;
        let root = root.map_err(|error| error.to_string())?;
        let exchanged = renameat2(AT_FDCWD, &beside, AT_FDCWD, &root, RenameFlags::RENAME_EXCHANGE);
        exchanged.map_err(|error| failed(error.into()))?;
        remove_all(&beside).map(|()| name).map_err(failed)
    }
}

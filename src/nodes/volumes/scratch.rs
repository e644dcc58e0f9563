//! Local copies of a volume, and the scratch directories next to a volume's files that backups and restores use.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use swarm_domain::volume::short_duration;
use swarm_env::crypto::AesGcmMacKey;
use swarm_wire::node::volume_frame::Kind as Frame;
use swarm_wire::node::{VolumeEnd, VolumePass};
use tokio::sync::mpsc;

use super::backup::storage::{blocking, failed_at};
use super::blocks::BlockHasher;
use super::error::VolumeError;
use super::pause::PausedContainers;
use super::transfer::source::VolumeCopySource;
use super::transfer::target::VolumeCopyTarget;
use super::tree::VolumeTree;
use super::{QUEUE_CAPACITY, VolumeLock, VolumeManager};

/// Maximum number of rounds in which a volume's changed files are copied to a local directory while its containers keep
/// running. After that many rounds, or after a round shorter than `SHORT_PASS_THRESHOLD`, the containers are paused for
/// the final round.
const MAX_LIVE_COPY_PASSES: u32 = 5;
const SHORT_PASS_THRESHOLD: Duration = Duration::from_secs(5);

/// The purpose of a scratch directory next to a volume's files. Such a directory never holds the only copy of any data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ScratchDirectoryPurpose {
    /// A temporary copy of the volume, from which the backup archive is written.
    Backup,
    /// The scratch directory holds the files for a volume restore: a backup that is being unpacked, or a snapshot that is
    /// being copied.
    Restore,
}

impl ScratchDirectoryPurpose {
    const fn name(self) -> &'static str {
        match self {
            Self::Backup => "swarm-copy",
            Self::Restore => "swarm-unpacking",
        }
    }

    fn lock_name(self, volume: &str) -> String {
        format!("{volume}/{}", self.name())
    }

    /// The path of the scratch directory for this purpose (backup or restore), next to the volume data directory `root`.
    pub(super) fn directory(self, root: &Path) -> PathBuf {
        root.with_file_name(self.name())
    }
}

impl VolumeManager {
    /// Locks a volume's temporary backup or restore directory for exclusive use, until the returned guard is dropped.
    pub(super) async fn lock_scratch(
        &self,
        volume: &str,
        purpose: ScratchDirectoryPurpose,
    ) -> Result<VolumeLock, VolumeError> {
        let locked = self.lock_volume(&purpose.lock_name(volume)).await;
        let work = if purpose == ScratchDirectoryPurpose::Backup { "backup" } else { "restore" };
        locked.map_err(|_| {
            VolumeError::Refused(format!(
                "another {work} of {volume} is in progress: wait for it to finish"
            ))
        })
    }

    /// Waits until no other backup of a volume is made and no dump is loaded, and keeps them out until the guard is dropped.
    pub(super) async fn lock_backups(
        &self,
        volume: &str,
        timeout: Duration,
    ) -> Result<VolumeLock, VolumeError> {
        let name = ScratchDirectoryPurpose::Backup.lock_name(volume);
        self.lock_volume_within(&name, timeout).await.map_err(|_| {
            VolumeError::Refused(format!(
                "another backup or restore of {volume} is still running after {}: try again when it has finished",
                short_duration(timeout)
            ))
        })
    }

    pub(super) async fn remove_scratch(&self, directory: PathBuf) {
        let work = move || remove_all(&directory).map_err(failed_at(&directory));
        if let Err(error) = blocking(&self.scope, work).await {
            tracing::warn!(%error, "cannot remove the scratch copy of a volume");
        }
    }

    /// Removes the temporary backup and restore directories that a crash has left next to volumes. Returns `false` if the
    /// engine could not list its volumes.
    pub(super) async fn remove_stale_scratch(&self) -> bool {
        let Ok(volumes) = self.runtime.volumes().await else { return false };
        for volume in
            volumes.iter().filter(|it| it.driver == "local" && it.mountpoint.is_absolute())
        {
            for purpose in [ScratchDirectoryPurpose::Backup, ScratchDirectoryPurpose::Restore] {
                let directory = purpose.directory(&volume.mountpoint);
                if directory.exists()
                    && let Ok(_lock) = self.lock_scratch(&volume.name, purpose).await
                {
                    self.remove_scratch(directory).await;
                }
            }
        }
        true
    }

    /// Copies a volume to a scratch directory in incremental copy passes. The volume's containers are paused only for the
    /// final pass, which makes the copy crash-consistent.
    pub(super) async fn copy_to_scratch(
        &self,
        volume: &str,
        tree: VolumeTree,
        scratch: &Path,
    ) -> Result<VolumeTree, VolumeError> {
        let directory = scratch.to_owned();
        let made = self.scope.blocking(move || {
            remove_all(&directory)?;
            std::fs::create_dir(&directory)
        });
        let failed = |error: io::Error| VolumeError::io(scratch.display(), error);
        made.await.unwrap_or_else(|| Err(io::ErrorKind::Interrupted.into())).map_err(failed)?;
        let copy = VolumeTree { root: scratch.to_owned(), ..tree };
        let (to_source, source_in) = mpsc::channel(QUEUE_CAPACITY);
        let (to_target, target_in) = mpsc::channel(QUEUE_CAPACITY);
        let (source_out, from_source) = mpsc::channel(QUEUE_CAPACITY);
        let (target_out, mut answered) = mpsc::channel(QUEUE_CAPACITY);
        let hasher = BlockHasher::Keyed(AesGcmMacKey::new(&self.env.entropy.key()).into());
        let source = VolumeCopySource::new(tree, hasher.clone(), Arc::clone(&self.env.clock));
        let target = VolumeCopyTarget::new(copy.clone(), hasher);
        let giving = self.scope.blocking(move || source.run(source_in, &source_out));
        let taking = self.scope.blocking(move || target.run(target_in, &target_out));
        let commands = to_source.clone();
        let back = async move {
            while let Some(frame) = answered.recv().await {
                let passed = match frame {
                    Frame::Ready(_) => to_source.send(pass()).await,
                    other => to_source.send(other).await,
                };
                if passed.is_err() {
                    return;
                }
            }
        };
        let there = self.coordinate_passes(volume, from_source, to_target, commands);
        let (given, taken, (), led) = tokio::join!(giving, taking, back, there);
        led?;
        let stopped = || Err(VolumeError::Interrupted("the backup was stopped"));
        match (taken.unwrap_or_else(stopped), given.unwrap_or_else(stopped)) {
            (Err(target), Err(sender)) => {
                Err(VolumeError::BothSides { target: Box::new(target), sender: Box::new(sender) })
            }
            (taken, given) => taken.and(given).map(|()| copy),
        }
    }

    /// Drives the copy of a volume to a local directory: forwards protocol messages from the reading side to the writing
    /// side, and starts each round of copying changed files. The volume's containers are paused for the final round,
    /// which has little data left to copy.
    async fn coordinate_passes(
        &self,
        volume: &str,
        mut from_source: mpsc::Receiver<Frame>,
        to_target: mpsc::Sender<Frame>,
        commands: mpsc::Sender<Frame>,
    ) -> Result<(), VolumeError> {
        let clock = &self.env.clock;
        let (mut began, mut passes) = (clock.instant(), 1);
        let (mut paused, mut is_last) = (None::<PausedContainers>, false);
        while let Some(frame) = from_source.recv().await {
            if matches!(frame, Frame::Over(_))
                && let Some(paused) = paused.take()
            {
                let verified = paused.verify().await;
                paused.resume().await;
                verified?;
            }
            let next = match frame {
                Frame::Progress(_) => continue,
                Frame::Passed(progress) if is_last && progress.differing > 0 => {
                    let path = String::from_utf8_lossy(&progress.example);
                    return Err(VolumeError::Refused(format!(
                        "{path}: the data read back from the disk differs from what was written"
                    )));
                }
                Frame::Passed(_) if is_last => {
                    to_target.send(Frame::End(VolumeEnd::default())).await.ok();
                    return Ok(());
                }
                Frame::Passed(_) => {
                    is_last = passes >= MAX_LIVE_COPY_PASSES
                        || clock.instant().since(began) < SHORT_PASS_THRESHOLD;
                    if is_last {
                        let frozen = self.pauser.pause_users(volume).await;
                        paused = Some(frozen?);
                    }
                    (began, passes) = (clock.instant(), passes + 1);
                    commands.send(pass()).await
                }
                other => to_target.send(other).await,
            };
            if next.is_err() {
                break;
            }
        }
        if let Some(paused) = paused.take() {
            paused.resume().await;
        }
        Ok(())
    }
}

fn pass() -> Frame {
    Frame::Pass(VolumePass::default())
}

/// Removes a directory recursively; succeeds if it does not exist.
pub(super) fn remove_all(path: &Path) -> io::Result<()> {
    match std::fs::remove_dir_all(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}

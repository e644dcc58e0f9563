//! Checks the free space on the disk before writes are accepted, because sled cannot stop in the
//! middle of a write.
//!
//! Below [`MIN_FREE_BYTES`], or the space that a larger snapshot needs, proposals are refused with a reason. A ballast
//! file reserves disk space for emergencies. It is removed below [`RELEASE_BALLAST_BELOW`], so that votes, purges and an
//! operator have space, and is created again above [`RESTORE_BALLAST_ABOVE`].
//!
//! An only manager goes on replacing tasks while its next snapshot leaves [`TASKS_HEADROOM`].
//!
//! Revocations of access, and the elections that they need, are accepted down to [`MIN_FREE_BYTES_FOR_REVOCATIONS`]. The
//! program that fills the disk may also take the ballast's space, so a second file is removed only when they need it.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use swarm_env::{AsyncTaskScope, Env, StorageDevice};

use super::machine::snapshots::RETAINED_SNAPSHOTS;

/// The free disk space, in bytes, below which no write to the Raft log is accepted. It leaves room for two entries of the
/// maximum size, a snapshot of an ordinary swarm, and sled's own compaction.
const MIN_FREE_BYTES: u64 = 64 << 20;
/// The free bytes that are needed in addition to the size of a large snapshot.
const SNAPSHOT_HEADROOM: u64 = 32 << 20;
/// The free disk space in bytes above which any Raft snapshot is assumed to fit, so that snapshot sizes are not checked.
const AMPLE_FREE_BYTES: u64 = 2 << 30;
/// The free bytes that changes of tasks need in addition to the size of a snapshot. It leaves room for a new segment file
/// of the log, and for revocations after it.
const TASKS_HEADROOM: u64 = 12 << 20;
const RELEASE_BALLAST_BELOW: u64 = 16 << 20;
const RESTORE_BALLAST_ABOVE: u64 = 256 << 20;
const BALLAST_SIZE: u64 = 32 << 20;
/// The free disk space, in bytes, below which even Raft log entries that revoke access are refused. It leaves room for a
/// new segment file of the log.
const MIN_FREE_BYTES_FOR_REVOCATIONS: u64 = 6 << 20;
const REVOCATION_BALLAST_SIZE: u64 = 8 << 20;
const POLL_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct DiskSpaceMonitor {
    device: Arc<dyn StorageDevice>,
    dir: PathBuf,
    ballast: PathBuf,
    revocation_ballast: PathBuf,
    space_error: Mutex<Option<String>>,
    free: AtomicU64,
}

impl DiskSpaceMonitor {
    pub(super) fn new(dir: &Path, env: &Env) -> Self {
        let device = Arc::clone(&env.device);
        let ballast = dir.join("ballast");
        Self {
            device,
            dir: dir.to_owned(),
            ballast,
            revocation_ballast: dir.join("ballast-revocations"),
            space_error: Mutex::default(),
            free: AtomicU64::new(u64::MAX),
        }
    }

    fn holds_ballast(&self) -> bool {
        self.device.length(&self.ballast) == Some(BALLAST_SIZE)
    }

    /// Returns an error message if the disk is too full to accept writes to the Raft log; `None` if there is enough
    /// space.
    pub(super) fn space_error(&self) -> Option<String> {
        self.space_error.lock().clone()
    }

    /// Whether a Raft vote or an entry that revokes access can be written although the disk is too full for other writes.
    /// If necessary, frees space by deleting the ballast files (reserved disk space) one by one, which blocks the caller
    /// briefly.
    pub(super) fn make_room_for_revocation(&self) -> bool {
        let has_room = || {
            let free = self.device.free_space(&self.dir);
            free.is_ok_and(|free| free >= MIN_FREE_BYTES_FOR_REVOCATIONS)
        };
        let release = |ballast: &Path| self.device.remove(ballast).is_ok() && has_room();
        has_room() || release(&self.ballast) || release(&self.revocation_ballast)
    }

    /// Whether the changes that keep tasks running can be written although the disk is too full for other writes. This
    /// blocks the caller briefly.
    pub(super) fn has_room_for_tasks(&self) -> bool {
        let free = self.device.free_space(&self.dir);
        free.is_ok_and(|free| free >= self.next_snapshot_size() + TASKS_HEADROOM)
    }

    fn restore_revocation_ballast(&self, free: u64, needed: u64) -> std::io::Result<()> {
        let is_held = self.device.length(&self.revocation_ballast) == Some(REVOCATION_BALLAST_SIZE);
        if is_held || free < needed + 2 * REVOCATION_BALLAST_SIZE {
            return Ok(());
        }
        self.device.reserve_space(&self.revocation_ballast, REVOCATION_BALLAST_SIZE)
    }

    /// The free bytes at the last check.
    pub(super) fn free(&self) -> u64 {
        self.free.load(Ordering::Relaxed)
    }

    /// Checks the free space every `POLL_INTERVAL`, until cancelled.
    pub(super) async fn watch(self: Arc<Self>, env: Env, scope: AsyncTaskScope) {
        loop {
            let me = Arc::clone(&self);
            scope.blocking(move || me.poll()).await;
            env.clock.tick(POLL_INTERVAL).await;
        }
    }

    /// Checks the free space now.
    pub(super) fn poll(&self) {
        let free = match self.device.free_space(&self.dir) {
            Ok(free) => free,
            Err(error) => {
                tracing::warn!(%error, "could not determine the free disk space");
                return;
            }
        };
        self.update(free, if free < AMPLE_FREE_BYTES { self.needed() } else { MIN_FREE_BYTES });
    }

    /// Returns the free disk space in bytes below which writes are refused.
    fn needed(&self) -> u64 {
        (self.next_snapshot_size() + SNAPSHOT_HEADROOM).max(MIN_FREE_BYTES)
    }

    /// Returns the free disk space in bytes that the next Raft snapshot needs. It allows for the old snapshots, which
    /// still exist while the new one is written, and for growth of the cluster state. While a snapshot is being written,
    /// none is required, because that snapshot already uses the space.
    fn next_snapshot_size(&self) -> u64 {
        let all = self.device.list(&self.dir.join("snapshots"), "snap-").unwrap_or_default();
        if all.len() > RETAINED_SNAPSHOTS || all.iter().any(|path| path.extension().is_some()) {
            return 0;
        }
        let largest = all.iter().filter_map(|path| self.device.length(path)).max();
        largest.map_or(0, |bytes| bytes / 2 * 3)
    }

    fn update(&self, free: u64, needed: u64) {
        self.free.store(free, Ordering::Relaxed);
        let is_held = self.holds_ballast();
        // The two thresholds differ, so that creating the ballast does not make it due for removal.
        let changed = match free {
            0..RELEASE_BALLAST_BELOW if is_held => self.device.remove(&self.ballast),
            RESTORE_BALLAST_ABOVE.. if !is_held => {
                self.device.reserve_space(&self.ballast, BALLAST_SIZE)
            }
            _ => Ok(()),
        };
        if let Err(error) = changed.and_then(|()| self.restore_revocation_ballast(free, needed)) {
            tracing::warn!(%error, "cannot create or remove the ballast file that reserves disk space for the raft \
                 log");
        }
        let space_error = (free < needed).then(|| {
            format!(
                "{} MiB are free on the file system of {}, and {} are needed; make room there",
                free >> 20,
                self.dir.display(),
                needed >> 20
            )
        });
        let mut known = self.space_error.lock();
        if known.is_none() && space_error.is_some() {
            tracing::error!(space_error, "the disk is full: writes to the swarm are refused");
        }
        *known = space_error;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_are_refused_when_disk_space_is_low() {
        let dir = tempfile::tempdir().unwrap();
        let space = DiskSpaceMonitor::new(dir.path(), &Env::system());
        space.update(1 << 40, space.needed());
        assert_eq!(space.space_error(), None);
        assert!(space.holds_ballast());
        space.update(40 << 20, space.needed());
        assert!(space.space_error().unwrap().contains("40 MiB are free"));
        assert!(space.holds_ballast());
        space.update(1 << 20, space.needed());
        assert!(!space.holds_ballast(), "given back");
        space.update(100 << 20, space.needed());
        assert_eq!(space.space_error(), None);
        assert!(!space.holds_ballast());
        space.update(1 << 40, space.needed());
        assert!(space.holds_ballast());
    }

    #[test]
    fn ballast_for_revocations_is_kept_until_one_needs_it() {
        let dir = tempfile::tempdir().unwrap();
        let space = DiskSpaceMonitor::new(dir.path(), &Env::system());
        space.update(70 << 20, space.needed());
        assert!(!space.revocation_ballast.exists(), "it would fill the disk");
        space.update(100 << 20, space.needed());
        space.update(0, space.needed());
        assert!(space.make_room_for_revocation() && space.revocation_ballast.exists());
    }

    #[test]
    fn a_large_state_needs_room_for_its_next_snapshot() {
        let dir = tempfile::tempdir().unwrap();
        let space = DiskSpaceMonitor::new(dir.path(), &Env::system());
        std::fs::create_dir(dir.path().join("snapshots")).unwrap();
        let snapshot = std::fs::File::create(dir.path().join("snapshots/snap-7")).unwrap();
        snapshot.set_len(90 << 20).unwrap();
        space.update(170 << 20, space.needed());
        assert_eq!(space.space_error(), None);
        space.update(160 << 20, space.needed());
        assert!(space.space_error().unwrap().contains("167 are needed"));
        std::fs::write(dir.path().join("snapshots/snap-8.tmp"), "begun").unwrap();
        space.update(80 << 20, space.needed());
        assert_eq!(space.space_error(), None, "the next one takes what was kept for it");
    }
}

//! Scheduled backups, which a manager writes automatically.
//!
//! ```text
//!   due ─▶ read state ─▶ encrypt ─▶ NAME.unverified ─▶ read back, decrypt ─▶ NAME ─▶ prune
//! ```
//!
//! A file with its final name has been read back from the device and decrypted with the passphrase. Each manager with a
//! schedule writes its own backups, staggered with the others, so the loss of a leader stops none. A failed backup is
//! reported and retried. `plan` decides when a backup is due.

pub(crate) mod backup_verification;
mod plan;

use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use swarm_api::{BackupStatus, LocalNodeInfo};
use swarm_domain::secret::Sensitive;
use swarm_domain::{NodeId, Timestamp};
use swarm_env::{AsyncTaskScope, Env, files};
use swarm_raft::{Store, archive};
use swarm_state::View;
use tokio::sync::watch;

use super::settings::BackupSchedule;
pub(super) use plan::overdue;
use plan::{BackupScheduleAction, BackupScheduleTimes};

/// The timeout for the linearizable read of the cluster state that a backup starts with.
const READ_TIMEOUT: Duration = Duration::from_secs(10);
/// The disk space that must remain free after a new backup is written, so that the backup does not make other programs'
/// writes fail.
const MIN_FREE_BYTES: u64 = 64 << 20;

/// The async task that writes scheduled backups until its scope ends.
#[derive(Debug)]
pub(super) struct BackupScheduler {
    pub(super) schedule: BackupSchedule,
    pub(super) node: NodeId,
    pub(super) env: Env,
    pub(super) store: Store,
    pub(super) scope: AsyncTaskScope,
    /// Channel with this node's status as the API reports it. The backup scheduler publishes the status of its backups
    /// there.
    pub(super) local: watch::Sender<LocalNodeInfo>,
}

impl BackupScheduler {
    /// Writes backups for as long as the manager runs.
    pub(super) async fn run(self) {
        let BackupSchedule { every, directory, keep, .. } = &self.schedule;
        tracing::info!(?every, directory = %directory.display(), keep, "backups are scheduled");
        let slots = BackupScheduleTimes::new(*every, self.node);
        let mut failures: u32 = 0;
        let (every, since) = (*every, self.env.clock.now());
        self.update_status(|it| {
            *it = BackupStatus {
                directory: directory.clone(),
                every,
                since,
                ..BackupStatus::default()
            };
        });
        // A hanging mount blocks only this async task; the API reports the overdue backup from the
        // status set above.
        let (backup_dir, node) = (directory.clone(), self.node);
        let mut last = self.scope.blocking(move || newest(&backup_dir, node)).await.flatten();
        self.update_status(|it| it.last = last);
        loop {
            if self.store.view().cluster.is_none() {
                self.env.clock.sleep(Duration::from_secs(1)).await; // the replica is still empty
                continue;
            }
            let now = self.env.clock.now();
            let pause = match slots.next(now, last) {
                BackupScheduleAction::Wait(pause, due) => {
                    self.update_status(|it| it.next = Some(due));
                    pause
                }
                BackupScheduleAction::Now => match self.create_backup(now).await {
                    Ok((path, bytes)) => {
                        tracing::info!(path = %path.display(), bytes, "backup written and verified");
                        (last, failures) = (Some(now), 0);
                        self.update_status(|it| (it.last, it.failure) = (last, None));
                        continue;
                    }
                    Err(error) => {
                        failures = failures.saturating_add(1);
                        let reason = format!("{error:#}");
                        tracing::error!(error = reason, failures, "scheduled backup failed");
                        self.update_status(|it| it.failure = Some((now, reason)));
                        slots.retry_delay(failures)
                    }
                },
            };
            self.env.clock.sleep(pause).await;
        }
    }

    fn update_status(&self, change: impl FnOnce(&mut BackupStatus)) {
        self.local.send_modify(|local| change(local.backups.get_or_insert_default()));
    }

    /// Writes one backup, and removes old ones beyond the number to keep.
    async fn create_backup(&self, now: Timestamp) -> anyhow::Result<(PathBuf, u64)> {
        let view =
            self.store.read_index(READ_TIMEOUT).await.context("cannot read the cluster state")?;
        let (schedule, env, node) = (self.schedule.clone(), self.env.clone(), self.node);
        let work = move || write(&schedule, &env, node, &view, now);
        self.scope.blocking(work).await.context("the backup task panicked")?
    }
}

/// Returns the creation time of a node's newest verified backup; `None` if there is none.
fn newest(directory: &Path, node: NodeId) -> Option<Timestamp> {
    let found = files::list(directory, &plan::prefix(node)).ok()?;
    let path = plan::verified(found).pop()?;
    Some(archive::summary(&std::fs::read(path).ok()?).ok()?.created)
}

fn write(
    schedule: &BackupSchedule,
    env: &Env,
    node: NodeId,
    view: &View,
    now: Timestamp,
) -> anyhow::Result<(PathBuf, u64)> {
    let BackupSchedule { directory, passphrase_file, keep, .. } = schedule;
    let backup_dir = directory.display();
    ensure!(
        directory.is_dir(),
        "the backup directory {backup_dir} does not exist: create it (mkdir -m 700 {backup_dir}), or \
         mount it"
    );
    let secret = passphrase(passphrase_file)?;
    let prefix = plan::prefix(node);
    for left in files::list(directory, &prefix)? {
        if left.to_string_lossy().contains(plan::UNVERIFIED_SUFFIX) {
            files::remove(&left)?; // a crash left this draft
        }
    }
    let (_, content) = archive::write(view, secret.expose(), now, &*env.entropy)?;
    let bytes = u64::try_from(content.len()).unwrap_or(u64::MAX);
    let free_bytes = files::free_space(directory)?;
    ensure!(
        free_bytes >= bytes.saturating_add(MIN_FREE_BYTES),
        "{backup_dir} has {} MiB free, but the backup needs {} MiB: free up space, or keep \
         fewer backups",
        free_bytes >> 20,
        (bytes.saturating_add(MIN_FREE_BYTES) >> 20) + 1
    );
    let name = plan::name(node, now);
    let (path, draft) =
        (directory.join(&name), directory.join(format!("{name}{}", plan::UNVERIFIED_SUFFIX)));
    let written = files::replace(&draft, &content)
        .with_context(|| format!("cannot write {}", draft.display()))
        .and_then(|()| verify(&draft, secret.expose(), view));
    if let Err(error) = written {
        drop(files::remove(&draft)); // a failed removal is harmless: the next attempt removes drafts
        return Err(error);
    }
    std::fs::rename(&draft, &path).with_context(|| format!("cannot write {}", path.display()))?;
    files::sync_dir(directory)?;
    for old in plan::expired(&plan::verified(files::list(directory, &prefix)?), *keep, &path) {
        files::remove(&old).with_context(|| format!("cannot remove {}", old.display()))?;
        tracing::info!(path = %old.display(), "removed an expired backup");
    }
    Ok((path, bytes))
}

/// Reads a backup back from the disk, decrypts it, and checks that it contains the same cluster state that was written.
fn verify(path: &Path, secret: &[u8], view: &View) -> anyhow::Result<()> {
    let content = files::read_from_device(path)?;
    let (_, state) = archive::read(&content, secret)
        .with_context(|| format!("cannot verify the backup {}", path.display()))?;
    if state.position != view.position || !state.objects().eq(view.objects()) {
        bail!("{} does not contain the state that was written: check the disk", path.display());
    }
    Ok(())
}

/// Reads the passphrase for scheduled backups from its file; refuses a file that other users can read or that another
/// user owns.
fn passphrase(path: &Path) -> anyhow::Result<Sensitive> {
    let name = path.display();
    let about = std::fs::metadata(path)
        .with_context(|| format!("cannot read the backup passphrase from {name}"))?;
    let mode = about.permissions().mode() & 0o777;
    if mode & 0o077 != 0 {
        bail!("the passphrase file {name} can be read by others (mode {mode:o}): chmod 600 {name}");
    }
    let own = nix::unistd::geteuid().as_raw();
    if about.uid() != own && about.uid() != 0 {
        bail!("the passphrase file {name} is owned by another user: chown root {name}");
    }
    let bytes = std::fs::read(path)
        .with_context(|| format!("cannot read the backup passphrase from {name}"))?;
    let text = bytes.strip_suffix(b"\n").unwrap_or(&bytes);
    Ok(Sensitive::new(text.strip_suffix(b"\r").unwrap_or(text)))
}

#[cfg(test)]
mod tests;

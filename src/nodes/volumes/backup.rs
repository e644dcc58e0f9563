//! Creates a backup of a volume.
//!
//! ```text
//!   the destination is checked ─▶ a copy beside the volume (containers pause for its last pass) ─▶ NAME.unverified
//!     ─▶ read as a restore does ─▶ NAME ─▶ expired backups of the same data set are removed ─▶ a restore test, if due
//! ```
//!
//! For a dump, the output of a command in the service's container is stored instead of the files.

mod content;
pub(crate) mod lookup;
pub(crate) mod pack;
pub(crate) mod presets;
mod schedule;
pub(crate) mod shell;
mod stderr;
pub(crate) mod storage;

use std::io::Write;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use swarm_domain::backup::container::BackupServiceSelector;
use swarm_domain::backup::name::{BackupKind, BackupName};
use swarm_domain::backup::retention::RetentionPolicy;
use swarm_runtime::command::CommandTimeout;
use swarm_transport::{Tunnel, TunnelError};
use swarm_wire::node::volume_frame::Kind as Frame;
use swarm_wire::node::{VolumeArchive, VolumeBackup};

use self::content::{BackupContent, VolumeDirectoryIdentity, verify};
use self::pack::BackupDigestAndSize;
use self::shell::{BackupCommand, ContainerForBackupCommand, shell_arguments, timeout_or};
use self::storage::side_files::BY_DEPLOYER;
use self::storage::{BackupStorage, blocking, failed_at};
use super::error::VolumeError;
use super::inventory::disk_usage;
use super::restore::restore_test::PendingTest;
use super::scratch::ScratchDirectoryPurpose;
use super::tree::VolumeTree;
use super::{VolumeManager, encoded};

/// Timeout of a backup's dump command and hooks if the user sets none. It is an idle timeout, because the dump of a large
/// database takes hours but keeps producing output.
const DEFAULT_TIMEOUT: CommandTimeout = CommandTimeout::Idle(Duration::from_secs(3600));
/// How long a backup waits for a running backup of its volume, or for a dump that is being loaded.
const LOCK_TIMEOUT: Duration = Duration::from_secs(24 * 3600);
const NAME_RESOLUTION: Duration = Duration::from_secs(1);

/// A volume backup in progress: the request, the volume's files, and the container for its commands.
#[derive(Debug)]
struct BackupJob<'a> {
    wanted: &'a VolumeBackup,
    tree: VolumeTree,
    current: VolumeDirectoryIdentity,
    /// The container in which the backup's dump command (such as `pg_dump`) or its hooks run; `None` if the backup has
    /// neither.
    commands: Option<ContainerForBackupCommand>,
}

/// A backup that is stored, with the restore test that the caller must run.
#[derive(Debug)]
pub(super) struct MadeBackup {
    archive: VolumeArchive,
    pub(super) test: Option<PendingTest>,
}

impl VolumeManager {
    /// Serves a backup request, and responds with the file that was written.
    pub async fn back_up(&self, wanted: VolumeBackup, tunnel: Tunnel) -> Result<(), TunnelError> {
        tunnel.to.send(Bytes::new()).await?;
        let MadeBackup { archive, test } =
            self.backup(&wanted, BackupServiceSelector::Writer).await?;
        let sent = tunnel.to.send(encoded(Frame::Archive(archive))).await;
        if let Some(test) = test {
            self.test_for_user(test, &tunnel.to).await?;
        }
        sent?;
        tunnel.to.end().await
    }

    /// Creates a backup of a volume. The dump command and the hooks run in a container of the service that the request
    /// names; if it names none, `choice` selects the service.
    pub(super) async fn backup(
        &self,
        wanted: &VolumeBackup,
        choice: BackupServiceSelector<'_>,
    ) -> Result<MadeBackup, VolumeError> {
        let volume = &wanted.volume;
        let tree = self.tree_of(volume).await?;
        let current = VolumeDirectoryIdentity::new(volume, &tree.root)?;
        let _lock = self.lock_backups(volume, LOCK_TIMEOUT).await?;
        // After a restore or a move in the meantime, the request would name the wrong data set.
        current.check_not_replaced()?;
        let mut commands = None;
        if [&wanted.dump, &wanted.before, &wanted.after].iter().any(|it| !it.is_empty()) {
            let container =
                self.command_container(volume, choice.or_named(&wanted.service)).await?;
            let timeout = timeout_or(wanted.timeout_seconds, DEFAULT_TIMEOUT);
            commands = Some(ContainerForBackupCommand { container, timeout });
        }
        let scratch = ScratchDirectoryPurpose::Backup.directory(&tree.root);
        let job = BackupJob { wanted, tree, current, commands };
        let stored = match wanted.command.is_empty() {
            true => self.store(&job).await,
            false => self.pipe(&job).await,
        };
        self.remove_scratch(scratch).await;
        let stored = stored?;
        let VolumeArchive { file, bytes } = &stored.archive;
        tracing::info!(volume, file, bytes, "backed up a volume");
        Ok(stored)
    }

    /// Writes a backup into a directory or an object store.
    async fn store(&self, job: &BackupJob<'_>) -> Result<MadeBackup, VolumeError> {
        let wanted = job.wanted;
        let (keep, name) = (wanted.keep.parse::<RetentionPolicy>()?, self.backup_name(wanted)?);
        let storage = self.storage(&wanted.directory, &wanted.credentials)?;
        storage.check_writable(&name).await?;
        match storage.remove_unfinished(&name).await {
            // Without a retention policy, the credentials need not permit listing.
            Err(error) if keep == RetentionPolicy::default() => {
                tracing::debug!(%error, "cannot list the stored backups")
            }
            listed => listed?,
        }
        // A dump is hardly larger than the files.
        let root = job.tree.root.clone();
        let size = blocking(&self.scope, move || disk_usage(&root, None).map_err(failed_at(&root)));
        let size = size.await.unwrap_or_default();
        let pack = self.packer(job).await?;
        let (kind, passphrase) = (name.kind, wanted.passphrase.clone());
        let verify = move |stored, packed| verify(stored, kind, &passphrase, packed);
        let packed = storage.write(&name, size, pack, verify).await?;
        if wanted.is_by_deployer {
            storage.put(&format!("{name}{BY_DEPLOYER}"), Vec::new()).await?;
        }
        // The next backup must not get the same name, or its failure would remove this one.
        let clock = &self.env.clock;
        clock.sleep(NAME_RESOLUTION.saturating_sub(clock.now().since(name.time))).await;
        let file = storage.display_path(&name.to_string());
        let in_use = self.state.restore_tests.pending();
        storage.remove_expired(&name, &keep, &in_use).await.map_err(|error| {
            error.context(format!("{file} is stored, but expired backups were not removed"))
        })?;
        let container = job.commands.as_ref().map(|it| it.container.as_str());
        let test = self.due_test(wanted, &name, container).await.unwrap_or_else(|error| {
            tracing::warn!(file, %error, "a restore test could not run");
            None
        });
        Ok(MadeBackup { archive: VolumeArchive { file, bytes: packed.bytes }, test })
    }

    async fn pipe(&self, job: &BackupJob<'_>) -> Result<MadeBackup, VolumeError> {
        let (pack, command) = (self.packer(job).await?, job.wanted.command.clone());
        let packed = blocking(&self.scope, move || pipe_into(&command, pack)).await?;
        Ok(MadeBackup {
            archive: VolumeArchive { file: String::new(), bytes: packed.bytes },
            test: None,
        })
    }

    pub(super) fn storage(
        &self,
        location: &str,
        keys: &[u8],
    ) -> Result<BackupStorage, VolumeError> {
        BackupStorage::new(&self.env, &self.scope, location, keys)
    }

    fn backup_name(&self, wanted: &VolumeBackup) -> Result<BackupName, VolumeError> {
        let kind = if wanted.dump.is_empty() { BackupKind::Files } else { BackupKind::Dump };
        let data_set = Some(&wanted.data_set).filter(|it| !it.is_empty());
        let data_set = data_set.map(|it| it.parse()).transpose()?;
        let description = self.inputs.description.borrow();
        let hostname = description.as_ref().map_or("", |it| &it.hostname);
        Ok(BackupName::new(&wanted.volume, self.env.clock.now(), hostname, data_set, kind))
    }

    /// Starts the dump command, or makes a consistent copy of the volume's files. Returns a blocking function that
    /// compresses that content, encrypts it if there is a passphrase, and writes it to a writer.
    async fn packer(
        &self,
        job: &BackupJob<'_>,
    ) -> Result<
        impl FnOnce(&mut dyn Write) -> Result<BackupDigestAndSize, VolumeError> + Send + use<>,
        VolumeError,
    > {
        let dump = &job.wanted.dump;
        let content = match job.commands.as_ref().filter(|_| !dump.is_empty()) {
            Some(target) => BackupContent::Dump(
                self.start_command(target, BackupCommand::dump(dump), None).await?,
            ),
            None => BackupContent::Files(self.consistent_files(job).await?, job.current.clone()),
        };
        let (passphrase, entropy) = (job.wanted.passphrase.clone(), Arc::clone(&self.env.entropy));
        Ok(move |out: &mut dyn Write| content.pack(out, &passphrase, entropy))
    }

    /// Returns a consistent copy of the volume's files, taken at one point in time between the backup's `before` and
    /// `after` hooks. Without hooks and without a container that uses the volume, returns the volume's own files.
    async fn consistent_files(&self, job: &BackupJob<'_>) -> Result<VolumeTree, VolumeError> {
        let BackupJob { wanted, tree, commands, .. } = job;
        let users = self.runtime.volume_users(&wanted.volume).await;
        if users?.is_empty() && commands.is_none() {
            return Ok(tree.clone());
        }
        self.run_hook(commands.as_ref(), &wanted.before).await?;
        let scratch = ScratchDirectoryPurpose::Backup.directory(&tree.root);
        let copied = self.copy_to_scratch(&wanted.volume, tree.clone(), &scratch).await;
        let after = self.run_hook(commands.as_ref(), &wanted.after).await;
        copied.and_then(|copy| after.map(|()| copy))
    }
}

/// Writes a backup to the standard input of a command, whose exit status 0 means that it has stored everything.
fn pipe_into(
    command: &str,
    pack: impl FnOnce(&mut dyn Write) -> Result<BackupDigestAndSize, VolumeError>,
) -> Result<BackupDigestAndSize, VolumeError> {
    let failed = |error: std::io::Error| {
        VolumeError::io(format!("cannot run the backup command `{command}`"), error)
    };
    let mut child = Command::new("sh");
    child.args(shell_arguments(command)).stdin(Stdio::piped()).stdout(Stdio::null());
    let mut child = child.process_group(0).spawn().map_err(failed)?;
    let packed = match &mut child.stdin {
        Some(input) => pack(input),
        None => Err(VolumeError::Command(
            "cannot open the standard input of the backup command".to_owned(),
        )),
    };
    if let (Err(_), Ok(group)) = (&packed, i32::try_from(child.id())) {
        // At the end of its input, the command would store half a backup as a whole one.
        killpg(Pid::from_raw(group), Signal::SIGKILL).ok();
    }
    let status = child.wait().map_err(failed)?;
    match packed {
        Err(error) if status.code().is_none_or(|code| code == 0) => Err(error),
        Ok(packed) if status.success() => Ok(packed),
        _ => Err(VolumeError::Command(format!("`{command}` ended with {status}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_gets_no_eof_when_backup_fails() {
        let dir = tempfile::tempdir().unwrap();
        let command = format!("cat >/dev/null && touch {}/stored", dir.path().display());
        let half = |out: &mut dyn Write| {
            out.write_all(b"half").unwrap();
            Err(VolumeError::Command("the dump failed".to_owned()))
        };
        assert_eq!(pipe_into(&command, half).unwrap_err().to_string(), "the dump failed");
        assert!(!dir.path().join("stored").exists());
        let whole = |_: &mut dyn Write| Ok(BackupDigestAndSize { digest: [0; 32], bytes: 0 });
        assert!(pipe_into(&command, whole).is_ok() && dir.path().join("stored").exists());
        assert!(
            pipe_into("false | cat", whole).unwrap_err().to_string().contains("exit status: 1")
        );
    }
}

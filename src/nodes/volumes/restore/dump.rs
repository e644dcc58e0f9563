//! Restores a dump: its content goes to a command in the service's container, or to the manager.
//!
//! The whole backup is read and verified before any of it is forwarded, since a database cannot undo half a dump.

use std::io::Read;
use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use swarm_domain::admission::MountAccess;
use swarm_domain::backup::container::BackupServiceSelector;
use swarm_domain::backup::name::BackupKind;
use swarm_runtime::command::{CommandEvent, CommandInput, CommandTimeout};
use swarm_transport::{Tunnel, TunnelError, TunnelSender};
use swarm_wire::node::{DumpOutput, DumpRestore};
use tokio::sync::mpsc;

use crate::archive::unreadable;
use crate::backup::lookup::{CheckedDump, StoredBackup};
use crate::backup::pack::BackupDecoder;
use crate::backup::presets;
use crate::backup::presets::PresetFunction;
use crate::backup::shell::{BackupCommand, ContainerForBackupCommand, timeout_or};
use crate::error::VolumeError;
use crate::{QUEUE_CAPACITY, VolumeLock, VolumeManager};

/// Timeout of the command that loads a dump, if the user sets none. It is a total timeout, not an idle timeout, because a
/// database produces no output while it builds an index.
const DEFAULT_TIMEOUT: CommandTimeout = CommandTimeout::Total(Duration::from_secs(24 * 3600));
/// How long a load waits for a running backup. It is short, because a user who has given up expects no load hours later.
const LOCK_TIMEOUT: Duration = Duration::from_secs(10 * 60);
/// How long a load waits before it tells the user why.
const LOCK_NOTICE_DELAY: Duration = Duration::from_secs(2);
/// Number of bytes of a database dump that are forwarded at a time during a restore.
const CHUNK_SIZE: u64 = 64 << 10;

impl VolumeManager {
    /// Restores a backup that holds a dump command's output, such as a database dump. The tunnel to the manager closes
    /// without an error only if the whole dump was delivered.
    pub async fn restore_dump(
        &self,
        wanted: DumpRestore,
        tunnel: Tunnel,
    ) -> Result<(), TunnelError> {
        let backup = wanted.backup.clone().unwrap_or_default();
        self.check_location(&backup.file, MountAccess::Read).await?;
        tunnel.to.send(Bytes::new()).await?;
        let attempt = self.begin_attempt(&backup).await?;
        if attempt.finished.is_some() {
            return tunnel.to.end().await;
        }
        let found = self.find_backup(&backup, BackupKind::Dump).await?;
        let restored = match wanted.command.is_empty() && !wanted.uses_preset {
            true => send_content(&found, &tunnel.to).await,
            false => self.load(&backup.volume, &found, &wanted, &tunnel.to).await,
        };
        restored?;
        self.record_finished(&backup, "").await;
        tunnel.to.end().await
    }

    async fn load(
        &self,
        volume: &str,
        found: &StoredBackup,
        wanted: &DumpRestore,
        to: &TunnelSender,
    ) -> Result<(), VolumeError> {
        found.check_kind(BackupKind::Dump)?;
        let _lock = self.lock_for_load(volume, to).await?;
        let choice = BackupServiceSelector::Writer.or_named(&wanted.service);
        let container = self.command_container(volume, choice).await?;
        let timeout = timeout_or(wanted.timeout_seconds, DEFAULT_TIMEOUT);
        let CheckedDump { size, beginning } = found.check_dump().await??;
        let loader = match presets::of_dump(&beginning) {
            _ if !wanted.uses_preset => BackupCommand::Own(&wanted.command),
            Some(preset) => BackupCommand::Preset(preset, PresetFunction::Load),
            None => {
                return Err(VolumeError::Refused(format!(
                    "no preset made the dump {}: name the command that loads it with --exec or the \
                     label swarm.backup.load, or choose another backup with --from",
                    found.display_path()
                )));
            }
        };
        let (input, receiver) = mpsc::channel(QUEUE_CAPACITY);
        let target = ContainerForBackupCommand { container, timeout };
        let mut command = self.start_command(&target, loader, Some((receiver, size))).await?;
        let forward = async {
            while let Some(event) = command.next().await? {
                let (data, is_stderr) = match event {
                    CommandEvent::Stdout(data) => (data, false),
                    // A preset writes only the reason for its failure there, which the error has.
                    CommandEvent::Stderr(_) if wanted.uses_preset => continue,
                    CommandEvent::Stderr(data) => (data, true),
                    CommandEvent::Ended(_) => continue,
                };
                // Without the manager the command still runs to its end, which does less harm than half a dump.
                to.send(DumpOutput { data, is_stderr }.encode_to_vec().into()).await.ok();
            }
            Ok::<(), VolumeError>(())
        };
        let (read, ran) = tokio::join!(found.read(move |it| forward_content(it, &input)), forward);
        read.and(ran).map_err(|error| match loader {
            BackupCommand::Own(_) => VolumeError::PartlyLoaded(Box::new(error)),
            BackupCommand::Preset(..) => error,
        })?;
        tracing::info!(volume, file = found.display_path(), "loaded a dump");
        Ok(())
    }

    /// Keeps backups out during a load, because they could store a partly loaded database.
    async fn lock_for_load(
        &self,
        volume: &str,
        to: &TunnelSender,
    ) -> Result<VolumeLock, VolumeError> {
        if let Ok(lock) = self.lock_backups(volume, LOCK_NOTICE_DELAY).await {
            return Ok(lock);
        }
        let data = format!("waiting for a running backup or restore of {volume}\n").into();
        to.send(DumpOutput { data, is_stderr: true }.encode_to_vec().into()).await?;
        self.lock_backups(volume, LOCK_TIMEOUT).await
    }
}

async fn send_content(found: &StoredBackup, to: &TunnelSender) -> Result<(), VolumeError> {
    found.check_dump().await??;
    let (chunks, mut receiver) = mpsc::channel(QUEUE_CAPACITY);
    let send = async move {
        while let Some(CommandInput::Data(data)) = receiver.recv().await {
            let output = DumpOutput { data, is_stderr: false };
            to.send(output.encode_to_vec().into()).await?;
        }
        Ok(())
    };
    let (read, sent) =
        tokio::join!(found.read(move |content| forward_content(content, &chunks)), send);
    read.and(sent)
}

/// Forwards a dump's bytes to a channel until the dump ends. Stops early if the receiver is dropped; the receiving side
/// then reports the reason.
pub(crate) fn forward_content(
    mut content: BackupDecoder,
    to: &mpsc::Sender<CommandInput>,
) -> Result<(), VolumeError> {
    loop {
        let mut chunk = Vec::new();
        let count = content.by_ref().take(CHUNK_SIZE).read_to_end(&mut chunk);
        let is_end = count.map_err(unreadable)? == 0;
        let item = if is_end { CommandInput::End } else { CommandInput::Data(chunk.into()) };
        if to.blocking_send(item).is_err() || is_end {
            return Ok(());
        }
    }
}

//! `swarm volume restore`.

use anyhow::Context as _;
use clap::Args;
use swarm_api_types::volumes::VolumeProgressEvent;
use swarm_client::extensions::volumes::{RestoreSource, RestoreTarget, VolumeProgressStream};
use swarm_domain::backup::name::BackupKind;

use super::backup::parse_volume;
use super::dump::copy_output;
use super::steps::{follow, selected_kind};
use crate::command_context::CommandContext;
use crate::swarm::recovery::PassphraseSource;

/// The arguments of `swarm volume restore`, which restores a volume from a backup, or loads a database dump.
#[derive(Args, Clone, Debug)]
pub(crate) struct VolumeRestoreFlags {
    /// Volume name; prefix it with a node to restore the data onto that node
    #[arg(value_name = "[NODE/]VOLUME")]
    volume: String,
    /// Source: a backup file on the node or at s3://BUCKET/…, a directory or prefix (its newest backup is used), a
    /// snapshot, or another volume with the label swarm.backup.dump (its newest backup is used) [default: the
    /// volume's label swarm.backup.to]
    #[arg(long, value_name = "PLACE")]
    from: Option<String>,
    /// Pipe a dump into this command, run in the service's container [default: the volume's label swarm.backup.load,
    /// else the preset that made the dump]
    #[arg(long, value_name = "COMMAND")]
    exec: Option<String>,
    /// Write a dump, or a named file backup as a tar archive, to standard output without changing the volume
    #[arg(long, conflicts_with_all = ["exec", "service", "timeout"])]
    stdout: bool,
    /// Load a dump without first keeping the present data in a snapshot, as --exec always does
    #[arg(long, conflicts_with = "stdout")]
    no_snapshot: bool,
    /// Service in whose container a dump is loaded, if several services write to the volume
    #[arg(long, value_name = "SERVICE")]
    service: Option<String>,
    /// Timeout for loading a dump, such as 30m [default: 24h]
    #[arg(long, value_name = "TIME")]
    timeout: Option<String>,
    /// Swarm secret with the object store's credentials [default: the volume's label, else the node's environment]
    #[arg(long, value_name = "SECRET")]
    credentials: Option<String>,
    #[command(flatten)]
    secret: PassphraseSource,
}

impl VolumeRestoreFlags {
    pub(super) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        let name = &self.volume;
        if self.stdout {
            let written = self.restore_dump(ctx, RestoreTarget::Download).await;
            return written.with_context(|| format!("cannot write the backup of {name}"));
        }
        let (service, timeout) = (self.service.as_deref(), self.timeout.as_deref());
        if let Some(command) = &self.exec {
            let target = RestoreTarget::Command { command, service, timeout };
            let loaded = self.restore_dump(ctx, target).await;
            loaded.with_context(|| format!("loading the dump of {name} failed"))?;
            return Ok(ctx.out.note(format!("loaded the dump of {name}"))?);
        }
        let unchanged = || format!("the restore failed, {name} is unchanged");
        let steps = self
            .begin(
                ctx,
                RestoreTarget::Volume { service, timeout, skips_snapshot: self.no_snapshot },
            )
            .await;
        let mut steps = steps.with_context(unchanged)?;
        let done = match selected_kind(ctx, &mut steps).await.with_context(unchanged)? {
            BackupKind::Files => follow(ctx, steps).await.with_context(unchanged)?,
            BackupKind::Dump => {
                let loaded = copy_output(&mut ctx.out, steps).await;
                loaded.with_context(|| format!("loading the dump of {name} failed"))?;
                None
            }
        };
        let text = match done {
            Some(VolumeProgressEvent::Restored { former }) if !former.is_empty() => {
                format!("{name} is restored; its previous data is in the volume {former}")
            }
            _ => format!("{name} is restored"),
        };
        Ok(ctx.out.line(text)?)
    }

    async fn restore_dump(
        &self,
        ctx: &mut CommandContext,
        target: RestoreTarget<'_>,
    ) -> anyhow::Result<()> {
        let steps = self.begin(ctx, target).await?;
        copy_output(&mut ctx.out, steps).await
    }

    async fn begin(
        &self,
        ctx: &CommandContext,
        target: RestoreTarget<'_>,
    ) -> anyhow::Result<VolumeProgressStream> {
        let (volume, passphrase) = (parse_volume(&self.volume)?, self.secret.read()?);
        let source = RestoreSource {
            file: self.from.as_deref(),
            credentials: self.credentials.as_deref(),
            passphrase: passphrase.as_deref(),
        };
        ctx.client.restore_volume(volume, &source, target).await
    }
}

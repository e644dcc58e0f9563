//! `swarm volume restore`.

use anyhow::{Context as _, anyhow};
use clap::Args;
use swarm_api_types::volumes::VolumeProgressEvent;
use swarm_client::extensions::volumes::{RestoreSource, RestoreTarget, VolumeProgressStream};

use super::backup::parse_volume;
use super::dump::{copy_output, write_output};
use super::steps::message;
use crate::command_context::CommandContext;
use crate::swarm::recovery::PassphraseSource;

/// What a restore has done to its volume so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Unchanged,
    /// An attempt was interrupted, possibly after the node had replaced the files.
    Uncertain,
    Loading,
    /// The volume has the backup's data.
    InPlace,
    /// The volume has the backup's data, but a service cannot start before another of its volumes is restored.
    AwaitsOtherVolume,
}

impl Stage {
    fn connection_lost(self, volume: &str) -> anyhow::Error {
        match self {
            Self::InPlace | Self::AwaitsOtherVolume => anyhow!(
                "{volume} has the backup's data, but the connection to the daemon was lost before its services worked: \
                 check them with `swarm status`"
            ),
            Self::Unchanged | Self::Uncertain | Self::Loading => anyhow!(
                "the connection to the daemon was lost: the managers finish a restore that has begun, and \
                 `swarm audit --what volume` then shows its outcome"
            ),
        }
    }

    fn failure(self, volume: &str, error: anyhow::Error) -> anyhow::Error {
        match self {
            Self::Unchanged => error.context(format!("the restore failed, {volume} is unchanged")),
            Self::Uncertain => error.context(format!("the restore of {volume} failed")),
            Self::Loading => error.context(format!("loading the dump of {volume} failed")),
            Self::InPlace | Self::AwaitsOtherVolume => error,
        }
    }
}

/// The arguments of `swarm volume restore`, which restores a volume from a backup, or loads a database dump.
#[derive(Args, Clone, Debug)]
pub(crate) struct VolumeRestoreFlags {
    /// Volume name; prefix it with a node to restore the data onto that node
    #[arg(value_name = "[NODE/]VOLUME")]
    volume: String,
    /// Source: a backup file on the node or at s3://BUCKET/…, a directory or prefix (its newest backup is used), a
    /// snapshot, or another volume (its newest dump if it has or had the label swarm.backup.dump, else its files) [default: the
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
            let written = async {
                let steps = self.begin(ctx, RestoreTarget::Download).await?;
                copy_output(&mut ctx.out, steps).await
            };
            return written.await.with_context(|| format!("cannot write the backup of {name}"));
        }
        let (service, timeout) = (self.service.as_deref(), self.timeout.as_deref());
        let (target, mut stage) = match &self.exec {
            Some(command) => (RestoreTarget::Command { command, service, timeout }, Stage::Loading),
            None => (
                RestoreTarget::Volume { service, timeout, skips_snapshot: self.no_snapshot },
                Stage::Unchanged,
            ),
        };
        let mut steps = self.begin(ctx, target).await.map_err(|it| stage.failure(name, it))?;
        let (mut is_dump, mut former) = (false, String::new());
        loop {
            let Ok(Some(step)) = steps.next().await else {
                return Err(stage.connection_lost(name));
            };
            let line = message(&step);
            if !line.is_empty() {
                ctx.out.note(line)?;
            }
            write_output(&mut ctx.out, &step)?;
            match step {
                VolumeProgressEvent::Loading => (is_dump, stage) = (true, Stage::Loading),
                VolumeProgressEvent::Interrupted { .. } if !is_dump => stage = Stage::Uncertain,
                VolumeProgressEvent::Restored { former: kept } => {
                    (former, stage) = (kept, Stage::InPlace);
                    ctx.out.note("waiting until the services that use the volume are ready")?;
                }
                VolumeProgressEvent::Warning { .. } if stage == Stage::InPlace => {
                    stage = Stage::AwaitsOtherVolume;
                }
                VolumeProgressEvent::Failed { error } => {
                    return Err(stage.failure(name, anyhow::Error::msg(error)));
                }
                VolumeProgressEvent::Done => break,
                _ => {}
            }
        }
        if self.exec.is_some() {
            return Ok(ctx.out.note(format!("loaded the dump of {name}"))?);
        }
        let outcome = match stage {
            Stage::AwaitsOtherVolume => {
                "has the backup's data, and its service waits for another volume"
            }
            _ => "is restored",
        };
        // The snapshot before a load is named when it is taken.
        Ok(ctx.out.line(match former.is_empty() || is_dump {
            true => format!("{name} {outcome}"),
            false => format!("{name} {outcome}; its previous data is in the volume {former}"),
        })?)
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

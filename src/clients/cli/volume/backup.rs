//! `swarm volume backup`.

use anyhow::{Context as _, ensure};
use clap::Args;
use swarm_api_types::volumes::VolumeProgressEvent;
use swarm_client::extensions::volumes::{VolumeBackupOptions, VolumeOnNode};

use super::steps::follow;
use crate::command_context::CommandContext;
use crate::swarm::recovery::PassphraseSource;

/// The arguments of `swarm volume backup`, which backs up a volume while its service keeps running.
#[derive(Args, Clone, Debug)]
pub(crate) struct VolumeBackupFlags {
    /// Volume name; prefix it with the node if several nodes have a volume of this name
    #[arg(value_name = "[NODE/]VOLUME")]
    volume: String,
    /// Destination: a directory on the volume's node (preferably a network mount), or s3://BUCKET/PREFIX [default: the
    /// volume's label swarm.backup.to, with the credentials and commands in its other labels]
    #[arg(long, value_name = "PLACE")]
    to: Option<String>,
    /// Pipe the backup into this command on the volume's node, instead of writing it to a directory
    #[arg(long, value_name = "COMMAND", conflicts_with = "to")]
    command: Option<String>,
    /// Back up a database dump: the preset postgres, mysql, mariadb, redis or valkey, or a command in the service's container
    #[arg(long, value_name = "COMMAND", conflicts_with_all = ["pre", "post"])]
    dump: Option<String>,
    /// Command to run in the service's container before the volume is read
    #[arg(long, value_name = "COMMAND")]
    pre: Option<String>,
    /// Command to run in the service's container after the volume is read
    #[arg(long, value_name = "COMMAND")]
    post: Option<String>,
    /// Service in whose container the commands run, if several services write to the volume
    #[arg(long, value_name = "SERVICE")]
    service: Option<String>,
    /// Timeout of each command, such as 30m [default: one hour without output]
    #[arg(long, value_name = "TIME")]
    timeout: Option<String>,
    /// Retention policy for older backups of the same data and kind, such as daily=7,weekly=4 [default: keep all]
    #[arg(long, value_name = "COUNTS", conflicts_with = "command")]
    keep: Option<String>,
    /// Swarm secret with the object store's credentials [default: the node's environment]
    #[arg(long, value_name = "SECRET", conflicts_with = "command")]
    credentials: Option<String>,
    #[command(flatten)]
    secret: PassphraseSource,
}

impl VolumeBackupFlags {
    pub(super) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        let volume = parse_volume(&self.volume)?;
        let done = async {
            let passphrase = self.secret.read()?;
            let options = VolumeBackupOptions {
                directory: self.to.as_deref(),
                command: self.command.as_deref(),
                dump: self.dump.as_deref(),
                pre: self.pre.as_deref(),
                post: self.post.as_deref(),
                keep: self.keep.as_deref(),
                credentials: self.credentials.as_deref(),
                service: self.service.as_deref(),
                timeout: self.timeout.as_deref(),
                passphrase: passphrase.as_deref(),
            };
            let steps = ctx.client.back_up_volume(volume, &options).await?;
            follow(ctx, steps).await
        };
        let done = done.await;
        let done = done.with_context(|| format!("cannot back up {}", self.volume))?;
        if let Some(VolumeProgressEvent::Stored { file, .. }) = done
            && !file.is_empty()
        {
            ctx.out.line(file)?;
        }
        Ok(())
    }
}

/// Parses and validates the argument `[NODE/]VOLUME`.
pub(super) fn parse_volume(text: &str) -> anyhow::Result<VolumeOnNode<'_>> {
    let volume = VolumeOnNode::parse(text);
    ensure!(
        !volume.name.is_empty() && !volume.name.contains('/'),
        "{text:?}: expected VOLUME or NODE/VOLUME"
    );
    Ok(volume)
}

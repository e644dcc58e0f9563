//! `swarm volume verify`: tests a stored backup now.

use anyhow::Context as _;
use clap::Args;
use swarm_api_types::volumes::VolumeProgressEvent;
use swarm_client::extensions::volumes::RestoreSource;
use swarm_domain::backup::restore_test::Verification;

use super::backup::parse_volume;
use super::steps::follow;
use crate::command_context::CommandContext;
use crate::swarm::recovery::PassphraseSource;

#[derive(Args, Clone, Debug)]
pub(crate) struct VolumeVerifyArgs {
    /// Volume name; prefix it with the node if several nodes have a volume of this name
    #[arg(value_name = "[NODE/]VOLUME")]
    volume: String,
    /// A backup file on the node or at s3://BUCKET/…, or a directory or prefix (its newest backup is used) [default: the
    /// volume's label swarm.backup.to]
    #[arg(long, value_name = "PLACE")]
    from: Option<String>,
    /// Swarm secret with the object store's credentials [default: the volume's label, else the node's environment]
    #[arg(long, value_name = "SECRET")]
    credentials: Option<String>,
    #[command(flatten)]
    secret: PassphraseSource,
}

pub(super) async fn run(ctx: &mut CommandContext, args: &VolumeVerifyArgs) -> anyhow::Result<()> {
    let (volume, passphrase) = (parse_volume(&args.volume)?, args.secret.read()?);
    let source = RestoreSource {
        file: args.from.as_deref(),
        credentials: args.credentials.as_deref(),
        passphrase: passphrase.as_deref(),
    };
    let failed = || format!("the backup of {} is not verified", args.volume);
    let steps = ctx.client.verify_volume_backup(volume, &source).await.with_context(failed)?;
    let last = follow(ctx, steps).await.with_context(failed)?;
    let Some(VolumeProgressEvent::Verified { restore_test, .. }) = last else {
        anyhow::bail!("{}: the daemon sent no result", failed());
    };
    Ok(ctx.out.line(Verification(restore_test.as_ref()).to_string())?)
}

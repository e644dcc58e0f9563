//! `swarm volume detach`: abandons a volume's data, so that its services start with an empty volume.

use anyhow::bail;
use clap::Args;
use swarm_api_types::volumes::VolumeDetachOrUseRequest;

use crate::command_context::CommandContext;
use crate::os;

/// The arguments of `swarm volume detach`, which abandons the data of a lost volume so that its services start with an
/// empty one.
#[derive(Args, Clone, Debug)]
pub(crate) struct VolumeDetachArgs {
    /// Volume whose data to abandon; NODE/NAME if several nodes have a volume of this name
    #[arg(value_name = "VOLUME")]
    volume: String,
    /// Do not prompt for confirmation
    #[arg(short, long)]
    yes: bool,
}

pub(super) async fn run(ctx: &mut CommandContext, args: &VolumeDetachArgs) -> anyhow::Result<()> {
    let volume = ctx.client.volume(&args.volume).await?;
    let (name, host) = (&volume.name, &volume.hostname);
    let services = volume.services.join(", ");
    if !args.yes && !volume.services.is_empty() {
        ctx.out.text(format!(
            "{services} will start with an empty volume; the data in {name} on {host} is kept.\n\
             If {host} is only disconnected, its task keeps writing there until it reconnects.\n\
             Abandon the data on {host}? [y/N] "
        ))?;
        if !os::read_confirmation() {
            bail!("nothing was changed");
        }
    }
    let request =
        VolumeDetachOrUseRequest { volume: format!("{}/{name}", volume.node), with: Vec::new() };
    let detached = ctx.client.detach_volume(&request).await?;
    detached.warnings.iter().try_for_each(|warning| ctx.out.note(warning))?;
    Ok(ctx
        .out
        .changed(&format!("{host}/{name}"), format_args!("Detached volume {name} on {host}"))?)
}

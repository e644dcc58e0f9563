//! `swarm volume use`: makes another copy of a volume the current one.

use clap::Args;
use swarm_api_types::volumes::VolumeDetachOrUseRequest;

use super::ls;
use crate::command_context::CommandContext;

/// The arguments of `swarm volume use`, which switches a service to a copy of its volumes on another node.
#[derive(Args, Clone, Debug)]
pub(crate) struct UseVolumeCopyArgs {
    /// Copies to switch to, as NODE/NAME; all volumes of a service must be on the same node
    #[arg(value_name = "VOLUME", required = true)]
    volumes: Vec<String>,
}

pub(super) async fn run(ctx: &mut CommandContext, args: &UseVolumeCopyArgs) -> anyhow::Result<()> {
    let mut volumes = Vec::new();
    for text in &args.volumes {
        volumes.push(ctx.client.volume(text).await?);
    }
    let mut names = volumes.iter().map(|it| format!("{}/{}", it.node, it.name));
    let Some(first) = names.next() else { return Ok(()) };
    let request = VolumeDetachOrUseRequest { volume: first, with: names.collect() };
    ctx.client.use_volumes(&request).await?;
    for volume in volumes {
        let name = format!("{}/{}", volume.hostname, volume.name);
        let before = match volume.as_of {
            Some(_) => format!(" (previous status: {})", ls::copy_status(&volume)),
            None => String::new(),
        };
        ctx.out
            .changed(&name, format_args!("{name} is now the current copy of the volume{before}"))?;
    }
    Ok(())
}

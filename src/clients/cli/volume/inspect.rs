//! `swarm volume inspect`: prints the details of volumes.

use clap::Args;

use crate::command_context::CommandContext;
use crate::inspect::InspectResults;

/// The arguments of `swarm volume inspect`.
#[derive(Args, Clone, Debug)]
pub(crate) struct VolumeInspectArgs {
    /// Volume names; NODE/NAME if several nodes have a volume of the same name
    #[arg(value_name = "VOLUME", required = true)]
    volumes: Vec<String>,
    /// Output format: 'json', or a Go template such as '{{.State}}'
    #[arg(short, long, value_name = "FORMAT")]
    format: Option<String>,
}

pub(super) async fn run(ctx: &mut CommandContext, args: &VolumeInspectArgs) -> anyhow::Result<()> {
    let mut found = InspectResults::default();
    for name in &args.volumes {
        found.add(match ctx.client.find_cluster_volume(name).await? {
            Some(volume) => Ok(serde_json::to_vec(&volume)?.into()),
            None => ctx.client.volume_json(name).await,
        })?;
    }
    found.print(&mut ctx.out, args.format.as_deref())?;
    found.end()
}

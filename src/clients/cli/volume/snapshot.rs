//! `swarm volume snapshot`: copies a volume to a new volume on the same node.

use anyhow::Context as _;
use clap::Args;
use swarm_client::extensions::volumes::VolumeOnNode;
use swarm_domain::cluster_volume::SnapshotReference;

use super::steps::follow;
use crate::command_context::CommandContext;
use crate::os;

/// The arguments of `swarm volume snapshot`.
#[derive(Args, Clone, Debug)]
pub(crate) struct VolumeSnapshotArgs {
    /// Volume name; prefix it with the node if several nodes have a volume of this name
    #[arg(value_name = "[NODE/]VOLUME")]
    volume: String,
    /// Name of the new volume (default: the volume's name followed by a timestamp)
    #[arg(value_name = "NAME")]
    name: Option<String>,
}

pub(super) async fn run(ctx: &mut CommandContext, args: &VolumeSnapshotArgs) -> anyhow::Result<()> {
    let source = VolumeOnNode::parse(&args.volume);
    let volume = source.name;
    let stamp: String = os::now().to_string().chars().take(19).filter(|it| *it != ':').collect();
    if let Some(volume) = ctx.client.find_cluster_volume(&args.volume).await? {
        let snapshot = args.name.clone().unwrap_or_else(|| format!("{stamp}Z"));
        return super::cluster::snapshot(ctx, &SnapshotReference { volume: volume.name, snapshot })
            .await;
    }
    let name = args.name.clone().unwrap_or_else(|| format!("{volume}-{stamp}Z"));
    let steps = ctx.client.snapshot_volume(source, &name).await;
    let done = follow(ctx, steps.with_context(|| format!("cannot snapshot {volume}"))?).await;
    done.with_context(|| format!("cannot snapshot {volume}"))?;
    Ok(ctx.out.changed(&name, format_args!("Created volume {name} as a snapshot of {volume}"))?)
}

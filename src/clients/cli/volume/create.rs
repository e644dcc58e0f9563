//! `swarm volume create`: creates a volume on one node, a share on all nodes, or a cluster volume.

use anyhow::bail;
use clap::Args;
use swarm_api_types::volumes::VolumeCreateRequest;
use swarm_client::extensions::volumes::VolumeOnNode;
use swarm_values::UsageError;
use swarm_values::env::pairs;

use super::cluster::{self, flags::ClusterVolumeFlags};
use crate::command_context::CommandContext;
use crate::{node, os};

/// The arguments of `swarm volume create`.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm volume create host-2/db-data       services that mount it will run on host-2
  swarm volume create --opt type=nfs --opt o=addr=192.0.2.7 --opt device=:/files files
  swarm volume create --driver ceph --required-bytes 10G db-data       with a CSI plugin
  swarm volume create --driver ceph --adopt 0001-4f2a db-data          its existing volume

A volume with a device or a driver other than local is created on all nodes. Any other volume is
created on the given node, or else on the manager. Repeating the command changes nothing.")]
pub(crate) struct VolumeCreateArgs {
    /// Volume name; prefix it with a node to create it there [default: a random name]
    #[arg(value_name = "[NODE/]VOLUME")]
    volume: Option<String>,
    /// Volume name, as an alternative to the argument
    #[arg(long, value_name = "VOLUME", hide = true, conflicts_with = "volume")]
    name: Option<String>,
    /// Node on which to create the volume; `self` is the current node
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
    /// Specify volume driver name
    #[arg(short, long, value_name = "DRIVER", default_value = "local")]
    driver: String,
    /// Set driver specific options
    #[arg(short, long = "opt", value_name = "KEY=VALUE")]
    options: Vec<String>,
    /// Set metadata for a volume
    #[arg(long = "label", value_name = "KEY=VALUE")]
    labels: Vec<String>,
    #[command(flatten)]
    cluster: ClusterVolumeFlags,
}

pub(super) async fn run(ctx: &mut CommandContext, args: &VolumeCreateArgs) -> anyhow::Result<()> {
    let given = match args.volume.as_ref().or(args.name.as_ref()) {
        Some(text) => text.clone(),
        None => os::random_hex::<32>()?,
    };
    let VolumeOnNode { node, name } = super::backup::parse_volume(&given)?;
    let node = match (node, args.node.as_deref()) {
        ("", None) => None,
        ("", Some(node)) | (node, None) => Some(node::resolve(&ctx.client, node).await?),
        (_, Some(_)) => bail!(UsageError(format!("{given} names a node already: omit --node"))),
    };
    let request = VolumeCreateRequest {
        node,
        driver: args.driver.clone(),
        driver_opts: pairs(&args.options),
        labels: pairs(&args.labels),
    };
    if args.cluster.is_set() || cluster::is_csi_plugin(&ctx.client, &args.driver).await {
        return cluster::create(ctx, name, request, &args.cluster).await;
    }
    let created = ctx.client.create_volume(name, &request).await?;
    ctx.out.changed(name, format_args!("volume {name} is on {}", created.nodes.join(", ")))?;
    Ok(created.warnings.iter().try_for_each(|it| ctx.out.note(format_args!("WARNING: {it}")))?)
}

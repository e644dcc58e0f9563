//! `swarm volume rm` and `prune`.

use std::collections::BTreeMap;

use anyhow::bail;
use clap::Args;
use swarm_api_types::cluster_volumes::StuckDetachPolicy;
use swarm_api_types::volumes::{UnusedVolume, VolumeRemoval};
use swarm_client::is_not_found;
use swarm_client::observer::note_if_slow;
use swarm_domain::cluster_volume::csi::CsiError;
use swarm_domain::cluster_volume::{SnapshotReference, name_in_storage};

use crate::command_context::CommandContext;
use crate::os;
use crate::text::units::human_size;

/// The arguments of `swarm volume rm`.
#[derive(Args, Clone, Debug)]
pub(crate) struct VolumeRemoveArgs {
    /// Volume names; NODE/NAME if several nodes have a volume of the same name
    #[arg(value_name = "VOLUME", required = true)]
    volumes: Vec<String>,
    /// Node that has the volumes
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
    /// Do not fail if a volume does not exist; forget a cluster volume whose removal is stuck
    #[arg(short, long)]
    force: bool,
    /// Remove a cluster volume from the cluster only, and keep it in its storage system
    #[arg(long, conflicts_with = "node")]
    keep_data: bool,
}

/// The arguments of `swarm volume prune`.
#[derive(Args, Clone, Debug)]
pub(crate) struct VolumePruneArgs {
    /// Also remove named volumes, except those with the data of existing services
    #[arg(short, long)]
    all: bool,
    /// Only remove volumes on this node
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
    /// Do not prompt for confirmation
    #[arg(short, long)]
    force: bool,
}

pub(super) async fn run(ctx: &mut CommandContext, args: &VolumeRemoveArgs) -> anyhow::Result<()> {
    let if_missing =
        if args.force { MissingVolumePolicy::Ignore } else { MissingVolumePolicy::Fail };
    let mut failed = Vec::new();
    for name in &args.volumes {
        let volume = match &args.node {
            Some(node) => format!("{node}/{name}"),
            None => name.clone(),
        };
        let result = match args.keep_data {
            true => forget(ctx, name, args).await,
            false => remove(ctx, &volume, if_missing).await,
        };
        match result {
            Ok(()) => ctx.out.changed(name, format_args!("Volume {name} is removed"))?,
            Err(error) => failed.push(error.to_string()),
        }
    }
    if failed.is_empty() { Ok(()) } else { bail!("{}", failed.join("\n")) }
}

/// Removes a cluster volume without its data, and prints what is needed to adopt it again.
async fn forget(
    ctx: &mut CommandContext,
    name: &str,
    args: &VolumeRemoveArgs,
) -> anyhow::Result<()> {
    let Some(found) = ctx.client.find_cluster_volume(name).await? else {
        bail!(
            "cluster volume {name} not found: --keep-data is only for the volumes in `swarm volume ls --cluster`"
        );
    };
    let if_stuck = if args.force { StuckDetachPolicy::Force } else { StuckDetachPolicy::Wait };
    ctx.client.forget_cluster_volume(name, if_stuck).await?;
    let (driver, info) = (found.driver, serde_json::to_string(&found.cluster_volume.info)?);
    Ok(ctx.out.note(format_args!("The plugin {driver} keeps the data of {name}: {info}"))?)
}

/// Whether removing a volume that does not exist is an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum MissingVolumePolicy {
    Fail,
    Ignore,
}

async fn remove(
    ctx: &mut CommandContext,
    volume: &str,
    if_missing: MissingVolumePolicy,
) -> anyhow::Result<()> {
    if let Ok(snapshot) = volume.parse::<SnapshotReference>() {
        let found = ctx.client.find_cluster_volume(&snapshot.volume).await?;
        match ctx.client.remove_volume_snapshot(&snapshot).await {
            Err(error) if if_missing == MissingVolumePolicy::Ignore && is_not_found(&error) => {}
            result => result?,
        }
        let left = ctx.client.find_cluster_volume(&snapshot.volume).await?;
        if left.is_some_and(|it| {
            it.cluster_volume.snapshots.iter().any(|it| it.name == snapshot.snapshot)
        }) {
            return note_cancellation(ctx, volume);
        }
        let warning = found.map(|it| it.cluster_volume).and_then(|details| {
            let taken = details.snapshots.iter().find(|it| it.name == snapshot.snapshot)?;
            uncertain_creation(volume, &details.id, taken.creation_error.as_ref())
        });
        return Ok(warning.map_or(Ok(()), |it| ctx.out.note(format_args!("{it}")))?);
    }
    if let Some(found) = ctx.client.find_cluster_volume(volume).await? {
        match if_missing {
            MissingVolumePolicy::Fail => ctx.client.remove_cluster_volume(volume).await?,
            MissingVolumePolicy::Ignore => ctx.client.force_remove_cluster_volume(volume).await?,
        }
        let (details, left) = (found.cluster_volume, ctx.client.find_cluster_volume(volume).await?);
        if left.is_some_and(|it| it.cluster_volume.id == details.id) {
            return note_cancellation(ctx, volume);
        }
        let warning = uncertain_creation(volume, &details.id, details.creation_error.as_ref());
        return Ok(warning.map_or(Ok(()), |it| ctx.out.note(format_args!("{it}")))?);
    }
    let request = VolumeRemoval {
        volume: volume.to_owned(),
        force: if_missing == MissingVolumePolicy::Ignore,
    };
    let note = || ctx.out.note(format_args!("Waiting for the node to remove {volume}..."));
    note_if_slow(ctx.client.remove_volume(&request), note).await
}

fn note_cancellation(ctx: &mut CommandContext, name: &str) -> anyhow::Result<()> {
    Ok(ctx.out.note(format_args!(
        "The creation of {name} is cancelled. It stays listed until the plugin responds, and what that has created is deleted."
    ))?)
}

/// Returns the warning for a removed cluster volume or snapshot whose creation had failed without a clear result.
fn uncertain_creation(name: &str, volume_id: &str, error: Option<&CsiError>) -> Option<String> {
    let (error, prefix) = (error.filter(|it| !it.is_definite())?, name_in_storage(volume_id));
    Some(format!(
        "WARNING: the cluster no longer tries to create {name}, but cannot tell whether an attempt has left it in the \
         storage system ({error}): look there for a name that begins with {prefix}"
    ))
}

pub(super) async fn prune(ctx: &mut CommandContext, args: &VolumePruneArgs) -> anyhow::Result<()> {
    let found = ctx.client.unused_volumes(args.node.as_deref(), args.all).await?;
    if found.is_empty() {
        let more = if args.all { "" } else { "; use --all to include named volumes" };
        return Ok(ctx.out.line(format!("no unused volumes{more}"))?);
    }
    let total = found.iter().filter_map(|it| it.size).sum();
    if !args.force {
        for line in prune_summary(&found) {
            ctx.out.line(line)?;
        }
        let text = format!("Remove {} ({})? [y/N] ", count(found.len()), human_size(total));
        ctx.out.text(text)?;
        if !os::read_confirmation() {
            bail!("nothing was removed");
        }
    }
    let (mut failed, mut freed, mut removed) = (Vec::new(), 0, 0);
    for volume in &found {
        match remove(ctx, &format!("{}/{}", volume.node, volume.name), MissingVolumePolicy::Ignore)
            .await
        {
            Ok(()) => {
                removed += 1;
                freed += volume.size.unwrap_or_default();
            }
            Err(error) => failed.push(error.to_string()),
        }
    }
    ctx.out.line(format!("{} removed, {} freed", count(removed), human_size(freed)))?;
    if failed.is_empty() { Ok(()) } else { bail!("{}", failed.join("\n")) }
}

fn count(volumes: usize) -> String {
    format!("{volumes} volume{}", if volumes == 1 { "" } else { "s" })
}

/// Lists the volumes that are about to be removed. Anonymous volumes are summarized in one line per node.
fn prune_summary(found: &[UnusedVolume]) -> Vec<String> {
    let mut nameless: BTreeMap<&str, (usize, u64)> = BTreeMap::new();
    let mut lines = Vec::new();
    for volume in found {
        let size = volume.size.unwrap_or_default();
        let host = volume.hostname.as_deref().unwrap_or(&volume.node);
        if volume.anonymous {
            let (number, bytes) = nameless.entry(host).or_default();
            *number += 1;
            *bytes += size;
            continue;
        }
        let of = match volume.services.as_slice() {
            [] => String::new(),
            services => format!(", the data of {}", services.join(", ")),
        };
        lines.push(format!("{host}/{}: {}{of}", volume.name, human_size(size)));
    }
    let nameless = nameless.into_iter().map(|(host, (number, bytes))| {
        format!("{host}: {} without a name: {}", count(number), human_size(bytes))
    });
    lines.extend(nameless);
    lines
}

#[cfg(test)]
mod tests {
    use swarm_domain::cluster_volume::csi::CsiErrorKind;

    use super::*;

    #[test]
    fn only_an_uncertain_creation_is_reported_with_its_name_in_the_storage() {
        let failed = CsiError::indeterminate("CreateVolume: Internal: quota");
        let text = uncertain_creation("db", "x1", Some(&failed)).unwrap();
        assert!(text.contains("Internal: quota") && text.contains("with swarm-x1"), "{text}");
        let refused = CsiError { kind: CsiErrorKind::Invalid, ..failed };
        assert_eq!(uncertain_creation("db", "x1", Some(&refused)), None);
    }

    #[test]
    fn prune_summary_lists_volumes_and_their_services() {
        let volume = |name: &str, services: &[&str], anonymous| UnusedVolume {
            node: "id".to_owned(),
            hostname: Some("host-1".to_owned()),
            name: name.to_owned(),
            anonymous,
            services: services.iter().map(|it| (*it).to_owned()).collect(),
            size: Some(2_000_000),
        };
        let found = [
            volume("a", &[], true),
            volume("b", &[], true),
            volume("db", &["shop_db.1"], false),
            volume("x", &[], false),
        ];
        let expected = [
            "host-1/db: 2MB, the data of shop_db.1",
            "host-1/x: 2MB",
            "host-1: 2 volumes without a name: 4MB",
        ];
        assert_eq!(prune_summary(&found), expected);
    }
}

//! `swarm volume ls --cluster` and `swarm volume snapshots`.

use anyhow::Context as _;
use clap::Args;
use swarm_api_types::cluster_volumes::{ApiClusterVolume, ApiVolumeSnapshot, ClusterVolumeDetails};
use swarm_domain::cluster_volume::AttachmentState;

use crate::command_context::CommandContext;
use crate::os;
use crate::text::list::{FilterMatch, ListArgs, ListDefinition};
use crate::text::rows::{OutputRow, TableLayout};
use crate::text::units;

const VOLUME_LIST: ListDefinition = ListDefinition {
    table: TableLayout {
        template: "{{.Name}}\t{{.Group}}\t{{.Driver}}\t{{.Size}}\t{{.Availability}}\t{{.Service}}\t{{.Nodes}}\t{{.Status}}",
        headings: &[
            ("Name", "VOLUME"),
            ("Group", "GROUP"),
            ("Driver", "DRIVER"),
            ("Size", "SIZE"),
            ("Availability", "AVAILABILITY"),
            ("Service", "SERVICE"),
            ("Nodes", "NODES"),
            ("Status", "STATUS"),
        ],
    },
    identifier: "{{.Name}}",
    filters: &[
        ("driver", FilterMatch::Exact("Driver")),
        ("group", FilterMatch::Exact("Group")),
        ("name", FilterMatch::Substring("Name")),
    ],
};

const SNAPSHOT_LIST: ListDefinition = ListDefinition {
    table: TableLayout {
        template: "{{.Name}}\t{{.Size}}\t{{.Created}}\t{{.Status}}",
        headings: &[
            ("Name", "SNAPSHOT"),
            ("Size", "SIZE"),
            ("Created", "CREATED"),
            ("Status", "STATUS"),
        ],
    },
    identifier: "{{.Name}}",
    filters: &[("name", FilterMatch::Substring("Name"))],
};

/// The arguments of `swarm volume snapshots`.
#[derive(Args, Clone, Debug)]
pub(crate) struct SnapshotListArgs {
    /// Cluster volume [default: all]
    #[arg(value_name = "VOLUME")]
    volume: Option<String>,
    #[command(flatten)]
    list: ListArgs,
}

fn size(bytes: i64) -> String {
    u64::try_from(bytes).ok().filter(|it| *it > 0).map(units::human_size).unwrap_or_default()
}

fn status(volume: &ClusterVolumeDetails) -> String {
    let has = |state| volume.publish_status.iter().any(|it| it.state == state);
    let word = if !volume.problems.is_empty() {
        return volume.problems.join("; ");
    } else if volume.removing {
        "pending removal"
    } else if volume.info.is_none() {
        "pending creation"
    } else if has(AttachmentState::Published) {
        "in use"
    } else if has(AttachmentState::PendingPublish) {
        "attaching"
    } else if volume.publish_status.is_empty() {
        "created"
    } else {
        "detaching"
    };
    word.to_owned()
}

fn volume_row(volume: &ApiClusterVolume) -> OutputRow {
    let details = &volume.cluster_volume;
    let nodes: Vec<_> = details.publish_status.iter().map(|it| it.hostname.as_str()).collect();
    OutputRow::default()
        .with("Name", volume.name.as_str())
        .with("Group", details.spec.group.as_str())
        .with("Driver", volume.driver.as_str())
        .with("Size", size(details.info.as_ref().map_or(0, |it| it.capacity_bytes)))
        .with("Availability", details.spec.availability.as_str())
        .with("Service", details.services.join(", "))
        .with("Nodes", nodes.join(", "))
        .with("Status", status(details))
}

fn snapshot_row(volume: &str, snapshot: &ApiVolumeSnapshot) -> OutputRow {
    let status = match &snapshot.creation_error {
        _ if snapshot.removing => "pending removal",
        _ if snapshot.ready => "ready",
        Some(error) => &error.message,
        None => "pending creation",
    };
    OutputRow::default()
        .with("Name", format!("{volume}@{}", snapshot.name))
        .with("Size", size(snapshot.size_bytes))
        .with("Created", units::ago(&snapshot.created_at, os::now()))
        .with("Status", status)
}

/// Prints the cluster volumes.
pub(crate) async fn volumes(ctx: &mut CommandContext, args: &ListArgs) -> anyhow::Result<()> {
    let query = args.query(VOLUME_LIST)?;
    let volumes = ctx.client.list_cluster_volumes().await?;
    query.print(&mut ctx.out, volumes.iter().map(volume_row))
}

/// Prints the snapshots of one or all cluster volumes.
pub(crate) async fn snapshots(
    ctx: &mut CommandContext,
    args: &SnapshotListArgs,
) -> anyhow::Result<()> {
    let query = args.list.query(SNAPSHOT_LIST)?;
    let volumes = match &args.volume {
        None => ctx.client.list_cluster_volumes().await?,
        Some(name) => vec![ctx.client.find_cluster_volume(name).await?.with_context(|| {
            format!("cluster volume {name} not found: the snapshots of local volumes are in `swarm volume ls`")
        })?],
    };
    let rows = volumes.iter().flat_map(|volume| {
        volume.cluster_volume.snapshots.iter().map(|it| snapshot_row(&volume.name, it))
    });
    query.print(&mut ctx.out, rows)
}

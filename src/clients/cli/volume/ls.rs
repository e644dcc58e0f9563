//! `swarm volume ls`: lists the volumes of all nodes.

use clap::Args;
use swarm_api_types::volumes::ApiVolume;

use crate::command_context::CommandContext;
use crate::os;
use crate::text::list::{FilterMatch, ListArgs, ListDefinition};
use crate::text::rows::{OutputRow, TableLayout};
use crate::text::units;

const HEADINGS: &[(&str, &str)] = &[
    ("Node", "NODE"),
    ("Name", "VOLUME"),
    ("Size", "SIZE"),
    ("Service", "SERVICE"),
    ("LastUse", "LAST USE"),
    ("State", "STATE"),
    ("Copy", "COPY"),
];
const VOLUMES: TableLayout = TableLayout {
    template: "{{.Node}}\t{{.Name}}\t{{.Service}}\t{{.LastUse}}\t{{.State}}\t{{.Copy}}",
    headings: HEADINGS,
};

const VOLUME_LIST: ListDefinition = ListDefinition {
    table: VOLUMES,
    identifier: "{{.Node}}/{{.Name}}",
    filters: &[
        (
            "copy",
            FilterMatch::OneOf(
                "Copy",
                &["current", "standby", "superseded", "incomplete", "newer"],
            ),
        ),
        ("name", FilterMatch::Daemon),
        ("node", FilterMatch::Daemon),
        ("service", FilterMatch::Daemon),
        ("state", FilterMatch::Daemon),
    ],
};
/// The table template of `swarm volume ls --size`.
const SIZE_TABLE_TEMPLATE: &str =
    "{{.Node}}\t{{.Name}}\t{{.Size}}\t{{.Service}}\t{{.LastUse}}\t{{.State}}\t{{.Copy}}";

/// The arguments of `swarm volume ls`.
#[derive(Args, Clone, Debug)]
pub(crate) struct VolumeListArgs {
    #[command(flatten)]
    list: ListArgs,
    /// Also show the size of each volume, which can be slow
    #[arg(short, long)]
    size: bool,
    /// List the cluster volumes instead
    #[arg(long)]
    cluster: bool,
}

/// Describes whether a node's copy of a volume is the current one, which services use. For any other copy, such as a
/// standby copy kept for failover, it adds the age of the data: `standby, of 5 minutes ago`.
pub(super) fn copy_status(volume: &ApiVolume) -> String {
    let word = volume.standing.clone().unwrap_or_default();
    let ago = |at: &str| units::ago(at, os::now()).to_lowercase();
    match (&volume.as_of, &volume.last_failover) {
        (Some(at), _) => format!("{word}, of {}", ago(at)),
        (None, Some(last)) if last.missing_seconds == 0 => {
            format!("{word}, failed over {}, lost nothing", ago(&last.at))
        }
        (None, Some(last)) => {
            format!("{word}, failed over {}, lost up to {}s", ago(&last.at), last.missing_seconds)
        }
        (None, None) => word,
    }
}

pub(super) async fn run(ctx: &mut CommandContext, args: &VolumeListArgs) -> anyhow::Result<()> {
    if args.cluster {
        return super::cluster::list::volumes(ctx, &args.list).await;
    }
    let query = args.list.query(VOLUME_LIST)?;
    let found = ctx.client.list_volumes(&query.daemon_filters(), args.size).await?;
    let rows = found.iter().map(|volume| {
        let last_use = match (volume.state.as_str(), &volume.last_use) {
            ("in use", _) => "now".to_owned(),
            (_, Some(at)) => units::ago(at, os::now()),
            (_, None) => String::new(),
        };
        OutputRow::default()
            .with("Node", volume.hostname.as_str())
            .with("Name", volume.name.as_str())
            .with("Size", volume.size.flatten().map(units::human_size).unwrap_or_default())
            .with("Service", volume.services.join(", "))
            .with("LastUse", last_use)
            .with("State", volume.state.as_str())
            .with("Copy", copy_status(volume))
    });
    let template = if args.size { SIZE_TABLE_TEMPLATE } else { VOLUMES.template };
    query.with_table_template(template).print(&mut ctx.out, rows)
}

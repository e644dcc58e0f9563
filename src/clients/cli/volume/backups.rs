//! `swarm volume backups`: lists the backups of a volume.

use clap::Args;
use swarm_api_types::volumes::{ListedBackup, VolumeBackupList};
use swarm_domain::backup::restore_test::Verification;

use super::backup::parse_volume;
use crate::command_context::CommandContext;
use crate::text::list::{FilterMatch, ListArgs, ListDefinition};
use crate::text::rows::{OutputRow, TableLayout};
use crate::text::units;

const BACKUPS: TableLayout = TableLayout {
    template: "{{.Time}}\t{{.Size}}\t{{.Kind}}\t{{.Node}}\t{{.DataSet}}\t{{.Current}}\t{{.Verified}}\t{{.Path}}",
    headings: &[
        ("Time", "TIME"),
        ("Size", "SIZE"),
        ("Kind", "KIND"),
        ("Node", "NODE"),
        ("DataSet", "DATA SET"),
        ("Current", "CURRENT"),
        ("Verified", "VERIFIED"),
        ("Name", "NAME"),
        ("Path", "PATH"),
    ],
};

const BACKUP_LIST: ListDefinition = ListDefinition {
    table: BACKUPS,
    identifier: "{{.Path}}",
    filters: &[
        ("current", FilterMatch::OneOf("Current", &["yes", "no"])),
        ("data-set", FilterMatch::Prefix("DataSet")),
        ("kind", FilterMatch::OneOf("Kind", &["files", "dump"])),
        ("node", FilterMatch::Exact("Node")),
        ("time", FilterMatch::Prefix("Time")),
    ],
};

/// The arguments of `swarm volume backups`, which lists the backups of a volume.
#[derive(Args, Clone, Debug)]
pub(crate) struct VolumeBackupsArgs {
    /// Volume name; prefix it with a node to read the directory on that node
    #[arg(value_name = "[NODE/]VOLUME")]
    volume: String,
    /// Directory on the node, or s3://BUCKET/PREFIX [default: the volume's label swarm.backup.to]
    #[arg(long, value_name = "PLACE")]
    from: Option<String>,
    /// Swarm secret with the object store's credentials [default: the volume's label, else the node's environment]
    #[arg(long, value_name = "SECRET")]
    credentials: Option<String>,
    #[command(flatten)]
    list: ListArgs,
}

pub(super) async fn run(ctx: &mut CommandContext, args: &VolumeBackupsArgs) -> anyhow::Result<()> {
    let query = args.list.query(BACKUP_LIST)?;
    let (location, credentials) = (args.from.as_deref(), args.credentials.as_deref());
    let list =
        ctx.client.volume_backups(parse_volume(&args.volume)?, location, credentials).await?;
    if list.backups.is_empty() {
        let VolumeBackupList { location, listed_by, .. } = &list;
        ctx.out
            .note(format!("node {listed_by} found no backup of {} in {location}", args.volume))?;
    }
    let tests = &list.restore_tests;
    if let Some(error) = tests.failure() {
        ctx.out.note(format!("{} failed its restore test: {error}", tests.backup))?;
    }
    if !tests.skipped.is_empty() {
        ctx.out.note(format!("the last restore test could not run: {}", tests.skipped))?;
    }
    query.print(&mut ctx.out, list.backups.into_iter().map(row))
}

fn row(backup: ListedBackup) -> OutputRow {
    let current = backup.data_set.map(|_| if backup.current { "yes" } else { "no" });
    OutputRow::default()
        .with("Time", backup.time)
        .with("Size", units::human_size(backup.size))
        .with("Kind", backup.kind.as_str())
        .with("Node", backup.node.unwrap_or_default())
        .with("DataSet", backup.data_set.map(String::from).unwrap_or_default())
        .with("Current", current.unwrap_or_default())
        .with("Verified", Verification(backup.restore_test.as_ref()).to_string())
        .with("Name", backup.name)
        .with("Path", backup.path)
}

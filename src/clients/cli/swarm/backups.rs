//! `swarm backup ls`: lists the scheduled backups that a manager has written.

use anyhow::bail;
use clap::Args;
use swarm_api_types::cluster_backups::{BackupFileResponse, BackupsResponse};

use crate::command_context::CommandContext;
use crate::text::list::{FilterMatch, ListArgs, ListDefinition};
use crate::text::rows::{OutputRow, TableLayout};
use crate::text::units;

/// The arguments of `swarm backup ls`, which lists the scheduled backups of the cluster state that this manager has
/// written.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm backup ls       on a manager with [backup] in its settings; verifies every file's checksum

The exit status is 1 if the last backup attempt failed.")]
pub(crate) struct BackupListArgs {
    #[command(flatten)]
    list: ListArgs,
}

const BACKUP_TABLE: TableLayout = TableLayout {
    template: "{{.Name}}\t{{.Created}}\t{{.Size}}\t{{.Services}}\t{{.State}}",
    headings: &[
        ("Name", "NAME"),
        ("Created", "CREATED"),
        ("Size", "SIZE"),
        ("Services", "SERVICES"),
        ("Nodes", "NODES"),
        ("Index", "ENTRY"),
        ("State", "STATE"),
    ],
};

const BACKUP_LIST: ListDefinition = ListDefinition {
    table: BACKUP_TABLE,
    identifier: "{{.Name}}",
    filters: &[
        ("created", FilterMatch::Prefix("Created")),
        ("name", FilterMatch::Prefix("Name")),
        ("state", FilterMatch::Prefix("State")),
    ],
};

impl BackupListArgs {
    pub(super) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        let query = self.list.query(BACKUP_LIST)?;
        let BackupsResponse { schedule, files } = ctx.client.scheduled_backups().await?;
        query.print(&mut ctx.out, files.iter().map(row))?;
        if query.is_default_table() {
            let (last, next) = (schedule.last.as_deref(), schedule.next.as_deref());
            ctx.out.line(format_args!(
                "\nDirectory: {}. Last: {}. Next: {}.",
                schedule.directory,
                last.unwrap_or("none yet"),
                next.unwrap_or("now")
            ))?;
        }
        match schedule.failed {
            Some(at) => bail!("the last backup attempt, at {at}, failed: {}", schedule.error),
            None => Ok(()),
        }
    }
}

fn row(file: &BackupFileResponse) -> OutputRow {
    // A backup file gets its final name only after verification; this state shows whether the file is still intact.
    let state = if file.error.is_empty() { "verified" } else { file.error.as_str() };
    let summary = file.summary.clone().unwrap_or_default();
    OutputRow::default()
        .with("Name", file.name.as_str())
        .with("Created", summary.created.as_str())
        .with("Size", units::bytes_size(i64::try_from(file.size).unwrap_or(i64::MAX)))
        .with("Services", summary.services)
        .with("Nodes", summary.nodes)
        .with("Index", summary.index)
        .with("State", state)
}

//! `swarm backup ls`: lists the scheduled backups that a manager has written.

use anyhow::bail;
use clap::Args;

use crate::api_types::cluster_backups::{BackupFileResponse, BackupsResponse};
use crate::cli::shell::Shell;
use crate::cli::text::rows::{self, Row, TableLayout};
use crate::cli::text::units;

/// The arguments of `swarm backup ls`, which lists the scheduled backups of the cluster state that this manager has
/// written.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm backup ls       on a manager with [backup] in its settings; verifies every file's checksum

The exit status is 1 if the last backup attempt failed.")]
pub(crate) struct BackupListArgs {
    /// Output format: 'table', 'table TEMPLATE', 'json', or a Go template such as '{{.Name}} {{.State}}'
    #[arg(long, value_name = "FORMAT")]
    format: Option<String>,
    /// Only display names
    #[arg(short, long)]
    quiet: bool,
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

impl BackupListArgs {
    pub(super) async fn run(self, shell: &mut Shell) -> anyhow::Result<()> {
        let BackupsResponse { schedule, files } = shell.client.scheduled_backups().await?;
        if self.quiet {
            for file in &files {
                shell.out.line(&file.name)?;
            }
        } else {
            let rows = files.iter().map(row).collect();
            BACKUP_TABLE.print(&mut shell.out, self.format.as_deref(), rows)?;
        }
        if !self.quiet && rows::explicit_format(self.format.as_deref()).is_none() {
            let (last, next) = (schedule.last.as_deref(), schedule.next.as_deref());
            shell.out.line(format_args!(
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

fn row(file: &BackupFileResponse) -> Row {
    // A backup file gets its final name only after verification; this state shows whether the file is still intact.
    let state = if file.error.is_empty() { "verified" } else { file.error.as_str() };
    let summary = file.summary.clone().unwrap_or_default();
    Row::default()
        .with("Name", file.name.as_str())
        .with("Created", summary.created.as_str())
        .with("Size", units::bytes_size(i64::try_from(file.size).unwrap_or(i64::MAX)))
        .with("Services", summary.services)
        .with("Nodes", summary.nodes)
        .with("Index", summary.index)
        .with("State", state)
}

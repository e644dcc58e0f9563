//! `swarm task inspect`: the details of tasks, such as their status, addresses and devices.

use clap::{Args, Subcommand};

use crate::command_context::CommandContext;
use crate::inspect::InspectResults;

/// The subcommands of `swarm task`.
#[derive(Debug, Subcommand)]
pub(crate) enum TaskCommand {
    /// Display detailed information on one or more tasks
    Inspect(TaskInspectArgs),
}

/// The arguments of `swarm task inspect`.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm task inspect web.1
  swarm task inspect --format '{{json .AssignedDevices}}' train.1")]
pub(crate) struct TaskInspectArgs {
    /// Task IDs, or SERVICE.SLOT for the newest task of a replica
    #[arg(value_name = "TASK", required = true)]
    tasks: Vec<String>,
    /// Output format: 'json', or a Go template such as '{{.Status.State}}'
    #[arg(short, long, value_name = "FORMAT")]
    format: Option<String>,
}

impl TaskCommand {
    /// Prints the tasks that exist, and fails if any does not.
    pub(crate) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        let Self::Inspect(args) = self;
        let mut found = InspectResults::default();
        for name in &args.tasks {
            found.add(ctx.client.inspect_task_raw(name).await)?;
        }
        found.print(&mut ctx.out, args.format.as_deref())?;
        found.end()
    }
}

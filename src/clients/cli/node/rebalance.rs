//! `swarm rebalance`: moves tasks to less loaded nodes, such as nodes that have recovered from an outage.

use std::io::IsTerminal;

use anyhow::bail;
use clap::Args;
use swarm_api_types::services::RebalanceResponse;

use crate::command_context::CommandContext;
use crate::os;
use crate::text::report::ReportArgs;
use crate::text::table::align;

/// The arguments of `swarm rebalance`, which moves tasks to less loaded nodes.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm rebalance --dry-run
  swarm rebalance --yes

Each replacement starts before the old task stops. A service's update parallelism limits how
many of its tasks move at once.
Tasks that cannot move to a less loaded node are listed with the reason.
`swarm update --rebalance` enables automatic rebalancing.")]
#[command(mut_arg("format", |arg| arg.requires("dry_run").conflicts_with("yes")))]
pub(crate) struct RebalanceArgs {
    /// Show which tasks would move, without moving them
    #[arg(long, conflicts_with = "yes")]
    dry_run: bool,
    /// Do not prompt for confirmation
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    report: ReportArgs,
}

impl RebalanceArgs {
    pub(crate) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        let plan = ctx.client.plan_rebalance().await?;
        self.report.print(&mut ctx.out, &plan, || render(&plan))?;
        let moves = plan.moves;
        if self.dry_run || moves.is_empty() {
            return Ok(());
        }
        if !self.yes {
            if !std::io::stdin().is_terminal() || !std::io::stderr().is_terminal() {
                bail!(
                    "cannot prompt for confirmation without a terminal: pass --yes, or \
                     --dry-run to only show the moves"
                );
            }
            let question = format!("Move {} tasks? [y/N] ", moves.len());
            ctx.out.error_bytes(question.as_bytes())?;
            if !matches!(os::line().await?.trim().to_ascii_lowercase().as_str(), "y" | "yes") {
                bail!("canceled: no tasks were moved");
            }
        }
        let begun = ctx.client.start_rebalance().await?;
        let count = begun.moves.len();
        ctx.out.line(ctx.out.advice(&format!(
            "moving {count} tasks: use `swarm service ps SERVICE` to check progress"
        )))?;
        Ok(())
    }
}

/// Formats the task moves that `swarm rebalance` plans, followed by the tasks that are not moved, each with the reason.
fn render(RebalanceResponse { moves, staying }: &RebalanceResponse) -> String {
    let mut text = if !moves.is_empty() {
        let rows = moves.iter().map(|it| format!("{}\t{}\t{}\n", it.task, it.from, it.to));
        align(&format!("TASK\tFROM\tTO\n{}", rows.collect::<String>()))
    } else if staying.as_ref().is_some_and(Vec::is_empty) {
        "nothing to move: tasks are spread evenly\n".to_owned()
    } else {
        "nothing to move\n".to_owned()
    };
    let rows = staying.iter().flatten().map(|it| {
        let tasks = match it.tasks.as_slice() {
            [first, _, _, _, ..] => format!("{first} and {} more", it.tasks.len() - 1),
            few => few.join(", "),
        };
        format!("{tasks}\t{}\t{}\n", it.node, it.reason)
    });
    let rows: String = rows.collect();
    if !rows.is_empty() {
        text.push('\n');
        text.push_str(&align(&format!("STAYING\tNODE\tREASON\n{rows}")));
    }
    text
}

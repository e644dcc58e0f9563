//! `swarm stack history` and `swarm stack diff`.

use anyhow::bail;
use clap::Args;
use swarm_api_types::stacks::stack_history::{DeploySummary, last_in_effect};
use swarm_client::stack::plan::{PlanAction, StackPlan};
use swarm_client::stack::{diff, show};
use swarm_client::{Client, is_not_found, os};
use swarm_domain::stack::{DeployNumber, DeployOutcome, DeploySource, ServiceChanges};
use swarm_values::units;

use super::PlanHasChangesError;
use crate::command_context::CommandContext;
use crate::text::list::{FilterMatch, ListArgs, ListDefinition};
use crate::text::report::ReportArgs;
use crate::text::rows::{OutputRow, TableLayout};

/// The maximum width of the column CHANGES in the default table, in characters.
const CHANGES_WIDTH: usize = 50;

const HISTORY_LIST: ListDefinition = ListDefinition {
    table: TableLayout {
        template: "{{.Number}}\t{{.Started}}\t{{.Author}}\t{{.Source}}\t{{.Outcome}}\t{{.Changes}}",
        headings: &[
            ("Number", "NUMBER"),
            ("Started", "STARTED"),
            ("StartedAt", "STARTED AT"),
            ("FinishedAt", "FINISHED AT"),
            ("Author", "AUTHOR"),
            ("Source", "SOURCE"),
            ("Outcome", "OUTCOME"),
            ("Changes", "CHANGES"),
            ("Reason", "REASON"),
        ],
    },
    identifier: "{{.Number}}",
    filters: &[
        ("author", FilterMatch::Exact("Author")),
        ("outcome", FilterMatch::Prefix("Outcome")),
        ("source", FilterMatch::Prefix("Source")),
    ],
};

/// The arguments of `swarm stack history`, which shows the recorded deployments of a stack.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm stack history shop
  swarm stack history shop 4
  swarm stack history --files shop 4

The cluster keeps the last ten deployments of each stack.")]
pub(crate) struct StackHistoryArgs {
    /// Stack name
    stack: String,
    /// Show this deployment in detail
    #[arg(value_name = "N")]
    number: Option<DeployNumber>,
    /// Print the deployment's stack files, as written before interpolation
    #[arg(long, requires = "number")]
    files: bool,
    #[command(flatten)]
    list: ListArgs,
}

/// The arguments of `swarm stack diff`, which compares deployments of a stack with each other or with what runs now.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm stack diff shop
  swarm stack diff shop 3
  swarm stack diff shop 3 4

Without numbers, shows the drift: what was changed since the last deployment by other means.")]
pub(crate) struct StackDiffArgs {
    /// Stack name
    stack: String,
    /// The deployment to compare from [default: the last one, without external changes and rolled-back ones]
    #[arg(value_name = "N")]
    from: Option<DeployNumber>,
    /// The deployment to compare to [default: the stack as it is now]
    #[arg(value_name = "M")]
    to: Option<DeployNumber>,
    #[command(flatten)]
    report: ReportArgs,
    /// Exit with status 3 if there are differences
    #[arg(long)]
    exit_code: bool,
}

impl StackHistoryArgs {
    /// Lists the deployments of a stack, or shows one of them.
    pub(crate) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        let (stack, query) = (&self.stack, self.list.query(HISTORY_LIST)?);
        let deploys = history(&ctx.client, stack).await?;
        let width = if query.is_default_table() { CHANGES_WIDTH } else { usize::MAX };
        let Some(number) = self.number else {
            return query.print(&mut ctx.out, deploys.iter().map(|it| row(it, width)));
        };
        let Some(deploy) = deploys.iter().find(|it| it.number == number) else {
            bail!(
                "stack {stack} has no deployment {number}: `swarm stack history {stack}` lists the \
                 recorded ones"
            );
        };
        if self.files {
            return print_files(ctx, stack, number).await;
        }
        if !query.is_default_table() {
            return query.print(&mut ctx.out, [row(deploy, width)]);
        }
        ctx.out.text(details(deploy))?;
        if let Some(before) = last_in_effect(&deploys, number) {
            print_changes(ctx, stack, before, number).await?;
        }
        Ok(())
    }
}

impl StackDiffArgs {
    /// Prints the differences between two states of a stack.
    pub(crate) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        let (client, stack) = (&ctx.client, &self.stack);
        let deploys = history(client, stack).await?;
        let plan = diff::compare(client, stack, &deploys, self.from, self.to).await?;
        let text = differences(plan.clone());
        self.report.print(&mut ctx.out, &show::json(&plan), || text)?;
        if self.exit_code && plan.changing_steps().next().is_some() {
            return Err(PlanHasChangesError.into());
        }
        Ok(())
    }
}

/// Returns the recorded deployments of a stack, oldest first.
pub(super) async fn history(client: &Client, stack: &str) -> anyhow::Result<Vec<DeploySummary>> {
    match client.stack_history(stack).await {
        Ok(deploys) if deploys.is_empty() => bail!("nothing found in stack: {stack}"),
        Err(error) if is_not_found(&error) => {
            bail!("this manager's release keeps no history of stacks: upgrade all managers first")
        }
        response => response,
    }
}

/// Formats the differences between two snapshots of a stack, with a final newline.
fn differences(mut plan: StackPlan) -> String {
    // A difference is not an action, so it does not announce that tasks are replaced.
    let restarts = plan.steps.iter_mut().filter(|it| it.action == PlanAction::Restart);
    restarts.for_each(|it| it.action = PlanAction::Update);
    let lines = show::step_lines(&plan);
    if lines.is_empty() { "no differences\n".to_owned() } else { lines.join("\n") + "\n" }
}

/// Prints the fields that differ between two deployments, if both have recorded their services.
async fn print_changes(
    ctx: &mut CommandContext,
    stack: &str,
    from: DeployNumber,
    to: DeployNumber,
) -> anyhow::Result<()> {
    match diff::compare(&ctx.client, stack, &[], Some(from), Some(to)).await {
        Ok(plan) => {
            let text = differences(plan);
            Ok(ctx.out.text(format_args!("\nCompared with deployment {from}:\n{text}"))?)
        }
        Err(error) if is_not_found(&error) => Ok(()),
        Err(error) => Err(error),
    }
}

async fn print_files(
    ctx: &mut CommandContext,
    stack: &str,
    number: DeployNumber,
) -> anyhow::Result<()> {
    let files = ctx.client.deploy_files(stack, number).await?;
    if let [only] = files.as_slice() {
        return Ok(ctx.out.text(&only.text)?);
    }
    for file in &files {
        ctx.out.line(format_args!(
            "--- # {}\n{}",
            file.name.escape_debug(),
            file.text.trim_end()
        ))?;
    }
    Ok(())
}

fn row(deploy: &DeploySummary, changes_width: usize) -> OutputRow {
    OutputRow::default()
        .with("Number", deploy.number)
        .with("Started", units::ago(&deploy.started_at, os::now()))
        .with("StartedAt", deploy.started_at.as_str())
        .with("FinishedAt", deploy.finished_at.as_deref().unwrap_or_default())
        .with("Author", deploy.author.as_str())
        .with("Source", deploy.source.to_string())
        .with("Outcome", deploy.outcome.as_str())
        .with("Changes", units::ellipsis(&changed_services(&deploy.changes), changes_width))
        .with("Reason", deploy.reason.as_str())
}

/// Formats what a deployment has changed, such as `+shop_cache ~shop_web -shop_old`.
fn changed_services(changes: &ServiceChanges) -> String {
    let lists = [('+', &changes.created), ('~', &changes.updated), ('-', &changes.removed)];
    let names =
        lists.iter().flat_map(|(sign, all)| all.iter().map(move |it| format!("{sign}{it}")));
    let more = (changes.omitted > 0).then(|| format!("and {} more", changes.omitted));
    names.chain(more).collect::<Vec<_>>().join(" ")
}

/// Formats the record of one deployment, one field per line.
fn details(deploy: &DeploySummary) -> String {
    let source = match &deploy.source {
        DeploySource::Git { url, commit } => format!("git {url}, commit {commit}"),
        other => other.to_string(),
    };
    let time = |text: &str| units::parse_time(text).map(|at| at.brief()).unwrap_or_default();
    let fields = [
        ("Deployment:", deploy.number.to_string()),
        ("Author:", deploy.author.clone()),
        ("Source:", source),
        ("Started:", time(&deploy.started_at)),
        ("Finished:", deploy.finished_at.as_deref().map(time).unwrap_or_default()),
        ("Outcome:", deploy.outcome.as_str().to_owned()),
        (
            if deploy.outcome == DeployOutcome::Succeeded { "Note:" } else { "Reason:" },
            deploy.reason.replace('\n', "\n            "),
        ),
        ("Changes:", changed_services(&deploy.changes)),
    ];
    let lines = fields.iter().filter(|(_, value)| !value.is_empty());
    lines.map(|(name, value)| format!("{name:<12}{value}\n")).collect::<Vec<_>>().concat()
}

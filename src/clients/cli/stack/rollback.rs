//! `swarm stack rollback`: returns a stack's services to their state before the last deployment, or to a recorded one.

use std::io::IsTerminal;

use anyhow::bail;
use clap::Args;
use swarm_client::observer::ClientWithOutputObserver;
use swarm_client::stack::deploy::DeployOptions;
use swarm_client::stack::plan::{PlanAction, StackPlan};
use swarm_client::stack::rollback::plan_rollback;
use swarm_client::stack::show;
use swarm_domain::stack::{DeployNumber, DeployOutcome};

use super::history;
use crate::command_context::CommandContext;
use crate::os;
use crate::service::follow::ConsoleObserver;

/// The arguments of `swarm stack rollback`, which rolls back the last deployment of a stack.
#[derive(Args, Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "one per flag")]
#[command(after_help = "Examples:
  swarm stack rollback shop
  swarm stack rollback --dry-run shop
  swarm stack rollback --yes shop
  swarm stack rollback --to 3 shop

Services that the last deployment changed get their previous spec, secrets, configs and autoscaling
back; services that it created are removed, after confirmation. A second rollback reapplies the
changes.

With --to, the services become as they were in that deployment of `swarm stack history`, including
those that were removed since.

Jobs, hooks and completed migrations are not run again, and the data in volumes stays as it is.")]
pub(crate) struct StackRollbackArgs {
    /// Stack name
    stack: String,
    /// Return to this deployment of the stack's history
    #[arg(long, value_name = "N")]
    to: Option<DeployNumber>,
    /// Send registry authentication details (from Docker's config.json) with the request
    #[arg(long, requires = "to")]
    with_registry_auth: bool,
    /// Exit immediately instead of waiting for the services to converge
    #[arg(short, long)]
    detach: bool,
    /// Suppress progress output
    #[arg(short, long)]
    quiet: bool,
    /// Show the changes without applying them
    #[arg(long)]
    dry_run: bool,
    /// Do not prompt for confirmation before removing services
    #[arg(short, long)]
    yes: bool,
}

impl StackRollbackArgs {
    /// Rolls the stack back.
    pub(crate) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        let stack = &self.stack;
        let deploys = match self.to {
            Some(_) => history::history(&ctx.client, stack).await?,
            None => Vec::new(),
        };
        let mut planned = Box::pin(plan_rollback(&mut ctx.session(), stack, self.to)).await?;
        if let Some(target) = deploys.iter().find(|it| Some(it.number) == self.to)
            && !matches!(target.outcome, DeployOutcome::Succeeded | DeployOutcome::Unknown)
        {
            let (number, outcome) = (target.number, target.outcome.as_str());
            ctx.out.note(format_args!("deployment {number} of stack {stack} has not succeeded: its outcome is \"{outcome}\""))?;
        }
        ctx.out.line(ctx.out.advice(&show::text(&planned.plan)))?;
        if self.dry_run {
            return Ok(());
        }
        self.confirm_removals(ctx, &planned.plan).await?;
        super::git::pause_for_rollback(ctx, stack).await?;
        planned.is_shown = true;
        let screen = (!self.quiet).then(|| ctx.out.screen());
        let mut console = ConsoleObserver::new(&mut ctx.out, screen);
        let mut session = ClientWithOutputObserver { client: &ctx.client, out: &mut console };
        let Self { detach, with_registry_auth, .. } = self;
        let options = DeployOptions { detach, with_registry_auth, ..DeployOptions::default() };
        Box::pin(planned.apply(&mut session, options)).await
    }

    /// Prompts for confirmation if the stack rollback would remove services.
    async fn confirm_removals(
        &self,
        ctx: &mut CommandContext,
        plan: &StackPlan,
    ) -> anyhow::Result<()> {
        let removed = plan.changing_steps().filter(|step| step.action == PlanAction::Remove);
        let removed: Vec<&str> = removed.map(|step| step.name.as_str()).collect();
        if removed.is_empty() || self.yes {
            return Ok(());
        }
        let removed = removed.join(", ");
        if !std::io::stdin().is_terminal() {
            let to = self.to.map(|number| format!("--to {number} ")).unwrap_or_default();
            bail!(
                "the rollback removes {removed}, and there is no terminal to prompt for \
                 confirmation: run `swarm stack rollback --yes {to}{}`",
                self.stack
            );
        }
        ctx.out.text(format_args!("Remove {removed}? [y/N] "))?;
        match os::line().await?.trim().to_lowercase().as_str() {
            "y" | "yes" => Ok(()),
            _ => bail!("nothing was changed"),
        }
    }
}

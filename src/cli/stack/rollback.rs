//! `swarm stack rollback`: returns a stack's services to their state before the last deployment, or to a recorded one.

use std::io::IsTerminal;

use anyhow::bail;
use clap::Args;
use swarm_client::filters::FilterArgs;
use swarm_client::observer::ClientWithOutputObserver;
use swarm_client::reply;
use swarm_client::stack::deploy::DeployOptions;
use swarm_client::stack::follow::{self, WaitCondition};
use swarm_client::stack::history::{DeployRecorder, HistoryHead};
use swarm_client::stack::plan::{PlanAction, StackPlan};
use swarm_client::stack::restore::plan_restore;
use swarm_client::stack::rollback::{plan_rollback, roll_back_services};
use swarm_client::stack::{scaling, show};
use swarm_domain::stack::{DeployNumber, DeployOutcome, DeployProgress, DeploySource};

use super::{history, list};
use crate::os;
use crate::service::follow::ConsoleObserver;
use crate::shell::CommandContext;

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
those that were removed since. Jobs are not run again, and the data in volumes stays as it is.")]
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
    pub(crate) async fn run(self, shell: &mut CommandContext) -> anyhow::Result<()> {
        match self.to {
            Some(number) => Box::pin(self.restore(shell, number)).await,
            None => Box::pin(self.undo_last_deploy(shell)).await,
        }
    }

    /// Deploys the services of a recorded deployment again.
    async fn restore(
        &self,
        shell: &mut CommandContext,
        number: DeployNumber,
    ) -> anyhow::Result<()> {
        let stack = &self.stack;
        let deploys = history::history(&shell.client, stack).await?;
        let mut planned = plan_restore(&mut shell.session(), stack, number).await?;
        let outcome = deploys.iter().find(|it| it.number == number).map(|it| it.outcome);
        if let Some(outcome) =
            outcome.filter(|it| !matches!(it, DeployOutcome::Succeeded | DeployOutcome::Unknown))
        {
            let outcome = outcome.as_str();
            shell.out.note(format_args!("deployment {number} of stack {stack} has not succeeded: its outcome is \"{outcome}\""))?;
        }
        shell.out.line(show::text(&planned.plan))?;
        if self.dry_run {
            return Ok(());
        }
        self.confirm_removals(shell, &planned.plan).await?;
        super::git::pause_for_rollback(shell, stack).await?;
        // The plan has shown the notes.
        planned.plan.steps.iter_mut().for_each(|step| step.notes.clear());
        let screen = (!self.quiet).then(|| shell.out.screen());
        let mut console = ConsoleObserver::new(&mut shell.out, screen);
        let mut session = ClientWithOutputObserver { client: &shell.client, out: &mut console };
        let Self { detach, with_registry_auth, .. } = *self;
        let options = DeployOptions { detach, with_registry_auth, ..DeployOptions::default() };
        planned.apply(&mut session, options).await
    }

    /// Rolls back the last deployment.
    async fn undo_last_deploy(&self, shell: &mut CommandContext) -> anyhow::Result<()> {
        let head = HistoryHead::read(&shell.client, &self.stack).await?;
        let services = list::services(shell, &self.stack).await?;
        let networks = shell.client.list_networks(&FilterArgs::default()).await?;
        let names = networks.iter().map(|it| (&*it.id, &*it.name)).collect();
        let plan = plan_rollback(&self.stack, &services, &names)?;
        shell.out.line(show::text(&plan))?;
        if self.dry_run {
            return Ok(());
        }
        self.confirm_removals(shell, &plan).await?;
        super::git::pause_for_rollback(shell, &self.stack).await?;
        let (history, source) = ((self.stack.as_str(), &head), DeploySource::Rollback { to: None });
        let recorder = DeployRecorder::begin(&mut shell.session(), history, source, &[]).await?;
        let result =
            recorder.with_heartbeats(self.apply(shell, (&plan, &services), &recorder)).await;
        let success = if self.detach { DeployProgress::Detached } else { DeployProgress::Finished };
        recorder.finish(&result, success).await;
        result
    }

    /// Gives the services in the plan their previous specs, and waits until they converge.
    async fn apply(
        &self,
        shell: &mut CommandContext,
        (plan, services): (&StackPlan, &[reply::ApiService]),
        recorder: &DeployRecorder,
    ) -> anyhow::Result<()> {
        let is_due = |service: &&reply::ApiService| {
            plan.changing_steps().any(|step| step.name == service.spec.name)
        };
        let returned = roll_back_services(
            &mut shell.session(),
            &services.iter().filter(is_due).collect::<Vec<_>>(),
        )
        .await?;
        for step in plan.changing_steps() {
            if let Some(change) = &step.scaling {
                scaling::set(&shell.client, &step.name, change.to.as_ref()).await?;
            }
        }
        if self.detach {
            return Ok(());
        }
        recorder.report(&DeployProgress::Applied).await;
        let screen = (!self.quiet).then(|| shell.out.screen());
        let mut console = ConsoleObserver::new(&mut shell.out, screen);
        let mut session = ClientWithOutputObserver { client: &shell.client, out: &mut console };
        let until = WaitCondition::RolledBack(returned);
        follow::wait_for_stack(&mut session, &self.stack, &until, None).await
    }

    /// Prompts for confirmation if the stack rollback would remove services.
    async fn confirm_removals(
        &self,
        shell: &mut CommandContext,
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
        shell.out.text(format_args!("Remove {removed}? [y/N] "))?;
        match os::line().await?.trim().to_lowercase().as_str() {
            "y" | "yes" => Ok(()),
            _ => bail!("nothing was changed"),
        }
    }
}

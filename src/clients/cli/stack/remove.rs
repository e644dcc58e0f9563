//! `swarm stack rm`: removes the objects of stacks.

use clap::Args;
use swarm_client::stack::remove::{self, ServiceRemovalOrder};

use crate::command_context::CommandContext;

/// The arguments of `swarm stack rm`, which removes stacks.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm stack rm shop

A service is removed after the services that depend on it have stopped. Volumes are kept;
the stack's history is removed.")]
pub(crate) struct StackRemoveArgs {
    /// Stack names
    #[arg(value_name = "STACK", required = true)]
    stacks: Vec<String>,
    /// Remove all services at once, without waiting for their dependents to stop
    #[arg(short, long)]
    detach: bool,
}

impl StackRemoveArgs {
    /// Removes all objects of the stacks.
    pub(crate) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        let removal = if self.detach {
            ServiceRemovalOrder::AllAtOnce
        } else {
            ServiceRemovalOrder::DependentsFirst
        };
        let mut failures = Vec::new();
        for stack in &self.stacks {
            let found = remove::remove_stack(&mut ctx.session(), stack, removal).await?;
            failures
                .extend(found.unwrap_or_else(|| vec![format!("nothing found in stack: {stack}")]));
        }
        swarm_client::combine_failures(&failures)
    }
}

//! `swarm service stop`, `start`, `restart`, `pause` and `unpause`, for a single task such as `web.2` or for all tasks of
//! a service.

use clap::Args;

use crate::command_context::CommandContext;

/// The services or tasks that `swarm service stop`, `start`, `restart`, `pause` or `unpause` acts on.
#[derive(Args, Clone, Debug)]
pub(crate) struct TaskLifecycleArgs {
    /// Services, or single tasks such as web.2
    #[arg(value_name = "SERVICE|TASK", required = true)]
    names: Vec<String>,
}

impl TaskLifecycleArgs {
    /// Sends the lifecycle action (stop, start, restart, pause or unpause) to the daemon for each named service or task.
    pub(super) async fn run(self, ctx: &mut CommandContext, action: &str) -> anyhow::Result<()> {
        let mut failures = Vec::new();
        for name in &self.names {
            match ctx.client.apply_lifecycle_action(name, action).await {
                Ok(()) => ctx.out.changed(name, format_args!("Told {name} to {action}"))?,
                Err(error) => failures.push(format!("{name}: {error:#}")),
            }
        }
        swarm_client::combine_failures(&failures)
    }
}

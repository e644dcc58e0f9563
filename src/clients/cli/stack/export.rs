//! `swarm stack export`: prints a running stack as a Compose file.

use clap::Args;
use swarm_client::stack::export::read_running_stack;

use crate::command_context::CommandContext;

/// The arguments of `swarm stack export`.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm stack export shop > compose.yml

Deploying the file changes nothing. It has the images' digests, the values of variables and the
content of configs; secrets are only named.")]
pub(crate) struct StackExportArgs {
    /// Stack name
    #[arg(value_name = "STACK")]
    stack: String,
}

impl StackExportArgs {
    /// Prints the file.
    pub(crate) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        let stack = read_running_stack(&ctx.client, &self.stack).await?;
        ctx.out.text(stack.to_compose()?)?;
        let specs = stack.services.iter().map(|(spec, _)| spec);
        let unpinned =
            specs.filter(|it| it.task_template.containers().any(|it| !it.image.contains('@')));
        let unpinned: Vec<_> = unpinned.map(|it| it.name.as_str()).collect();
        if !unpinned.is_empty() {
            ctx.out.note(format_args!(
                "The images of {} have no digest: deploy with `--resolve-image never` to keep them as they are.",
                unpinned.join(", ")
            ))?;
        }
        Ok(())
    }
}

//! `swarm stack follow`, `unfollow` and `git`: the stacks that follow a git repository.

mod follow;
mod show;

use std::net::SocketAddr;

use clap::{Args, Subcommand};
pub(super) use follow::StackFollowArgs;

use swarm_client::address::tls::DEFAULT_API_PORT;
use swarm_domain::git_source::GitPauseReason;
use swarm_domain::network::nat::is_public;

use crate::command_context::CommandContext;

/// The note for a webhook whose URLs all have private addresses.
const PRIVATE_WEBHOOK_NOTE: &str = "The managers' addresses are private, so hosted forges cannot reach them, and GitLab and Gitea refuse \
    them by default. Give the dashboard a host name (docs/monitoring/dashboard.md), and repeat this command. Polling works without a webhook.";

/// The subcommands of `swarm stack git`, which show and control the stacks that follow a git repository.
#[derive(Clone, Debug, Subcommand)]
pub(crate) enum StackGitCommand {
    /// List the stacks that follow a git repository
    #[command(visible_alias = "list")]
    Ls(show::GitListArgs),
    /// Show a stack's repository, and the result of its last deployment
    Inspect(show::GitInspectArgs),
    /// Look for a new commit now, and wait for its deployment
    #[command(after_help = "Examples:
  swarm stack git check shop
  swarm stack git check --force shop      try a failed commit again, or undo changes made by hand")]
    Check {
        /// Stack name
        stack: String,
        /// Deploy the branch's commit even if it was tried before
        #[arg(long)]
        force: bool,
    },
    /// Stop deploying new commits
    #[command(after_help = "Examples:
  swarm stack git pause shop")]
    Pause {
        /// Stack name
        stack: String,
    },
    /// Deploy the branch's commit, and new commits from now on
    #[command(after_help = "Examples:
  swarm stack git resume shop")]
    Resume {
        /// Stack name
        stack: String,
    },
    /// Create or replace the secret of the webhook that announces new commits
    #[command(after_help = "Examples:
  swarm stack git webhook shop
  swarm stack git webhook --disable shop")]
    Webhook {
        /// Stack name
        stack: String,
        /// Remove the secret, and refuse all webhook requests
        #[arg(long)]
        disable: bool,
    },
}

impl StackGitCommand {
    pub(super) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        match self {
            Self::Ls(command) => command.run(ctx).await,
            Self::Inspect(command) => command.run(ctx).await,
            Self::Check { stack, force } => {
                let requested = match force {
                    true => ctx.client.redeploy_git_source(&stack).await?,
                    false => ctx.client.check_git_source(&stack).await?,
                };
                follow::wait_for_check(ctx, &stack, requested).await
            }
            Self::Pause { stack } => {
                ctx.client.pause_git_source(&stack, GitPauseReason::User).await?;
                Ok(ctx.out.line(ctx.out.advice(&format!(
                    "stack {stack} deploys no new commits until `swarm stack git resume {stack}`"
                )))?)
            }
            Self::Resume { stack } => {
                let requested = ctx.client.resume_git_source(&stack).await?;
                follow::wait_for_check(ctx, &stack, requested).await
            }
            Self::Webhook { stack, disable: true } => {
                ctx.client.disable_git_webhook(&stack).await?;
                Ok(ctx.out.line(format_args!("the webhook of stack {stack} is disabled"))?)
            }
            Self::Webhook { stack, disable: false } => {
                let webhook = ctx.client.enable_git_webhook(&stack).await?;
                let addresses = if let Some(host) = webhook.dashboard_host {
                    vec![host]
                } else {
                    crate::access::warn_of_port_error(ctx, &webhook.status)?;
                    if !webhook.managers.iter().copied().any(is_public) {
                        ctx.out.note(PRIVATE_WEBHOOK_NOTE)?;
                    }
                    let managers = webhook.managers.into_iter();
                    managers.map(|it| SocketAddr::new(it, DEFAULT_API_PORT).to_string()).collect()
                };
                for address in addresses {
                    ctx.out.line(format_args!(
                        "URL:    https://{address}/x/v1/git-sources/{stack}/webhook"
                    ))?;
                }
                ctx.out.line(format_args!("Secret: {}", webhook.secret))?;
                Ok(ctx.out.note("Enter one URL and the secret in the repository's webhook settings. The secret is not shown again.")?)
            }
        }
    }
}

/// The arguments of `swarm stack unfollow`, which makes a stack stop following its git repository.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm stack unfollow shop

The stack's services keep running. A deployment in progress stops where it is.")]
pub(crate) struct StackUnfollowArgs {
    /// Stack name
    stack: String,
}

impl StackUnfollowArgs {
    pub(super) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        ctx.client.remove_git_source(&self.stack).await?;
        Ok(ctx.out.line(format_args!("stack {} no longer follows a git repository", self.stack))?)
    }
}

/// Pauses the git source of a stack, if it has one, so that no commit undoes a rollback.
pub(super) async fn pause_for_rollback(
    ctx: &mut CommandContext,
    stack: &str,
) -> anyhow::Result<()> {
    if ctx.client.has_git_source(stack).await? {
        ctx.client.pause_git_source(stack, GitPauseReason::Rollback).await?;
        ctx.out.note(format_args!(
            "stack {stack} deploys no new commits until `swarm stack git resume {stack}`"
        ))?;
    }
    Ok(())
}

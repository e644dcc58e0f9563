//! `swarm stack` and the arguments of its subcommands. The logic is in `client::stack`.

mod deploy;
mod env;
mod export;
mod files;
mod git;
mod history;
mod limit;
mod list;
mod remove;
mod rollback;

use clap::Subcommand;
pub(crate) use deploy::PlanHasChangesError;

use super::command_context::CommandContext;

/// The subcommands of `swarm stack`, which deploy and manage stacks.
#[derive(Clone, Debug, Subcommand)]
pub(crate) enum StackCommand {
    /// Deploy a new stack or update an existing stack
    #[command(visible_alias = "up")]
    Deploy(deploy::StackDeployArgs),
    /// Show the changes that a deployment would make, without applying them
    Plan(deploy::StackPlanArgs),
    /// List stacks
    #[command(visible_alias = "list")]
    Ls(list::StackListArgs),
    /// List the tasks in the stack
    Ps(list::StackPsArgs),
    /// List the services in the stack
    Services(list::StackServicesArgs),
    /// Fetch the logs of the services in the stack
    Logs(list::StackLogsArgs),
    /// Output the final config file, after doing merges and interpolations
    Config(files::StackConfigArgs),
    /// Manage the variables that every deployment of a stack reads
    #[command(subcommand)]
    Env(env::StackEnvCommand),
    /// Print a running stack as a Compose file
    Export(export::StackExportArgs),
    /// Show the deployments of a stack
    History(history::StackHistoryArgs),
    /// Show the differences between two deployments of a stack, or between one and what runs now
    Diff(history::StackDiffArgs),
    /// Roll back the last deployment of a stack, or return to an earlier one
    Rollback(rollback::StackRollbackArgs),
    /// Deploy a stack from a git repository, now and with every new commit
    Follow(git::StackFollowArgs),
    /// Stop following a git repository
    Unfollow(git::StackUnfollowArgs),
    /// Show and control the stacks that follow a git repository
    #[command(subcommand)]
    Git(git::StackGitCommand),
    /// Show or set a stack's quota, domains, backup locations and git repositories
    Limit(limit::StackLimitArgs),
    /// Remove one or more stacks
    #[command(visible_aliases = ["remove", "down"])]
    Rm(remove::StackRemoveArgs),
}

impl StackCommand {
    pub(crate) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        match self {
            Self::Deploy(command) => command.run(ctx).await,
            Self::Plan(command) => command.run(ctx).await,
            Self::Ls(command) => command.run(ctx).await,
            Self::Ps(command) => command.run(ctx).await,
            Self::Services(command) => command.run(ctx).await,
            Self::Logs(command) => command.run(ctx).await,
            Self::Config(command) => command.run(ctx),
            Self::Env(command) => command.run(ctx).await,
            Self::Export(command) => command.run(ctx).await,
            Self::History(command) => command.run(ctx).await,
            Self::Diff(command) => command.run(ctx).await,
            Self::Rollback(command) => command.run(ctx).await,
            Self::Follow(command) => command.run(ctx).await,
            Self::Unfollow(command) => command.run(ctx).await,
            Self::Git(command) => command.run(ctx).await,
            Self::Limit(command) => command.run(ctx).await,
            Self::Rm(command) => command.run(ctx).await,
        }
    }
}

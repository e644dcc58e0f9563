//! `swarm exec`, `attach`, `cp` and `run`: commands that connect the user's terminal or files to a container on any node.
//! The daemon forwards their requests to the container's node.

mod attach;
mod copy;
mod detach_keys;
mod exec;
mod run;
mod streams;
mod target;
mod terminal;

use clap::Subcommand;

use super::command_context::CommandContext;

/// The commands that operate on a task's container.
#[derive(Clone, Debug, Subcommand)]
pub(crate) enum ContainerCommand {
    /// Execute a command in a task's container, on any node
    Exec(exec::ExecArgs),
    /// Attach to the standard streams of a task's container, on any node
    Attach(attach::AttachArgs),
    /// Copy files to or from a task's container, on any node
    Cp(copy::CopyArgs),
    /// Run a command once, in a new task with the settings of a service
    Run(run::RunOneOffArgs),
}

/// The error for a command in a container that has exited with a nonzero status. The `swarm` CLI then exits with the same
/// status, and prints nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the command has exited with status {0}")]
pub(crate) struct RemoteExitStatus(pub(crate) u8);

impl RemoteExitStatus {
    /// Converts the exit status of a command in a container to the result of this program.
    fn check(status: i64) -> anyhow::Result<()> {
        if status == 0 { Ok(()) } else { Err(Self(u8::try_from(status).unwrap_or(u8::MAX)).into()) }
    }

    /// Returns the exit status that shells report for a process that was killed by the given signal: 128 plus the signal
    /// number.
    fn of_signal(number: i32) -> Self {
        Self(u8::try_from(128 + number).unwrap_or(u8::MAX))
    }
}

impl ContainerCommand {
    /// Runs `swarm exec`, `swarm attach`, `swarm cp` or `swarm run`.
    pub(crate) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        match self {
            Self::Exec(command) => command.run(ctx).await,
            Self::Attach(command) => command.run(ctx).await,
            Self::Cp(command) => command.run(ctx).await,
            Self::Run(command) => command.run(ctx).await,
        }
    }
}

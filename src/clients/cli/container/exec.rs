//! `swarm exec`: runs a command in a running container.

use clap::Args;
use swarm_client::engine_api::containers::{ApiContainerStreams, ExecOptions, RemoteTerminal};
use swarm_values::env;

use super::detach_keys::DetachKeys;
use super::streams::{StreamSession, StreamSessionOutcome};
use super::target::TargetContainer;
use super::{RemoteExitStatus, terminal};
use crate::command_context::CommandContext;

/// The arguments of `swarm exec`.
#[expect(clippy::struct_excessive_bools, reason = "the flags of `docker exec`")]
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm exec -it web sh                    a shell in a running task of the service
  swarm exec web.2 -- ls -l /srv           in the task of one slot
  swarm exec -it web.2/shipper sh          in a sidecar
  swarm exec db pg_dumpall -U postgres >all.sql

The exit status is that of the command.")]
pub(crate) struct ExecArgs {
    /// Run the command in the background
    #[arg(short, long)]
    detach: bool,
    /// Key sequence that detaches from the terminal [default: ctrl-p,ctrl-q]
    #[arg(long, value_name = "KEYS")]
    detach_keys: Option<DetachKeys>,
    /// Keep standard input open
    #[arg(short, long)]
    interactive: bool,
    /// Give extended privileges to the command
    #[arg(long)]
    privileged: bool,
    /// Allocate a pseudo-terminal
    #[arg(short, long)]
    tty: bool,
    #[command(flatten)]
    process: ProcessArgs,
    /// Service, task (such as web.2) or container ID, optionally followed by /SIDECAR
    #[arg(value_name = "CONTAINER")]
    container: String,
    /// Command and its arguments
    #[arg(value_name = "COMMAND", required = true, trailing_var_arg = true)]
    command: Vec<String>,
}

/// The flags that set the environment, user and working directory of a command in a container.
#[derive(Args, Clone, Debug)]
pub(super) struct ProcessArgs {
    /// Set an environment variable; NAME alone takes its value from your environment
    #[arg(short, long, value_name = "NAME[=VALUE]")]
    env: Vec<String>,
    /// Read environment variables from a file
    #[arg(long, value_name = "FILE")]
    env_file: Vec<String>,
    /// User to run as: NAME or UID, optionally followed by :GROUP or :GID
    #[arg(short, long, value_name = "USER")]
    pub(super) user: Option<String>,
    /// Working directory in the container
    #[arg(short, long, value_name = "DIR")]
    pub(super) workdir: Option<String>,
}

impl ProcessArgs {
    /// Returns the environment variables for the command in the container, from the `--env-file` files and the `--env`
    /// flags.
    pub(super) fn environment(&self) -> anyhow::Result<Vec<String>> {
        env::environment(&self.env_file, &self.env, &env::caller)
    }
}

impl ExecArgs {
    pub(super) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        let detach_keys = DetachKeys::or_configured(self.detach_keys)?;
        let options = ExecOptions {
            attach_stdin: self.interactive && !self.detach,
            attach_stdout: !self.detach,
            attach_stderr: !self.detach,
            tty: self.tty,
            console_size: terminal::size().filter(|_| self.tty).map(|it| [it.height, it.width]),
            detach_keys: detach_keys.text.clone(),
            env: self.process.environment()?,
            cmd: self.command,
            user: self.process.user.unwrap_or_default(),
            working_dir: self.process.workdir.unwrap_or_default(),
            privileged: self.privileged,
        };
        if options.tty && options.attach_stdin {
            terminal::require_terminal("omit -t")?;
        }
        let target = TargetContainer::resolve(&ctx.client, &self.container).await?;
        target.announce(ctx)?;
        let id = ctx.client.create_exec(&target.reference, &options).await?;
        if self.detach {
            return ctx.client.start_detached_exec(&id, &options).await;
        }
        let connection = ctx.client.start_exec(&id, &options).await?;
        let streams = ApiContainerStreams {
            tty: options.tty,
            open_stdin: options.attach_stdin,
            stdin_once: true,
        };
        let session = StreamSession { streams, terminal: RemoteTerminal::Exec(&id), detach_keys };
        match session.relay(ctx, connection).await? {
            StreamSessionOutcome::Detached => Ok(()),
            StreamSessionOutcome::OutputEnded => {
                RemoteExitStatus::check(ctx.client.exec_exit_status(&id).await?)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;

    #[test]
    fn flags_end_at_the_command_or_at_two_dashes() {
        let parsed = |line: &str| {
            let words = line.split(' ').map(OsString::from).collect();
            format!("{:?}", crate::parse(words).unwrap())
        };
        let expected = parsed("swarm exec -it web ls -t -- -x");
        assert!(
            expected.contains(r#"container: "web", command: ["ls", "-t", "--", "-x"]"#),
            "{expected}"
        );
        assert!(expected.contains("interactive: true") && expected.contains("tty: true"));
        for line in [
            "exec -it web -- ls -t -- -x",
            "exec web -ti -- ls -t -- -x",
            "exec -it -- web ls -t -- -x",
        ] {
            assert_eq!(parsed(&format!("swarm {line}")), expected, "{line}");
        }
    }
}

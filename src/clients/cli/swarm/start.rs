//! Starts a daemon for `init` and `join` if none runs: through the systemd unit if one is
//! installed, otherwise by running this binary in the background.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, bail};
use swarm_client::address::{Address, DEFAULT_SOCKET};
use swarm_client::context::DEFAULT_STATE_DIR;
use swarm_client::os::SUPPORTS_DAEMON;
use tokio::process::Command;

use crate::command_context::{CommandContext, DaemonPaths};
use crate::os::{self, MonotonicInstant};

/// How long to wait for a newly started daemon to respond.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(30);
/// The interval between two attempts to reach the daemon.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The number of lines from the end of the daemon's log that are included in the error message if the daemon fails to
/// start.
const LOG_TAIL_LINES: usize = 8;
const SYSTEMD_UNIT_PATHS: [&str; 4] = [
    "/etc/systemd/system/swarm.service",
    "/usr/local/lib/systemd/system/swarm.service",
    "/lib/systemd/system/swarm.service",
    "/usr/lib/systemd/system/swarm.service",
];

/// Starts a daemon unless one already responds on the socket.
pub(crate) async fn ensure_daemon_running(ctx: &mut CommandContext) -> anyhow::Result<()> {
    // A remote daemon must be started on its own machine. If it is not running, the command's request reports that.
    if !matches!(ctx.client.address(), Address::Socket(_)) || ctx.client.ping().await? {
        return Ok(());
    }
    if !SUPPORTS_DAEMON {
        bail!(
            "this machine cannot be a node, because nodes run only on Linux: create a swarm with \
             `swarm init ssh://root@HOST`, and add hosts with `swarm node add ssh://root@HOST`"
        );
    }
    let DaemonPaths { socket, state_dir } = &ctx.paths;
    let as_installed = socket.as_deref().is_none_or(|path| path == Path::new(DEFAULT_SOCKET))
        && state_dir.as_deref().is_none_or(|path| path == Path::new(DEFAULT_STATE_DIR));
    let hint = if as_installed && Path::new("/run/systemd/system").is_dir() && unit_installed() {
        run(Command::new("systemctl").args(["start", "swarm.service"])).await?;
        DaemonLogLocation::Journal
    } else {
        let program =
            std::env::current_exe().context("cannot determine the path of this executable")?;
        let started = run(Command::new(program).args(arguments(&ctx.paths))).await;
        // Another process may have started a daemon meanwhile.
        if started.is_err() && ctx.client.ping().await? {
            return Ok(());
        }
        started?;
        let state_dir = state_dir.as_deref().unwrap_or_else(|| Path::new(DEFAULT_STATE_DIR));
        DaemonLogLocation::File(state_dir.join("daemon.log"))
    };
    let started = MonotonicInstant::now();
    while started.elapsed() < STARTUP_TIMEOUT {
        if ctx.client.ping().await? {
            return Ok(());
        }
        os::sleep(POLL_INTERVAL).await;
    }
    bail!(
        "the swarm daemon was started but did not respond on {} within {} s (if its settings \
         file sets another socket, pass it with --socket or SWARM_SOCKET); {}",
        ctx.client.address(),
        STARTUP_TIMEOUT.as_secs(),
        hint.text()
    )
}

/// Returns the arguments for a background daemon. Options that the user did not give are omitted, since they would
/// override the settings file.
fn arguments(paths: &DaemonPaths) -> Vec<&OsStr> {
    let mut arguments = vec![OsStr::new("daemon"), OsStr::new("--background")];
    for (flag, path) in [("--state-dir", &paths.state_dir), ("--socket", &paths.socket)] {
        if let Some(path) = path {
            arguments.extend([OsStr::new(flag), path.as_os_str()]);
        }
    }
    arguments
}

fn unit_installed() -> bool {
    SYSTEMD_UNIT_PATHS.iter().any(|unit| Path::new(unit).exists())
}

enum DaemonLogLocation {
    Journal,
    File(PathBuf),
}

impl DaemonLogLocation {
    fn text(&self) -> String {
        match self {
            Self::Journal => "see `journalctl -u swarm.service -n 50`".to_owned(),
            Self::File(path) => match std::fs::read(path) {
                Ok(bytes) => {
                    let text = String::from_utf8_lossy(&bytes);
                    let lines: Vec<&str> = text.lines().rev().take(LOG_TAIL_LINES).collect();
                    let tail: Vec<&str> = lines.into_iter().rev().collect();
                    format!("last lines of its log {}:\n  {}", path.display(), tail.join("\n  "))
                }
                Err(error) => format!(
                    "its log is daemon.log in its state directory ({} cannot be read: {error})",
                    path.display()
                ),
            },
        }
    }
}

/// Runs a short-lived command that starts the daemon, and waits for it to exit.
async fn run(command: &mut Command) -> anyhow::Result<()> {
    let name = command.as_std().get_program().to_string_lossy().into_owned();
    let output = command
        .stdin(Stdio::null())
        .output()
        .await
        .with_context(|| format!("cannot run {name} to start the swarm daemon"))?;
    if output.status.success() {
        return Ok(());
    }
    let words = String::from_utf8_lossy(&output.stderr);
    bail!("cannot start the swarm daemon: {}", words.trim())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn daemon_arguments_contain_only_given_options() {
        assert_eq!(arguments(&DaemonPaths::default()), ["daemon", "--background"]);
        let paths = DaemonPaths { state_dir: Some("/a".into()), socket: None };
        assert_eq!(arguments(&paths), ["daemon", "--background", "--state-dir", "/a"]);
        let paths = DaemonPaths { socket: Some("/b".into()), ..paths };
        assert_eq!(arguments(&paths)[4..], ["--socket", "/b"]);
    }
}

//! Runs the firewall programs `nft` and `iptables`.

use std::process::Stdio;
use std::time::Duration;

use swarm_env::{Env, ProgramError, SubprocessLimits, run_program};

/// The timeout for running an external program such as `nft` or `iptables`, including the wait for the `iptables` lock.
const PROGRAM_TIMEOUT: Duration = Duration::from_secs(15);

/// The result of running an external program such as `nft` or `iptables`.
pub(super) struct SubprocessOutput {
    pub(super) success: bool,
    pub(super) stdout: String,
    pub(super) stderr: String,
}

/// Runs an external program such as `nft` or `iptables`, and waits for it to exit.
pub(super) async fn run(
    env: &Env,
    program: &str,
    arguments: &[&str],
    input: &str,
) -> std::io::Result<SubprocessOutput> {
    let mut command = tokio::process::Command::new(program);
    command.args(arguments).env("LC_ALL", "C").stdout(Stdio::piped()).stderr(Stdio::piped());
    let limits = SubprocessLimits {
        timeout: PROGRAM_TIMEOUT,
        max_output_bytes: None,
        kills_process_group: false,
    };
    let output = run_program(env, &mut command, Some(input.as_bytes()), limits).await;
    let output = output.map_err(|error| match error {
        ProgramError::Io(error) => error,
        ProgramError::TimedOut(_) => std::io::Error::other(format!("{program} {error}")),
    })?;
    Ok(SubprocessOutput {
        success: output.status.success(),
        stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
        stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
    })
}

pub(super) fn first_line(text: &str) -> String {
    text.lines().next().unwrap_or("no reason given").trim().to_owned()
}

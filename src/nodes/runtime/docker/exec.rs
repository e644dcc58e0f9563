//! Executes commands in running containers.

use std::sync::Arc;
use std::time::Duration;

use bollard::exec::StartExecResults;
use bollard::models::ExecConfig;
use futures::StreamExt as _;
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use swarm_domain::task::check_output::{CheckFailure, excerpt};

use super::{
    Act, DockerRuntime, FAST_REQUEST_TIMEOUT, SLOW_REQUEST_TIMEOUT, is_process_of, process_tree,
};
use crate::Error;

/// How many of the last output bytes of a probe or hook command are kept while it runs.
const MAX_OUTPUT_BYTES: usize = 4096;

/// The exec configuration of a command whose output is attached.
pub(super) fn command(words: &[String]) -> ExecConfig {
    ExecConfig {
        attach_stdout: Some(true),
        attach_stderr: Some(true),
        cmd: Some(words.to_vec()),
        ..ExecConfig::default()
    }
}

impl DockerRuntime {
    /// Starts a command in a container. Returns the engine's id of the command, and its output.
    pub(super) async fn start_exec(
        &self,
        container: &str,
        config: ExecConfig,
    ) -> Result<(String, StartExecResults), Error> {
        let made = self
            .call(Act::Start, SLOW_REQUEST_TIMEOUT, |docker| async move {
                docker.create_exec(container, config).await
            })
            .await?;
        let id = made.id.clone();
        let begun = self
            .call(Act::Start, SLOW_REQUEST_TIMEOUT, |docker| async move {
                docker.start_exec(&id, None).await
            })
            .await?;
        Ok((made.id, begun))
    }

    /// Kills a probe or hook command with all processes that it has started, which the engine's API cannot do.
    async fn kill_timed_out(&self, pid: i64, container: &str) {
        let Some(leader) = i32::try_from(pid).ok().filter(|pid| *pid > 1) else { return };
        let (clock, container) = (Arc::clone(&self.env.clock), container.to_owned());
        let killing = self.scope.blocking(move || {
            let mut members = process_tree::session_members(Pid::from_raw(leader));
            // Process ids are reused, and those of an engine on another machine mean nothing here.
            members.retain(|pid| is_process_of(pid.as_raw().into(), &container));
            process_tree::kill_with_descendants(&*clock, &members);
        });
        killing.await;
    }

    pub(super) async fn run_check(
        &self,
        container: &str,
        config: ExecConfig,
        limit: Duration,
    ) -> Result<Result<(), CheckFailure>, Error> {
        let (id, begun) = self.start_exec(container, config).await?;
        let mut output = Vec::new();
        let ended = self.env.clock.timeout(limit, read_tail(begun, &mut output)).await;
        let failure = |reason| CheckFailure { reason, output: excerpt(&output) };
        let found = self
            .call(Act::Query, FAST_REQUEST_TIMEOUT, |docker| async move {
                docker.inspect_exec(&id).await
            })
            .await?;
        if ended.is_err() {
            self.kill_timed_out(found.pid.unwrap_or_default(), container).await;
            return Ok(Err(failure(format!("the command did not finish within {limit:?}"))));
        }
        match found.exit_code {
            Some(0) => Ok(Ok(())),
            Some(code) => Ok(Err(failure(format!("exit code {code}")))),
            None => {
                Err(Error::Transient("the engine reports no exit code for the command".to_owned()))
            }
        }
    }
}

/// Reads all output of a command, so that it never blocks on a write, and keeps the end in `tail`.
async fn read_tail(begun: StartExecResults, tail: &mut Vec<u8>) {
    let StartExecResults::Attached { mut output, .. } = begun else { return };
    while let Some(Ok(piece)) = output.next().await {
        tail.extend_from_slice(&piece.into_bytes());
        tail.drain(..tail.len().saturating_sub(MAX_OUTPUT_BYTES));
    }
}

/// Kills a command in a container with its whole process group at once, so that a script cannot continue with its next
/// step. The engine's API cannot do that.
pub(super) fn kill(pid: i64, container: &str) {
    let group = i32::try_from(pid).ok().filter(|pid| *pid > 1);
    // Process ids are reused, and those of an engine on another machine mean nothing here.
    if let Some(group) = group.filter(|_| is_process_of(pid, container)) {
        // The kill fails if the command has ended just now.
        killpg(Pid::from_raw(group), Signal::SIGKILL).ok();
    }
}

//! The daemon's side of stack jobs: starts their processes, and serves their API connections.

use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use futures::future::BoxFuture;
use swarm_api::{RemoteApi, StackJobCaller, StackJobRunner};
use swarm_api_types::stacks::stack_jobs::{StackJob, StackJobEvent};
use swarm_env::process::ProcessGroupGuard;
use swarm_env::{Env, files};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{UnixListener, UnixStream};
use tokio::process::Command;

use super::protocol::StackJobRequest;

const MAX_LINE_BYTES: u64 = 16 << 20;

/// Runs each stack job in a sandboxed child process.
#[derive(Debug)]
pub struct StackJobProcessRunner {
    pub(super) env: Env,
    pub(super) api: RemoteApi,
    /// The directory for the API sockets of jobs, which only root may enter.
    socket_dir: PathBuf,
    /// The directory on disk for the temporary files of jobs, which only root may enter.
    scratch_dir: PathBuf,
}

impl StackJobRunner for StackJobProcessRunner {
    fn run<'a>(
        &'a self,
        job: StackJob,
        caller: &'a StackJobCaller,
        report: &'a (dyn Fn(StackJobEvent) + Sync),
    ) -> BoxFuture<'a, io::Result<StackJobEvent>> {
        Box::pin(async move {
            let created = self.create_job_files()?;
            let request =
                StackJobRequest::ForCaller { job: Box::new(job), socket: created.socket.clone() };
            let final_event = |line: &[u8]| {
                let event: StackJobEvent = serde_json::from_slice(line).ok()?;
                if event.is_final() {
                    return Some(event);
                }
                report(event);
                None
            };
            let serve = |stream| self.api.serve_stack_job(stream, caller);
            tokio::select! {
                last = run_process(&request, final_event) => last,
                never = self.accept_connections(&created.listener, serve) => match never {},
            }
        })
    }
}

impl StackJobProcessRunner {
    /// Creates the runner, and removes the files that the jobs of an earlier daemon have left.
    pub fn new(env: Env, api: RemoteApi, run_dir: &Path, state_dir: &Path) -> Self {
        let (socket_dir, scratch_dir) = (run_dir.join("jobs"), state_dir.join("jobs"));
        files::remove_dir(&socket_dir).and_then(|()| files::remove_dir(&scratch_dir)).ok();
        Self { env, api, socket_dir, scratch_dir }
    }

    pub(super) fn create_job_files(&self) -> io::Result<StackJobFiles> {
        let name = format!("{:016x}", self.env.entropy.number());
        let (socket, scratch_dir) = (self.socket_dir.join(&name), self.scratch_dir.join(&name));
        files::private_dir(&self.socket_dir)?;
        let created = StackJobFiles { listener: UnixListener::bind(&socket)?, socket, scratch_dir };
        // The job runs as `nobody`, and reaches the socket through a bind mount.
        std::fs::set_permissions(&created.socket, std::fs::Permissions::from_mode(0o666))?;
        Ok(created)
    }

    /// Creates the temporary directory of a job that builds or uploads files.
    pub(super) fn create_scratch_dir(&self, job: &StackJobFiles) -> io::Result<()> {
        files::private_dir(&self.scratch_dir).and_then(|()| files::private_dir(&job.scratch_dir))
    }

    /// Passes each API connection of a job to `serve`.
    pub(super) async fn accept_connections(
        &self,
        listener: &UnixListener,
        serve: impl Fn(UnixStream),
    ) -> ! {
        loop {
            match listener.accept().await {
                Ok((stream, _)) => serve(stream),
                Err(error) => {
                    tracing::debug!(%error, "cannot accept an API connection from a stack job");
                    self.env.clock.sleep(Duration::from_millis(100)).await;
                }
            }
        }
    }
}

/// The API socket and the temporary directory of one stack job. Both are removed when this is dropped.
pub(super) struct StackJobFiles {
    pub(super) listener: UnixListener,
    pub(super) socket: PathBuf,
    pub(super) scratch_dir: PathBuf,
}

impl Drop for StackJobFiles {
    fn drop(&mut self) {
        files::remove(&self.socket).ok();
        files::remove_dir(&self.scratch_dir).ok();
    }
}

/// Runs a job until `read_result` finds its result in a line of its output. Dropping the future kills the job's processes.
pub(super) async fn run_process<T>(
    request: &StackJobRequest,
    read_result: impl Fn(&[u8]) -> Option<T>,
) -> io::Result<T> {
    let mut command = Command::new("/proc/self/exe");
    command.arg("stack-job").env_clear().current_dir("/").process_group(0).kill_on_drop(true);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
    let mut child = command.spawn()?;
    let group = ProcessGroupGuard::of(&child);
    let pipes = child.stdin.take().zip(child.stdout.take());
    let (mut input, output) = pipes.ok_or_else(|| io::Error::other("the process has no pipes"))?;
    input.write_all((serde_json::to_string(request)? + "\n").as_bytes()).await?;
    let (mut output, mut line, mut result) = (BufReader::new(output), Vec::new(), None);
    while result.is_none() {
        line.clear();
        (&mut output).take(MAX_LINE_BYTES).read_until(b'\n', &mut line).await?;
        if line.last() != Some(&b'\n') {
            break;
        }
        result = read_result(&line);
    }
    // The job's ID is still reserved here, so that only its own processes are killed.
    drop((group, input));
    let status = child.wait().await?;
    result.ok_or_else(|| io::Error::other(status.to_string()))
}

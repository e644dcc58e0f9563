//! The daemon's side of git jobs: starts their processes, limits their time, and serves their API connections.

use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixListener;
use tokio::process::Command;

use super::protocol::{GitJobDeploy, GitJobReport, GitJobRequest};
use crate::api::RemoteApi;
use crate::app::git_sources::job::{GitDeployJob, GitDeployOutcome, GitJobRunner, GitRemote};
use crate::domain::git_source::GitCommit;
use crate::env::process::ProcessGroupGuard;
use crate::env::{Env, files};

/// The time after which a job that finds the tip of a branch is killed.
const POLL_TIMEOUT: Duration = Duration::from_secs(45);
/// The time after which a job that fetches, builds and deploys a commit is killed.
const DEPLOY_TIMEOUT: Duration = Duration::from_secs(2 * 3600);
/// The maximum size of a job's report, in bytes.
const REPORT_BYTES_MAX: u64 = 1 << 20;

/// Runs each git job in a sandboxed child process.
#[derive(Debug)]
pub(crate) struct GitProcessRunner {
    env: Env,
    api: RemoteApi,
    /// The directory for the API sockets of deployments, which only root may enter.
    socket_dir: PathBuf,
    /// The directory on disk for the temporary files of deployments, which only root may enter.
    scratch_dir: PathBuf,
}

impl GitJobRunner for GitProcessRunner {
    fn resolve_tip<'a>(
        &'a self,
        remote: &'a GitRemote,
    ) -> BoxFuture<'a, Result<GitCommit, String>> {
        Box::pin(async move {
            let request = self.request(remote, None)?;
            match self.env.clock.timeout(POLL_TIMEOUT, run_process(&request)).await {
                Ok(Ok(GitJobReport::Tip(commit) | GitJobReport::Finished { commit, .. })) => {
                    Ok(commit)
                }
                Ok(Ok(GitJobReport::Unreadable(error))) => Err(error),
                Ok(Err(error)) => Err(format!("the process that runs git has failed: {error}")),
                Err(_) => {
                    Err(format!("the server did not respond within {} s", POLL_TIMEOUT.as_secs()))
                }
            }
        })
    }

    fn deploy<'a>(
        &'a self,
        remote: &'a GitRemote,
        job: &'a GitDeployJob,
    ) -> BoxFuture<'a, Result<GitDeployOutcome, String>> {
        Box::pin(async move {
            let created = self.create_job_files().map_err(|error| {
                format!("the leader cannot create the files of the deployment: {error}")
            })?;
            // An image is stored as the engine exports it, then compressed, and then among the cluster's images. Three
            // deployments may run at a time, on the disk of the Raft log.
            let free_bytes = files::free_space(&created.scratch_dir).unwrap_or_default();
            let deploy = GitJobDeploy {
                stack: job.stack.clone(),
                commit: job.deploy.commit.clone(),
                changed_services: job.changed_services.clone(),
                socket: created.socket.clone(),
                scratch_dir: created.scratch_dir.clone(),
                image_bytes_max: free_bytes / 8,
            };
            let request = self.request(remote, Some(deploy))?;
            let report = tokio::select! {
                report = self.env.clock.timeout(DEPLOY_TIMEOUT, run_process(&request)) => report,
                never = self.serve_api(&created.listener, job) => match never {},
            };
            let error = match report {
                Ok(Ok(GitJobReport::Finished { commit, error, output })) => {
                    return Ok(GitDeployOutcome { commit, error, output });
                }
                Ok(Ok(GitJobReport::Unreadable(error))) => return Err(error),
                Ok(Ok(GitJobReport::Tip(_))) => {
                    "the deployment's process has deployed nothing".to_owned()
                }
                Ok(Err(error)) => format!(
                    "the deployment's process has failed, perhaps at its limit of memory or CPU time, and nothing was rolled back ({error})"
                ),
                Err(_) => "the deployment was stopped after two hours, and nothing was rolled back"
                    .to_owned(),
            };
            let commit = job.deploy.commit.clone();
            Ok(GitDeployOutcome { commit, error: Some(error), output: String::new() })
        })
    }
}

impl GitProcessRunner {
    /// Creates the runner, and removes the files that the deployments of an earlier daemon have left.
    pub(crate) fn new(env: Env, api: RemoteApi, run_dir: &Path, state_dir: &Path) -> Self {
        let (socket_dir, scratch_dir) = (run_dir.join("git"), state_dir.join("git"));
        files::remove_dir(&socket_dir).and_then(|()| files::remove_dir(&scratch_dir)).ok();
        Self { env, api, socket_dir, scratch_dir }
    }

    fn create_job_files(&self) -> io::Result<GitJobFiles> {
        let name = format!("{:016x}", self.env.entropy.number());
        let (socket, scratch_dir) = (self.socket_dir.join(&name), self.scratch_dir.join(&name));
        [&self.socket_dir, &self.scratch_dir]
            .into_iter()
            .try_for_each(|it| files::private_dir(it))?;
        let created = GitJobFiles { listener: UnixListener::bind(&socket)?, socket, scratch_dir };
        // The job runs as `nobody`, and reaches both through bind mounts.
        std::fs::set_permissions(&created.socket, std::fs::Permissions::from_mode(0o666))?;
        files::private_dir(&created.scratch_dir)?;
        Ok(created)
    }

    fn request(
        &self,
        remote: &GitRemote,
        deploy: Option<GitJobDeploy>,
    ) -> Result<GitJobRequest, String> {
        let credentials =
            remote.credentials.as_ref().map(|it| String::from_utf8(it.expose().to_vec()));
        let credentials = credentials.transpose().map_err(|_| {
            "the secret with the repository's credentials is not text: store a token or an OpenSSH private key"
        })?;
        let mut environment = self.env.forward_proxy.variables();
        let path =
            std::env::var("PATH").unwrap_or_else(|_| "/usr/local/bin:/usr/bin:/bin".to_owned());
        environment.push(("PATH".to_owned(), path));
        Ok(GitJobRequest { spec: remote.spec.clone(), credentials, environment, deploy })
    }

    async fn serve_api(
        &self,
        listener: &UnixListener,
        job: &GitDeployJob,
    ) -> std::convert::Infallible {
        let job = Arc::new(job.clone());
        loop {
            match listener.accept().await {
                Ok((stream, _)) => self.api.serve_git_job(stream, Arc::clone(&job)),
                Err(error) => {
                    tracing::debug!(%error, "cannot accept an API connection from a git job");
                    self.env.clock.sleep(Duration::from_millis(100)).await;
                }
            }
        }
    }
}

/// The API socket and the temporary directory of one deployment. Both are removed when this is dropped.
struct GitJobFiles {
    listener: UnixListener,
    socket: PathBuf,
    scratch_dir: PathBuf,
}

impl Drop for GitJobFiles {
    fn drop(&mut self) {
        files::remove(&self.socket).ok();
        files::remove_dir(&self.scratch_dir).ok();
    }
}

/// Runs a job to its end. Dropping the future kills the job and its git processes.
async fn run_process(request: &GitJobRequest) -> io::Result<GitJobReport> {
    let mut command = Command::new("/proc/self/exe");
    command.arg("git-job").env_clear().current_dir("/").process_group(0).kill_on_drop(true);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
    let mut child = command.spawn()?;
    let group = ProcessGroupGuard::of(&child);
    let pipes = child.stdin.take().zip(child.stdout.take());
    let (mut input, output) = pipes.ok_or_else(|| io::Error::other("the process has no pipes"))?;
    input.write_all((serde_json::to_string(request)? + "\n").as_bytes()).await?;
    let mut report = Vec::new();
    output.take(REPORT_BYTES_MAX).read_to_end(&mut report).await?;
    // The job's ID is still reserved here, so that only processes which it has left behind are killed.
    drop((group, input));
    let status = child.wait().await?;
    serde_json::from_slice(&report).map_err(|_| io::Error::other(status.to_string()))
}

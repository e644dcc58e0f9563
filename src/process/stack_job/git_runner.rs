//! The daemon's side of the stack jobs that read git repositories and deploy their commits.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use swarm_api_types::stacks::git_sources::CheckoutDeployResult;
use swarm_api_types::stacks::stack_jobs::StackJobEvent;
use swarm_app::stacks::git_sources::job::{
    GitDeployJob, GitDeployOutcome, GitJobRunner, GitRemote,
};
use swarm_app::stacks::git_sources::output::GitDeployOutput;
use swarm_domain::git_source::GitCommit;
use swarm_env::files;

use super::protocol::{GitJobDeploy, GitJobReport, GitJobRequest, StackJobRequest};
use super::runner::{StackJobProcessRunner, run_process};

/// The time after which a job that finds the tip of a branch is killed.
const POLL_TIMEOUT: Duration = Duration::from_secs(45);
/// The time after which a job that fetches, builds and deploys a commit is killed.
const DEPLOY_TIMEOUT: Duration = Duration::from_secs(2 * 3600);

impl GitJobRunner for StackJobProcessRunner {
    fn resolve_tip<'a>(
        &'a self,
        remote: &'a GitRemote,
    ) -> BoxFuture<'a, Result<GitCommit, String>> {
        Box::pin(async move {
            let (request, output) = (self.request(remote, None)?, GitDeployOutput::default());
            match self.env.clock.timeout(POLL_TIMEOUT, run_git_job(request, &output)).await {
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
            let created = self.create_job_files();
            let created = created
                .and_then(|it| self.create_scratch_dir(&it).map(|()| it))
                .map_err(|error| {
                    format!("the leader cannot create the files of the deployment: {error}")
                })?;
            // An image is stored as the engine exports it, then compressed, and then among the cluster's images. Three
            // deployments may run at a time, on the disk of the Raft log.
            let free_bytes = files::free_space(&created.scratch_dir).unwrap_or_default();
            let deploy = GitJobDeploy {
                stack: job.stack.clone(),
                commit: job.deploy.commit.clone(),
                unfinished: job.unfinished.clone(),
                socket: created.socket.clone(),
                scratch_dir: created.scratch_dir.clone(),
                image_bytes_max: free_bytes / 8,
            };
            let request = self.request(remote, Some(deploy))?;
            let shared = Arc::new(job.clone());
            let serve = |stream| self.api.serve_git_job(stream, Arc::clone(&shared));
            let report = tokio::select! {
                report = self.env.clock.timeout(DEPLOY_TIMEOUT, run_git_job(request, &job.output)) => report,
                never = self.accept_connections(&created.listener, serve) => match never {},
            };
            let error = match report {
                Ok(Ok(GitJobReport::Finished { commit, result })) => {
                    let CheckoutDeployResult { error, missing_inputs, missing_permissions } =
                        result;
                    return Ok(GitDeployOutcome {
                        commit,
                        error,
                        missing_inputs,
                        missing_permissions,
                    });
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
            Ok(GitDeployOutcome {
                commit,
                error: Some(error),
                missing_inputs: [].into(),
                missing_permissions: [].into(),
            })
        })
    }
}

impl StackJobProcessRunner {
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
}

async fn run_git_job(request: GitJobRequest, output: &GitDeployOutput) -> io::Result<GitJobReport> {
    let request = StackJobRequest::Git(Box::new(request));
    let read_report = |line: &[u8]| {
        match serde_json::from_slice(line) {
            Ok(StackJobEvent::Output { text } | StackJobEvent::Note { text }) => output.push(&text),
            Ok(StackJobEvent::Progress { services }) => {
                output.set_progress(&services.into_iter().map(|it| it.1).collect::<Vec<_>>());
            }
            Ok(_) | Err(_) => return serde_json::from_slice(line).ok(),
        }
        None
    };
    run_process(&request, read_report).await
}

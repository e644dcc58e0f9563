//! The stack job that reads a git repository and deploys a commit.

use std::io;

use swarm_api_types::stacks::git_sources::{CheckoutDeployRequest, CheckoutDeployResult};
use swarm_api_types::stacks::stack_jobs::StackJobEvent;
use swarm_client::stack::job::checkout::deploy_checkout;

use super::protocol::{GitJobDeploy, GitJobReport, GitJobRequest, write_line};
use super::repository::GitRepository;
use super::sandbox::{self, API_SOCKET, WORKSPACE_INODES, WORKSPACE_MIB};

fn sandbox_error(error: &io::Error) -> String {
    format!(
        "the leader cannot create the sandbox for git ({error}): its daemon needs root, mount namespaces and chroot"
    )
}

/// Finds the tip of the branch, or deploys a commit. An error is the reason why the repository cannot be read.
pub(super) fn perform(mut request: GitJobRequest) -> Result<GitJobReport, String> {
    let deploy = request.deploy.take();
    let repository = sandbox::create(
        deploy.as_ref().map(|it| it.socket.as_path()),
        deploy.as_ref().map(|it| it.scratch_dir.as_path()),
    )
    .and_then(|()| sandbox::end_with_daemon())
    .and_then(|()| GitRepository::configure(&request))
    .map_err(|error| sandbox_error(&error))?;
    let Some(GitJobDeploy { stack, commit, unfinished, image_bytes_max, .. }) = deploy else {
        return repository.tip().map(GitJobReport::Tip);
    };
    let failed = |commit, error| GitJobReport::Finished {
        commit,
        result: CheckoutDeployResult { error: Some(error), ..CheckoutDeployResult::default() },
    };
    let too_large = || {
        format!(
            "the commit exceeds the limit of {WORKSPACE_MIB} MiB and {WORKSPACE_INODES} files, packed and checked out together: follow a smaller repository"
        )
    };
    let commit = match repository.fetch(&commit) {
        Err(_) if sandbox::is_full() => return Ok(failed(commit, too_large())),
        fetched => fetched?,
    };
    if let Err(error) = repository.check_out(&commit) {
        return Ok(failed(commit, if sandbox::is_full() { too_large() } else { error }));
    }
    let warnings = repository.omissions(&commit);
    sandbox::enter_checkout().map_err(|error| sandbox_error(&error))?;
    let request = CheckoutDeployRequest {
        stack,
        spec: request.spec,
        commit: commit.clone(),
        unfinished,
        image_bytes_max,
        socket: API_SOCKET.into(),
    };
    let result = deploy_checkout(request, &mut io::stdout());
    // If the daemon has gone, writing the report fails too.
    write_line(&StackJobEvent::Note { text: warnings }).ok();
    Ok(GitJobReport::Finished { commit, result })
}

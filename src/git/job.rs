//! `swarm git-job`, the process that reads a repository and deploys a commit.
//!
//! It has root only to set up its sandbox and to start git as `nobody`, and gives root up before it reads the checkout.

use std::io::{self, Write as _};
use std::process::ExitCode;

use nix::sys::signal::{Signal, killpg};
use nix::unistd::getpgrp;

use super::protocol::{GitJobDeploy, GitJobReport, GitJobRequest};
use super::repository::GitRepository;
use super::sandbox::{self, API_SOCKET, WORKSPACE_INODES, WORKSPACE_MIB};
use crate::api_types::git_sources::{CheckoutDeployRequest, CheckoutDeployResult};

/// The function that deploys the checkout in the current directory.
type CheckoutDeployer = fn(CheckoutDeployRequest) -> CheckoutDeployResult;

/// Runs the git job on standard input, and writes its report to standard output.
#[must_use]
pub fn run_job(deploy_checkout: fn(CheckoutDeployRequest) -> CheckoutDeployResult) -> ExitCode {
    let mut line = String::new();
    let request =
        io::stdin().read_line(&mut line).ok().and_then(|_| serde_json::from_str(&line).ok());
    let Some(request) = request else { return ExitCode::FAILURE };
    let report = perform(request, deploy_checkout).unwrap_or_else(GitJobReport::Unreadable);
    let written = serde_json::to_vec(&report).map_err(io::Error::from).and_then(|report| {
        io::stdout().write_all(&report)?;
        io::stdout().flush()
    });
    if written.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn sandbox_error(error: &io::Error) -> String {
    format!(
        "the leader cannot create the sandbox for git ({error}): its daemon needs root, mount namespaces and chroot"
    )
}

fn perform(
    mut request: GitJobRequest,
    deploy_checkout: CheckoutDeployer,
) -> Result<GitJobReport, String> {
    let deploy = request.deploy.take();
    let repository = sandbox::create(deploy.as_ref())
        .and_then(|()| end_with_daemon())
        .and_then(|()| GitRepository::configure(&request))
        .map_err(|error| sandbox_error(&error))?;
    let Some(GitJobDeploy { stack, commit, changed_services, image_bytes_max, .. }) = deploy else {
        return repository.tip().map(GitJobReport::Tip);
    };
    let failed = |commit, error| GitJobReport::Finished {
        commit,
        error: Some(error),
        output: String::new(),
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
    sandbox::enter_checkout().map_err(|error| sandbox_error(&error))?;
    let CheckoutDeployResult { error, output } = deploy_checkout(CheckoutDeployRequest {
        stack,
        spec: request.spec,
        commit: commit.clone(),
        changed_services,
        image_bytes_max,
        socket: API_SOCKET.into(),
    });
    Ok(GitJobReport::Finished { commit, error, output })
}

/// Kills this job and its git processes when the daemon's end of standard input closes, as it does if the daemon dies.
fn end_with_daemon() -> io::Result<()> {
    // The thread has its own descriptor, so that it does not hold the lock on standard input.
    let mut input =
        std::fs::File::from(std::os::fd::AsFd::as_fd(&io::stdin()).try_clone_to_owned()?);
    nix::unistd::dup2_stdin(std::fs::File::open("/dev/null")?)?;
    let watch = move || {
        io::copy(&mut input, &mut io::sink()).ok();
        killpg(getpgrp(), Signal::SIGKILL).ok();
    };
    std::thread::Builder::new().spawn(watch).map(drop)
}

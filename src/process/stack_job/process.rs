//! `swarm stack-job`, the process of a stack job.
//!
//! It has root only to set up its sandbox and to start git as `nobody`, and gives root up before it reads a stack file.

use std::io;
use std::path::Path;
use std::process::ExitCode;

use swarm_api_types::stacks::stack_jobs::StackJobEvent;
use swarm_client::stack::job;

use super::protocol::{GitJobReport, StackJobRequest, write_line};
use super::{git_job, sandbox};

/// Runs the job on standard input, and writes its results to standard output.
pub fn run() -> ExitCode {
    let mut line = String::new();
    let request = io::stdin()
        .read_line(&mut line)
        .ok()
        .and_then(|_| serde_json::from_slice(line.as_bytes()).ok());
    let written = match request {
        None => return ExitCode::FAILURE,
        Some(StackJobRequest::Git(request)) => {
            let report = git_job::perform(*request);
            write_line(&report.unwrap_or_else(GitJobReport::Unreadable))
        }
        Some(StackJobRequest::ForCaller { job, socket }) => match confine(&socket) {
            Ok(()) => job::run_blocking(*job, Path::new(sandbox::API_SOCKET), &mut io::stdout()),
            Err(error) => write_line(&StackJobEvent::Failed {
                error: format!(
                    "the manager cannot create the sandbox of the stack job ({error}): its daemon needs root, namespaces and chroot"
                ),
            }),
        },
    };
    if written.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Leaves this process with an empty file system, no network and no root, so that it reaches only the API socket.
fn confine(socket: &Path) -> io::Result<()> {
    sandbox::create(Some(socket), None)?;
    sandbox::leave_network()?;
    sandbox::end_with_daemon()?;
    sandbox::enter_checkout()
}

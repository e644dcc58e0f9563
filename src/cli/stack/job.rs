//! Runs a stack job for a manager, inside its sandbox.

use std::io::{self, Write};
use std::path::Path;

use swarm_api_types::stack_jobs::StackJob;
use swarm_client::Client;
use swarm_client::address::Address;
use swarm_client::stack::job;

/// Runs a stack job on an API socket, and writes its events to `out` as lines of JSON.
///
/// # Errors
/// Fails if the async runtime cannot start, or the job's result cannot be written.
pub fn run_stack_job(job: StackJob, socket: &Path, out: &mut (dyn Write + Send)) -> io::Result<()> {
    let executor = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    executor.block_on(async {
        let client = Client::new(Address::Socket(socket.to_owned()));
        job::run(job, &client, out).await
    })
}

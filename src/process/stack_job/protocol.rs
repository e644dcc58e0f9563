//! The messages between the daemon and a stack job: one line of JSON on its standard input, and lines on its standard output.

use std::io::{self, Write as _};
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use swarm_api_types::stacks::git_sources::CheckoutDeployResult;
use swarm_api_types::stacks::stack_jobs::StackJob;
use swarm_domain::git_source::{GitCommit, GitSourceSpec, UnfinishedDeploys};

/// The work of one stack job.
#[derive(Serialize, Deserialize)]
pub(super) enum StackJobRequest {
    /// A job for a git source, which writes `StackJobEvent`s with its output, and then one `GitJobReport`.
    Git(Box<GitJobRequest>),
    /// A job for a caller of the API, which writes `StackJobEvent`s. The socket has that caller's rights.
    ForCaller { job: Box<StackJob>, socket: PathBuf },
}

/// The work of one git job. It has no `Debug`, because it contains credentials.
#[derive(Serialize, Deserialize)]
pub(super) struct GitJobRequest {
    pub(super) spec: GitSourceSpec,
    /// The access token or the SSH private key.
    pub(super) credentials: Option<String>,
    /// The environment variables that git gets from the daemon: `PATH`, and the settings of the forward proxy.
    pub(super) environment: Vec<(String, String)>,
    /// The commit to deploy. Without one, the job only finds the tip of the branch.
    pub(super) deploy: Option<GitJobDeploy>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct GitJobDeploy {
    pub(super) stack: String,
    pub(super) commit: GitCommit,
    /// The changes of the superseded and interrupted deployments before this one.
    pub(super) unfinished: UnfinishedDeploys,
    /// The daemon's socket that has a deployer's rights for the stack.
    pub(super) socket: PathBuf,
    /// The empty directory on disk for the temporary files of uploads and built images.
    pub(super) scratch_dir: PathBuf,
    /// The maximum size of all images that the deployment builds, in bytes.
    pub(super) image_bytes_max: u64,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum GitJobReport {
    /// The repository could not be read, for the given reason. Nothing was deployed.
    Unreadable(String),
    Tip(GitCommit),
    /// The commit was deployed, or has failed with an error.
    Finished {
        commit: GitCommit,
        result: CheckoutDeployResult,
    },
}

/// Sends a message from a job to the daemon.
pub(super) fn write_line(message: &impl Serialize) -> io::Result<()> {
    writeln!(io::stdout(), "{}", serde_json::to_string(message)?)?;
    io::stdout().flush()
}

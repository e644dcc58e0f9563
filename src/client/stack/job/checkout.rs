//! Deploys the checkout in the current directory, inside the sandbox of a git job.

use std::collections::VecDeque;
use std::fmt::Arguments;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use swarm_api_types::git_sources::{CheckoutDeployRequest, CheckoutDeployResult};
use swarm_domain::git_source::follow_arguments;
use swarm_domain::stack::DeploySource;
use swarm_manifest::StackLoadOptions;

use crate::Client;
use crate::address::Address;
use crate::awaited_version::SupersededError;
use crate::observer::{ClientWithOutputObserver, Observer};
use crate::stack::build::{BuildPolicy, RemoteImageBuilder};
use crate::stack::deploy::DeployOptions;
use crate::stack::files::StackFiles;
use crate::stack::plan::OrphanedServicePolicy;
use crate::stack::relative_paths::{RelativePathOptions, StackFilesLocation};
use crate::stack::request::{BuildMode, DeployRequest, ImageResolution};
use crate::stack::rollback::DeployRolledBack;
use crate::stack::unfinished;

/// The time after which services that have not converged are rolled back.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(30 * 60);
/// The number of lines of a deployment's output that are kept.
const MAX_OUTPUT_LINES: usize = 60;
/// The number of characters that are kept of each line of output.
const MAX_LINE_CHARS: usize = 300;
/// The number of characters that are kept of an error.
const MAX_ERROR_CHARS: usize = 16_000;

/// The last lines that a deployment has printed.
#[derive(Debug, Default)]
struct OutputTail(VecDeque<String>);

impl Observer for OutputTail {
    fn line(&mut self, what: Arguments<'_>) -> io::Result<()> {
        for line in what.to_string().lines() {
            self.0.push_back(line.chars().take(MAX_LINE_CHARS).chain(['\n']).collect());
            if self.0.len() > MAX_OUTPUT_LINES {
                self.0.pop_front();
            }
        }
        Ok(())
    }

    fn note(&mut self, text: Arguments<'_>) -> io::Result<()> {
        self.line(text)
    }
}

/// Deploys the checkout in the current directory atomically, and waits until its services work.
#[must_use]
pub fn deploy_checkout(request: CheckoutDeployRequest) -> CheckoutDeployResult {
    let mut output = OutputTail::default();
    let result = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .context("cannot start the async runtime")
        .and_then(|executor| executor.block_on(deploy_or_restore(request, &mut output)));
    let error =
        result.err().map(|error| format!("{error:#}").chars().take(MAX_ERROR_CHARS).collect());
    CheckoutDeployResult { error, output: output.0.into_iter().collect() }
}

/// Deploys the checkout. If that fails in any phase, the changes of the commits that it has superseded are undone too,
/// unless a user's change has superseded it in turn.
async fn deploy_or_restore(
    request: CheckoutDeployRequest,
    out: &mut OutputTail,
) -> anyhow::Result<()> {
    let Some(to) = request.unfinished.restore_to else {
        return Box::pin(deploy(request, out)).await;
    };
    let client = Client::new(Address::Socket(request.socket.clone()));
    let (stack, changed) = (request.stack.clone(), request.unfinished.changed_services.clone());
    let Err(error) = Box::pin(deploy(request, out)).await else { return Ok(()) };
    if error.is::<SupersededError>() {
        return Err(error);
    }
    let mut session = ClientWithOutputObserver { client: &client, out };
    Err(match unfinished::restore(&mut session, &stack, to, changed).await {
        Ok(()) => error.context(format!(
            "the stack returns to deployment {to}, from before the superseded commits"
        )),
        Err(other) => anyhow!("{error:#}\nthe stack cannot return to deployment {to}: {other:#}"),
    })
}

async fn deploy(request: CheckoutDeployRequest, out: &mut OutputTail) -> anyhow::Result<()> {
    let CheckoutDeployRequest { stack, spec, commit, unfinished, socket, image_bytes_max } =
        request;
    let arguments = follow_arguments(&stack, &spec);
    let load = StackLoadOptions {
        files: spec.files.iter().map(PathBuf::from).collect(),
        profiles: spec.profiles,
        ..StackLoadOptions::default()
    };
    let mut files =
        StackFiles { request: load, variables: spec.variables, ..StackFiles::default() };
    ensure!(
        !spec.files.is_empty() || files.select_default_files()?,
        "the repository has no compose.yaml, so nothing was changed: add the file, or name another with `swarm stack follow -c FILE {arguments}`"
    );
    let stack = files.stack(out, Some(&stack))?;
    // With --prune, a file that was emptied by accident would remove the whole stack.
    ensure!(
        !stack.services.is_empty(),
        "the stack files define no service, so nothing was changed"
    );
    let client = Client::new(Address::Socket(socket));
    let mut session = ClientWithOutputObserver { client: &client, out };
    let resolution =
        if spec.keep_image_tags { ImageResolution::Never } else { ImageResolution::Always };
    let orphans =
        if spec.prune { OrphanedServicePolicy::Pruned } else { OrphanedServicePolicy::Kept };
    let policy = if spec.build_all { BuildPolicy::Always } else { BuildPolicy::Automatic };
    let mut builder = RemoteImageBuilder { stack: stack.name.clone(), bytes_left: image_bytes_max };
    let checkout = std::env::current_dir().context("cannot determine the checkout's directory")?;
    let paths =
        RelativePathOptions { location: StackFilesLocation::Checkout(checkout), chosen_mode: None };
    let source = DeploySource::Git { url: spec.url.to_string(), commit: commit.to_string() };
    let options = DeployOptions {
        atomic: unfinished.restore_to.is_none(),
        timeout: Some(CONVERGENCE_TIMEOUT),
        ..DeployOptions::default()
    };
    let request = DeployRequest { stack, resolution, orphans, paths, source, unfinished };
    let deployed = request.deploy(&mut session, BuildMode::Build(policy, &mut builder), options);
    deployed.await.map(drop).map_err(|error| match error.downcast_ref() {
        Some(DeployRolledBack { reason, .. }) => {
            anyhow!("the stack was rolled back, because {reason}")
        }
        None => error,
    })
}

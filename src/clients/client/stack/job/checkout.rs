//! Deploys the checkout in the current directory, inside the sandbox of a git job.

mod missing_inputs;
mod requirements;

use std::collections::BTreeSet;
use std::io::Write;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use swarm_api_types::stacks::git_sources::{CheckoutDeployRequest, CheckoutDeployResult};
use swarm_domain::cluster::stack_limits::StackPermission;
use swarm_domain::container::RegistryAuth;
use swarm_domain::container::registry::registry_of;
use swarm_domain::git_source::{GitSourceSpec, follow_arguments};
use swarm_domain::stack::DeploySource;
use swarm_manifest::StackLoadOptions;

use self::requirements::CommitRequirements;
use super::EventWriter;
use crate::Client;
use crate::address::Address;
use crate::awaited_version::SupersededError;
use crate::observer::{ClientWithOutputObserver, Observer};
use crate::stack::build::{BuildPolicy, BuilderKind, RemoteImageBuilder};
use crate::stack::deploy::DeployOptions;
use crate::stack::files::StackFiles;
use crate::stack::plan::OrphanedServicePolicy;
use crate::stack::relative_paths::{RelativePathOptions, StackFilesLocation};
use crate::stack::request::{BuildMode, DeployRequest, ImageResolution};
use crate::stack::unfinished;

/// The time after which services that have not converged are rolled back.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(30 * 60);
/// The number of characters that are kept of an error.
const MAX_ERROR_CHARS: usize = 16_000;

/// Deploys the checkout in the current directory atomically, and waits until its services work. The output goes to `out` as
/// the events of a stack job.
pub fn deploy_checkout(
    request: CheckoutDeployRequest,
    out: &mut (dyn Write + Send),
) -> CheckoutDeployResult {
    let mut output = EventWriter { out, last_progress: Vec::new() };
    let mut found = CheckoutDeployResult::default();
    let result = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .context("cannot start the async runtime")
        .and_then(|executor| {
            executor.block_on(deploy_or_restore(request, &mut output, &mut found))
        });
    let error =
        result.err().map(|error| format!("{error:#}").chars().take(MAX_ERROR_CHARS).collect());
    CheckoutDeployResult { error, ..found }
}

/// Deploys the checkout. If that fails in any phase, the changes of the commits that it has superseded are undone too,
/// unless a user's change has superseded it in turn.
async fn deploy_or_restore(
    request: CheckoutDeployRequest,
    out: &mut dyn Observer,
    found: &mut CheckoutDeployResult,
) -> anyhow::Result<()> {
    let Some(to) = request.unfinished.restore_to else {
        return Box::pin(deploy(request, out, found)).await;
    };
    let client = Client::new(Address::Socket(request.socket.clone()));
    let (stack, changed) = (request.stack.clone(), request.unfinished.changed_services.clone());
    let Err(error) = Box::pin(deploy(request, out, found)).await else { return Ok(()) };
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

async fn deploy(
    request: CheckoutDeployRequest,
    out: &mut dyn Observer,
    found: &mut CheckoutDeployResult,
) -> anyhow::Result<()> {
    let CheckoutDeployRequest { stack, spec, commit, unfinished, socket, image_bytes_max } =
        request;
    let (files, client) = (stack_files(&stack, &spec)?, Client::new(Address::Socket(socket)));
    // The deployment reports whatever makes this search fail.
    found.missing_inputs =
        Box::pin(missing_inputs::find(&client, &stack, files.clone())).await.unwrap_or_default();
    let mut session = ClientWithOutputObserver { client: &client, out };
    let stack = files.stack(&mut session, Some(&stack)).await?;
    // With --prune, a file that was emptied by accident would remove the whole stack.
    ensure!(
        !stack.services.is_empty(),
        "the stack files define no service, so nothing was changed"
    );
    let resolution =
        if spec.keep_image_tags { ImageResolution::Never } else { ImageResolution::Always };
    let orphans =
        if spec.prune { OrphanedServicePolicy::Pruned } else { OrphanedServicePolicy::Kept };
    let policy = if spec.build_all { BuildPolicy::Always } else { BuildPolicy::Automatic };
    let cluster = client.inspect_swarm().await?.spec;
    let limits = cluster.limits_or_default(&stack.name);
    let kind = if limits.buildkit { BuilderKind::BuildKit } else { BuilderKind::Classic };
    let mut builder =
        RemoteImageBuilder { stack: stack.name.clone(), kind, bytes_left: image_bytes_max };
    let checkout = std::env::current_dir().context("cannot determine the checkout's directory")?;
    let paths =
        RelativePathOptions { location: StackFilesLocation::Checkout(checkout), chosen_mode: None };
    let source = DeploySource::Git { url: spec.url.to_string(), commit: commit.to_string() };
    let options = DeployOptions {
        atomic: unfinished.restore_to.is_none(),
        timeout: Some(CONVERGENCE_TIMEOUT),
        ..DeployOptions::default()
    };
    let mut request = DeployRequest { stack, resolution, orphans, paths, source, unfinished };
    add_registry_auth(&mut request, &spec);
    let requirements = CommitRequirements::of(&client, &request, policy, &cluster).await?;
    let missing = &mut found.missing_permissions;
    missing.clone_from(&requirements.missing);
    let planned = if missing.is_empty() {
        Box::pin(request.plan(&mut session, BuildMode::Build(policy, &mut builder))).await
    } else {
        Err(lack_of(missing))
    };
    let mut planned = match planned {
        Ok(planned) => planned,
        Err(error) => {
            found.missing_inputs.extend(requirements.missing_build_node.clone());
            return Err(requirements.with_other_problems(&client, format!("{error:#}")).await);
        }
    };
    Box::pin(planned.apply(&mut session, options)).await
}

fn stack_files(stack: &str, spec: &GitSourceSpec) -> anyhow::Result<StackFiles> {
    let arguments = follow_arguments(stack, spec);
    let load = StackLoadOptions {
        files: spec.files.iter().map(PathBuf::from).collect(),
        profiles: spec.profiles.clone(),
        ..StackLoadOptions::default()
    };
    let mut files =
        StackFiles { request: load, variables: spec.variables.clone(), ..StackFiles::default() };
    ensure!(
        !spec.files.is_empty() || files.select_default_files()?,
        "the repository has no compose.yaml, so nothing was changed: add the file, or name another with `swarm stack follow -c FILE {arguments}`"
    );
    Ok(files)
}

/// Returns the error for missing permissions. Their details are reported beside it.
fn lack_of(missing: &BTreeSet<StackPermission>) -> anyhow::Error {
    let subject = |it: &StackPermission| match it {
        StackPermission::BackupLocation(_) | StackPermission::BackupLabel(_) => "its backups",
        StackPermission::BuildKit => "BuildKit",
    };
    let mut subjects: Vec<_> = missing.iter().map(subject).collect();
    subjects.dedup();
    anyhow!("it needs an admin's permission for {}", subjects.join(" and "))
}

/// Gives each service the git source's credentials for its images, unless the files have credentials for it.
fn add_registry_auth(request: &mut DeployRequest, spec: &GitSourceSpec) {
    for service in request.stack.services.values_mut().filter(|it| it.registry_auth.is_none()) {
        let template = &service.spec.task_template;
        let pulled = template.containers().filter(|it| !it.image.is_empty());
        let found = pulled.filter_map(|it| spec.registry_credentials(registry_of(&it.image)));
        service.registry_auth = RegistryAuth::of_all(&template.container_spec.image, found);
    }
}

//! Bind mounts of relative paths, such as `./nginx.conf` and `./site`, in a deployment from another machine.
//!
//! ```text
//! mode ─▶ local_files ─▶ decisions (conversion) ─▶ archive, upload ─▶ rewrite ─▶ specs without these bind mounts
//! ```
//!
//! Files become configs or secrets, read-only directories become image mounts, and directories for data become volumes.
//!
//! `manifest` records which bind mounts had relative sources, and they are replaced before the deployment is planned. On a
//! node, `agent/mounts/image_mounts` unpacks a mounted image once for all tasks.

mod archive;
mod conversion;
mod decisions;
mod deployed;
mod local_files;
mod mode;
mod mounts;
mod names;
mod outcome;
mod replacement;
mod rewrite;
#[cfg(test)]
mod tests;
mod upload;

use std::collections::BTreeSet;

use self::decisions::PathDecision;
use self::local_files::FileModeOrigin;
pub use self::mode::{RelativePathMode, RelativePathOptions, StackFilesLocation};
use self::mounts::{RelativeMountUse, RunningStack};
pub(crate) use self::outcome::RelativePathOutcome;
use self::outcome::RelativePathOutcomeKind;
use self::replacement::PreparedPath;
pub(super) use self::upload::upload;
use swarm_domain::collections::CollectMap as _;
use swarm_manifest::{Stack, volume_groups};

use super::plan::LABEL_LAST_DEPLOY;
use super::stack_filter;
use crate::Client;
use crate::address::Address;
use crate::filters::FilterArgs;
use crate::push::DirectoryImage;

impl RelativePathOptions {
    /// Returns the options for files on the machine on which the client runs.
    pub fn for_client(client: &Client, chosen_mode: Option<RelativePathMode>) -> Self {
        let location = match client.address() {
            // On other systems, a socket can only be forwarded from a manager.
            Address::Socket(_) if cfg!(target_os = "linux") => StackFilesLocation::Manager,
            Address::Socket(_) | Address::Ssh(_) | Address::Tls(_) => {
                StackFilesLocation::OtherMachine
            }
        };
        Self { location, chosen_mode }
    }
}

#[derive(Debug)]
enum RelativePathsPlan {
    /// The bind mounts stay as they are.
    Host(Vec<RelativePathOutcome>),
    Upload(Vec<PreparedPath>),
}

#[derive(Debug, Default)]
pub(super) struct ResolvedPaths {
    pub(super) outcomes: Vec<RelativePathOutcome>,
    /// The images that the stack's specs now mount, and that must be pushed before the specs are applied.
    pub(super) images: Vec<DirectoryImage>,
}

/// Replaces the bind mounts of a stack's relative paths, unless they are to be mounted from the nodes. Nothing in the
/// cluster is changed.
pub(super) async fn resolve(
    client: &Client,
    stack: &mut Stack,
    options: &RelativePathOptions,
) -> anyhow::Result<ResolvedPaths> {
    let paths = match read_and_plan(client, stack, options).await? {
        RelativePathsPlan::Host(outcomes) => {
            return Ok(ResolvedPaths { outcomes, images: Vec::new() });
        }
        RelativePathsPlan::Upload(paths) => paths,
    };
    let mut resolved = ResolvedPaths::default();
    for mut path in paths {
        let mut reference = String::new();
        if let Some((repository, listing)) = path.image.take() {
            let image = upload::pack(client, repository, listing).await?;
            reference = image.reference().to_string();
            resolved.images.push(image);
        }
        resolved.outcomes.push(path.apply(stack, reference));
    }
    volume_groups::label(&mut stack.services);
    Ok(resolved)
}

/// Checks that a stack's relative paths can be deployed, without packing their files.
pub(super) async fn check(
    client: &Client,
    stack: &Stack,
    options: &RelativePathOptions,
) -> anyhow::Result<()> {
    read_and_plan(client, stack, options).await.map(drop)
}

/// Reads what the cluster has of a stack, and plans the stack's relative paths against that.
async fn read_and_plan(
    client: &Client,
    stack: &Stack,
    options: &RelativePathOptions,
) -> anyhow::Result<RelativePathsPlan> {
    if stack.services.values().all(|it| it.relative_mounts.is_empty()) {
        return Ok(RelativePathsPlan::Host(Vec::new()));
    }
    let name = &stack.name;
    plan(stack, &read_running(client, name).await?, options).map_err(|it| refusal(name, &it))
}

/// Replaces a stack's relative paths with what they stand for in the running services, and returns the paths.
pub(super) async fn keep(client: &Client, stack: &mut Stack) -> anyhow::Result<Vec<String>> {
    if stack.services.values().all(|it| it.relative_mounts.is_empty()) {
        return Ok(Vec::new());
    }
    // A canary may run other uploads than its primary service.
    let snapshot = client.current_snapshot(&stack.name).await?;
    let services = snapshot.services.values().map(|it| it.spec.clone()).collect();
    let running = RunningStack { name: stack.name.clone(), services, ..RunningStack::default() };
    deployed::keep(stack, &running).map_err(|it| refusal(&running.name, &it))
}

async fn read_running(client: &Client, name: &str) -> anyhow::Result<RunningStack> {
    let services = client.list_services(&stack_filter(name)).await?;
    let of_stack = FilterArgs::default().with("name", &format!("{name}_"));
    let volumes = client.list_volumes(&of_stack, false).await?;
    let of_others = services.iter().filter(|it| !it.spec.labels.contains_key(LABEL_LAST_DEPLOY));
    Ok(RunningStack {
        name: name.to_owned(),
        unmounted_by_others: of_others.flat_map(|it| it.unmounted_sources.clone()).collect(),
        services: services.into_iter().map(|it| it.spec).collect(),
        volumes: volumes.into_iter().map(|it| it.name).collect(),
    })
}

fn refusal(stack: &str, reasons: &[String]) -> anyhow::Error {
    anyhow::anyhow!(
        "stack {stack} cannot be deployed, and nothing was changed:\n{}",
        reasons.join("\n")
    )
}

/// Decides what becomes of a stack's relative paths, and reads or lists their files.
fn plan(
    stack: &Stack,
    running: &RunningStack,
    options: &RelativePathOptions,
) -> Result<RelativePathsPlan, Vec<String>> {
    let uses = mounts::uses(stack);
    let options = &mode::returning_to_volumes(&uses, running, options);
    if mode::choose(&uses, running, options).map_err(|it| vec![it])? == RelativePathMode::Host {
        return Ok(RelativePathsPlan::Host(host_outcomes(&uses, options)));
    }
    let (checkout, modes) = match &options.location {
        StackFilesLocation::Checkout(checkout) => (Some(checkout), FileModeOrigin::Checkout),
        StackFilesLocation::Manager | StackFilesLocation::OtherMachine => {
            (None, FileModeOrigin::User)
        }
    };
    let paths: BTreeSet<_> = uses.iter().map(|it| &it.mount.path).collect();
    let described = paths.into_iter().map(|path| {
        let inside = checkout.map_or(Ok(()), |it| local_files::check_inside(it, &path.local));
        let content = inside.and_then(|()| Ok(local_files::describe(&path.local, modes)?));
        Ok((path.clone(), content.map_err(|error| format!("{}: {error:#}", path.name))?))
    });
    let contents = all_or_refusals(described)?.into_iter().collect_map();
    let decisions = decisions::decide(stack, &uses, &contents, running, options)?;
    let prepare = |decision: &PathDecision| {
        PreparedPath::read(&running.name, decision, &decisions, modes)
            .map_err(|error| format!("{}: {error:#}", decision.path.name))
    };
    all_or_refusals(decisions.iter().map(prepare)).map(RelativePathsPlan::Upload)
}

fn all_or_refusals<T>(
    results: impl Iterator<Item = Result<T, String>>,
) -> Result<Vec<T>, Vec<String>> {
    let (mut all, mut refusals) = (Vec::new(), Vec::new());
    for result in results {
        match result {
            Ok(value) => all.push(value),
            Err(refusal) => refusals.push(refusal),
        }
    }
    if refusals.is_empty() { Ok(all) } else { Err(refusals) }
}

/// Returns the outcomes of paths that are mounted from the nodes. On a manager, that is the default and not worth a line.
fn host_outcomes(
    uses: &[RelativeMountUse],
    options: &RelativePathOptions,
) -> Vec<RelativePathOutcome> {
    let notes = match (&options.location, options.chosen_mode) {
        (StackFilesLocation::Manager, None) => return Vec::new(),
        (_, Some(_)) => Vec::new(),
        (_, None) => vec![
            "nothing is uploaded, because the stack mounts its paths from the nodes: to change that, \
             use `--relative-paths upload`"
                .to_owned(),
        ],
    };
    let paths: BTreeSet<_> = uses.iter().map(|it| &it.mount.path).collect();
    let outcomes = paths.into_iter().map(|path| RelativePathOutcome {
        path: path.name.clone(),
        becomes: RelativePathOutcomeKind::HostPath,
        name: path.local.display().to_string(),
        notes: notes.clone(),
    });
    outcomes.collect()
}

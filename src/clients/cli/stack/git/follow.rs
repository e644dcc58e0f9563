//! `swarm stack follow`, and the wait for the leader's deployment.

use std::collections::BTreeMap;
use std::io::IsTerminal as _;
use std::time::Duration;

use anyhow::{Context as _, bail};
use clap::Args;
use swarm_api_types::stacks::git_sources::{ApiGitSource, GitAllowRequest, GitCheckResponse};
use swarm_client::os::{self, MonotonicInstant};
use swarm_client::{ApiError, auth, is_not_found};
use swarm_domain::Nanos;
use swarm_domain::container::RegistryAuth;
use swarm_domain::container::registry::{display_name, registry_named};
use swarm_domain::git_source::{DEFAULT_POLL_INTERVAL, GitBranch, GitSourceSpec};
use swarm_domain::text::duration;
use swarm_values::{UsageError, env};

use crate::command_context::CommandContext;

/// The interval at which the state of the git source is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long the wait for a deployment tolerates a cluster without a leader.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(60);
/// The maximum size of a file with host keys or certificates, in bytes.
const MAX_FILE_BYTES: usize = 64 << 10;

/// The arguments of `swarm stack follow`, which makes a stack follow a branch of a git repository.
#[derive(Args, Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "one per flag")]
#[command(after_help = "Examples:
  swarm stack follow shop https://git.example.com/shop.git
  swarm stack follow -b live -c stack.yml --credentials token shop https://git.example.com/shop.git
  swarm stack follow --credentials key --known-hosts hosts.txt shop git@git.example.com:shop.git

Waits for the first deployment. Every new commit is deployed atomically, with a deployer's rights
for the stack. If the commit needs more, such as a backup location, an admin is asked to allow it.
Repeating the command replaces all settings. See also `swarm stack git`.")]
pub(crate) struct StackFollowArgs {
    /// Stack name
    stack: String,
    /// Repository URL: https://HOST/PATH, ssh://USER@HOST/PATH or USER@HOST:PATH
    // The URL is parsed later, because clap would repeat a URL with a password in its error.
    url: String,
    /// Branch to follow [default: the repository's default branch]
    #[arg(short, long)]
    branch: Option<GitBranch>,
    /// Path in the repository of a Compose file, a Kubernetes manifest or a directory of manifests [default: compose.yaml]
    #[arg(short = 'c', long = "compose-file", value_name = "FILE", value_delimiter = ',')]
    files: Vec<String>,
    /// Also include the services with this profile
    #[arg(long = "profile", value_name = "NAME")]
    profiles: Vec<String>,
    /// Set a variable for interpolation; without a value, it is taken from the environment
    #[arg(short = 'e', long = "env", value_name = "NAME[=VALUE]")]
    variables: Vec<String>,
    /// Time between two polls of the repository [default: 1m]
    #[arg(long, value_name = "DURATION", value_parser = duration::parse_extended)]
    interval: Option<Nanos>,
    /// Remove services that are no longer in the files; volumes are kept
    #[arg(long)]
    prune: bool,
    /// Build every service that has `build`, also those that have an `image` to pull
    #[arg(long)]
    build: bool,
    /// Do not query the registry to resolve image digests and supported platforms
    #[arg(long)]
    no_resolve_image: bool,
    /// Name of the secret with an access token (TOKEN or USER:TOKEN) or an SSH private key
    #[arg(long, value_name = "SECRET")]
    credentials: Option<String>,
    /// Local file with the SSH host keys of the server, as `ssh-keyscan` prints them
    #[arg(long, value_name = "FILE")]
    known_hosts: Option<String>,
    /// Local file with the CA certificates of the HTTPS server [default: those of the leader's host]
    #[arg(long, value_name = "FILE")]
    ca_file: Option<String>,
    /// Allow http:// and git://, which do not authenticate the server
    #[arg(long)]
    insecure: bool,
    /// Store your `docker login` for this registry, for private images and base images (repeatable)
    #[arg(long, value_name = "REGISTRY")]
    registry_auth: Vec<String>,
    /// Give the stack the permissions that the commit needs, without asking (admins only)
    #[arg(long, conflicts_with = "detach")]
    allow: bool,
    /// Exit immediately instead of waiting for the first deployment
    #[arg(short, long)]
    detach: bool,
}

impl StackFollowArgs {
    /// Stores the git source, and waits for its first deployment.
    pub(crate) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        let (stack, mut spec) = (&self.stack, self.spec()?);
        if self.allow && !ctx.client.is_admin().await? {
            bail!("only an admin may use --allow: leave it out to see what the commit needs");
        }
        spec.registry_auth = self.registry_logins().await?;
        ctx.client.check_cluster_version().await?;
        let is_new = !ctx.client.has_git_source(stack).await?;
        let requested = ctx.client.follow_git_source(stack, &spec).await?;
        if !self.detach {
            let source = wait_for_completion(ctx, stack, requested).await?;
            if let Some(error) = source.status.fetch_error.as_ref().filter(|_| is_new) {
                ctx.client.remove_git_source(stack).await?;
                bail!("the leader cannot read {}, so nothing was changed: {error}", spec.url);
            }
            let approval = if self.allow { Approval::Given } else { Approval::Prompt };
            allow_and_report(ctx, source, approval).await?;
        }
        Ok(ctx.out.line(format_args!("stack {stack} follows {}", spec.url))?)
    }

    async fn registry_logins(&self) -> anyhow::Result<BTreeMap<String, RegistryAuth>> {
        let mut logins = BTreeMap::new();
        for given in &self.registry_auth {
            let registry = registry_named(given);
            let name = display_name(registry);
            let credentials = auth::credentials(registry).await?.with_context(|| {
                format!("--registry-auth: Docker has no credentials for {name} on this machine: log in to that registry first")
            })?;
            logins.insert(name.to_owned(), RegistryAuth::of(&credentials));
        }
        Ok(logins)
    }

    fn spec(&self) -> anyhow::Result<GitSourceSpec> {
        let read = |path: &String| {
            let bytes = os::read_input(path, MAX_FILE_BYTES);
            let bytes = bytes.with_context(|| format!("cannot read {path}"))?;
            String::from_utf8(bytes).with_context(|| format!("{path} is not a text file"))
        };
        let variable = |flag: &String| match flag.split_once('=') {
            Some((name, value)) => Ok((name.to_owned(), value.to_owned())),
            None => env::caller(flag).map(|value| (flag.clone(), value)).ok_or_else(|| {
                UsageError(format!(
                    "the variable {flag} is not set: export it, or use --env {flag}=VALUE"
                ))
            }),
        };
        let spec = GitSourceSpec {
            url: self.url.parse().map_err(UsageError)?,
            branch: self.branch.clone(),
            files: self.files.clone(),
            profiles: self.profiles.clone(),
            variables: self.variables.iter().map(variable).collect::<Result<_, _>>()?,
            interval: self.interval.unwrap_or(DEFAULT_POLL_INTERVAL),
            prune: self.prune,
            keep_image_tags: self.no_resolve_image,
            build_all: self.build,
            credentials: self.credentials.clone(),
            known_hosts: self.known_hosts.as_ref().map(read).transpose()?,
            ca_certificates: self.ca_file.as_ref().map(read).transpose()?,
            insecure: self.insecure,
            registry_auth: BTreeMap::new(),
        };
        spec.check().map_err(UsageError)?;
        Ok(spec)
    }
}

/// Waits for a requested check and its deployment.
pub(super) async fn wait_for_check(
    ctx: &mut CommandContext,
    stack: &str,
    requested: GitCheckResponse,
) -> anyhow::Result<()> {
    let source = wait_for_completion(ctx, stack, requested).await?;
    allow_and_report(ctx, source, Approval::Prompt).await
}

/// How an admin agrees to the permissions that a commit needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Approval {
    /// In advance, with `--allow`.
    Given,
    /// At a prompt, if there is a terminal.
    Prompt,
}

/// Reports the outcome of a check. If the commit lacks permissions and an admin gives them, it is deployed again first.
async fn allow_and_report(
    ctx: &mut CommandContext,
    mut source: ApiGitSource,
    mut approval: Approval,
) -> anyhow::Result<()> {
    loop {
        let (stack, status) = (source.stack.clone(), &source.status);
        let refused = status
            .finished
            .clone()
            .filter(|it| !it.missing_permissions.is_empty() && status.fetch_error.is_none());
        let Some(refused) = refused else { return report(ctx, &source) };
        let permissions = refused.missing_permissions;
        let list: Vec<_> = permissions.iter().map(|it| format!("  - {it}")).collect();
        let list = list.join("\n");
        let mut problem = format!(
            "commit {} was not deployed: {}\nStack {stack} needs permission to:\n{list}",
            refused.commit.short(),
            refused.error.unwrap_or_default()
        );
        let mut is_allowed = approval == Approval::Given;
        if !is_allowed && has_terminal() && ctx.client.is_admin().await? {
            ctx.out.error_bytes(format!("{problem}\nAllow this, also for later commits and the stack's deployers? [y/N] ").as_bytes())?;
            is_allowed = crate::os::read_confirmation();
            "nothing was allowed".clone_into(&mut problem);
        }
        if !is_allowed {
            let limits = ctx.client.inspect_swarm().await?.spec.limits_or_default(&stack);
            let advice = limits.advice_to_allow(&permissions);
            bail!("{problem}\n{advice}\n{}", retry_advice(&source));
        }
        let requested =
            ctx.client.allow_git_source(&stack, &GitAllowRequest { permissions }).await?;
        ctx.out.line(format_args!("Stack {stack} may now:\n{list}"))?;
        // The approval does not cover what a commit needs that was pushed meanwhile.
        (source, approval) = (wait_for_completion(ctx, &stack, requested).await?, Approval::Prompt);
    }
}

fn has_terminal() -> bool {
    std::io::stdin().is_terminal() && std::io::stderr().is_terminal()
}

fn retry_advice(source: &ApiGitSource) -> String {
    let (stack, url) = (&source.stack, &source.spec.url);
    format!(
        "Stack {stack} still follows {url}: push a fix, or run `swarm stack git check --force {stack}`"
    )
}

/// Waits until a requested check has finished, and prints the output of the deployment that it has caused.
async fn wait_for_completion(
    ctx: &mut CommandContext,
    stack: &str,
    requested: GitCheckResponse,
) -> anyhow::Result<ApiGitSource> {
    let (mut announced, mut answered_at) = (None, MonotonicInstant::now());
    let (mut outcome_before, mut awaited) = (None, None);
    loop {
        let source = match ctx.client.inspect_git_source(stack).await {
            Err(error)
                if error.is::<ApiError>()
                    && !is_not_found(&error)
                    && answered_at.elapsed() < ELECTION_TIMEOUT =>
            {
                os::sleep(POLL_INTERVAL).await;
                continue;
            }
            source => source?,
        };
        answered_at = MonotonicInstant::now();
        let status = &source.status;
        let before = outcome_before.get_or_insert_with(|| status.finished.clone());
        let is_completed = status.completed_check >= requested.check;
        // A deployment that answers an earlier check is not this command's, which may be about its successor.
        let commit = if is_completed {
            status.finished.as_ref().filter(|_| status.finished != *before).map(|it| &it.commit)
        } else {
            status.running.as_ref().filter(|it| it.check >= requested.check).map(|it| &it.commit)
        };
        if let Some(commit) = commit {
            let awaited = awaited.get_or_insert_with(|| commit.clone());
            if awaited != commit {
                bail!(
                    "superseded by commit {}: stack {stack} does not run commit {}",
                    commit.short(),
                    awaited.short()
                );
            }
        }
        if is_completed {
            if let Some(finished) = status.finished.as_ref().filter(|_| status.finished != *before)
            {
                ctx.out.text(&finished.output)?;
            }
            return Ok(source);
        }
        if let Some(reason) = &source.denial {
            bail!(
                "stack {stack} was not deployed, because the owner of its git source has lost the right to it: {reason}"
            );
        }
        match &status.running {
            Some(running) if announced.as_ref() != Some(running) => {
                let purpose = if running.is_repair { " again, to restore lost images" } else { "" };
                ctx.out
                    .line(format_args!("Deploying commit {}{purpose}", running.commit.short()))?;
                announced = Some(running.clone());
            }
            None if status.paused.is_some() => {
                bail!("stack {stack} was paused meanwhile: see `swarm stack git inspect {stack}`")
            }
            Some(_) | None => {}
        }
        os::sleep(POLL_INTERVAL).await;
    }
}

/// Prints the commit that a stack runs after a check, or returns the reason why that is not the branch's commit.
fn report(ctx: &mut CommandContext, source: &ApiGitSource) -> anyhow::Result<()> {
    let ApiGitSource { stack, spec, status, .. } = source;
    if let Some(error) = &status.fetch_error {
        bail!("the leader cannot read {}, and keeps trying: {error}", spec.url);
    }
    let finished = status.finished.as_ref().context("no commit was deployed")?;
    let commit = finished.commit.short();
    if let Some(error) = &finished.error {
        bail!("commit {commit} was not deployed: {error}\n{}", retry_advice(source));
    }
    Ok(ctx.out.line(format_args!("stack {stack} is at commit {commit}"))?)
}

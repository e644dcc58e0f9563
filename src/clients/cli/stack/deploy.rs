//! `swarm stack deploy` and `plan`.

use clap::{Args, ValueEnum};
use swarm_client::observer::ClientWithOutputObserver;
use swarm_client::stack::build::{BuildOutput, BuildPolicy, DockerBuilder};
use swarm_client::stack::deploy::DeployOptions;
use swarm_client::stack::plan::{OrphanedServicePolicy, StackPlan};
use swarm_client::stack::relative_paths::RelativePathMode;
use swarm_client::stack::request::{BuildMode, DeployRequest, ImageResolution};
use swarm_client::stack::show;
use swarm_domain::Nanos;
use swarm_domain::text::duration;

use super::files::StackFileFlags;
use crate::command_context::CommandContext;
use crate::service::follow::ConsoleObserver;
use crate::text::report::ReportArgs;

/// The arguments that `swarm stack deploy` and `swarm stack plan` share: the stack's files, its name, and the options for
/// pruning services and resolving images.
#[derive(Args, Clone, Debug)]
struct StackDeployInput {
    #[command(flatten)]
    files: StackFileFlags,
    /// Stack name [default: `name` in the file, or else COMPOSE_PROJECT_NAME]
    #[arg(value_name = "STACK")]
    stack: Option<String>,
    /// Remove services that are no longer in the files
    #[arg(long)]
    prune: bool,
    /// Query the registry to resolve image digest and supported platforms
    #[arg(long, value_name = "WHEN", default_value = "always")]
    resolve_image: ImageResolutionPolicy,
    /// Build every service that has `build`, also those that have an `image` to pull
    #[arg(long)]
    build: bool,
    /// Build nothing, and keep the built images that the services run
    #[arg(long, conflicts_with = "build")]
    no_build: bool,
    /// What becomes of mounts such as ./site, even if services then no longer see their data [default: as in the running
    /// stack; for a new stack, host on a manager's socket and otherwise upload]
    #[arg(long, value_name = "MODE")]
    relative_paths: Option<RelativePathsFlag>,
}

/// The values of `--relative-paths`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum RelativePathsFlag {
    /// Upload the files to the cluster, and use volumes for writable directories.
    Upload,
    /// Mount the same absolute paths from each node's file system.
    Host,
}

/// The values of `--progress`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum BuildProgressFlag {
    /// Show the current step, and the whole output only if the build fails.
    Auto,
    /// Show the whole output while the build runs.
    Plain,
}

/// When image tags are resolved to digests in the registry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum ImageResolutionPolicy {
    /// Resolve every image's digest again, so that a tag that was pushed again is deployed.
    Always,
    /// Resolve only the images that have changed in the files.
    Changed,
    Never,
}

/// The arguments of `swarm stack deploy`, which creates or updates a stack from Compose files or Kubernetes manifests.
#[derive(Args, Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "one per flag")]
#[command(after_help = "Examples:
  swarm stack deploy shop                  uses compose.yaml, and builds its images
  swarm stack deploy -c stack.yml shop
  swarm stack deploy -c stack.yml -c production.yml --prune shop
  swarm stack deploy -c stack.yml --atomic --timeout 10m shop
  swarm stack deploy -c stack.yml --dry-run shop

Waits until all services are running; Ctrl-C stops waiting but not the deployment. Unchanged objects
are not touched. Variables come from the environment, then from those stored for the stack,
then from .env next to the first file.")]
pub(crate) struct StackDeployArgs {
    #[command(flatten)]
    target: StackDeployInput,
    /// Exit immediately instead of waiting for the services to converge
    #[arg(short, long)]
    detach: bool,
    /// Suppress progress output
    #[arg(short, long)]
    quiet: bool,
    /// How to show the output of builds
    #[arg(long, value_name = "MODE", default_value = "auto")]
    progress: BuildProgressFlag,
    /// Roll back the whole deployment if a service fails to converge
    #[arg(long, conflicts_with = "detach")]
    atomic: bool,
    /// Fail if the services have not converged after this time, such as 10m (default, or 0: wait while they make progress)
    #[arg(long, value_name = "DURATION", value_parser = duration::parse_extended)]
    timeout: Option<Nanos>,
    /// Show the changes without applying them
    #[arg(long)]
    dry_run: bool,
    /// Send registry authentication details (from Docker's config.json) with the request
    #[arg(long)]
    with_registry_auth: bool,
}

/// The arguments of `swarm stack plan`, which shows the changes that a deployment would make.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm stack plan -c stack.yml shop
  swarm stack plan -c stack.yml --format json shop | jq .changes
  swarm stack plan -c stack.yml --exit-code shop || swarm stack deploy -c stack.yml shop")]
pub(crate) struct StackPlanArgs {
    #[command(flatten)]
    target: StackDeployInput,
    #[command(flatten)]
    report: ReportArgs,
    /// Exit with status 3 if the plan has changes
    #[arg(long)]
    exit_code: bool,
}

/// The error that `swarm stack plan --exit-code` returns if a deployment would change something. It becomes exit status
/// 3.
#[derive(Debug, thiserror::Error)]
#[error("the plan has changes")]
pub(crate) struct PlanHasChangesError;

impl StackPlanArgs {
    /// Prints the changes that deploying the stack would make.
    pub(crate) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        let plan = self.target.plan(ctx).await?;
        match self.report.format() {
            None | Some("text") => ctx.out.line(ctx.out.advice(&show::text(&plan)))?,
            Some(_) => self.report.print(&mut ctx.out, &show::json(&plan), String::new)?,
        }
        if self.exit_code && plan.changing_steps().next().is_some() {
            Err(PlanHasChangesError.into())
        } else {
            Ok(())
        }
    }
}

impl StackDeployArgs {
    /// Deploys the stack and waits until its services run.
    pub(crate) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        if self.dry_run {
            let plan = self.target.plan(ctx).await?;
            return Ok(ctx.out.line(ctx.out.advice(&show::text(&plan)))?);
        }
        let request = self.target.request(ctx).await?;
        let Self { detach, atomic, with_registry_auth, .. } = self;
        let screen = (!self.quiet).then(|| ctx.out.screen());
        let mut console = ConsoleObserver::new(&mut ctx.out, screen);
        let mut session = ClientWithOutputObserver { client: &ctx.client, out: &mut console };
        let output = match self.progress {
            BuildProgressFlag::Plain => BuildOutput::Shown,
            BuildProgressFlag::Auto if self.quiet => BuildOutput::Captured,
            BuildProgressFlag::Auto => BuildOutput::Folded,
        };
        let mut builder = DockerBuilder::new(output);
        let builds = BuildMode::Build(self.target.build_policy(), &mut builder);
        let timeout = self.timeout.map(|it| it.duration()).filter(|it| !it.is_zero());
        let options = DeployOptions { detach, atomic, with_registry_auth, timeout };
        request.deploy(&mut session, builds, options).await.map(drop)
    }
}

impl StackDeployInput {
    const fn build_policy(&self) -> BuildPolicy {
        match (self.build, self.no_build) {
            (true, _) => BuildPolicy::Always,
            (false, true) => BuildPolicy::Never,
            (false, false) => BuildPolicy::Automatic,
        }
    }

    /// Plans a deployment that is only shown, so that nothing is built or pushed.
    async fn plan(&self, ctx: &mut CommandContext) -> anyhow::Result<StackPlan> {
        let (request, builds) = (self.request(ctx).await?, BuildMode::DryRun(self.build_policy()));
        Ok(Box::pin(request.plan(&mut ctx.session(), builds)).await?.plan)
    }

    /// Loads the stack's files, and combines them with the flags.
    async fn request(&self, ctx: &mut CommandContext) -> anyhow::Result<DeployRequest> {
        let stack = self.files.stack(ctx, self.stack.as_deref()).await?;
        let mut request = DeployRequest::new(&ctx.client, stack);
        request.resolution = match self.resolve_image {
            ImageResolutionPolicy::Always => ImageResolution::Always,
            ImageResolutionPolicy::Changed => ImageResolution::Changed,
            ImageResolutionPolicy::Never => ImageResolution::Never,
        };
        if self.prune {
            request.orphans = OrphanedServicePolicy::Pruned;
        }
        request.paths.chosen_mode = self.relative_paths.map(|mode| match mode {
            RelativePathsFlag::Upload => RelativePathMode::Upload,
            RelativePathsFlag::Host => RelativePathMode::Host,
        });
        Ok(request)
    }
}

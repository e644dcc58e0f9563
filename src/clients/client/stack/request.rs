//! The way from a stack's files to a running stack, for every caller: build the images, plan, and apply the plan.
//!
//! Nothing that runs changes before the plan exists.

use std::collections::BTreeMap;

use swarm_api_types::stacks::stack_jobs::{KeptStackInput, KeptStackInputKind};
use swarm_domain::collections::CollectMap as _;
use swarm_domain::container::RegistryAuth;
use swarm_domain::git_source::UnfinishedDeploys;
use swarm_domain::stack::{DeployFile, DeploySource};
use swarm_domain::{ServiceSpec, SpecPolicy};
use swarm_manifest::{IMAGE, Stack};

use super::build::{self, BuildPolicy, ImageBuilder};
use super::current_state::read_current_state;
use super::deploy::{DeployOptions, PlannedDeploy};
use super::history::HistoryHead;
use super::plan::{DeployedStackState, OrphanedServicePolicy, StackPlan};
use super::relative_paths::{self, RelativePathOptions, ResolvedPaths};
use super::unfinished::remove_abandoned;
use super::{
    checks, dry_run, list_with_canaries, mutations, preserve, routes, storage_classes,
    unconfirmed_variables,
};
use crate::observer::ClientWithOutputObserver;
use crate::{Client, image, reply};

/// A stack to deploy, with the settings that determine its plan.
#[derive(Clone, Debug)]
pub struct DeployRequest {
    pub stack: Stack,
    /// Which image tags are resolved to digests.
    pub resolution: ImageResolution,
    /// What becomes of services that are no longer in the files.
    pub orphans: OrphanedServicePolicy,
    /// What becomes of the bind mounts of relative paths.
    pub paths: RelativePathOptions,
    /// What has started the deployment, for the stack's history.
    pub source: DeploySource,
    /// The changes of superseded and interrupted deployments, which this one takes over.
    pub unfinished: UnfinishedDeploys,
}

/// What a deployment does about the services that have a `build` section.
#[expect(missing_debug_implementations, reason = "a builder has nothing to show")]
pub enum BuildMode<'a> {
    /// Builds and pushes the images that the policy selects.
    Build(BuildPolicy, &'a mut dyn ImageBuilder),
    /// Builds nothing, and says which images the policy selects. The plan is only to be shown.
    DryRun(BuildPolicy),
    /// Keeps the built images and the uploaded paths as they are deployed, because the stack's folder is not available.
    KeepDeployed,
}

/// When image tags are resolved to digests in the registry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ImageResolution {
    /// Resolves every image's digest again, so that a tag that was pushed again is deployed.
    #[default]
    Always,
    /// Resolves only the images that have changed in the files.
    Changed,
    Never,
}

impl DeployRequest {
    /// Creates a request with the defaults of `swarm stack deploy`.
    pub fn new(client: &Client, stack: Stack) -> Self {
        Self {
            stack,
            resolution: ImageResolution::Always,
            orphans: OrphanedServicePolicy::Kept,
            paths: RelativePathOptions::for_client(client, None),
            source: DeploySource::CommandLine,
            unfinished: UnfinishedDeploys::default(),
        }
    }

    /// Builds the stack's images, plans the deployment and applies the plan, which it returns.
    pub async fn deploy(
        self,
        session: &mut ClientWithOutputObserver<'_>,
        builds: BuildMode<'_>,
        options: DeployOptions,
    ) -> anyhow::Result<StackPlan> {
        let mut planned = Box::pin(self.plan(session, builds)).await?;
        Box::pin(planned.apply(session, options)).await?;
        Ok(planned.plan)
    }

    /// Builds the stack's images and plans the deployment. The plan is checked against the swarm's security policy and in a
    /// dry run.
    pub async fn plan(
        mut self,
        session: &mut ClientWithOutputObserver<'_>,
        builds: BuildMode<'_>,
    ) -> anyhow::Result<PlannedDeploy> {
        let kept_inputs = Box::pin(self.build(session, builds)).await?;
        let Self { stack, resolution, orphans, paths, source, unfinished } = self;
        let UnfinishedDeploys { changed_services, created_services, restore_to } = unfinished;
        let ResolvedStack { stack, paths, mut present, history_head, policy } =
            Box::pin(resolve(session, stack, &paths, resolution)).await?;
        present.is_partly_installed = !created_services.is_empty()
            && present.services.iter().all(|it| created_services.contains(&it.spec.name));
        let client = session.client;
        let mut plan =
            Box::pin(mutations::plan_with_mutations(client, &stack, &present, orphans)).await?;
        plan.paths = paths.outcomes;
        plan.variables.clone_from(&stack.variables);
        remove_abandoned(&mut plan, &stack, &created_services);
        super::renames::check(&stack.name, &mut plan, &present.services)?;
        checks::check_policy(&plan, &policy)?;
        dry_run::check(client, &stack.name, &mut plan).await?;
        Box::pin(unconfirmed_variables::check_plan(client, &stack, &plan)).await?;
        routes::add_route_notes(client, &mut plan).await?;
        if !matches!(history_head, HistoryHead::Unavailable)
            && !DeployFile::fit_in_history(&stack.source_files)
        {
            let text = "the stack files are too large to be stored in the stack's history";
            session.out.note(format_args!("{text}"))?;
        }
        let is_unfinished = |name: &&String| {
            stack.services.values().any(|it| it.spec.name == **name)
                && plan.changing_steps().all(|step| step.name != **name)
        };
        Ok(PlannedDeploy {
            unfinished: changed_services.iter().filter(is_unfinished).cloned().collect(),
            inherited: changed_services,
            created_earlier: created_services,
            has_new_files: restore_to.is_some(),
            images: paths.images,
            is_shown: false,
            kept_inputs,
            planned_with: present.services,
            stack,
            plan,
            source,
            history_head,
        })
    }

    /// Gives an image to each container that has a `build` section. Returns the inputs that stay as they are deployed.
    async fn build(
        &mut self,
        session: &mut ClientWithOutputObserver<'_>,
        builds: BuildMode<'_>,
    ) -> anyhow::Result<Vec<KeptStackInput>> {
        let stack = &mut self.stack;
        match builds {
            BuildMode::Build(policy, builder) => {
                // A path that cannot be deployed is reported before a long build.
                if stack.services.values().any(|service| !service.builds.is_empty()) {
                    relative_paths::check(session.client, stack, &self.paths).await?;
                }
                build::build_images(session, stack, policy, builder).await?;
            }
            BuildMode::DryRun(policy) => build::plan_images(session, stack, policy).await?,
            BuildMode::KeepDeployed => return keep_deployed_inputs(session, stack).await,
        }
        Ok(Vec::new())
    }
}

/// A stack whose specs are as the managers will store them, with the state that it was resolved against.
struct ResolvedStack {
    stack: Stack,
    paths: ResolvedPaths,
    present: DeployedStackState,
    history_head: HistoryHead,
    policy: SpecPolicy,
}

/// Completes a stack's specs with what only the cluster and the registries know: storage classes, uploaded paths, digests, the
/// socket's mount and the labels that an admin has set.
async fn resolve(
    session: &mut ClientWithOutputObserver<'_>,
    mut stack: Stack,
    paths: &RelativePathOptions,
    resolution: ImageResolution,
) -> anyhow::Result<ResolvedStack> {
    let client = session.client;
    Box::pin(storage_classes::resolve(client, &mut stack)).await?;
    let paths = relative_paths::resolve(client, &mut stack, paths).await?;
    image::resolve_mounted(client, specs(&mut stack).collect()).await;
    let mut present = read_current_state(client, &stack).await?;
    resolve_images(session, &mut stack, resolution, &present.services).await?;
    let history_head = HistoryHead::read(client, &stack.name).await?;
    // The services are read again, because resolving an image without a registry makes the daemon detect a newer local build.
    present.services = list_with_canaries(client, &stack.name).await?;
    let cluster = client.inspect_swarm().await?;
    // The manager makes the same substitution; without it here, the next plan would show a difference.
    specs(&mut stack).for_each(|spec| spec.exchange_socket(&cluster.spec));
    preserve::keep_admin_labels(session, specs(&mut stack).collect(), &present.services).await?;
    Ok(ResolvedStack { stack, paths, present, history_head, policy: cluster.spec.spec_policy() })
}

/// Replaces a stack's builds and relative paths with what is deployed. Also lists its kept secrets and configs.
async fn keep_deployed_inputs(
    session: &mut ClientWithOutputObserver<'_>,
    stack: &mut Stack,
) -> anyhow::Result<Vec<KeptStackInput>> {
    let secrets: Vec<_> = stack.kept_secrets.iter().cloned().collect();
    let configs: Vec<_> = stack.kept_configs.iter().cloned().collect();
    let kept = [
        (KeptStackInputKind::Build, build::keep_images(session, stack).await?),
        (KeptStackInputKind::Path, relative_paths::keep(session.client, stack).await?),
        (KeptStackInputKind::Secret, secrets),
        (KeptStackInputKind::Config, configs),
    ];
    let kept = kept
        .into_iter()
        .flat_map(|(kind, names)| names.into_iter().map(move |name| KeptStackInput { kind, name }));
    Ok(kept.collect())
}

/// Resolves the tags of the images that `resolution` selects to digests.
async fn resolve_images(
    session: &mut ClientWithOutputObserver<'_>,
    stack: &mut Stack,
    resolution: ImageResolution,
    running: &[reply::ApiService],
) -> anyhow::Result<()> {
    // Services may have different credentials for the same registry, such as those of two projects.
    let given = stack.services.values().flat_map(|service| {
        let template = &service.spec.task_template;
        let own = &template.container_spec.image;
        template.containers().filter_map(move |it| {
            let auth = service.registry_auth.as_ref()?.for_image(&it.image, own)?;
            Some((image::tagged(&it.image), auth))
        })
    });
    let given: BTreeMap<String, RegistryAuth> = given.collect_map();
    let is_selected = |spec: &&mut ServiceSpec| match resolution {
        ImageResolution::Always => true,
        ImageResolution::Changed => !running.iter().any(|there| {
            there.spec.name == spec.name && there.spec.labels.get(IMAGE) == spec.labels.get(IMAGE)
        }),
        ImageResolution::Never => false,
    };
    let selected = specs(stack).filter(is_selected).collect();
    image::resolve_all(session, selected, &given).await?;
    Ok(())
}

fn specs(stack: &mut Stack) -> impl Iterator<Item = &mut ServiceSpec> {
    stack.services.values_mut().map(|service| &mut service.spec)
}

//! Builds the images of a stack's services, pushes them to the cluster, and puts their references into the specs.
//!
//! All images are built before any is pushed, and all of this happens before the deployment is planned. A failure therefore
//! changes nothing that runs.

mod cluster_builder;
mod docker_builder;
mod output;
pub mod platforms;
mod reuse;
mod selection;
#[cfg(test)]
mod tests;

use anyhow::{Context as _, bail};
use futures::future::BoxFuture;

pub use self::cluster_builder::RemoteImageBuilder;
pub use self::docker_builder::DockerBuilder;
pub use self::output::BuildOutput;
use self::reuse::BuildKey;
pub use self::selection::BuildPolicy;
pub use crate::extensions::git_sources::BuilderKind;
use swarm_domain::cluster_image::{
    ClusterImageReference, ContentDigest, ImagePlatform, ImageRepository,
};
use swarm_manifest::{BuildSpec, IMAGE, Stack};

use self::selection::BuiltContainer;
use crate::filters::FilterArgs;
use crate::observer::ClientWithOutputObserver;
use crate::push::{self, ImagePush, SourceImage};

/// The tag that a plan shows for an image that has never been built.
const NOT_BUILT_TAG: &str = "not-built-yet";

/// One build of an image for one platform.
#[derive(Clone, Copy, Debug)]
pub struct BuildRequest<'a> {
    /// The repository of the first service that needs the image.
    pub(crate) repository: &'a ImageRepository,
    pub(crate) spec: &'a BuildSpec,
    pub(crate) platform: &'a ImagePlatform,
}

/// Something that builds images, such as the user's Docker Engine.
pub trait ImageBuilder: Send {
    /// Returns digests of the files and arguments of a build, so that a running image with the same inputs is kept. The first
    /// is recorded for a new image. Returns none if the builder's own cache makes an unchanged build give the same image.
    fn input_digests(&self, _spec: &BuildSpec) -> anyhow::Result<Vec<ContentDigest>> {
        Ok(Vec::new())
    }

    /// Builds an image, and returns where it can be read for the push.
    fn build<'a>(
        &'a mut self,
        session: &'a mut ClientWithOutputObserver<'_>,
        request: BuildRequest<'a>,
    ) -> BoxFuture<'a, anyhow::Result<SourceImage>>;
}

/// Builds and pushes the images that the policy selects, and sets them in the stack's specs.
pub(super) async fn build_images(
    session: &mut ClientWithOutputObserver<'_>,
    stack: &mut Stack,
    policy: BuildPolicy,
    builder: &mut dyn ImageBuilder,
) -> anyhow::Result<()> {
    let containers = selection::select(session, stack, policy).await?;
    if containers.is_empty() || policy == BuildPolicy::Never {
        keep_running_images(stack, &containers);
        return Ok(());
    }
    session.client.check_cluster_version().await?;
    let nodes = session.client.list_nodes(&FilterArgs::default()).await?;
    let mut built: Vec<(&BuildSpec, ImagePlatform, SourceImage)> = Vec::new();
    let (mut pushes, mut pushed, mut images) = (Vec::new(), Vec::new(), Vec::new());
    for container in &containers {
        let (spec, repository) = (&container.build, &container.repository);
        let wanted = wanted_platforms(stack, container, &nodes)?;
        let digests = builder.input_digests(spec).with_context(|| container.build_failed())?;
        let mut keys: Vec<_> = digests
            .into_iter()
            .map(|digest| BuildKey { digest, platforms: wanted.clone() })
            .collect();
        let may_keep =
            !keys.is_empty() && reuse::is_running_image_held(session.client, container).await?;
        let find_running = |key: &BuildKey| key.find_running(container).filter(|_| may_keep);
        if let Some((image, record)) = keys.iter().find_map(find_running) {
            images.push((container, image, record));
            continue;
        }
        let mut platforms = Vec::new();
        for platform in wanted {
            if let Some((.., image)) = built.iter().find(|it| it.0 == spec && it.1 == platform) {
                platforms.push(image.clone());
                continue;
            }
            let image =
                builder.build(session, BuildRequest { repository, spec, platform: &platform });
            let image = image.await.with_context(|| container.build_failed())?;
            platforms.push(image.clone());
            built.push((spec, platform, image));
        }
        keys.truncate(1);
        keys.extend(BuildKey::of_content(&platforms).await);
        if let Some((image, _)) = keys.last().and_then(find_running) {
            let name = &container.name;
            session
                .out
                .line(format_args!("Keeping the image of {name}, whose content is unchanged"))?;
            let record = reuse::record_of(&keys, &image);
            images.push((container, image, record));
            continue;
        }
        pushed.push((container, keys));
        pushes.push(ImagePush { repository: repository.clone(), tag: None, platforms });
    }
    let references = push::push_images(session, &pushes).await;
    let references = references.context("cannot push the images, and nothing was changed")?;
    for ((container, keys), reference) in pushed.into_iter().zip(references) {
        let image = reference.to_string();
        let record = reuse::record_of(&keys, &image);
        images.push((container, image, record));
    }
    for (container, image, record) in images {
        reuse::add_record(stack, container, &record);
        set_image(stack, container, image);
    }
    Ok(())
}

fn wanted_platforms(
    stack: &Stack,
    container: &BuiltContainer,
    nodes: &[crate::reply::ApiNode],
) -> anyhow::Result<Vec<ImagePlatform>> {
    if !container.build.platforms.is_empty() {
        return Ok(container.build.platforms.clone());
    }
    let service = stack.services.get(&container.service).map(|it| &it.spec.task_template);
    platforms::of_nodes(nodes, service.and_then(|it| it.placement.as_ref()))
}

/// Returns the builds that the policy selects, each with the platforms for which it is built.
pub(super) async fn selected_builds(
    session: &mut ClientWithOutputObserver<'_>,
    stack: &Stack,
    policy: BuildPolicy,
) -> anyhow::Result<Vec<BuildSpec>> {
    let containers = selection::select(session, stack, policy).await?;
    if containers.is_empty() {
        return Ok(Vec::new());
    }
    let nodes = session.client.list_nodes(&FilterArgs::default()).await?;
    let build = |it: &BuiltContainer| {
        Ok(BuildSpec { platforms: wanted_platforms(stack, it, &nodes)?, ..it.build.clone() })
    };
    containers.iter().map(build).collect()
}

/// Prepares a stack for a plan: builds nothing, keeps the running images, and says which ones a deployment would build.
pub(super) async fn plan_images(
    session: &mut ClientWithOutputObserver<'_>,
    stack: &mut Stack,
    policy: BuildPolicy,
) -> anyhow::Result<()> {
    let containers = selection::select(session, stack, policy).await?;
    if !containers.is_empty() && policy != BuildPolicy::Never {
        session.client.check_cluster_version().await?;
        let names: Vec<&str> = containers.iter().map(|it| it.name.as_str()).collect();
        session.out.note(format_args!(
            "a deploy builds the images of {} first, and they may change; the plan does not show that",
            names.join(", ")
        ))?;
    }
    keep_running_images(stack, &containers);
    Ok(())
}

/// Keeps the built images that run, with the records of their builds. Returns the names of their containers.
pub(super) async fn keep_images(
    session: &mut ClientWithOutputObserver<'_>,
    stack: &mut Stack,
) -> anyhow::Result<Vec<String>> {
    let containers = selection::select(session, stack, BuildPolicy::Never).await?;
    keep_running_images(stack, &containers);
    for container in containers.iter().filter(|it| !it.running_fingerprints.is_empty()) {
        let Some(service) = stack.services.get_mut(&container.service) else { continue };
        let label = selection::LABEL_BUILD_FINGERPRINTS.to_owned();
        service.spec.labels.insert(label, container.running_fingerprints.clone());
    }
    Ok(containers.into_iter().map(|it| it.name).collect())
}

/// Gives each container the built image that it runs, or a name that stands for its first build.
fn keep_running_images(stack: &mut Stack, containers: &[BuiltContainer]) {
    for container in containers {
        // The dry run assumes that an unknown image with a digest will have been pushed.
        let first_build = ClusterImageReference {
            repository: container.repository.clone(),
            tag: Some(NOT_BUILT_TAG.to_owned()),
            digest: Some(ContentDigest([0; 32])),
        };
        let image = container.running_build.clone().unwrap_or_else(|| first_build.to_string());
        set_image(stack, container, image);
    }
}

fn set_image(stack: &mut Stack, container: &BuiltContainer, image: String) {
    let Some(service) = stack.services.get_mut(&container.service) else { return };
    let spec = &mut service.spec;
    let mut auxiliaries = spec.task_template.companions.iter_mut();
    if let Some(auxiliary) = auxiliaries.find(|it| it.name == container.name) {
        auxiliary.container_spec.image = image;
        return;
    }
    if container.image_in_file.is_empty() {
        let name = image.split(['@', ':']).next().unwrap_or_default();
        spec.labels.insert(IMAGE.to_owned(), name.to_owned());
    }
    spec.task_template.container_spec.image = image;
}

/// Checks the selected containers before anything is built.
fn check_selection(containers: &[BuiltContainer], policy: BuildPolicy) -> anyhow::Result<()> {
    for container in containers {
        let name = &container.name;
        match policy {
            BuildPolicy::Never if container.running_build.is_none() => bail!(
                "service {name} runs no built image that --no-build could keep: deploy without \
                 --no-build"
            ),
            BuildPolicy::Automatic | BuildPolicy::Always
                if !container.build.obstacles.is_empty() =>
            {
                bail!("services.{name}.build: {}", container.build.obstacles.join("; "))
            }
            BuildPolicy::Automatic | BuildPolicy::Always | BuildPolicy::Never => {}
        }
    }
    Ok(())
}

//! Decides which containers of a stack get a built image.
//!
//! Earlier releases ignored `build` and used `image`. A service with both therefore keeps using `image`, unless no node could
//! get an image of that name, or the user asks for a build.

use std::collections::BTreeMap;

use swarm_domain::ServiceSpec;
use swarm_domain::cluster_image::{ClusterImageReference, ImageRepository};
use swarm_manifest::{BuildSpec, IMAGE, Stack};

use crate::image::{is_in_registry, tagged};
use crate::observer::ClientWithOutputObserver;
use crate::stack::stack_filter;
use crate::{Client, reply};

/// The service label with the records of the service's builds, separated by spaces.
pub(super) const LABEL_BUILD_FINGERPRINTS: &str = "com.docker.stack.builds";

/// Which services with a `build` section get a newly built image.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum BuildPolicy {
    /// Builds the services that have no `image` that the nodes could use.
    #[default]
    Automatic,
    /// Builds all of them (`--build`).
    Always,
    /// Builds none, and keeps the built images that run (`--no-build`).
    Never,
}

/// A container whose image can be built: the main container of a service, a sidecar or an init container.
#[derive(Clone, Debug)]
pub(super) struct BuiltContainer {
    /// The key in [`Stack::services`] of the service whose tasks run the container.
    pub(super) service: String,
    /// The container's name as a service of the Compose file.
    pub(super) name: String,
    /// The name of the Compose service that has the `build` section: the container's own, or one with the same `image`.
    owner: String,
    pub(super) build: BuildSpec,
    pub(super) repository: ImageRepository,
    /// The value of `image` in the Compose file; empty if there is none.
    pub(super) image_in_file: String,
    /// The built image that the container runs.
    pub(super) running_build: Option<String>,
    /// The fingerprints of the builds that the running service has recorded, separated by spaces.
    pub(super) running_fingerprints: String,
    /// Whether the running container was deployed with the same value of `image`.
    has_same_image_name: bool,
}

/// Where the image of a service with a `build` section comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ImageChoice {
    Build,
    /// The nodes pull `image`, or have it already.
    UseImage,
    /// The image is built only if neither Docker Hub nor a node has `image`.
    BuildIfUnavailable,
}

impl BuiltContainer {
    /// Chooses between the container's `build` and its `image`.
    pub(super) fn choice(&self, policy: BuildPolicy) -> ImageChoice {
        let runs_build = self.running_build.is_some();
        if self.image_in_file.is_empty() || policy == BuildPolicy::Always {
            ImageChoice::Build
        } else if self.has_same_image_name {
            if runs_build { ImageChoice::Build } else { ImageChoice::UseImage }
        } else if self.image_in_file.contains(['/', '@']) || policy == BuildPolicy::Never {
            // The image may be private, with credentials that only the nodes have.
            ImageChoice::UseImage
        } else {
            ImageChoice::BuildIfUnavailable
        }
    }

    pub(super) fn build_failed(&self) -> String {
        format!("cannot build the image of service {}, and nothing was changed", self.name)
    }
}

/// Returns the containers that get a built image, and tells the user which services use their `image` instead.
pub(super) async fn select(
    session: &mut ClientWithOutputObserver<'_>,
    stack: &Stack,
    policy: BuildPolicy,
) -> anyhow::Result<Vec<BuiltContainer>> {
    if stack.services.values().all(|service| service.builds.is_empty()) {
        return Ok(Vec::new());
    }
    let running = session.client.list_services(&stack_filter(&stack.name)).await?;
    let mut containers = candidates(&stack.name, stack, &running)?;
    let mut owners = containers.clone();
    owners.retain(|it| it.name == it.owner);
    for owner in owners {
        let (service, image) = (&owner.name, &owner.image_in_file);
        match owner.choice(policy) {
            ImageChoice::Build => {}
            ImageChoice::BuildIfUnavailable if is_unavailable(session.client, image).await => {
                session.out.note(format_args!(
                    "service {service} is built, because neither Docker Hub nor a node has the \
                     image {image}"
                ))?;
            }
            ImageChoice::UseImage | ImageChoice::BuildIfUnavailable => {
                containers.retain(|it| it.owner != *service);
                if policy == BuildPolicy::Automatic {
                    session.out.note(format_args!(
                        "service {service} uses the image {image} and is not built: pass --build, \
                         or remove `image`, to build it"
                    ))?;
                }
            }
        }
    }
    super::check_selection(&containers, policy)?;
    Ok(containers)
}

/// Whether it is certain that no node has an image, and its registry does not offer it. Accounts that may not list the
/// nodes' images cannot be certain.
async fn is_unavailable(client: &Client, image: &str) -> bool {
    let image = tagged(image);
    let Ok(list) = client.list_images(None).await else { return false };
    let is_on_a_node = list.images.iter().any(|it| it.names.contains(&image));
    list.silent.is_empty() && !is_on_a_node && !is_in_registry(client, &image).await
}

/// Returns the containers that have a `build` section, or the same `image` as a container that has one.
pub(super) fn candidates(
    stack_name: &str,
    stack: &Stack,
    running: &[reply::ApiService],
) -> anyhow::Result<Vec<BuiltContainer>> {
    let mut by_image: BTreeMap<String, (&String, &BuildSpec)> = BTreeMap::new();
    for (key, service) in &stack.services {
        for (name, image) in images(key, &service.spec).filter(|(_, image)| !image.is_empty()) {
            if let Some(build) = service.builds.get_key_value(name) {
                by_image.entry(tagged(image)).or_insert(build);
            }
        }
    }
    let mut containers = Vec::new();
    for (key, service) in &stack.services {
        let present = running.iter().map(|it| &it.spec).find(|it| it.name == service.spec.name);
        for (name, image) in images(key, &service.spec) {
            let own = service.builds.get_key_value(name);
            let Some((owner, build)) = own.or_else(|| by_image.get(&tagged(image)).copied()) else {
                continue;
            };
            let mut container = BuiltContainer {
                service: key.clone(),
                name: name.to_owned(),
                owner: owner.clone(),
                build: build.clone(),
                repository: ImageRepository::in_stack(stack_name, name)?,
                image_in_file: image.to_owned(),
                running_build: None,
                running_fingerprints: String::new(),
                has_same_image_name: false,
            };
            if let Some(present) = present {
                record_running_image(&mut container, stack_name, present);
            }
            containers.push(container);
        }
    }
    // Without a build, a new container can use the image that another one with the same build runs.
    let known = containers.clone();
    for container in containers.iter_mut().filter(|it| it.running_build.is_none()) {
        let owner = known.iter().find(|it| it.name == container.owner);
        container.running_build = owner.and_then(|it| it.running_build.clone());
    }
    Ok(containers)
}

/// Returns the names of a service's containers as Compose services, each with its image.
fn images<'a>(key: &'a str, spec: &'a ServiceSpec) -> impl Iterator<Item = (&'a str, &'a str)> {
    let auxiliaries = spec.task_template.companions.iter();
    let auxiliaries = auxiliaries.map(|it| (it.name.as_str(), it.container_spec.image.as_str()));
    [(key, spec.task_template.container_spec.image.as_str())].into_iter().chain(auxiliaries)
}

fn record_running_image(container: &mut BuiltContainer, stack_name: &str, present: &ServiceSpec) {
    let found = images(&container.service, present).find(|(name, _)| *name == container.name);
    let Some(image) = found.map(|(_, image)| image.to_owned()) else { return };
    // Builds are pushed without a tag, and an `image` from the file always gets one unless it has a digest.
    let reference = ClusterImageReference::parse(&image).ok().flatten();
    let is_built = image != container.image_in_file
        && reference.is_some_and(|it| it.tag.is_none() && it.repository.is_in_stack(stack_name));
    container.has_same_image_name = if container.name == container.service {
        present.labels.get(IMAGE) == Some(&container.image_in_file)
    } else {
        is_built || image.split('@').next() == Some(tagged(&container.image_in_file).as_str())
    };
    container.running_build = is_built.then_some(image);
    let fingerprints = present.labels.get(self::LABEL_BUILD_FINGERPRINTS);
    container.running_fingerprints = fingerprints.cloned().unwrap_or_default();
}

//! Pulls images, and checks whether an image is stored on this node and can run on it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use http::{Request, header};
use http_body_util::Empty;
use swarm_domain::cluster_image::reference::engine_image_name;
use swarm_domain::container::RegistryAuth;
use swarm_domain::node::Platform;
use swarm_domain::text::url;
use swarm_domain::volume::image_volume::declared_volumes;

use super::version::prefix;
use super::{Act, DockerRuntime, FAST_REQUEST_TIMEOUT};
use crate::docker::rate_limit::ImagePullKey;
use crate::docker::{rate_limit, request};
use crate::platform::{self, ImageContentAvailability, ImageInspect};
use crate::spec::{self, group};
use crate::{ContainerCreationInput, EngineImageIds, Error, credentials, pull};

/// Returns the error of a pull that has failed with the service's credentials and with the node's. Either may be the one
/// that names the cause.
fn both_errors(first: &Error, second: Error) -> Error {
    if matches!(second, Error::Unreachable(_)) || second == *first {
        return second;
    }
    Error::Permanent(format!("{first}; with the node's own login: {second}"))
}

impl DockerRuntime {
    /// Pulls an absent image from its registry. If the given credentials are refused, those of this node are tried.
    pub(super) async fn pull_from_registry(
        &self,
        image: &str,
        auth: Option<&RegistryAuth>,
        idle_timeout: Duration,
    ) -> Result<(), Error> {
        let stored = self.image_status(image).await?;
        if stored == ImageContentAvailability::Ready {
            return Ok(());
        }
        let failed = |reason: &str| {
            Error::Permanent(format!("No such image: {image} (could not be pulled: {reason})"))
        };
        let own = || credentials::for_image(&self.env, &self.docker_config, image);
        let pulled = match self.fetch(image, auth, idle_timeout).await {
            // The service's credentials may be missing, expired or over a rate limit. The error does not tell: engines pass on
            // the registry's own words, and some registries report a private image as absent.
            Err(error)
                if !matches!(error, Error::Unreachable(_))
                    && error != pull::stalled(idle_timeout) =>
            {
                match own().await {
                    Some(own) => self
                        .fetch(image, Some(&own), idle_timeout)
                        .await
                        .map_err(|second| both_errors(&error, second)),
                    None => Err(error),
                }
            }
            outcome => outcome,
        };
        match pulled {
            Ok(()) => Ok(()),
            Err(unreachable @ Error::Unreachable(_)) => {
                self.disconnect();
                Err(unreachable)
            }
            // No registry has the image for this platform. Creating the container from the stored
            // image gives the better error.
            Err(_) if stored == ImageContentAvailability::WrongPlatform => Ok(()),
            Err(other) if super::errors::is_rate_limit_error(&other.to_string()) => {
                Err(failed(&rate_limit::explain(image, &other.to_string())))
            }
            Err(other) => Err(failed(&other.to_string())),
        }
    }

    /// Makes the engine pull an image, with the credentials if given, and records the pull. Fails at once during the backoff
    /// after a registry's rate limit.
    pub(super) async fn fetch(
        &self,
        image: &str,
        auth: Option<&RegistryAuth>,
        idle_timeout: Duration,
    ) -> Result<(), Error> {
        let limits = || self.rate_limits.lock();
        let pull = ImagePullKey::of(image, auth);
        if let Some(error) = limits().refusal(&pull, self.env.clock.instant()) {
            return Err(Error::Permanent(error));
        }
        let outcome = self.request_pull(image, auth, idle_timeout).await;
        let error = outcome.as_ref().err().map(ToString::to_string);
        limits().record(pull, error, self.env.clock.instant());
        outcome?;
        self.record_pull(image).await;
        Ok(())
    }

    pub(super) async fn request_pull(
        &self,
        image: &str,
        auth: Option<&RegistryAuth>,
        idle_timeout: Duration,
    ) -> Result<(), Error> {
        let prefix = prefix(&self.client().await?);
        let asking = pull::start(&self.settings.socket, &self.scope, &prefix, image, auth);
        let response = self.env.clock.timeout(idle_timeout, asking).await;
        let response = response.map_err(|_| pull::stalled(idle_timeout))??;
        pull::follow(response, &*self.env.clock, idle_timeout).await
    }

    /// Returns the image IDs of the tasks' running containers, and the image IDs that the image names in `names`
    /// currently refer to.
    pub(super) async fn images_of_tasks(
        &self,
        names: &BTreeSet<String>,
    ) -> Result<EngineImageIds, Error> {
        let mut found = EngineImageIds::default();
        for name in names {
            if let Some(id) = self.image_id(name).await? {
                found.named.insert(name.clone(), id);
            }
        }
        let own = format!("{}={}", spec::LABEL_NODE, self.settings.node);
        let running = [("label", vec![own]), ("status", vec!["running".to_owned()])];
        // Engines with the containerd image store may have several IDs for one image.
        let mut known: BTreeMap<String, String> = BTreeMap::new();
        for container in self.containers(running).await? {
            // Only the images of the tasks' main containers are compared.
            let labels = container.labels.filter(|labels| !labels.contains_key(group::LABEL));
            let task = labels.as_ref().and_then(|labels| spec::task_of(labels.iter()));
            let Some((task, id)) = task.zip(container.image_id) else { continue };
            let id = match known.get(&id) {
                Some(known) => known.clone(),
                None => {
                    let own = self.image_id(&id).await?.unwrap_or_else(|| id.clone());
                    known.insert(id, own.clone());
                    own
                }
            };
            found.running.insert(task, id);
        }
        Ok(found)
    }

    /// Inspects an image without bollard, which requires fields that the containerd image store omits.
    pub(super) async fn inspect_image(&self, image: &str) -> Result<ImageInspect, Error> {
        let prefix = prefix(&self.client().await?);
        let path = format!("{prefix}/images/{}/json", url::escape(&engine_image_name(image)));
        let asked = Request::get(path).header(header::HOST, "docker").body(Empty::new());
        let asked = asked.map_err(|error| Error::Permanent(error.to_string()))?;
        let response = async {
            let response = request::send(&self.settings.socket, &self.scope, asked).await?;
            request::read(response).await
        };
        self.measured(Act::Query, FAST_REQUEST_TIMEOUT, response).await
    }

    /// The engine's id of an image; `None` if the engine has no such image.
    async fn image_id(&self, name: &str) -> Result<Option<String>, Error> {
        match self.inspect_image(name).await {
            Ok(image) => Ok(image.id),
            Err(Error::NoImage(_) | Error::Missing) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// The tags and repository digests of an image; `None` if the engine has no such image.
    pub(super) async fn names_of_image(&self, image: &str) -> Result<Option<Vec<String>>, Error> {
        match self.inspect_image(image).await {
            Ok(it) => Ok(Some(it.repo_tags.into_iter().chain(it.repo_digests).flatten().collect())),
            Err(Error::NoImage(_) | Error::Missing) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// The paths that an image declares as `VOLUME`s; none if the engine has no such image.
    pub(super) async fn declared_volumes(&self, name: &str) -> Result<BTreeSet<String>, Error> {
        match self.inspect_image(name).await {
            Ok(image) => Ok(declared_volumes(&image.config)),
            Err(Error::NoImage(_) | Error::Missing) => Ok(BTreeSet::new()),
            Err(error) => Err(error),
        }
    }

    /// The `USER` of an image; empty if it has none.
    pub(super) async fn image_user(&self, name: &str) -> Result<String, Error> {
        match self.inspect_image(name).await {
            Ok(image) => Ok(image.config["User"].as_str().unwrap_or_default().to_owned()),
            Err(Error::Missing) => Err(Error::NoImage(format!("No such image: {name}"))),
            Err(error) => Err(error),
        }
    }

    /// Returns why a container's image cannot run on this node, given the platform that the image is built for; `None` if
    /// it can run.
    pub(super) async fn wrong_platform(
        &self,
        plan: &ContainerCreationInput,
        of: &Platform,
    ) -> Option<String> {
        let image = &plan.spec.task_template.container_spec.image;
        let handlers = self.scope.blocking(platform::handlers).await.unwrap_or_default();
        platform::problem(image, of, &plan.node.platform, &handlers)
    }

    /// Whether the image's content is stored on this node and can run here.
    pub(super) async fn image_status(
        &self,
        image: &str,
    ) -> Result<ImageContentAvailability, Error> {
        match self.inspect_image(image).await {
            Ok(image) => {
                let handlers = self.scope.blocking(platform::handlers).await.unwrap_or_default();
                Ok(platform::image_status(&image, &handlers))
            }
            Err(Error::NoImage(_) | Error::Missing) => Ok(ImageContentAvailability::NoContent),
            Err(error) => Err(error),
        }
    }
}

//! Pulls cluster images into the engine through a loopback registry, and removes those that are no longer needed.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bollard::query_parameters as query;
use swarm_domain::cluster_image::ContentDigest;
use swarm_domain::cluster_image::reference::{digest_of_engine_name, is_loopback_name};

use super::{Act, DockerRuntime, SLOW_REQUEST_TIMEOUT};
use crate::loopback_registry::LoopbackRegistry;
use crate::{ClusterImageSource, Error};

impl DockerRuntime {
    /// Pulls an image from a loopback registry, tags it as `name`, and removes the registry's name from the engine.
    pub(super) async fn pull_from_loopback(
        &self,
        name: &str,
        source: Arc<dyn ClusterImageSource>,
        idle_timeout: Duration,
    ) -> Result<(), Error> {
        let _pulling = self.loopback_pulls.read().await;
        let unbound =
            |error| Error::Transient(format!("cannot listen on the loopback interface: {error}"));
        let registry = LoopbackRegistry::bind(&self.env, &self.scope, source).await;
        let registry = registry.map_err(unbound)?;
        let reference = registry.reference().map_err(unbound)?;
        let pulled = tokio::select! {
            biased;
            error = registry.serve() => return Err(error),
            pulled = self.request_pull(&reference, None, idle_timeout) => pulled,
        };
        drop(registry);
        pulled.map_err(|error| {
            if matches!(error, Error::Unreachable(_)) {
                self.disconnect();
                return error;
            }
            Error::Permanent(format!("the container engine cannot pull image {name}: {error}"))
        })?;
        let (repository, tag) = name.rsplit_once(':').unwrap_or((name, ""));
        let options = query::TagImageOptionsBuilder::default().repo(repository).tag(tag).build();
        let pulled = reference.as_str();
        self.call(Act::Create, SLOW_REQUEST_TIMEOUT, |docker| async move {
            docker.tag_image(pulled, Some(options)).await
        })
        .await?;
        if let Err(error) = self.remove_image_name(pulled).await {
            tracing::debug!(%error, image = name, "cannot remove the loopback name of an image");
        }
        Ok(())
    }

    /// Removes the loopback names that interrupted pulls have left. Does nothing while a pull runs.
    pub(super) async fn remove_loopback_names(&self) -> Result<(), Error> {
        let Ok(no_pulls) = self.loopback_pulls.try_write() else { return Ok(()) };
        let names = self.image_names().await?;
        // Later pulls have other names.
        drop(no_pulls);
        for name in names.iter().filter(|name| is_loopback_name(name)) {
            self.remove_image_name(name).await?;
        }
        Ok(())
    }

    /// Removes the cluster images whose digests are not in `keep`. Returns the number of those that the engine retains.
    pub(super) async fn remove_unneeded_cluster_images(
        &self,
        keep: &BTreeSet<ContentDigest>,
    ) -> Result<usize, Error> {
        let mut retained = usize::from(self.remove_loopback_names().await.is_err());
        for name in self.image_names().await? {
            if digest_of_engine_name(&name).is_some_and(|digest| !keep.contains(&digest))
                && let Err(error) = self.remove_image_name(&name).await
            {
                tracing::debug!(%error, image = name, "cannot remove a cluster image yet");
                retained += 1;
            }
        }
        Ok(retained)
    }

    /// Lists the tags and repository digests of all images.
    async fn image_names(&self) -> Result<BTreeSet<String>, Error> {
        let images = self.call(Act::Query, SLOW_REQUEST_TIMEOUT, |docker| async move {
            docker.list_images(None::<query::ListImagesOptions>).await
        });
        let images = images.await?.into_iter();
        Ok(images.flat_map(|it| it.repo_tags.into_iter().chain(it.repo_digests)).collect())
    }

    /// Removes a name of an image, and the image with its last name. The engine refuses if a container uses the image.
    async fn remove_image_name(&self, name: &str) -> Result<(), Error> {
        let removed = self.call(Act::Query, SLOW_REQUEST_TIMEOUT, |docker| async move {
            docker.remove_image(name, None::<query::RemoveImageOptions>, None).await
        });
        match removed.await {
            Ok(_) | Err(Error::NoImage(_)) => Ok(()),
            Err(error) => Err(error),
        }
    }
}

//! Brings cluster images to this node: their blobs into the blob store, and the images into the engine.

use std::fs::File;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use swarm_domain::cluster_image::blob_store::{BlobStoreError, blob_transfer_timeout};
use swarm_domain::cluster_image::{BlobDescriptor, ClusterImageReference, ImageContent};
use swarm_domain::container::RegistryAuth;
use swarm_runtime::{ClusterImageSource, Error};
use swarm_transport::{Tunnel, receive_blob_frame, send_blob_response};
use swarm_wire::node::blob_frame::Kind as Frame;
use swarm_wire::node::{ImageRequest, LineFrame, LineHead, NeededImage};

use super::BlobService;
use super::locks::KeyedLocks;
use super::store::BlobRetention;
use crate::describe::images::PULL_IDLE_TIMEOUT;

/// How long a fetch waits for the agent to have a session with a manager.
const SESSION_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout for a manager's description of an image.
const CONTENT_TIMEOUT: Duration = Duration::from_secs(10);

/// Fetches the cluster images that this node's tasks name. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct ClusterImageFetcher {
    pub(crate) blobs: BlobService,
    /// The running pulls by image. A failed pull leaves its error for the tasks that have waited for it.
    pulls: Arc<KeyedLocks<String, Option<Error>>>,
}

impl ClusterImageFetcher {
    /// Creates the fetcher, and starts prefetching the images of updates.
    pub(crate) fn start(blobs: BlobService) -> Self {
        let fetcher = Self { blobs, pulls: Arc::default() };
        fetcher.blobs.scope.spawn("prefetches", fetcher.clone().run_prefetches());
        fetcher
    }

    /// Asks a manager for the configs and layers of an image that a task of this node names.
    pub(crate) async fn content(
        &self,
        image: &ClusterImageReference,
    ) -> Result<ImageContent, Error> {
        let described = async {
            let mut tunnel = self.ask_manager(image, String::new()).await?;
            let frame =
                receive_blob_frame(&self.blobs.env, &mut tunnel.from, CONTENT_TIMEOUT).await?;
            let json = if let Frame::ResponseJson(json) = &frame { &json[..] } else { &[] };
            let content = serde_json::from_slice::<ImageContent>(json).ok();
            content.filter(|it| Some(it.digest()) == image.digest).ok_or_else(|| {
                let text = "the manager's description does not match the digest: upgrade this node";
                BlobStoreError::Failed(text.to_owned())
            })
        };
        described.await.map_err(|error| task_error(image, &error))
    }

    /// Opens a blob of an image that a task of this node names, after fetching it from another node if necessary. The
    /// file is verified against the digest, is positioned at its start, and stays readable if the store removes the blob.
    pub(crate) async fn blob(
        &self,
        image: &ClusterImageReference,
        blob: BlobDescriptor,
    ) -> Result<File, Error> {
        let fetched = async {
            let _lock = self.blobs.downloads.lock(blob.digest).await;
            if let Some(file) = self.blobs.on_disk(move |store| store.open_verified(blob)).await? {
                return Ok(file);
            }
            let mut tunnel = self.ask_manager(image, blob.digest.to_string()).await?;
            let file = self.blobs.receive(&mut tunnel, blob, BlobRetention::Cached).await?;
            send_blob_response(&tunnel.to, Ok(())).await;
            Ok(file)
        };
        fetched.await.map_err(|error: BlobStoreError| task_error(image, &error))
    }

    /// Makes sure that the engine has an image, be it a cluster image or one of a registry.
    pub(crate) async fn pull(&self, image: &str, auth: Option<&RegistryAuth>) -> Result<(), Error> {
        match ClusterImageReference::parse(image) {
            Ok(None) => self.blobs.runtime.pull(image, auth, PULL_IDLE_TIMEOUT).await,
            Ok(Some(image)) => self.pull_cluster_image(image, None).await,
            Err(error) => Err(Error::Permanent(error.to_string())),
        }
    }

    /// Makes sure that the engine has an image that a manager has described, although no task of this node may name it.
    pub(crate) async fn pull_needed(&self, image: NeededImage) -> Result<(), Error> {
        if let Ok(Some(reference)) = ClusterImageReference::parse(&image.name) {
            let content = serde_json::from_slice(&image.content_json).ok();
            return self.pull_cluster_image(reference, content).await;
        }
        let auth = Some(RegistryAuth::new(image.auth)).filter(|it| !it.expose().is_empty());
        self.pull(&image.name, auth.as_ref()).await
    }

    /// Makes sure that the engine has a cluster image. Without `content`, a manager is asked for it if necessary.
    async fn pull_cluster_image(
        &self,
        image: ClusterImageReference,
        content: Option<ImageContent>,
    ) -> Result<(), Error> {
        let name = image.engine_name().ok_or_else(|| {
            Error::Permanent(format!(
                "image {image} has no digest: update the service with --image"
            ))
        })?;
        let mut failure = self.pulls.lock(name.clone()).await;
        if let Some(error) = &*failure {
            return Err(error.clone());
        }
        let runtime = &self.blobs.runtime;
        let pulled = async {
            if runtime.has_image(&name).await? {
                return Ok(());
            }
            let content = match content {
                Some(content) => content,
                None => self.content(&image).await?,
            };
            // The engine reports no progress while this node fetches a blob.
            let largest = content.blobs().iter().map(|blob| blob.size).max().unwrap_or_default();
            let source = Arc::new(FetchedImage { fetcher: self.clone(), image, content });
            runtime.pull_cluster_image(&name, source, blob_transfer_timeout(largest)).await
        };
        pulled.await.inspect_err(|error| *failure = Some(error.clone()))
    }

    /// Asks the manager of this node's session for a blob of an image, or for its content if `blob` is empty.
    async fn ask_manager(
        &self,
        image: &ClusterImageReference,
        blob: String,
    ) -> Result<Tunnel, BlobStoreError> {
        let BlobService { env, channels, link, .. } = &self.blobs;
        let mut connected = channels.session.connected.subscribe();
        let session = async { *connected.wait_for(Option::is_some).await.ok()? };
        let manager = env.clock.timeout(SESSION_TIMEOUT, session).await.ok().flatten();
        let manager = manager.ok_or_else(|| {
            BlobStoreError::Interrupted("this node has no connection to a manager".to_owned())
        })?;
        let image = Some(ImageRequest { image: image.to_string(), blob });
        let head = Some(LineHead { image, ..LineHead::default() });
        let opened = link.fetch_image(manager, LineFrame { head, ..LineFrame::default() }).await;
        opened.map_err(|error| BlobStoreError::Interrupted(error.to_string()))
    }
}

/// A cluster image whose blobs are fetched when the engine asks for them.
#[derive(Debug)]
struct FetchedImage {
    fetcher: ClusterImageFetcher,
    image: ClusterImageReference,
    content: ImageContent,
}

impl ClusterImageSource for FetchedImage {
    fn content(&self) -> &ImageContent {
        &self.content
    }

    fn open_blob(&self, blob: BlobDescriptor) -> BoxFuture<'_, Result<File, Error>> {
        Box::pin(self.fetcher.blob(&self.image, blob))
    }
}

/// Converts the error of a fetch to that of a task. A task outlasts the loss of its manager, and then resumes the fetch.
fn task_error(image: &ClusterImageReference, error: &BlobStoreError) -> Error {
    let text = format!("cannot fetch image {}: {error}", image.repository);
    match error {
        BlobStoreError::Interrupted(_) => Error::Unreachable(text),
        BlobStoreError::Mismatch(_)
        | BlobStoreError::DiskFull(_)
        | BlobStoreError::NoSource(_)
        | BlobStoreError::Failed(_) => Error::Permanent(text),
    }
}

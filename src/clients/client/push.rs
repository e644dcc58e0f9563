//! Pushes images to the cluster's own store, and uploads only the layers that the cluster lacks.
//!
//! ```text
//! docker image inspect ─▶ diff IDs ─▶ lookup ─▶ docker save ─▶ extract, gzip ─▶ spool ─▶ upload ─▶ commit
//! ```
//!
//! A thread reads the archive and compresses the missing layers into a temporary file, while earlier layers are uploaded.
//! No archive is read if the cluster has everything, and reading stops after the last missing blob. Where the engine can, it
//! pushes the missing blobs to this process instead (`loopback_registry`).

mod archive;
mod content_digest;
mod directory_image;
mod documents;
mod extract;
mod gzip;
mod legacy_layers;
pub mod local_docker;
mod loopback_registry;
mod spool;
#[cfg(test)]
mod tests;
mod upload;
mod zstd;

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context as _;
use futures::future::try_join;
use tokio::sync::mpsc;

pub use self::archive::ImageArchive;
pub(crate) use self::directory_image::DirectoryImage;
use self::extract::BlobExtractor;
use swarm_api_types::cluster_images::{BlobLookupRequest, CommitImageRequest};
use swarm_domain::cluster_image::{
    BlobDescriptor, ClusterImageReference, ContentDigest, ImageContent, ImageLayer, ImagePlatform,
    ImageRepository, PlatformImage,
};

use self::local_docker::LocalDocker;
use self::spool::SpooledBlob;
use self::upload::BlobUploader;
use super::Client;
use super::observer::ClientWithOutputObserver;

/// The capacity of the queue from the reading thread to the uploads, which take each blob from it at once.
const BLOB_QUEUE_CAPACITY: usize = 4;
/// The size of the layers in the cluster from which a push is faster than `docker save`, which needs fewer commands.
const MIN_SKIPPED_BYTES: u64 = 8 << 20;

/// An image that is to be stored in the cluster under a name.
#[derive(Clone, Debug)]
pub struct ImagePush {
    pub repository: ImageRepository,
    pub tag: Option<String>,
    pub platforms: Vec<SourceImage>,
}

/// An image for one platform that is outside the cluster.
#[derive(Clone, Debug)]
pub struct SourceImage {
    origin: ImageOrigin,
    /// The image's ID: the digest of its config, its manifest or its index, depending on the engine's image store.
    id: ContentDigest,
    /// The digest that the image's config probably has. The config is read from the origin if the cluster lacks that blob.
    config_digest: ContentDigest,
    pub platform: ImagePlatform,
    /// The digests of the uncompressed layers, from the base upwards.
    diff_ids: Vec<ContentDigest>,
}

impl SourceImage {
    /// Returns a digest that is equal for images with equal files and settings, whenever they were built. It is known only
    /// for an image in an archive.
    pub(crate) async fn content_digest(&self) -> Option<ContentDigest> {
        match &self.origin {
            ImageOrigin::Archive(archive) => archive.content_digest(self.clone()).await,
            ImageOrigin::Engine(..) => None,
        }
    }
}

/// Where the config and the layers of a [`SourceImage`] are read from.
#[derive(Clone, Debug)]
enum ImageOrigin {
    Engine(LocalDocker, EngineExport),
    Archive(ImageArchive),
}

/// The best way in which an engine can export an image.
#[derive(Clone, Copy, Debug)]
enum EngineExport {
    /// `docker save`, which exports every layer.
    Save,
    /// `docker push` to this process, which leaves out the layers that the cluster has.
    Push,
}

/// The configs and layers that the cluster has, or that are being uploaded.
#[derive(Debug, Default)]
struct AvailableBlobs {
    /// The layers by their diff IDs.
    layers: BTreeMap<ContentDigest, ImageLayer>,
    /// The configs by the ID and platform of their images.
    configs: BTreeMap<(ContentDigest, ImagePlatform), BlobDescriptor>,
}

impl AvailableBlobs {
    fn config_of(&self, image: &SourceImage) -> Option<BlobDescriptor> {
        self.configs.get(&(image.id, image.platform.clone())).copied()
    }

    fn add_config(&mut self, image: &SourceImage, config: BlobDescriptor) {
        self.configs.insert((image.id, image.platform.clone()), config);
    }

    /// Returns the descriptors of an image's blobs; `None` if one of them is not available.
    fn describe(&self, image: &SourceImage) -> Option<PlatformImage> {
        let layers = image.diff_ids.iter().map(|diff_id| self.layers.get(diff_id).copied());
        Some(PlatformImage {
            platform: image.platform.clone(),
            config: self.config_of(image)?,
            layers: layers.collect::<Option<_>>()?,
        })
    }
}

/// Stores images in the cluster, and returns their references with digests, in the same order. All repositories must belong
/// to the same stack, because the cluster shares blobs only within a stack.
pub async fn push_images(
    session: &mut ClientWithOutputObserver<'_>,
    pushes: &[ImagePush],
) -> anyhow::Result<Vec<ClusterImageReference>> {
    let Some(first) = pushes.first() else { return Ok(Vec::new()) };
    let images: Vec<SourceImage> = pushes.iter().flat_map(|it| it.platforms.clone()).collect();
    let mut available = AvailableBlobs::default();
    for push in pushes {
        look_up(session.client, push, &mut available).await?;
    }
    let known_layers = available.layers.len();
    let uploader = BlobUploader::new(session.client, &first.repository);
    let (sender, receiver) = mpsc::channel(BLOB_QUEUE_CAPACITY);
    let push = async {
        let read = read_missing_blobs(&images, available, sender);
        let (available, ()) = try_join(read, uploader.upload_all(receiver)).await?;
        let mut references = Vec::new();
        for push in pushes {
            let platforms: Option<_> =
                push.platforms.iter().map(|image| available.describe(image)).collect();
            let content = ImageContent { platforms: platforms.context("a blob was not read")? };
            let (repository, tag) = (push.repository.clone(), push.tag.clone());
            references
                .push(uploader.commit(CommitImageRequest { repository, tag, content }).await?);
        }
        Ok((references, available.layers.len()))
    };
    let (references, layers) = uploader.show_progress(session.out, push).await?;
    let names: Vec<&str> = pushes.iter().map(|it| it.repository.as_str()).collect();
    session.out.note(format_args!(
        "Pushed {}: {} of {layers} layers uploaded, {}",
        names.join(", "),
        layers - known_layers,
        swarm_values::units::human_size(uploader.sent_bytes())
    ))?;
    Ok(references)
}

/// Asks the cluster for the configs and layers of an image that are not known to be available, and adds those that it has.
async fn look_up(
    client: &Client,
    push: &ImagePush,
    available: &mut AvailableBlobs,
) -> anyhow::Result<()> {
    let images = &push.platforms;
    if images.iter().all(|image| available.describe(image).is_some()) {
        return Ok(());
    }
    let mut diff_ids: BTreeSet<_> = images.iter().flat_map(|it| it.diff_ids.clone()).collect();
    diff_ids.retain(|diff_id| !available.layers.contains_key(diff_id));
    let request = BlobLookupRequest {
        repository: push.repository.clone(),
        diff_ids: diff_ids.into_iter().collect(),
        configs: images.iter().map(|it| it.config_digest).collect(),
    };
    let response = client.look_up_blobs(&request).await?;
    available.layers.extend(response.layers.into_iter().map(|layer| (layer.diff_id, layer)));
    for image in images {
        if let Some(config) = response.configs.iter().find(|it| it.digest == image.config_digest) {
            available.add_config(image, *config);
        }
    }
    Ok(())
}

/// Reads the blobs that are not available from the images' origins, and sends them to `uploads`. The images of the local
/// engine are saved together, so that their common layers are exported once.
async fn read_missing_blobs(
    images: &[SourceImage],
    mut available: AvailableBlobs,
    uploads: mpsc::Sender<SpooledBlob>,
) -> anyhow::Result<AvailableBlobs> {
    for image in images {
        available = read_pushed_blobs(image, available, &uploads).await?;
    }
    for image in images {
        if available.describe(image).is_some() {
            continue;
        }
        available = match &image.origin {
            ImageOrigin::Archive(archive) => {
                let extractor =
                    BlobExtractor::new(vec![image.clone()], available, uploads.clone())?;
                archive.extract(extractor).await?
            }
            ImageOrigin::Engine(docker, _) => {
                let is_wanted = |it: &&SourceImage| {
                    matches!(it.origin, ImageOrigin::Engine(..)) && available.describe(it).is_none()
                };
                let wanted: Vec<_> = images.iter().filter(is_wanted).cloned().collect();
                let ids = wanted.iter().map(|it| it.id).collect();
                docker.save(&ids, BlobExtractor::new(wanted, available, uploads.clone())?).await?
            }
        };
    }
    Ok(available)
}

/// Reads the missing blobs of an image from a push, if its engine can do that and it saves time. What is still missing
/// afterwards, for whatever reason, is left to `docker save`.
async fn read_pushed_blobs(
    image: &SourceImage,
    available: AvailableBlobs,
    uploads: &mpsc::Sender<SpooledBlob>,
) -> anyhow::Result<AvailableBlobs> {
    let ImageOrigin::Engine(docker, EngineExport::Push) = &image.origin else {
        return Ok(available);
    };
    // Layers that are still being uploaded count, too.
    let known: Vec<_> =
        image.diff_ids.iter().filter_map(|it| available.layers.get(it)).copied().collect();
    if available.describe(image).is_some()
        || known.iter().map(|it| it.blob.size).sum::<u64>() < MIN_SKIPPED_BYTES
    {
        return Ok(available);
    }
    let blobs = match docker.push(image.id, known).await {
        Ok(blobs) => blobs,
        Err(error) => {
            tracing::debug!(error = format!("{error:#}"), "the engine cannot push to this process");
            return Ok(available);
        }
    };
    let mut extractor = BlobExtractor::new(vec![image.clone()], available, uploads.clone())?;
    spool::on_thread(move || extractor.read_blobs(&blobs).map(|()| extractor.into_available()))
        .await
}

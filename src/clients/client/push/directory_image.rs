//! Images of one layer that the client writes itself, such as the files that travel with a deployment.

use std::io::{self, Write};

use anyhow::Context as _;
use serde_json::json;
use swarm_api_types::cluster_images::{BlobLookupRequest, CommitImageRequest};
use swarm_domain::cluster_image::{
    ClusterImageReference, ImageContent, ImageLayer, ImagePlatform, ImageRepository, PlatformImage,
};

use super::gzip::LayerCompressor;
use super::spool::{SpoolFile, SpooledBlob, on_thread};
use super::upload::BlobUploader;
use crate::Client;
use crate::observer::ClientWithOutputObserver;

/// The operating system and architecture of an image that holds only data, as BuildKit names them for its attestations.
const NO_PLATFORM: &str = "unknown";

/// An image of one layer that is ready to be pushed. Equal tar archives give equal digests.
#[derive(Debug)]
pub(crate) struct DirectoryImage {
    repository: ImageRepository,
    content: ImageContent,
    /// The blobs that the cluster lacks.
    missing: Vec<SpooledBlob>,
}

impl DirectoryImage {
    /// Compresses the tar archive that `write_tar` writes, on another thread, and asks the cluster whether it has that layer.
    /// Nothing is uploaded.
    pub(crate) async fn new(
        client: &Client,
        repository: ImageRepository,
        write_tar: impl FnOnce(&mut dyn Write) -> io::Result<()> + Send + 'static,
    ) -> anyhow::Result<Self> {
        let (layer, layer_blob, config) = on_thread(move || {
            let mut spool = SpoolFile::create()?;
            let mut compressor = LayerCompressor::new(spool.append())?;
            write_tar(&mut compressor)?;
            let (layer, blob) = compressor.finish()?;
            let config = json!({
                "architecture": NO_PLATFORM,
                "config": {},
                "os": NO_PLATFORM,
                "rootfs": { "diff_ids": [layer.diff_id], "type": "layers" },
            });
            Ok((layer, blob, spool.append_config(config.to_string().as_bytes())?))
        })
        .await?;
        let lookup = BlobLookupRequest {
            repository: repository.clone(),
            diff_ids: vec![layer.diff_id],
            configs: vec![config.descriptor.digest],
        };
        let known = client.look_up_blobs(&lookup).await?;
        // Another release may have compressed the same archive to other bytes.
        let known_layer: Option<ImageLayer> = known.layers.first().copied();
        let platform = ImagePlatform {
            os: NO_PLATFORM.to_owned(),
            architecture: NO_PLATFORM.to_owned(),
            variant: String::new(),
        };
        let layers = vec![known_layer.unwrap_or(layer)];
        let image = PlatformImage { platform, config: config.descriptor, layers };
        let missing = [
            known_layer.is_none().then_some(layer_blob),
            known.configs.is_empty().then_some(config),
        ];
        Ok(Self {
            repository,
            content: ImageContent { platforms: vec![image] },
            missing: missing.into_iter().flatten().collect(),
        })
    }

    /// Returns the reference, with its digest, that the image has once it is pushed.
    pub(crate) fn reference(&self) -> ClusterImageReference {
        let digest = Some(self.content.digest());
        ClusterImageReference { repository: self.repository.clone(), tag: None, digest }
    }

    /// Uploads the blobs that the cluster lacks, stores the image, and returns its reference.
    pub(crate) async fn push(
        self,
        session: &mut ClientWithOutputObserver<'_>,
    ) -> anyhow::Result<ClusterImageReference> {
        let Self { repository, content, missing } = self;
        let uploader = BlobUploader::new(session.client, &repository);
        let push = async {
            for blob in missing {
                uploader.add(blob).await?;
            }
            let repository = repository.clone();
            uploader.commit(CommitImageRequest { repository, tag: None, content }).await
        };
        let pushed = uploader.show_progress(session.out, push).await;
        pushed.with_context(|| format!("cannot push image {repository}"))
    }
}

//! Builds images on the cluster's build nodes, for deployments from git.

mod context;
mod dockerfile;
mod dockerignore;

use std::fs::File;
use std::io::{self, Write as _};

use anyhow::{Context as _, ensure};
use futures::future::BoxFuture;
use http_body_util::BodyExt as _;
use swarm_domain::cluster_image::{ContentDigest, ContentHasher};
use swarm_manifest::BuildSpec;
use swarm_values::units;

use self::context::BuildContextFiles;
use super::{BuildRequest, ImageBuilder};
use crate::extensions::git_sources::ClusterBuildRequest;
use crate::observer::ClientWithOutputObserver;
use crate::os;
use crate::push::{ImageArchive, SourceImage};

/// An image builder that sends each build context to a manager, which has it built on a node that an admin has chosen.
#[derive(Debug)]
pub struct RemoteImageBuilder {
    pub stack: String,
    /// The number of bytes that the archives of further images may take on this machine's disk.
    pub bytes_left: u64,
}

/// A writer that only computes the digest of its input.
struct DigestWriter(ContentHasher);

impl io::Write for DigestWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.update(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl ImageBuilder for RemoteImageBuilder {
    fn input_digest(&self, spec: &BuildSpec) -> anyhow::Result<Option<ContentDigest>> {
        let mut digest = DigestWriter(ContentHasher::default());
        serde_json::to_writer(&mut digest, &(&spec.args, &spec.target, &spec.labels))?;
        BuildContextFiles::of(spec)?.write_archive(&mut digest, 0)?;
        Ok(Some(digest.0.finish()))
    }

    fn build<'a>(
        &'a mut self,
        session: &'a mut ClientWithOutputObserver<'_>,
        request: BuildRequest<'a>,
    ) -> BoxFuture<'a, anyhow::Result<SourceImage>> {
        Box::pin(async move {
            let BuildRequest { repository, spec, platform } = request;
            session.out.line(format_args!("Building image {}", repository.as_str()))?;
            // The process of a git job has a temporary directory of its own.
            let path = std::env::temp_dir().join("build.tar");
            // Web servers derive cache validators from the times of files, so the times must change with the content.
            let now = os::now().0 / 1_000_000_000;
            BuildContextFiles::of(spec)?.write_archive(File::create(&path)?, now)?;
            let context = File::open(&path)?;
            std::fs::remove_file(&path)?;
            let build = ClusterBuildRequest {
                stack: &self.stack,
                architecture: &platform.architecture,
                dockerfile: context::DOCKERFILE_NAME,
                spec,
            };
            let mut archive = session.client.build_in_cluster(build, context).await?;
            let mut file = File::create(&path)?;
            let limit = units::human_size(self.bytes_left);
            while let Some(frame) = archive.frame().await {
                let bytes = frame.context("the image's transfer from its build node has failed")?;
                let bytes = bytes.into_data().unwrap_or_default();
                self.bytes_left = self.bytes_left.checked_sub(u64::try_from(bytes.len())?).with_context(|| {
                    format!("the image exceeds the {limit} that the leader's disk can spare: free some space there")
                })?;
                file.write_all(&bytes)?;
            }
            let archive = ImageArchive::open(path.clone()).await?;
            std::fs::remove_file(&path)?;
            let mut images = archive.image(None)?;
            images.retain(|image| image.platform.architecture == platform.architecture);
            ensure!(images.len() == 1, "the build has made no image for {}", platform.architecture);
            Ok(images.remove(0))
        })
    }
}

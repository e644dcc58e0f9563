//! Builds images on the cluster's build nodes, for deployments from git.

mod buildkit_syntax;
mod context;
mod dockerfile;
mod dockerignore;
mod sources;

use std::fs::File;
use std::io::{self, Write as _};
use std::path::Path;

use anyhow::{Context as _, bail, ensure};
use futures::future::BoxFuture;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use swarm_domain::cluster_image::{ContentDigest, ContentHasher};
use swarm_manifest::BuildSpec;
use swarm_values::units;

use self::context::BuildContextFiles;
use self::sources::CopiedPaths;
use super::{BuildRequest, ImageBuilder};
use crate::extensions::git_sources::{BuilderKind, ClusterBuildRequest, ClusterBuildResponse};
use crate::observer::ClientWithOutputObserver;
use crate::push::{ImageArchive, SourceImage};
use crate::{Client, os};

/// The maximum number of nodes on which one image is tried.
const MAX_ATTEMPTS: usize = 3;

/// An image builder that sends each build context to a manager, which has it built on a node that an admin has chosen.
#[derive(Debug)]
pub struct RemoteImageBuilder {
    pub stack: String,
    pub kind: BuilderKind,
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

impl RemoteImageBuilder {
    /// Builds an image from the archive `context`, and writes its archive to `image`. A failure may be the node's, such as
    /// a full disk or a missing network, and a step's exit status does not tell. So the next node is tried after any.
    async fn build_on_any_node(
        &mut self,
        client: &Client,
        request: BuildRequest<'_>,
        dockerfile: &str,
        context: &Path,
        image: &Path,
    ) -> anyhow::Result<()> {
        let mut failures = Vec::new();
        while failures.len() < MAX_ATTEMPTS {
            let build = ClusterBuildRequest {
                stack: &self.stack,
                architecture: &request.platform.architecture,
                dockerfile,
                builder: self.kind,
                spec: request.spec,
                is_retry: !failures.is_empty(),
            };
            let failure = match client.build_in_cluster(build, File::open(context)?).await {
                Ok(ClusterBuildResponse::Image(archive)) => {
                    match self.download(archive, image).await? {
                        Ok(()) => return Ok(()),
                        Err(error) => {
                            format!("the image's transfer from its build node has failed: {error}")
                        }
                    }
                }
                Ok(ClusterBuildResponse::NoBuilder(reason)) if failures.is_empty() => bail!(reason),
                Ok(ClusterBuildResponse::NoBuilder(_)) => break,
                Err(error) => format!("{error:#}"),
            };
            failures.push(failure);
        }
        bail!(failures.join("\n"))
    }

    /// Writes an image's archive to a file. The inner error is the transfer's, and the outer one this machine's.
    async fn download(
        &mut self,
        mut archive: Incoming,
        path: &Path,
    ) -> anyhow::Result<hyper::Result<()>> {
        let (mut file, mut bytes_left) = (File::create(path)?, self.bytes_left);
        let limit = units::human_size(bytes_left);
        while let Some(frame) = archive.frame().await {
            let bytes = match frame {
                Ok(frame) => frame.into_data().unwrap_or_default(),
                Err(error) => return Ok(Err(error)),
            };
            bytes_left = bytes_left.checked_sub(u64::try_from(bytes.len())?).with_context(|| {
                format!("the image exceeds the {limit} that the leader's disk can spare: free some space there")
            })?;
            file.write_all(&bytes)?;
        }
        self.bytes_left = bytes_left;
        Ok(Ok(()))
    }
}

impl ImageBuilder for RemoteImageBuilder {
    fn input_digests(&self, spec: &BuildSpec) -> anyhow::Result<Vec<ContentDigest>> {
        let files = BuildContextFiles::of(spec, self.kind)?;
        let digest = |selected: &CopiedPaths| {
            let mut digest = DigestWriter(ContentHasher::default());
            serde_json::to_writer(&mut digest, &(&spec.args, &spec.target, &spec.labels))?;
            if files.dockerfile_name() != context::DOCKERFILE_NAME {
                digest.write_all(files.dockerfile_name().as_bytes())?;
            }
            files.write_archive(&mut digest, selected, 0)?;
            Ok(digest.0.finish())
        };
        // Releases with format 5 have recorded the digest of the whole context.
        [files.copied_paths(), CopiedPaths::everything()].iter().map(digest).collect()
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
            let [context, path] =
                ["context.tar", "image.tar"].map(|it| std::env::temp_dir().join(it));
            // Web servers derive cache validators from the times of files, so the times must change with the content.
            let now = os::now().0 / 1_000_000_000;
            let files = BuildContextFiles::of(spec, self.kind)?;
            files.write_archive(File::create(&context)?, &CopiedPaths::everything(), now)?;
            self.build_on_any_node(
                session.client,
                request,
                files.dockerfile_name(),
                &context,
                &path,
            )
            .await?;
            std::fs::remove_file(&context)?;
            let archive = ImageArchive::open(path.clone()).await.context(
                "the build node has exported an incomplete image, as Docker Engine before 28 can with the containerd image \
                 store: upgrade its engine, or choose another build node",
            )?;
            std::fs::remove_file(&path)?;
            let mut images = archive.image(None)?;
            images.retain(|image| image.platform.architecture == platform.architecture);
            ensure!(images.len() == 1, "the build has made no image for {}", platform.architecture);
            Ok(images.remove(0))
        })
    }
}

#[cfg(all(test, unix))]
mod tests {
    use swarm_manifest::BuildContext;

    use super::*;
    use crate::stack::tests::stack;

    #[test]
    fn only_the_files_that_the_dockerfile_reads_are_inputs_of_a_build() {
        let directory = tempfile::tempdir().unwrap();
        let mut spec = stack("services: {web: {build: .}}").services["web"].builds["web"].clone();
        spec.context = BuildContext::Directory(directory.path().to_owned());
        let builder =
            RemoteImageBuilder { stack: String::new(), kind: BuilderKind::Classic, bytes_left: 0 };
        let digest_with = |name: &str, text: &str| {
            std::fs::write(directory.path().join(name), text).unwrap();
            builder.input_digests(&spec).unwrap()[0]
        };
        digest_with("Dockerfile", "FROM a\nCOPY page link* /www/\n");
        let first = digest_with("page", "1");
        assert_eq!(digest_with("README", "1"), first);
        assert_ne!(digest_with("page", "2"), first);
        std::os::unix::fs::symlink("README", directory.path().join("link")).unwrap();
        assert_ne!(digest_with("README", "2"), digest_with("README", "3"));
    }
}

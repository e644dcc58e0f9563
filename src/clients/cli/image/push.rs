//! `swarm image push`: stores an image of this machine in the cluster.

use std::path::PathBuf;

use anyhow::{Context as _, bail};
use clap::Args;
use swarm_client::filters::FilterArgs;
use swarm_client::observer::ClientWithOutputObserver;
use swarm_client::push::local_docker::LocalDocker;
use swarm_client::push::{self, ImageArchive, ImagePush, SourceImage};
use swarm_client::stack::build::platforms;
use swarm_domain::cluster_image::reference::CLUSTER_REGISTRY;
use swarm_domain::cluster_image::{ClusterImageReference, ImagePlatform, ImageRepository};
use swarm_values::UsageError;

use crate::command_context::CommandContext;
use crate::service::follow::ConsoleObserver;

/// The arguments of `swarm image push`.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm image push web:1.4 shop/web:1.4
  swarm image push --input web.tar shop/web
  swarm service create --name web \"$(swarm image push web)\"

Uploads only the layers that the cluster lacks, and prints the name by which services use the image.
Run the command again to resume an interrupted upload.")]
pub(crate) struct PushImageArgs {
    /// An image of this machine's Docker Engine, or of the archive
    #[arg(value_name = "IMAGE", required_unless_present = "input")]
    image: Option<String>,
    /// Name in the cluster; deployers must begin it with their stack, as in shop/web [default: IMAGE without its registry]
    #[arg(value_name = "NAME[:TAG]")]
    name: Option<String>,
    /// Read the image from an archive of `docker save`, or from standard input for "-"
    #[arg(short, long, value_name = "FILE")]
    input: Option<PathBuf>,
    /// Suppress progress output
    #[arg(short, long)]
    quiet: bool,
}

impl PushImageArgs {
    /// Pushes the image and prints its reference.
    pub(crate) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        let Self { image, name, input, quiet } = self;
        let name = name.or_else(|| image.as_deref().map(without_registry));
        let mut destination = name.as_deref().map(parse_destination).transpose()?;
        ctx.client.check_cluster_version().await?;
        let needed =
            platforms::of_nodes(&ctx.client.list_nodes(&FilterArgs::default()).await?, None)?;
        let platforms = if let Some(path) = input {
            let archive = ImageArchive::open(path).await?;
            if destination.is_none() {
                let name = archive.only_name().map(without_registry);
                destination = name.as_deref().map(parse_destination).transpose()?;
            }
            archive.image(image.as_deref())?
        } else {
            read_from_engine(&image.unwrap_or_default(), &needed).await?
        };
        let Some((repository, tag)) = destination else {
            let text = "the archive's image has no name: give it one, as in `swarm image push \
                        --input FILE shop/web`";
            bail!(UsageError(text.to_owned()));
        };
        for platform in needed.iter().filter(|it| !covers(&platforms, it)) {
            ctx.out.note(format_args!(
                "the image is not built for {platform}, so the nodes of that platform cannot run it"
            ))?;
        }
        let screen = (!quiet).then(|| ctx.out.screen());
        let mut console = ConsoleObserver::new(&mut ctx.out, screen);
        let mut session = ClientWithOutputObserver { client: &ctx.client, out: &mut console };
        let pushes = [ImagePush { repository, tag: Some(tag), platforms }];
        for reference in push::push_images(&mut session, &pushes).await? {
            ctx.out.line(reference)?;
        }
        Ok(())
    }
}

/// Returns an image of the local engine for its default platform, and for the needed platforms that the engine has, too.
async fn read_from_engine(
    name: &str,
    needed: &[ImagePlatform],
) -> anyhow::Result<Vec<SourceImage>> {
    let docker = LocalDocker::find().await?;
    let image = docker.image(name).await.with_context(|| format!("cannot read image {name}"))?;
    let mut images = vec![image.clone()];
    for platform in needed {
        if !covers(&images, platform) {
            images.extend(docker.other_platform(&image, platform).await);
        }
    }
    Ok(images)
}

fn covers(images: &[SourceImage], platform: &ImagePlatform) -> bool {
    let mut platforms = images.iter().map(|image| &image.platform);
    platforms.any(|it| it.os == platform.os && it.architecture == platform.architecture)
}

/// Returns an image's name without its registry and its digest.
fn without_registry(image: &str) -> String {
    let name = image.split('@').next().unwrap_or_default();
    match name.split_once('/') {
        Some((host, rest)) if host.contains(['.', ':']) || host == "localhost" => rest.to_owned(),
        Some(_) | None => name.to_owned(),
    }
}

/// Parses `NAME[:TAG]`, which may begin with the cluster's registry.
fn parse_destination(text: &str) -> anyhow::Result<(ImageRepository, String)> {
    let prefix = format!("{CLUSTER_REGISTRY}/");
    let full = format!("{prefix}{}", text.strip_prefix(&prefix).unwrap_or(text));
    let reference = ClusterImageReference::parse(&full).map_err(|it| UsageError(it.to_string()))?;
    match reference.filter(|it| it.digest.is_none() && it.repository.as_str() != "sha256") {
        Some(ClusterImageReference { repository, tag, .. }) => {
            Ok((repository, tag.unwrap_or_else(|| "latest".to_owned())))
        }
        None => bail!(UsageError(format!(
            "{text} cannot be the name of an image in the cluster: add a name without a digest, \
             such as shop/web:1"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_in_the_cluster_defaults_to_the_image_without_its_registry() {
        for (image, expected) in [
            ("web", Some("web:latest")),
            ("localhost:5000/shop/web:1", Some("shop/web:1")),
            ("acme/web:2@sha256:00", Some("acme/web:2")),
            ("sha256:06c3ec88", None),
            ("Web", None),
        ] {
            let destination = parse_destination(&without_registry(image)).ok();
            let name = destination.map(|(repository, tag)| format!("{repository}:{tag}"));
            assert_eq!(name.as_deref(), expected, "{image}");
        }
    }
}

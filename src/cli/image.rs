//! `swarm image`: lists and prunes the images on all nodes.

use anyhow::bail;
use clap::{Args, Subcommand};

use super::os;
use super::shell::Shell;
use super::text::table::align;
use super::text::units::human_size;
use crate::api_types::images::{ImageList, ListedImage, RemoveImageRequest, UnreachableNode};

/// The subcommands of `swarm image`, which list and prune the images on all nodes.
#[derive(Clone, Debug, Subcommand)]
pub(crate) enum ImageCommand {
    /// List the images on all nodes
    #[command(
        visible_alias = "list",
        after_help = "Examples:
  swarm image ls
  swarm image ls --node host-2"
    )]
    Ls(ListImagesArgs),
    /// Remove images that no container or service uses, on all nodes
    #[command(after_help = "Examples:
  swarm image prune
  swarm image prune --node host-2 --force
  swarm update --clean-above 85     prune automatically when a node's disk usage exceeds 85%

Images that a rollback needs and images that were built on a node are kept.")]
    Prune(PruneImagesArgs),
}

/// The arguments of `swarm image ls`.
#[derive(Args, Clone, Debug)]
pub(crate) struct ListImagesArgs {
    /// Only list the images on this node
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
}

/// The arguments of `swarm image prune`.
#[derive(Args, Clone, Debug)]
pub(crate) struct PruneImagesArgs {
    /// Only remove images on this node
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
    /// Do not prompt for confirmation
    #[arg(short, long)]
    force: bool,
}

fn display_name(image: &ListedImage) -> String {
    match image.names.first() {
        Some(name) => name.clone(),
        None => image.id.trim_start_matches("sha256:").chars().take(12).collect(),
    }
}

impl ImageCommand {
    /// Lists or removes images.
    pub(crate) async fn run(self, shell: &mut Shell) -> anyhow::Result<()> {
        match self {
            Self::Ls(args) => {
                let images = list_images(shell, args.node.as_deref()).await?;
                let mut text = "NODE\tIMAGE\tSIZE\tNEEDED BY\n".to_owned();
                for image in &images {
                    let size = human_size(image.size);
                    let need = match image.need.as_deref() {
                        Some("built") => "nobody (kept because it was built on that node)",
                        Some(need) => need,
                        None => "nobody",
                    };
                    text.push_str(&format!(
                        "{}\t{}\t{size}\t{need}\n",
                        image.hostname,
                        display_name(image)
                    ));
                }
                Ok(shell.out.text(align(&text))?)
            }
            Self::Prune(args) => prune(shell, &args).await,
        }
    }
}

async fn list_images(shell: &mut Shell, node: Option<&str>) -> anyhow::Result<Vec<ListedImage>> {
    let ImageList { images, silent } = shell.client.list_images(node).await?;
    for UnreachableNode { hostname, error } in silent {
        shell.out.note(format_args!("skipped node {hostname}: {error}"))?;
    }
    Ok(images)
}

async fn prune(shell: &mut Shell, args: &PruneImagesArgs) -> anyhow::Result<()> {
    let mut images = list_images(shell, args.node.as_deref()).await?;
    images.retain(|image| image.need.is_none());
    if images.is_empty() {
        return Ok(shell.out.line("no unused images")?);
    }
    if !args.force {
        for image in &images {
            let size = human_size(image.size);
            shell.out.line(format_args!("{}: {} ({size})", image.hostname, display_name(image)))?;
        }
        let many = if images.len() == 1 { "" } else { "s" };
        shell.out.text(format_args!("Remove {} image{many}? [y/N] ", images.len()))?;
        if !os::read_confirmation() {
            bail!("nothing was removed");
        }
    }
    let (mut removed, mut failed) = (0, Vec::new());
    for image in &images {
        let request = RemoveImageRequest { node: image.node.clone(), image: image.id.clone() };
        match shell.client.remove_image(&request).await {
            Ok(()) => removed += 1,
            Err(error) => {
                failed.push(format!("{}: {}: {error}", image.hostname, display_name(image)))
            }
        }
    }
    shell.out.line(format_args!("{removed} of {} removed", images.len()))?;
    if failed.is_empty() { Ok(()) } else { bail!("{}", failed.join("\n")) }
}

//! `swarm image`: lists and prunes the images on all nodes.

mod cluster_images;
pub(crate) mod login;
mod push;

use anyhow::bail;
use clap::{Args, Subcommand};
use swarm_api_types::images::{ImageList, ListedImage, RemoveImageRequest, UnreachableNode};

use super::command_context::CommandContext;
use super::os;
use super::text::list::{FilterMatch, ListArgs, ListDefinition};
use super::text::rows::{OutputRow, TableLayout};
use super::text::units::{human_size, short_id};

/// The subcommands of `swarm image`, which list and prune the images on all nodes.
#[derive(Clone, Debug, Subcommand)]
pub(crate) enum ImageCommand {
    /// List the images on all nodes, or those that were pushed to the cluster
    #[command(
        visible_alias = "list",
        after_help = "Examples:
  swarm image ls
  swarm image ls --node host-2
  swarm image ls --cluster"
    )]
    Ls(ListImagesArgs),
    /// Remove images that no container or service uses, on all nodes
    #[command(after_help = "Examples:
  swarm image prune
  swarm image prune --node host-2 --force
  swarm update --clean-above 85     prune automatically when a node's disk usage exceeds 85%

Images that a rollback needs and images that were built or loaded on a node are kept.")]
    Prune(PruneImagesArgs),
    /// Store an image of this machine in the cluster, so that nodes need no registry
    Push(push::PushImageArgs),
    /// Remove images that were pushed to the cluster
    #[command(
        visible_alias = "remove",
        after_help = "Examples:
  swarm image rm shop/web:1

An image that a service or a rollback needs cannot be removed.
An image with several tags loses only the named tag."
    )]
    Rm {
        /// The images, as REPOSITORY, REPOSITORY:TAG or REPOSITORY@DIGEST
        #[arg(required = true, value_name = "IMAGE")]
        images: Vec<String>,
    },
}

/// The arguments of `swarm image ls`.
#[derive(Args, Clone, Debug)]
pub(crate) struct ListImagesArgs {
    /// Only list the images on this node
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
    /// List the images that were pushed to the cluster, with their copies
    #[arg(long, conflicts_with = "node")]
    cluster: bool,
    #[command(flatten)]
    list: ListArgs,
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

const IMAGE_TABLE: TableLayout = TableLayout {
    template: "{{.Node}}\t{{.Image}}\t{{.Size}}\t{{.NeededBy}}",
    headings: &[
        ("ID", "IMAGE ID"),
        ("Node", "NODE"),
        ("Image", "IMAGE"),
        ("Names", "NAMES"),
        ("Size", "SIZE"),
        ("NeededBy", "NEEDED BY"),
        ("Unused", "UNUSED"),
    ],
};

const IMAGE_LIST: ListDefinition = ListDefinition {
    table: IMAGE_TABLE,
    identifier: "{{.ID}}",
    filters: &[
        ("id", FilterMatch::Prefix("ID")),
        ("node", FilterMatch::Exact("Node")),
        ("reference", FilterMatch::Prefix("Names")),
        ("unused", FilterMatch::OneOf("Unused", &["true", "false"])),
    ],
};

fn row(image: &ListedImage) -> OutputRow {
    let need = match image.need.as_deref() {
        Some("built") => "nobody (kept because it was built or loaded on that node)",
        Some("unknown-origin") => "nobody (kept because the swarm has no record of pulling it)",
        Some(need) => need,
        None => "nobody",
    };
    OutputRow::default()
        .with("ID", short_id(image.id.trim_start_matches("sha256:")))
        .with("Node", image.hostname.as_str())
        .with("Image", display_name(image))
        .with("Names", image.names.join(", "))
        .with("Size", human_size(image.size))
        .with("NeededBy", need)
        .with("Unused", image.need.is_none())
}

fn display_name(image: &ListedImage) -> String {
    match image.names.first() {
        Some(name) => name.clone(),
        None => image.id.trim_start_matches("sha256:").chars().take(12).collect(),
    }
}

impl ImageCommand {
    /// Lists or removes images.
    pub(crate) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        match self {
            Self::Ls(args) if args.cluster => cluster_images::list(ctx, &args.list).await,
            Self::Rm { images } => cluster_images::remove(ctx, &images).await,
            Self::Ls(args) => {
                let query = args.list.query(IMAGE_LIST)?;
                let images = list_images(ctx, args.node.as_deref()).await?;
                query.print(&mut ctx.out, images.iter().map(row))
            }
            Self::Push(args) => args.run(ctx).await,
            Self::Prune(args) => prune(ctx, &args).await,
        }
    }
}

async fn list_images(
    ctx: &mut CommandContext,
    node: Option<&str>,
) -> anyhow::Result<Vec<ListedImage>> {
    let ImageList { images, silent } = ctx.client.list_images(node).await?;
    for UnreachableNode { hostname, error } in silent {
        ctx.out.note(format_args!("skipped node {hostname}: {error}"))?;
    }
    Ok(images)
}

async fn prune(ctx: &mut CommandContext, args: &PruneImagesArgs) -> anyhow::Result<()> {
    let mut images = list_images(ctx, args.node.as_deref()).await?;
    images.retain(|image| image.need.is_none());
    if images.is_empty() {
        return Ok(ctx.out.line("no unused images")?);
    }
    if !args.force {
        for image in &images {
            let size = human_size(image.size);
            ctx.out.line(format_args!("{}: {} ({size})", image.hostname, display_name(image)))?;
        }
        let many = if images.len() == 1 { "" } else { "s" };
        ctx.out.text(format_args!("Remove {} image{many}? [y/N] ", images.len()))?;
        if !os::read_confirmation() {
            bail!("nothing was removed");
        }
    }
    let (mut removed, mut failed) = (0, Vec::new());
    for image in &images {
        let request = RemoveImageRequest { node: image.node.clone(), image: image.id.clone() };
        match ctx.client.remove_image(&request).await {
            Ok(()) => removed += 1,
            Err(error) => {
                failed.push(format!("{}: {}: {error}", image.hostname, display_name(image)))
            }
        }
    }
    ctx.out.line(format_args!("{removed} of {} removed", images.len()))?;
    if failed.is_empty() { Ok(()) } else { bail!("{}", failed.join("\n")) }
}

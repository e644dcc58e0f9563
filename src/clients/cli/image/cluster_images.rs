//! `swarm image ls --cluster` and `swarm image rm`: lists and removes the images that the cluster stores.

use swarm_api_types::cluster_images::ListedClusterImage;
use swarm_client::combine_failures;
use swarm_domain::cluster_image::reference::CLUSTER_REGISTRY;

use crate::command_context::CommandContext;
use crate::text::list::{FilterMatch, ListArgs, ListDefinition};
use crate::text::rows::{OutputRow, TableLayout};
use crate::text::units::{human_size, short_id};

const CLUSTER_IMAGE_LIST: ListDefinition = ListDefinition {
    table: TableLayout {
        template: "{{.Repository}}\t{{.Tags}}\t{{.ID}}\t{{.Size}}\t{{.Platforms}}\t{{.Copies}}\t{{.UsedBy}}",
        headings: &[
            ("Repository", "REPOSITORY"),
            ("Tags", "TAGS"),
            ("ID", "DIGEST"),
            ("Reference", "REFERENCE"),
            ("Size", "SIZE"),
            ("Platforms", "PLATFORMS"),
            ("Copies", "COPIES"),
            ("Nodes", "NODES"),
            ("UsedBy", "USED BY"),
            ("PushedAt", "PUSHED AT"),
        ],
    },
    identifier: "{{.Reference}}",
    filters: &[
        ("id", FilterMatch::Prefix("ID")),
        ("node", FilterMatch::Exact("Nodes")),
        ("reference", FilterMatch::Substring("Reference")),
    ],
};

fn row(image: &ListedClusterImage) -> OutputRow {
    let repository = format!("{CLUSTER_REGISTRY}/{}", image.repository);
    let platforms: Vec<_> = image.platforms.iter().map(ToString::to_string).collect();
    OutputRow::default()
        .with("Reference", format!("{repository}@{}", image.digest))
        .with("Repository", repository)
        .with("Tags", image.tags.join(", "))
        .with("ID", short_id(&image.digest.hex()))
        .with("Size", human_size(image.size))
        .with("Platforms", platforms.join(", "))
        .with("Copies", image.holders.len())
        .with("Nodes", image.holders.join(", "))
        .with("UsedBy", image.used_by.join(", "))
        .with("PushedAt", image.pushed_at.as_str())
}

/// Prints the images that the cluster stores.
pub(crate) async fn list(ctx: &mut CommandContext, args: &ListArgs) -> anyhow::Result<()> {
    let query = args.query(CLUSTER_IMAGE_LIST)?;
    let images = ctx.client.list_cluster_images().await?;
    query.print(&mut ctx.out, images.iter().map(row))
}

/// Removes cluster images, whose names may omit the cluster's registry.
pub(crate) async fn remove(ctx: &mut CommandContext, images: &[String]) -> anyhow::Result<()> {
    let (prefix, mut failures) = (format!("{CLUSTER_REGISTRY}/"), Vec::new());
    for image in images {
        let name = format!("{prefix}{}", image.strip_prefix(&prefix).unwrap_or(image));
        match ctx.client.remove_cluster_image(&name).await {
            Ok(()) => {
                ctx.out.changed(image, format_args!("Removed image {image} from the cluster"))?
            }
            Err(error) => failures.push(format!("{error:#}")),
        }
    }
    combine_failures(&failures)
}

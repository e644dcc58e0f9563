//! Lists the images on all nodes and removes unused ones.

use std::collections::BTreeSet;
use std::fmt::Debug;

use futures::StreamExt as _;
use futures::future::BoxFuture;
use swarm_domain::NodeId;
use swarm_domain::access::Permission;
use swarm_domain::node::Reachability;
use swarm_domain::node::pulled_images::PulledImages;
use swarm_domain::node::stored_image::{ImageKeepReason, StoredImage};
use swarm_domain::text::shell;
use swarm_state::View;

use super::{App, Caller, Error, lookup};

/// The maximum number of engines that are queried concurrently.
const MAX_CONCURRENT_QUERIES: usize = 32;

/// Access to the images on the engine of any node.
pub trait NodeImageStores: Send + Sync + Debug {
    fn images(&self, node: NodeId) -> BoxFuture<'_, Result<Vec<StoredImage>, Error>>;

    /// Returns the IDs or names of the images that a node's containers use, including stopped containers.
    fn in_use(&self, node: NodeId) -> BoxFuture<'_, Result<Vec<String>, Error>>;

    /// Removes a tag of an image; removing the last tag deletes the image.
    fn remove<'a>(&'a self, node: NodeId, name: &'a str) -> BoxFuture<'a, Result<(), Error>>;
}

/// An image on a node, and the reason why it is still needed, if any.
#[derive(Debug)]
pub struct NodeImage {
    pub node: NodeId,
    pub image: StoredImage,
    pub need: Option<ImageKeepReason>,
}

/// The images that the nodes reported, and the nodes that failed to respond.
#[derive(Debug, Default)]
pub struct ImageListing {
    pub rows: Vec<NodeImage>,
    /// The nodes that did not respond, each with its error.
    pub failed: Vec<(NodeId, Error)>,
}

pub async fn list(
    app: &App,
    caller: &Caller,
    view: &View,
    node: Option<&str>,
) -> Result<ImageListing, Error> {
    caller.authorize(Permission::Operate)?;
    let services = &images_of_services(view);
    let nodes = lookup::node_or_all(view, node)?.into_iter();
    let queries = nodes.map(|id| async move { (id, node_images(app, view, services, id).await) });
    let mut queries = futures::stream::iter(queries).buffer_unordered(MAX_CONCURRENT_QUERIES);
    let mut listing = ImageListing::default();
    while let Some((id, found)) = queries.next().await {
        match found {
            Ok(found) => listing.rows.extend(found),
            Err(error) => listing.failed.push((id, error)),
        }
    }
    Ok(listing)
}

/// Returns the images that services run now or would run after a rollback.
fn images_of_services(view: &View) -> Vec<&str> {
    let specs = view.specs.values().map(|version| &version.spec.task_template);
    let images: BTreeSet<&str> =
        specs.flat_map(|task| task.containers().map(|it| it.image.as_str())).collect();
    images.into_iter().collect()
}

/// Lists the images of a node, and determines for each whether a container or a service still needs it.
async fn node_images(
    app: &App,
    view: &View,
    services: &[&str],
    node: NodeId,
) -> Result<Vec<NodeImage>, Error> {
    let is_down =
        view.node(node).is_none_or(|it| it.status.reachability != Reachability::Reachable);
    if is_down {
        return Err(Error::unavailable("the node is down"));
    }
    let images = app.images.images(node).await?;
    let pulled = match images.iter().any(StoredImage::needs_pull_record) {
        true => app.tunnels()?.pulled_images(&app.env, node).await?,
        false => PulledImages::new(),
    };
    let in_use = app.images.in_use(node).await?;
    let containers: BTreeSet<&str> = in_use.iter().map(String::as_str).collect();
    let rows = images.into_iter().map(|image| {
        let need = image.keep_reason(&containers, services, &pulled);
        NodeImage { node, image, need }
    });
    Ok(rows.collect())
}

/// Removes an image from a node by its ID, unless it is still needed.
pub async fn remove(
    app: &App,
    caller: &Caller,
    view: &View,
    node: &str,
    image: &str,
) -> Result<(), Error> {
    caller.authorize(Permission::Operate)?;
    let node = lookup::node(view, node)?.id;
    let rows = node_images(app, view, &images_of_services(view), node).await?;
    let row = rows.iter().find(|row| row.image.id == image);
    let row = row.ok_or_else(|| Error::not_found("image", image))?;
    if let Some(need) = row.need {
        let why = match need {
            ImageKeepReason::Container => "a container uses it",
            ImageKeepReason::Service => "a service needs it",
            ImageKeepReason::Built => {
                "it was built or loaded on that node, and no registry is known to have it"
            }
            ImageKeepReason::UnknownOrigin => &format!(
                "the swarm has no record of pulling it: run `docker image rm {}` on that node",
                shell::join(row.image.tags())
            ),
        };
        let text = format!("cannot remove image {image}: {why}");
        return Err(Error::conflict(text));
    }
    discard(app, row).await
}

/// Removes an image by all its tags. The engine refuses if a container has started to use it in the meantime.
async fn discard(app: &App, row: &NodeImage) -> Result<(), Error> {
    let tags = row.image.tags();
    let names = if tags.is_empty() { vec![row.image.id.as_str()] } else { tags };
    for name in names {
        app.images.remove(row.node, name).await?;
    }
    Ok(())
}

/// Removes the unused images of a node.
pub async fn prune(app: &App, view: &View, node: NodeId) -> Result<(), Error> {
    let rows = node_images(app, view, &images_of_services(view), node).await?;
    for row in rows.iter().filter(|row| row.need.is_none()) {
        match discard(app, row).await {
            Ok(()) => {
                tracing::info!(node.id = %node, image = ?row.image.tags(), "removed an unused image")
            }
            Err(error) => tracing::debug!(node.id = %node, %error, "failed to remove an image"),
        }
    }
    Ok(())
}

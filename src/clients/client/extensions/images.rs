//! The routes that list and remove the images on nodes and in the cluster.

use swarm_api_types::cluster_images::ListedClusterImage;
use swarm_api_types::images::{ImageList, RemoveImageRequest};

use crate::{ApiPath, Client};

#[doc(hidden)]
impl Client {
    /// Lists the images on all nodes, or on a single one.
    pub async fn list_images(&self, node: Option<&str>) -> anyhow::Result<ImageList> {
        self.get(&ApiPath::new(["x", "v1", "images"]).query("node", node.unwrap_or_default())).await
    }

    /// Removes an image from a node.
    pub async fn remove_image(&self, request: &RemoveImageRequest) -> anyhow::Result<()> {
        self.post(&ApiPath::new(["x", "v1", "images", "remove"]), request).await
    }

    /// Lists the images that the cluster stores.
    pub async fn list_cluster_images(&self) -> anyhow::Result<Vec<ListedClusterImage>> {
        self.get(&ApiPath::new(["x", "v1", "repositories", "images"])).await
    }

    /// Removes a cluster image, or one of its several tags.
    pub async fn remove_cluster_image(&self, name: &str) -> anyhow::Result<()> {
        self.delete(&ApiPath::new(["x", "v1", "repositories", "images"]).query("name", name)).await
    }
}

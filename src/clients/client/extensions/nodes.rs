//! The route that imports a node.

use swarm_api_types::membership::NodeImportResponse;

use crate::{ApiPath, Client};

#[doc(hidden)]
impl Client {
    /// Creates a node with a given ID, as which a host can then join.
    pub async fn import_node(&self, id: &str) -> anyhow::Result<NodeImportResponse> {
        self.post_empty_for(&ApiPath::new(["x", "v1", "nodes", id, "import"])).await
    }
}

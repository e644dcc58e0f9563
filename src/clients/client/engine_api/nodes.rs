//! The routes below `/nodes`.

use bytes::Bytes;

use crate::filters::FilterArgs;
use crate::{ApiPath, Client, reply};

#[doc(hidden)]
impl Client {
    /// Lists the nodes that match the filters.
    pub async fn list_nodes(&self, filters: &FilterArgs) -> anyhow::Result<Vec<reply::ApiNode>> {
        self.get(&ApiPath::new(["nodes"]).filters(filters)).await
    }

    /// Returns a node by name or ID.
    pub async fn inspect_node(&self, node: &str) -> anyhow::Result<reply::ApiNode> {
        self.get(&ApiPath::new(["nodes", node])).await
    }

    /// Returns a node as JSON text.
    pub async fn inspect_node_raw(&self, node: &str) -> anyhow::Result<Bytes> {
        self.get_raw(&ApiPath::new(["nodes", node])).await
    }

    /// Stores the spec of `node`, unless the node has changed since it was read.
    pub async fn update_node(&self, node: &reply::ApiNode) -> anyhow::Result<()> {
        let route = ApiPath::new(["nodes", &node.id, "update"]);
        self.post(&route.query("version", &node.version.index.to_string()), &node.spec).await
    }

    /// Removes a node from the swarm. With `force`, the node need not be down.
    #[expect(clippy::fn_params_excessive_bools, reason = "a boolean parameter of the route")]
    pub async fn remove_node(&self, node: &str, force: bool) -> anyhow::Result<()> {
        self.delete(&ApiPath::new(["nodes", node]).flag("force", "1", force)).await
    }
}

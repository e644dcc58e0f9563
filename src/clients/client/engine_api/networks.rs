//! The routes below `/networks`.

use bytes::Bytes;
use serde::Serialize;

use crate::filters::FilterArgs;
use crate::{ApiPath, Client, reply};

#[doc(hidden)]
impl Client {
    /// Lists the networks that match the filters.
    pub async fn list_networks(
        &self,
        filters: &FilterArgs,
    ) -> anyhow::Result<Vec<reply::ApiNetwork>> {
        self.get(&ApiPath::new(["networks"]).filters(filters)).await
    }

    /// Returns a network by name or ID.
    pub async fn inspect_network(&self, network: &str) -> anyhow::Result<reply::ApiNetwork> {
        self.get(&ApiPath::new(["networks", network])).await
    }

    /// Returns a network as JSON text.
    #[expect(clippy::fn_params_excessive_bools, reason = "a boolean parameter of the route")]
    pub async fn inspect_network_raw(&self, network: &str, verbose: bool) -> anyhow::Result<Bytes> {
        self.get_raw(&ApiPath::new(["networks", network]).flag("verbose", "true", verbose)).await
    }

    /// Creates a network and returns its ID.
    pub async fn create_network(&self, request: &impl Serialize) -> anyhow::Result<String> {
        let created: reply::ApiNetwork =
            self.post_for(&ApiPath::new(["networks", "create"]), request, None).await?;
        Ok(created.id)
    }

    pub async fn remove_network(&self, network: &str) -> anyhow::Result<()> {
        self.delete(&ApiPath::new(["networks", network])).await
    }

    /// Removes the unused networks that match the filters.
    pub async fn prune_networks(
        &self,
        filters: &FilterArgs,
    ) -> anyhow::Result<reply::PruneResponse> {
        self.post_empty_for(&ApiPath::new(["networks", "prune"]).filters(filters)).await
    }
}

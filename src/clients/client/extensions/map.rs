//! The route that streams the cluster map.

use crate::{ApiPath, Client, ResponseStream};

#[doc(hidden)]
impl Client {
    /// Opens the stream of the live cluster overview, with one
    /// [`ClusterOverviewUpdate`](swarm_api_types::map::ClusterOverviewUpdate) per line.
    pub async fn stream_map(&self) -> anyhow::Result<ResponseStream> {
        self.stream(&ApiPath::new(["x", "v1", "map"])).await
    }
}

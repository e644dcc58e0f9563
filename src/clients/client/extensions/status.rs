//! The route that reports the health of a node and its cluster.

use bytes::Bytes;
use swarm_api_types::status::StatusResponse;
use swarm_domain::Format;

use crate::{ApiPath, Client};

#[doc(hidden)]
impl Client {
    /// Returns the cluster status ([`StatusResponse`]) as unparsed JSON text, which preserves fields that a newer daemon
    /// has added.
    pub async fn status_raw(&self) -> anyhow::Result<Bytes> {
        self.get_raw(&ApiPath::new(["x", "v1", "status"])).await
    }

    /// Returns the cluster's data format version (the schema version of the replicated state), or `None` if the daemon
    /// does not report it to this caller.
    pub async fn cluster_format(&self) -> anyhow::Result<Option<Format>> {
        let status: StatusResponse = serde_json::from_slice(&self.status_raw().await?)?;
        Ok(status.raft.map(|raft| Format::reported(raft.format)))
    }

    /// Refuses a cluster whose managers are too old for this program. They would store what they do not know, and ignore it.
    pub async fn check_cluster_version(&self) -> anyhow::Result<()> {
        Ok(self.cluster_format().await?.map_or(Ok(()), Format::check_supported)?)
    }
}

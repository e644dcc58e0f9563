//! The routes that concern the daemon as a whole: `/info`, `/version`, `/events` and `/auth`.

use bytes::Bytes;
use serde_json::Value;

use crate::filters::FilterArgs;
use crate::{ApiPath, Client, ResponseStream, reply};

#[doc(hidden)]
impl Client {
    /// Returns the node's view of itself and its cluster.
    pub async fn system_info(&self) -> anyhow::Result<reply::SystemInfo> {
        self.get(&ApiPath::new(["info"])).await
    }

    /// Returns the response of [`Self::system_info`] as JSON text.
    pub async fn system_info_raw(&self) -> anyhow::Result<Bytes> {
        self.get_raw(&ApiPath::new(["info"])).await
    }

    /// Returns the versions of the daemon and its components.
    pub async fn server_version(&self) -> anyhow::Result<Value> {
        self.get(&ApiPath::new(["version"])).await
    }

    /// Opens the stream of events that match the filters, optionally between two Unix times.
    pub async fn stream_events(
        &self,
        filters: &FilterArgs,
        since: Option<&str>,
        until: Option<&str>,
    ) -> anyhow::Result<ResponseStream> {
        let route = ApiPath::new(["events"]).filters(filters);
        self.stream(&route.optional_query("since", since).optional_query("until", until)).await
    }

    /// Asks the container engine to validate registry credentials against their registry.
    pub async fn check_registry_credentials(&self, credentials: &Value) -> anyhow::Result<()> {
        self.post(&ApiPath::new(["auth"]), credentials).await
    }
}

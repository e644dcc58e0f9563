//! The routes that report resource usage.

use bytes::Bytes;

use crate::api_types::usage::{CumulativeUsageResponse, UsageResponse};
use crate::client::{ApiPath, Client};

fn usage_path() -> ApiPath {
    ApiPath::new(["x", "v1", "usage"])
}

impl Client {
    /// Returns the current resource usage of all services, or of a single one.
    pub(crate) async fn usage(&self, service: Option<&str>) -> anyhow::Result<UsageResponse> {
        self.get(&usage_path().optional_query("service", service)).await
    }

    /// Returns the response of [`Self::usage`] for all services as JSON text.
    pub(crate) async fn usage_raw(&self) -> anyhow::Result<Bytes> {
        self.get_raw(&usage_path()).await
    }

    /// Returns the resources that services have used since a Unix time.
    pub(crate) async fn usage_bills(&self, since: &str) -> anyhow::Result<CumulativeUsageResponse> {
        self.get(&usage_path().join(["bills"]).query("since", since)).await
    }

    /// Returns the numbers of connections between services, as the JSON text of a
    /// [`ServiceConnectionsResponse`](crate::api_types::usage::ServiceConnectionsResponse).
    pub(crate) async fn usage_links_raw(&self) -> anyhow::Result<Bytes> {
        self.get_raw(&usage_path().join(["links"])).await
    }
}

//! The routes that report resource usage.

use swarm_api_types::usage::{CumulativeUsageResponse, UsageResponse};

use crate::{ApiPath, Client};

fn usage_path() -> ApiPath {
    ApiPath::new(["x", "v1", "usage"])
}

#[doc(hidden)]
impl Client {
    /// Returns the current resource usage of all services, or of a single one.
    pub async fn usage(&self, service: Option<&str>) -> anyhow::Result<UsageResponse> {
        self.get(&usage_path().optional_query("service", service)).await
    }

    /// Returns the resources that services have used since a Unix time.
    pub async fn usage_bills(&self, since: &str) -> anyhow::Result<CumulativeUsageResponse> {
        self.get(&usage_path().join(["bills"]).query("since", since)).await
    }
}

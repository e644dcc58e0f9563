//! The API routes that show what alerts report, and test them.

use swarm_api_types::alerts::{AlertDeliveries, AlertStatusResponse};

use crate::{ApiPath, Client, is_not_found};

#[doc(hidden)]
impl Client {
    /// Returns the incidents and deliveries of the alerts. A daemon of an earlier release has none, and does not know the route.
    pub async fn alert_statuses(&self) -> anyhow::Result<Vec<AlertStatusResponse>> {
        match self.get(&ApiPath::new(["x", "v1", "alerts"])).await {
            Err(error) if is_not_found(&error) => Ok(Vec::new()),
            statuses => statuses,
        }
    }

    pub async fn test_alert(&self, name: &str) -> anyhow::Result<AlertDeliveries> {
        self.post_empty_for(&ApiPath::new(["x", "v1", "alerts", name, "test"])).await
    }
}

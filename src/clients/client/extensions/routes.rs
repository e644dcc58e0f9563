//! The API routes that list and pause the reverse proxy's routes, and publish the dashboard at one.

use swarm_api_types::routes::{
    PauseHostRequest, PauseHostResponse, PublishDashboardRequest, RoutesResponse,
};

use crate::{ApiPath, Client, explain_unknown_route};

fn dashboard_path() -> ApiPath {
    ApiPath::new(["x", "v1", "dashboard"])
}

#[doc(hidden)]
impl Client {
    /// Publishes the dashboard at a host name of the reverse proxy. Returns when the nodes have its route.
    pub async fn publish_dashboard(&self, host: &str) -> anyhow::Result<()> {
        self.post(&dashboard_path(), &PublishDashboardRequest { host: host.to_owned() }).await
    }

    /// Removes the dashboard's route from the reverse proxy.
    pub async fn unpublish_dashboard(&self) -> anyhow::Result<()> {
        self.delete(&dashboard_path()).await
    }

    /// Pauses a host name. Returns when the nodes refuse its requests.
    pub async fn pause_host(
        &self,
        host: &str,
        request: &PauseHostRequest,
    ) -> anyhow::Result<PauseHostResponse> {
        self.post_for(&ApiPath::new(["x", "v1", "routes", host, "pause"]), request, None)
            .await
            .map_err(explain_unknown_route)
    }

    /// Ends the pause of a host name. Returns when the nodes serve it again.
    pub async fn resume_host(&self, host: &str) -> anyhow::Result<PauseHostResponse> {
        self.post_empty_for(&ApiPath::new(["x", "v1", "routes", host, "resume"]))
            .await
            .map_err(explain_unknown_route)
    }

    /// Lists the routes of the reverse proxy.
    pub async fn list_routes(&self) -> anyhow::Result<RoutesResponse> {
        self.get(&ApiPath::new(["x", "v1", "routes"])).await
    }
}

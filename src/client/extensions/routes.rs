//! The route that lists the reverse proxy's routes.

use crate::api_types::routes::RoutesResponse;
use crate::client::{ApiPath, Client};

impl Client {
    /// Lists the routes of the reverse proxy.
    pub(crate) async fn list_routes(&self) -> anyhow::Result<RoutesResponse> {
        self.get(&ApiPath::new(["x", "v1", "routes"])).await
    }
}

//! The route that lists the reverse proxy's routes.

use bytes::Bytes;

use crate::api_types::routes::RoutesResponse;
use crate::client::{ApiPath, Client};

fn routes_path() -> ApiPath {
    ApiPath::new(["x", "v1", "routes"])
}

impl Client {
    /// Lists the routes of the reverse proxy.
    pub(crate) async fn list_routes(&self) -> anyhow::Result<RoutesResponse> {
        self.get(&routes_path()).await
    }

    /// Returns the response of [`Self::list_routes`] as JSON text.
    pub(crate) async fn list_routes_raw(&self) -> anyhow::Result<Bytes> {
        self.get_raw(&routes_path()).await
    }
}

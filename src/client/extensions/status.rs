//! The route that reports the health of a node and its cluster.

use bytes::Bytes;

use crate::client::{ApiPath, Client};

impl Client {
    /// Returns the JSON text of a [`StatusResponse`](crate::api_types::status::StatusResponse), with the fields that only
    /// a newer daemon knows.
    pub(crate) async fn status_raw(&self) -> anyhow::Result<Bytes> {
        self.get_raw(&ApiPath::new(["x", "v1", "status"])).await
    }
}

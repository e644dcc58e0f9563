//! The route that streams the cluster map.

use crate::client::{ApiPath, Client, ResponseStream};

/// The options of the cluster map stream.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ClusterMapOptions<'a> {
    /// Whether a manager without a quorum may serve its last known state.
    pub(crate) allow_stale: bool,
    /// The revision from which to resume the stream.
    pub(crate) since: Option<&'a str>,
}

impl Client {
    /// Opens a stream with one [`ClusterMapUpdate`](crate::api_types::map::ClusterMapUpdate) per line.
    pub(crate) async fn stream_map(
        &self,
        options: ClusterMapOptions<'_>,
    ) -> anyhow::Result<ResponseStream> {
        let route = ApiPath::new(["x", "v1", "map"])
            .flag("stale", "true", options.allow_stale)
            .optional_query("since", options.since);
        self.stream(&route).await
    }
}

//! Asks a node which images the swarm has pulled there.

use std::time::Duration;

use swarm_domain::NodeId;
use swarm_domain::node::pulled_images::PulledImages;
use swarm_env::Env;
use swarm_transport::TunnelError;
use swarm_wire::node::tunnel_request::Kind;
use swarm_wire::node::{PulledImagesRequest, TunnelRequest};

use super::tunnels::NodeTunnels;

/// The timeout for a node's list of pulled images. The node inspects each of them.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

impl NodeTunnels {
    /// Returns the images that a node has pulled for the cluster's tasks. The list is empty if the node runs an older
    /// release that does not record its pulls.
    pub async fn pulled_images(
        &self,
        env: &Env,
        node: NodeId,
    ) -> Result<PulledImages, TunnelError> {
        let request = TunnelRequest { kind: Some(Kind::PulledImages(PulledImagesRequest {})) };
        let mut tunnel = match self.open(node, request).await {
            Err(TunnelError::Refused(_)) => return Ok(PulledImages::new()),
            opened => opened?,
        };
        let json = env.clock.timeout(RESPONSE_TIMEOUT, tunnel.from.next()).await;
        let json = json.map_err(|late| TunnelError::Broken(late.to_string()))??.unwrap_or_default();
        serde_json::from_slice(&json).map_err(|error| TunnelError::Broken(error.to_string()))
    }
}

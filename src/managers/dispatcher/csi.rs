//! Sends requests to the CSI plugins of nodes.

use std::time::Duration;

use swarm_domain::NodeId;
use swarm_domain::cluster_volume::csi::{CSI_REQUEST_TIMEOUT, CsiError, CsiRequest, CsiResponse};
use swarm_transport::TunnelError;
use swarm_wire::node::tunnel_request::Kind;
use swarm_wire::node::{CsiPluginRequest, TunnelRequest};
use swarm_wire::parts::encode_json;

use super::node_report::sanitize;
use super::tunnels::NodeTunnels;

/// The time that is added to the node's own timeout, so that its more precise error arrives first.
const TIMEOUT_MARGIN: Duration = Duration::from_secs(5);
/// The maximum size of a response, which enters the replicated state. CSI limits each map in it to 4 KiB.
const MAX_RESPONSE_BYTES: usize = 64 << 10;
/// The maximum length of a plugin's error message that is stored.
const MAX_ERROR_BYTES: usize = 1 << 10;

impl NodeTunnels {
    /// Sends a request to a CSI plugin on a node, and waits for the response. Returns the plugin's error, or an indeterminate
    /// one if the node does not respond.
    pub async fn call_csi_plugin(
        &self,
        node: NodeId,
        request: &CsiRequest,
    ) -> Result<CsiResponse, CsiError> {
        let lost = |error: TunnelError| Err(CsiError::indeterminate(error.to_string()));
        self.exchange_csi(node, request).await.unwrap_or_else(lost).map_err(|mut error| {
            sanitize(&mut error.message, MAX_ERROR_BYTES);
            error
        })
    }

    async fn exchange_csi(
        &self,
        node: NodeId,
        request: &CsiRequest,
    ) -> Result<Result<CsiResponse, CsiError>, TunnelError> {
        let kind = Kind::CsiPlugin(CsiPluginRequest { request_json: encode_json(request) });
        let mut tunnel = self.open(node, TunnelRequest { kind: Some(kind) }).await?;
        let timeout = CSI_REQUEST_TIMEOUT + TIMEOUT_MARGIN;
        let json = self.env.clock.timeout(timeout, tunnel.from.next()).await;
        let json = json.map_err(|late| TunnelError::Broken(late.to_string()))??.unwrap_or_default();
        if json.len() > MAX_RESPONSE_BYTES {
            return Err(TunnelError::Refused("the plugin's response is too large".to_owned()));
        }
        serde_json::from_slice(&json).map_err(|error| TunnelError::Broken(error.to_string()))
    }
}

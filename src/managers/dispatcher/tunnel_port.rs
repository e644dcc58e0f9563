//! Makes nodes check that they reach each other on the WireGuard port.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use swarm_domain::NodeId;
use swarm_domain::collections::CollectMap as _;
use swarm_domain::node::connectivity::TunnelPortReport;
use swarm_env::Env;
use swarm_transport::Tunnel;
use swarm_wire::node::tunnel_request::Kind;
use swarm_wire::node::{TunnelPortCheck, TunnelRequest};

use super::tunnels::NodeTunnels;

/// The timeout for a node's report on its WireGuard port connectivity check. The node sends and receives datagrams for
/// two seconds.
const REPORT_TIMEOUT: Duration = Duration::from_secs(10);

impl NodeTunnels {
    /// Makes the given nodes check concurrently that they reach each other on the WireGuard port, and returns their
    /// reports. A node that is unreachable or runs an older release has no report.
    pub async fn check_tunnel_port(
        &self,
        env: &Env,
        nodes: &[NodeId],
    ) -> BTreeMap<NodeId, TunnelPortReport> {
        let check = TunnelPortCheck { token: Bytes::copy_from_slice(&env.entropy.id()) };
        let request = &TunnelRequest { kind: Some(Kind::TunnelPortCheck(check)) };
        let listen = |node: &NodeId| {
            let node = *node;
            async move { Some((node, self.open(node, request.clone()).await.ok()?)) }
        };
        let listening = join_all(nodes.iter().map(listen)).await;
        let report = |(node, mut tunnel): (NodeId, Tunnel)| async move {
            tunnel.to.send(Bytes::new()).await.ok()?;
            let json = env.clock.timeout(REPORT_TIMEOUT, tunnel.from.next()).await.ok()?.ok()??;
            Some((node, serde_json::from_slice::<TunnelPortReport>(&json).ok()?))
        };
        let reports: Vec<_> = listening.into_iter().flatten().map(report).collect();
        join_all(reports).await.into_iter().flatten().collect_map()
    }
}

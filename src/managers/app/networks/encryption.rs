//! The checks before all networks are encrypted. Encryption has no fallback to plain text, so a node that cannot take part
//! would lose its connection to the tasks of the other nodes.
//!
//! Nodes that are down or behind NAT are not checked for an open port.

use std::sync::Arc;

use swarm_domain::Node;
use swarm_health::nodes::overlay::{tunnel_port_check_nodes, tunnel_port_obstacle};
use swarm_state::View;

use crate::App;
use crate::error::{Error, GrpcStatusCode};

/// Checks that all nodes can encrypt and reach each other on the WireGuard port, unless all networks are already
/// encrypted.
pub(crate) async fn check_nodes_can_encrypt(app: &App) -> Result<(), Error> {
    let view = app.read_to_change().await?.view;
    if view.encrypts_all() {
        return Ok(());
    }
    check_encryption_support(&view)?;
    let nodes = tunnel_port_check_nodes(&view);
    if nodes.len() < 2 {
        return Ok(());
    }
    let reports = app.tunnels()?.check_tunnel_port(&app.env, &nodes).await;
    tunnel_port_obstacle(&view, &reports)
        .map_or(Ok(()), |text| Err(Error::control(GrpcStatusCode::FailedPrecondition, text)))
}

/// Checks that every node supports encrypted networks, because any other node would lose connectivity.
fn check_encryption_support(view: &View) -> Result<(), Error> {
    let name = |node: &Arc<Node>| node.description.as_ref().map(|it| it.hostname.clone());
    let old: Vec<_> = view.nodes_without_tunnel_key().filter_map(name).collect();
    if old.is_empty() {
        return Ok(());
    }
    let text = format!(
        "networks cannot be encrypted yet: the release on {} does not support it; upgrade or \
         remove the node; encryption becomes available ten minutes after the last manager is \
         upgraded",
        old.join(", ")
    );
    Err(Error::control(GrpcStatusCode::FailedPrecondition, text))
}

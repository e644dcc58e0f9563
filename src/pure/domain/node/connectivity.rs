//! What a node finds out about the path from clients to services: its reverse proxy, the tasks that routes lead to, and
//! the overlay network to other nodes.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::outage::SilentNodeProbe;
use crate::route::RouteTable;
use crate::{NodeId, TaskId};

/// The failures that a node's connectivity checks currently find. The node reports them in its description.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ConnectivityFailures {
    /// The running tasks of this node that cannot accept the requests that the reverse proxy routes to them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub backends: Vec<BackendFailure>,
    /// The nodes that do not respond through the overlay network.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub peers: Vec<OverlayPath>,
    /// The nodes that the managers do not hear, and whether they respond. Only a few nodes of each network report them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub silent_nodes: Vec<SilentNodeProbe>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub primary_listeners: Vec<PrimaryListener>,
}

/// A task with several addresses, whose server listens only on the one that its host name stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct PrimaryListener {
    pub task: TaskId,
    pub port: u16,
}

impl ConnectivityFailures {
    /// The maximum number of failed backends that a node reports.
    pub const MAX_BACKENDS: usize = 256;
    /// The maximum number of failed overlay paths that a node reports.
    pub const MAX_PEERS: usize = 32;

    /// Whether all checks pass.
    pub const fn is_empty(&self) -> bool {
        self.backends.is_empty()
            && self.peers.is_empty()
            && self.silent_nodes.is_empty()
            && self.primary_listeners.is_empty()
    }
}

/// A running task that cannot accept the requests that the reverse proxy routes to it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct BackendFailure {
    /// The ID of the task that cannot accept the reverse proxy's requests.
    pub task: TaskId,
    /// The port to which the route forwards requests.
    pub port: u16,
    /// Why the task takes no requests.
    pub cause: BackendFailureCause,
    /// Whether the task has had enough time to start listening, so that the failure counts as lasting.
    pub is_lasting: bool,
}

/// The reason why a running task takes no requests.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackendFailureCause {
    /// The task listens on no port that other containers can reach.
    NotListening,
    /// The task listens on the given addresses, but not on the address and port to which the reverse proxy forwards
    /// requests.
    ListensElsewhere(Vec<SocketAddr>),
    /// The task fails the reverse proxy's health check, and so do all other tasks in the same backend pool.
    HealthCheck,
}

/// An overlay network path to another node: the destination node and the protocol (VXLAN or WireGuard).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct OverlayPath {
    /// The node at the remote end of this overlay network path.
    pub node: NodeId,
    /// The protocol between the two hosts.
    pub transport: OverlayTransport,
}

/// The protocol that carries the traffic of tasks between two hosts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum OverlayTransport {
    /// Unencrypted VXLAN.
    Vxlan,
    /// WireGuard, for encrypted networks and for nodes behind NAT.
    WireGuard,
}

/// The name of a node's WireGuard interface.
pub const WIREGUARD_INTERFACE: &str = "swarm-wg";
/// The offset from the cluster's data path port of the UDP port on which relays receive the packets of nodes behind NAT.
pub const RELAY_PORT_OFFSET: u16 = 4;
/// The offset from that port of the VXLAN port inside the WireGuard tunnel. Offset 2 is skipped, because RoCE (RDMA over
/// Converged Ethernet) uses that port.
pub const INNER_VXLAN_PORT_OFFSET: u16 = 3;

impl OverlayTransport {
    /// Returns the protocol's UDP port in a cluster with this data path port.
    pub const fn udp_port(self, data_path_port: u16) -> u16 {
        match self {
            Self::Vxlan => data_path_port,
            Self::WireGuard => data_path_port.saturating_add(1),
        }
    }
}

/// A node's result of the WireGuard port check that runs before encryption is enabled for all networks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TunnelPortReport {
    /// The node listened on the WireGuard port during the port check, but received no packet from the listed nodes.
    Missing(BTreeSet<NodeId>),
    /// Another program uses the WireGuard port on the node.
    InUse,
}

/// The state of a node's reverse proxy process.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProxyStatus {
    pub routes: Arc<RouteTable>,
    /// The tasks of those backend pools in which no task passes the reverse proxy's health check.
    pub unhealthy_tasks: BTreeSet<TaskId>,
    /// Why the proxy serves no requests although there are routes; `None` if it works.
    pub error: Option<String>,
}

/// Formats the first few items of a list, and counts the others.
pub fn abbreviated_list(items: &[String]) -> String {
    const MAX_LISTED: usize = 8;
    match items.split_at_checked(MAX_LISTED) {
        Some((listed, rest)) if !rest.is_empty() => {
            format!("{} and {} more", listed.join(", "), rest.len())
        }
        _ => items.join(", "),
    }
}

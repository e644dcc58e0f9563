//! The bodies of Docker's `POST /swarm/init` and `POST /swarm/join`, which have members of our own, and of a node's import.

use serde::{Deserialize, Serialize};
use swarm_domain::cluster::ClusterSpec;
use swarm_domain::{ClusterId, NodeId};

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct SwarmInitBody {
    pub listen_addr: String,
    pub advertise_addr: String,
    pub data_path_addr: String,
    pub data_path_port: u16,
    pub force_new_cluster: bool,
    pub spec: ClusterSpec,
    pub auto_lock_managers: bool,
    /// `active`, `pause` or `drain` in any case; empty means `active`.
    pub availability: String,
    pub default_addr_pool: Vec<String>,
    pub subnet_size: u8,
    /// The lowest VXLAN identifier that networks get; 0 for the default. Not part of Docker's API.
    pub first_vni: u32,
    /// The ID that the cluster gets instead of a new one. Not part of Docker's API.
    #[serde(rename = "ClusterID", skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<ClusterId>,
    /// The ID that the first manager gets instead of a new one. Not part of Docker's API.
    #[serde(rename = "NodeID", skip_serializing_if = "Option::is_none")]
    pub node_id: Option<NodeId>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct SwarmJoinBody {
    pub listen_addr: String,
    pub advertise_addr: String,
    pub data_path_addr: String,
    pub remote_addrs: Vec<String>,
    pub join_token: String,
    /// `active`, `pause` or `drain` in any case; empty means `active`.
    pub availability: String,
    /// Not part of Docker's API.
    pub behind_nat: bool,
}

/// The query parameter with which `GET /swarm` returns no join tokens, so that the audit log records no read of them.
pub const OMIT_JOIN_TOKENS: &str = "omit-join-tokens";

/// The response to `POST /x/v1/nodes/{id}/import`.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct NodeImportResponse {
    /// The token with which a host joins as the node.
    pub join_token: String,
}

/// The response to `POST /x/v1/local/address`. Daemons before 0.9 send no body.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct AddressChange {
    /// Whether the cluster still lacks the address, because the node reaches no leader.
    pub pending: bool,
}

//! The bodies of the network policy routes: `/x/v1/network/…` and `/x/v1/services/{id}/rules`.

use serde::{Deserialize, Serialize};

/// The response to `GET /x/v1/network/rules`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct NetworkPolicyRulesResponse {
    pub rules: Vec<ApiNetworkPolicyRule>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ApiNetworkPolicyRule {
    pub service: String,
    pub rule: String,
    /// Where the network policy rule was defined: `command` if it was added manually, or `stack file`.
    pub source: String,
    /// Whether an admin set the network policy rule, so that users with the deployer role can neither remove nor override
    /// it.
    #[serde(default)]
    pub admin_only: bool,
}

/// The body of `POST /x/v1/services/{id}/rules`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct AddRuleRequest {
    pub rule: String,
}

/// The response to `GET /x/v1/network/test`: whether the network policy allows a given connection.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct PolicyTestResponse {
    pub permitted: bool,
    /// The network policy rule, or the default, that allows or denies the connection.
    pub reason: String,
}

/// The response to `GET /x/v1/network/refused`: the connections that the network policy has denied.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct DeniedConnectionsResponse {
    pub refused: Vec<DeniedConnection>,
}

/// The packets from one source to one destination that the network policy has denied on one node in the last hour.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct DeniedConnection {
    pub from: String,
    pub to: String,
    pub packets: u64,
    /// The name of the node that denied the packets.
    pub node: String,
}

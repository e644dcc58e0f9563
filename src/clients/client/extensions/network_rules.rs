//! The network policy routes: `/x/v1/network/…` and `/x/v1/services/{id}/rules`.

use swarm_api_types::network_rules::{
    AddRuleRequest, DeniedConnectionsResponse, NetworkPolicyRulesResponse, PolicyTestResponse,
};
use swarm_domain::network::rule::NetworkRule;

use crate::{ApiPath, Client};

fn network_path(name: &str) -> ApiPath {
    ApiPath::new(["x", "v1", "network", name])
}

fn service_rules_path(rule: &NetworkRule) -> ApiPath {
    ApiPath::new(["x", "v1", "services", rule.owning_service(), "rules"])
}

#[doc(hidden)]
impl Client {
    /// Lists the network policy rules of all services.
    pub async fn network_rules(&self) -> anyhow::Result<NetworkPolicyRulesResponse> {
        self.get(&network_path("rules")).await
    }

    /// Adds a network policy rule. Each rule is stored with one service, and the request adds it to that service.
    pub async fn add_network_rule(&self, rule: &NetworkRule) -> anyhow::Result<()> {
        self.post(&service_rules_path(rule), &AddRuleRequest { rule: rule.to_string() }).await
    }

    /// Removes a network policy rule. Each rule is stored with one service, and the request removes it from that service.
    pub async fn remove_network_rule(&self, rule: &NetworkRule) -> anyhow::Result<()> {
        self.delete(&service_rules_path(rule).query("rule", &rule.to_string())).await
    }

    /// Checks whether the network policy allows a connection.
    pub async fn test_network_policy(
        &self,
        from: &str,
        to: &str,
    ) -> anyhow::Result<PolicyTestResponse> {
        self.get(&network_path("test").query("from", from).query("to", to)).await
    }

    /// Lists the connections that the nodes have denied in the last hour.
    pub async fn denied_connections(&self) -> anyhow::Result<DeniedConnectionsResponse> {
        self.get(&network_path("refused")).await
    }
}

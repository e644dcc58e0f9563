//! The routes below `/swarm`.

use serde::Serialize;
use swarm_api_types::membership::OMIT_JOIN_TOKENS;
use swarm_domain::cluster::ClusterSpec;

use crate::{ApiPath, Client, reply};

#[doc(hidden)]
impl Client {
    /// Returns the cluster's spec and root certificate, without the join tokens.
    pub async fn inspect_swarm(&self) -> anyhow::Result<reply::ApiCluster> {
        self.get(&ApiPath::new(["swarm"]).query(OMIT_JOIN_TOKENS, "true")).await
    }

    /// Like [`Self::inspect_swarm`], with the join tokens. The audit log records that.
    pub async fn inspect_swarm_with_join_tokens(&self) -> anyhow::Result<reply::ApiCluster> {
        self.get(&ApiPath::new(["swarm"])).await
    }

    /// Replaces the cluster's spec. To rotate a join token or the unlock key as well, pass the name of Docker's query
    /// parameter for that, such as `rotateWorkerToken`, as `rotate`.
    pub async fn update_swarm(
        &self,
        version: reply::ObjectVersion,
        spec: &ClusterSpec,
        rotate: Option<&str>,
    ) -> anyhow::Result<()> {
        let mut route =
            ApiPath::new(["swarm", "update"]).query("version", &version.index.to_string());
        for flag in ["rotateWorkerToken", "rotateManagerToken", "rotateManagerUnlockKey"] {
            route = route.query(flag, if rotate == Some(flag) { "true" } else { "false" });
        }
        self.post(&route, spec).await
    }

    /// Creates a swarm and returns the ID of this node.
    pub async fn init_swarm(&self, request: &impl Serialize) -> anyhow::Result<String> {
        self.post_for(&ApiPath::new(["swarm", "init"]), request, None).await
    }

    /// Joins this node to a swarm.
    pub async fn join_swarm(&self, request: &impl Serialize) -> anyhow::Result<()> {
        self.post(&ApiPath::new(["swarm", "join"]), request).await
    }

    /// Makes this node leave its swarm. A manager needs `force`.
    #[expect(clippy::fn_params_excessive_bools, reason = "a boolean parameter of the route")]
    pub async fn leave_swarm(&self, force: bool) -> anyhow::Result<()> {
        self.post_empty(&ApiPath::new(["swarm", "leave"]).flag("force", "1", force)).await
    }

    /// Returns the key that unlocks the managers.
    pub async fn swarm_unlock_key(&self) -> anyhow::Result<reply::ApiUnlockKey> {
        self.get(&ApiPath::new(["swarm", "unlockkey"])).await
    }

    /// Unlocks this manager.
    pub async fn unlock_swarm(&self, key: &str) -> anyhow::Result<()> {
        self.post(&ApiPath::new(["swarm", "unlock"]), &serde_json::json!({ "UnlockKey": key }))
            .await
    }
}

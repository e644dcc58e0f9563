//! The routes for cluster backups and disaster recovery.

use anyhow::Context as _;
use bytes::Bytes;
use swarm_api_types::cluster_backups::{
    BackupsResponse, ClusterRecoveryResponse, PASSPHRASE_HEADER,
};
use swarm_domain::access::AccountSuspensionAfterRestore;
use swarm_domain::node::Availability;
use swarm_domain::text::base64;

use crate::{ApiPath, Client};

/// The advertise and listen addresses of a manager after a restore or recovery. An empty address selects the default.
#[derive(Clone, Copy, Debug)]
pub struct ManagerAddresses<'a> {
    pub advertise: &'a str,
    pub listen: &'a str,
}

impl ManagerAddresses<'_> {
    fn add_to_query(self, path: ApiPath) -> ApiPath {
        path.query("advertise-addr", self.advertise).query("listen-addr", self.listen)
    }
}

fn with_access(path: ApiPath, access: AccountSuspensionAfterRestore) -> ApiPath {
    path.optional_queries(&[(
        "keep-access",
        (access == AccountSuspensionAfterRestore::Keep).then_some("true"),
    )])
}

#[doc(hidden)]
impl Client {
    /// Returns a backup of the cluster's state as one encrypted file. If stale data is allowed, the backup works without
    /// a Raft leader.
    #[expect(clippy::fn_params_excessive_bools, reason = "a boolean parameter of the route")]
    pub async fn back_up_cluster(
        &self,
        passphrase: &[u8],
        allow_stale: bool,
    ) -> anyhow::Result<Bytes> {
        let path = ApiPath::new(["x", "v1", "backup"])
            .optional_queries(&[("stale", allow_stale.then_some("true"))]);
        self.post_bytes(&path, Vec::new(), (PASSPHRASE_HEADER, &base64::encode(passphrase))).await
    }

    /// Returns the state and the files of the manager's scheduled backups.
    pub async fn scheduled_backups(&self) -> anyhow::Result<BackupsResponse> {
        self.get(&ApiPath::new(["x", "v1", "backups"])).await
    }

    /// Creates a cluster from a backup, and returns the ID of this node, its only manager.
    pub async fn restore_cluster(
        &self,
        (backup, passphrase): (Vec<u8>, &[u8]),
        addresses: ManagerAddresses<'_>,
        availability: Availability,
        access: AccountSuspensionAfterRestore,
    ) -> anyhow::Result<String> {
        let path = addresses.add_to_query(ApiPath::new(["x", "v1", "restore"]));
        let path = with_access(path, access).query("availability", availability.as_str());
        let reply = self
            .post_bytes(&path, backup, (PASSPHRASE_HEADER, &base64::encode(passphrase)))
            .await?;
        serde_json::from_slice(&reply)
            .context("invalid response from the daemon to the restore request")
    }

    /// Makes this manager the only one of its cluster. A dry run only returns the effects.
    #[expect(clippy::fn_params_excessive_bools, reason = "a boolean parameter of the route")]
    pub async fn recover_cluster(
        &self,
        addresses: ManagerAddresses<'_>,
        access: AccountSuspensionAfterRestore,
        dry_run: bool,
    ) -> anyhow::Result<ClusterRecoveryResponse> {
        let path =
            with_access(addresses.add_to_query(ApiPath::new(["x", "v1", "recover"])), access);
        self.post_empty_for(&path.optional_queries(&[("dry-run", dry_run.then_some("true"))])).await
    }

    /// Tells a node the new addresses of the managers, when it can no longer reach them at their old addresses.
    pub async fn set_manager_addresses(&self, managers: &[String]) -> anyhow::Result<()> {
        self.post_empty(&ApiPath::new(["x", "v1", "meet"]).query("manager", &managers.join(",")))
            .await
    }
}

//! Makes the leader of a restored Docker Swarm connect to its CSI plugins.
//!
//! A leader asks whether a plugin attaches volumes only when it first creates or deletes one. Until then it attaches none, and
//! their tasks cannot start. So it is asked for a volume of an impossible size, which the plugin should refuse.

use std::collections::BTreeMap;

use anyhow::{Context as _, ensure};
use serde_json::Value;
use swarm_domain::collections::CollectMap as _;

use super::cluster_hosts::ClusterHosts;
use super::cluster_volumes::id_of;
use super::either_cluster::UPDATE_TIMEOUT;
use crate::retry_until;

/// The start of the name of such a volume. The rest is the ID of a migrated volume of the same plugin.
const PREFIX: &str = "swarm-undo-";

/// Requests a volume from each plugin of the migrated volumes.
pub(super) async fn begin(hosts: &ClusterHosts) -> anyhow::Result<()> {
    let (migrated, (_, manager)) = (&hosts.record.cluster_volumes, hosts.first_manager()?);
    if migrated.is_empty() {
        return Ok(());
    }
    let volumes = manager.session.engine_client().list_engine_volumes().await?;
    let known = migrated.keys().filter_map(|id| volumes.iter().find(|it| id_of(it) == id));
    let drivers: BTreeMap<_, _> =
        known.filter_map(|it| Some((it["Driver"].as_str()?, id_of(it)))).collect_map();
    for (driver, id) in drivers {
        let name = format!("{PREFIX}{id}");
        if volumes.iter().all(|it| it["Name"] != name) {
            manager.session.call(&["request_impossible_volume", driver, &name]).await?;
        }
    }
    Ok(())
}

/// Withdraws the requests, and deletes the empty volume of a plugin that ignores sizes.
pub(super) async fn end(hosts: &ClusterHosts) -> anyhow::Result<()> {
    let (migrated, (_, manager)) = (&hosts.record.cluster_volumes, hosts.first_manager()?);
    if migrated.is_empty() {
        return Ok(());
    }
    let is_requested = |volume: &Value| {
        let id = volume["Name"].as_str().and_then(|it| it.strip_prefix(PREFIX));
        id.is_some_and(|it| migrated.contains_key(it)) && !migrated.contains_key(id_of(volume))
    };
    let remove = async || {
        let mut volumes = manager.session.engine_client().list_engine_volumes().await?;
        volumes.retain(is_requested);
        for volume in &volumes {
            let force = format!("--force={}", volume["ClusterVolume"]["Info"].is_null());
            manager.session.call(&["engine", "volume", "rm", &force, id_of(volume)]).await?;
        }
        ensure!(volumes.is_empty(), "the plugin has not deleted it");
        Ok(())
    };
    let removed = retry_until(UPDATE_TIMEOUT, remove).await;
    removed
        .with_context(|| format!("remove the empty cluster volume whose name begins with {PREFIX}"))
}

//! The requests that are the same for Docker Swarm and for the new cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde_json::Value;
use swarm_client::Client;
use swarm_client::engine_api::objects::ObjectKind;
use swarm_client::filters::FilterArgs;
use swarm_domain::node::Availability;

use super::record::MigrationRecord;
use crate::retry_until;

/// How long an update is repeated that conflicts with the cluster's own changes to the object.
pub(super) const UPDATE_TIMEOUT: Duration = Duration::from_secs(20);
/// How long the tasks that ran before may take to run again.
const START_TIMEOUT: Duration = Duration::from_secs(300);

/// Sets the availability of a node, unless the user has removed it.
pub(super) async fn set_availability(
    cluster: &Client,
    node: &str,
    to: Availability,
) -> anyhow::Result<()> {
    let update = async || {
        let mut node = match cluster.inspect_node(node).await {
            Err(error) if swarm_client::is_not_found(&error) => return Ok(()),
            found => found?,
        };
        if std::mem::replace(&mut node.spec.availability, to) == to {
            Ok(())
        } else {
            cluster.update_node(&node).await
        }
    };
    retry_until(UPDATE_TIMEOUT, update)
        .await
        .with_context(|| format!("cannot update the node {node}"))
}

/// Returns the IDs of all objects of a kind, by name.
pub(super) async fn object_ids(
    cluster: &Client,
    kind: ObjectKind,
) -> anyhow::Result<BTreeMap<String, String>> {
    let all: Vec<Value> = cluster.list_objects(kind, &FilterArgs::default()).await?;
    let entry = |it: &Value| {
        let (name, id) = (
            it.get("Spec").unwrap_or(it)["Name"].as_str()?,
            it.get("ID").or_else(|| it.get("Id"))?.as_str()?,
        );
        (it["Scope"] != "local").then(|| (name.to_owned(), id.to_owned()))
    };
    Ok(all.iter().filter_map(entry).collect())
}

/// Waits until each service runs as many tasks as it did before the migration. Returns a message for each one that does not, by
/// its name.
pub(super) async fn wait_until_running(
    cluster: &Client,
    record: &MigrationRecord,
) -> anyhow::Result<BTreeMap<String, String>> {
    let all_run = async || {
        ensure!(missing_tasks(cluster, record).await?.is_empty());
        Ok(())
    };
    match retry_until(START_TIMEOUT, all_run).await {
        Ok(()) => Ok(BTreeMap::new()),
        Err(_) => missing_tasks(cluster, record).await,
    }
}

async fn missing_tasks(
    cluster: &Client,
    record: &MigrationRecord,
) -> anyhow::Result<BTreeMap<String, String>> {
    let (ids, tasks) = (
        object_ids(cluster, ObjectKind::Service).await?,
        cluster.list_tasks(&FilterArgs::default()).await?,
    );
    let mut running = BTreeMap::<&str, u64>::new();
    for task in
        tasks.iter().filter(|it| it.status.state == "running" && it.desired_state == "running")
    {
        *running.entry(&task.service_id).or_default() += 1;
    }
    let missing = record.services.iter().filter_map(|service| {
        let (name, id) = ids.get_key_value(&service.name)?;
        let count = running.get(id.as_str()).copied().unwrap_or_default();
        (count < service.running).then(|| {
            let reason = tasks
                .iter()
                .filter(|it| it.service_id == *id)
                .map(|it| it.status.reason())
                .max()
                .unwrap_or_default();
            (
                name.clone(),
                format!("service {name}: only {count} of {} tasks run. {reason}", service.running),
            )
        })
    });
    Ok(missing.collect())
}

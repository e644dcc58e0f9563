//! Garbage collection on nodes whose disk usage exceeds the cluster's threshold: the leader removes unused images and
//! unused anonymous volumes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use swarm_app::usage::UsageSource;
use swarm_app::volumes::space;
use swarm_app::{App, Error, images};
use swarm_domain::NodeId;
use swarm_domain::node::usage::{UsageQuery, UsageReportKind};
use swarm_env::Instant;
use swarm_raft::Store;
use swarm_state::View;
use tokio::sync::Mutex;

use crate::periodic::repeat_while_leading;

/// How often the disk usage of the nodes is checked.
const POLL_INTERVAL: Duration = Duration::from_secs(300);
/// How often a node with a full disk is checked for unused volumes. The check is expensive, because the node counts all
/// files in the volumes.
const VOLUME_CHECK_INTERVAL: Duration = Duration::from_secs(3600);

/// Removes unused images and anonymous volumes to keep the disk usage of all nodes below the garbage collection
/// threshold. Runs while this manager is the Raft leader.
pub(crate) async fn collect_garbage(app: App, usage: Arc<dyn UsageSource>) {
    let last_checked = Mutex::default();
    let round = |store| clean_full_disks(&app, &*usage, store, &last_checked);
    repeat_while_leading(&app, POLL_INTERVAL, round).await;
}

/// Frees space on each node whose disk usage is above the garbage collection threshold. `last_checked` has the time at
/// which each node's volumes were last checked.
async fn clean_full_disks(
    app: &App,
    usage: &dyn UsageSource,
    store: Store,
    last_checked: &Mutex<BTreeMap<NodeId, Instant>>,
) {
    let mut last_checked = last_checked.lock().await;
    let view = store.view();
    let limit = view.cluster.as_ref().and_then(|it| it.spec.clean_above);
    let Some(limit) = limit.filter(|limit| *limit > 0) else { return };
    let query = UsageQuery { about: UsageReportKind::Nodes, ..UsageQuery::default() };
    let readings = usage.usage(&query).await;
    let full = readings
        .iter()
        .filter(|reading| reading.disk.is_some_and(|disk| disk.percent() >= u64::from(limit)));
    let full: BTreeSet<NodeId> = full.map(|reading| reading.node).collect();
    let now = app.env.clock.instant();
    last_checked.retain(|_, at| now.since(*at) < VOLUME_CHECK_INTERVAL);
    for node in full {
        if let Err(error) = images::prune(app, &view, node).await {
            tracing::warn!(node.id = %node, %error, "failed to remove unused images from a full disk");
        }
        if *last_checked.entry(node).or_insert(now) == now
            && let Err(error) = clean_volumes(app, &view, node).await
        {
            tracing::warn!(node.id = %node, %error, "failed to remove unused volumes from a full disk");
        }
    }
}

/// Removes a node's unused anonymous volumes. Named volumes are kept, because they may be needed again.
async fn clean_volumes(app: &App, view: &View, node: NodeId) -> Result<(), Error> {
    let unused = space::unused(app, view, Some(&node.to_string())).await?;
    for volume in unused.iter().filter(|it| it.is_anonymous && it.owners.is_empty()) {
        app.tunnels()?.remove_volume(node, &volume.name).await?;
        tracing::info!(node.id = %node, volume = volume.name, "removed an unused volume");
    }
    Ok(())
}

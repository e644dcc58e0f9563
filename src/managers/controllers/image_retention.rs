//! Removes the cluster images that nothing needs: first their records, then their blobs and the
//! engines' copies. `state::image_retention` makes the decisions.
//!
//! A sweep follows a linearizable read at once. A blob that a later record names was uploaded or confirmed shortly before
//! that record, and nodes spare such young blobs.

use std::time::Duration;

use futures::future::join_all;
use swarm_app::cluster_images::{MAX_CONCURRENT_QUERIES, inventories};
use swarm_app::{App, ChangeOrigin, Error};
use swarm_state::images::retention::{BlobSweepSchedule, UnusedImageTracker};

use crate::periodic::run_while_leading;

/// How often the leader looks for unused images.
const POLL_INTERVAL: Duration = Duration::from_secs(60);

/// Removes unused cluster images while this manager is the leader.
pub(crate) async fn run(app: App) {
    run_while_leading(&app, |_| remove_periodically(&app)).await;
}

async fn remove_periodically(app: &App) {
    let (mut unused, mut schedule) = (UnusedImageTracker::default(), BlobSweepSchedule::default());
    loop {
        app.env.clock.sleep(POLL_INTERVAL).await;
        if let Err(error) = remove_records(app, &mut unused).await {
            tracing::debug!(%error, "failed to remove unused cluster images");
        }
        if let Err(error) = sweep_due_nodes(app, &mut schedule).await {
            tracing::debug!(%error, "failed to sweep the blobs of cluster images");
        }
    }
}

async fn remove_records(app: &App, unused: &mut UnusedImageTracker) -> Result<(), Error> {
    let store = app.store()?;
    // Each removal has a precondition, and the state refuses to remove an image that a spec names.
    for removal in unused.expired(&store.view(), app.env.clock.instant().0) {
        app.propose(&store, &ChangeOrigin::daemon(), vec![removal]).await?;
    }
    Ok(())
}

/// Sweeps the nodes that are due, in batches that each have their own read of the state.
async fn sweep_due_nodes(app: &App, schedule: &mut BlobSweepSchedule) -> Result<(), Error> {
    let now = app.env.clock.instant().0;
    while !schedule.due_nodes(&app.store()?.view(), now).is_empty() {
        let tunnels = &app.tunnels()?;
        let mut nodes = schedule.due_nodes(&app.read_to_change().await?.view, now);
        nodes.truncate(MAX_CONCURRENT_QUERIES);
        let uninspected =
            nodes.iter().copied().filter(|node| schedule.needs_inventory(*node)).collect();
        for (node, held) in inventories(tunnels, uninspected).await {
            schedule.record_inventory(node, &held, now);
        }
        let mut sweeps = Vec::new();
        for node in nodes {
            let Some(sweep) = schedule.begin_sweep(node, now) else { continue };
            sweeps.push(async move { (node, tunnels.sweep_blobs(node, sweep).await) });
        }
        for (node, result) in join_all(sweeps).await {
            match result {
                Ok(outcome) if outcome.spared == 0 => schedule.record_complete_sweep(node, now),
                Ok(_) => {}
                Err(error) => {
                    tracing::warn!(node.id = %node, %error, "failed to remove unused cluster images from a node")
                }
            }
        }
    }
    Ok(())
}
